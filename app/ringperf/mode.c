/* SPDX-License-Identifier: Apache-2.0 */

/* The list of ringperf's modes, and the functions that all modes share. */

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <base/util/edit_distance.h>

#include "mode.h"

/** The pause of a part that waits for the other parts of its run. */
#define PARTS_PAUSE_US 50
/** The generator counts as a limit above these shares of busy time and of postponed jobs. */
#define BUSY_RATIO_MAX 0.9
#define POSTPONED_SHARE_MAX 0.01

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
		.warmup_ns = o->warmup_ns,
		.run_ns = o->run_ns,
		.cool_ns = o->cool_ns,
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

double perf_run_message_cycles(const struct perf_run *run)
{
	return perf_shards_busy_cycles(&run->shards) / (double)RP_MAX(run->pace.taken, 1u);
}

double perf_run_byte_cycles(const struct perf_run *run)
{
	const struct perf_options *o = run->options;
	uint32_t bodies = run->mode == &perf_mode_job ? 1 + o->chunks : 1;

	return perf_run_message_cycles(run) / bodies / o->size;
}

double perf_run_busy_ratio(const struct perf_run *run)
{
	double window_ns = (double)RP_MAX(run->pace.config.run_ns, 1u);

	return RP_MIN((double)run->fleet.busy_ns / window_ns, 1.0);
}

const char *perf_run_generator_limit(const struct perf_run *run)
{
	if (perf_run_busy_ratio(run) > BUSY_RATIO_MAX)
		return "its lcore was hardly ever idle; divide the clients among several ringperf processes";
	if ((double)run->fleet.postponed > POSTPONED_SHARE_MAX * (double)run->pace.planned)
		return "jobs waited for an idle requester; raise --requesters, unless the server is saturated";
	return NULL;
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
