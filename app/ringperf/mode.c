/* SPDX-License-Identifier: Apache-2.0 */

/* The list of ringperf's modes, and the functions that all modes share. */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <base/util/edit_distance.h>

#include "mode.h"

/** The pause of a part that waits for the other parts of its run. */
#define PARTS_PAUSE_US 50
/** A default window has at most this many bytes, a quarter of a queue's default limit. */
#define WINDOW_BYTES_MAX (64u << 20)
/** The same for the mode line-rate, which is the most that a node lets a client have in flight. */
#define LINE_WINDOW_BYTES_MAX (4u << 20)
/** The default window of a sweep, which keeps the most simulated workers busy. */
#define SWEEP_WINDOW (4u * PERF_JOB_WORKERS_MAX)
/** The time in which an open loop can make up for a stall at its end. */
#define GRACE_NS RP_NS_PER_S
/** The extra time after which a run counts as hung. */
#define SLACK_NS (10 * RP_NS_PER_S)

static const struct perf_mode *const modes[] = {
#define X(name) &perf_mode_##name,
	PERF_MODES(X)
#undef X
};

uint64_t perf_now_ns(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (uint64_t)ts.tv_sec * RP_NS_PER_S + (uint64_t)ts.tv_nsec;
}

struct perf_run *perf_run_new(void)
{
	struct perf_run *r = aligned_alloc(_Alignof(struct perf_run), sizeof(*r));

	return r ? memset(r, 0, sizeof(*r)) : NULL;
}

void perf_run_begin(struct perf_run *r, uint64_t now_ns)
{
	r->begun_ns = now_ns;
	if (r->mode->begin(r, now_ns) != 0) {
		if (!r->why)
			r->why = "cannot start the mode";
		r->finished = true;
	}
}

void perf_run_end(struct perf_run *r, uint64_t now_ns)
{
	r->ended_ns = now_ns;
	if (r->finished && !r->why && !r->mode->generates)
		perf_pace_give_up(&r->pace);
	perf_pace_end(&r->pace, now_ns);
	r->mode->end(r, now_ns);
	/* A mode that generates frames has only now collected its results. */
	if (r->mode->generates)
		perf_pace_end(&r->pace, now_ns);
}

struct perf_pace_config perf_run_schedule(const struct perf_run *run)
{
	const struct perf_options *o = run->options;

	return (struct perf_pace_config){
		.rate = run->rate,
		.phase = run->phase,
		.is_poisson = perf_is_sweep(o),
		.count = o->count,
		.fan_out = run->mode->fan_out ? o->watchers : 1,
		.loss_share = o->loss_percent / 100,
		.warmup_ns = o->warmup_ns,
		.run_ns = o->run_ns,
		.cool_ns = o->cool_ns,
		/* The last operations need the rest of --connect-s for their responses. */
		.grace_ns = RP_MIN(GRACE_NS, o->connect_ns / 2),
	};
}

/* Waits until all parts are ready or the run is stopped, and returns the start of the schedule. */
static uint64_t await_parts(struct perf_run *whole)
{
	bool is_last = atomic_fetch_sub(&whole->unready_parts, 1) == 1;

	if (is_last)
		atomic_store(&whole->parts_begin_ns, perf_now_ns());
	while (atomic_load(&whole->parts_begin_ns) == 0) {
		if (atomic_load(&whole->stop))
			return perf_now_ns();
		usleep(PARTS_PAUSE_US);
	}
	return atomic_load(&whole->parts_begin_ns);
}

void perf_run_pace(struct perf_run *run, uint64_t now_ns)
{
	const struct perf_pace_config c = perf_run_schedule(run);

	if (run->whole)
		now_ns = await_parts(run->whole);
	perf_pace_begin(&run->pace, &c, now_ns);
}

void perf_run_pace_on_receipt(struct perf_run *run, bool has_received, uint64_t now_ns)
{
	_Atomic uint64_t *shared_ns = &(run->whole ? run->whole : run)->parts_begin_ns;
	const struct perf_pace_config c = perf_run_schedule(run);
	uint64_t begin_ns = 0;

	if (has_received)
		atomic_compare_exchange_strong(shared_ns, &begin_ns, now_ns);
	begin_ns = atomic_load(shared_ns);
	if (begin_ns > 0)
		perf_pace_begin(&run->pace, &c, begin_ns);
}

uint32_t perf_run_window(const struct perf_run *run)
{
	const struct perf_options *o = run->options;
	uint32_t bytes =
		run->mode == &perf_mode_line_rate ? LINE_WINDOW_BYTES_MAX : WINDOW_BYTES_MAX;
	uint32_t window = run->mode->window;

	if (window == 0)
		return 0;
	if (o->window > 0)
		return o->window;
	if (perf_is_sweep(o))
		window = SWEEP_WINDOW;
	else if (run->rate > 0)
		window = run->mode->uses_libringpost ? PERF_WINDOW_MAX
						     : PERF_WINDOW_MAX / o->connections;
	/* Two messages keep a pipeline busy, however large they are. */
	return RP_MIN(window, RP_MAX(bytes / o->size, 2u));
}

uint64_t perf_run_deadline_ns(const struct perf_options *o)
{
	const struct perf_mode *mode = o->mode;

	if (o->server || !(mode->measures || mode->unit || o->run_set))
		return RP_NEVER;
	return perf_now_ns() + 2 * o->connect_ns + o->warmup_ns + o->run_ns + o->cool_ns +
	       (mode->drains ? 2 * o->loss_timeout_ns : 0) + SLACK_NS;
}

struct perf_sums perf_run_sums(const struct perf_run *run)
{
	struct perf_sums sums = run->sums;

	for (unsigned i = 0; i < run->worker->ports->stream_count; i++) {
		sums.sent += run->streams[i].sums.sent;
		sums.received += run->streams[i].sums.received;
	}
	return sums;
}

void perf_run_fail(struct perf_run *run, const char *format, ...)
{
	va_list args;

	run->finished = true;
	if (run->why)
		return;
	va_start(args, format);
	vsnprintf(run->reason, sizeof(run->reason), format, args);
	va_end(args);
	run->why = run->reason;
}

const struct perf_mode *perf_mode_at(unsigned n)
{
	return n < RP_ARRAY_SIZE(modes) ? modes[n] : NULL;
}

const struct perf_mode *perf_mode_find(const char *name)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(modes); i++)
		if (strcmp(modes[i]->name, name) == 0)
			return modes[i];
	return NULL;
}

const struct perf_mode *perf_mode_nearest(const char *name)
{
	const struct perf_mode *best = modes[0];

	for (unsigned i = 0; i < RP_ARRAY_SIZE(modes); i++) {
		if (strncmp(modes[i]->name, name, strlen(name)) == 0)
			return modes[i];
		if (rp_edit_distance(name, modes[i]->name) < rp_edit_distance(name, best->name))
			best = modes[i];
	}
	return best;
}
