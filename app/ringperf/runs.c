/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Executes a mode once, serves a mode, sweeps over the load, or searches for the highest rate
 * without loss. A mode is one kind of traffic to measure; see mode.h.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "embedded.h"
#include "result.h"
#include "runs.h"

/** The extra time after which a run counts as hung. */
#define SLACK_NS (10 * RP_NS_PER_S)
/** The pause between two runs of a search. */
#define PAUSE_NS (200 * RP_NS_PER_MS)

static bool has_ended(void *ctx)
{
	struct perf_run *r = ctx;

	return atomic_load_explicit(&r->ended, memory_order_acquire);
}

static bool link_is_up(void *ctx)
{
	return perf_host_link_is_up(ctx);
}

static bool never(void *ctx)
{
	return false;
}

static struct perf_run *new_run(void)
{
	struct perf_run *r = aligned_alloc(_Alignof(struct perf_run), sizeof(*r));

	return r ? memset(r, 0, sizeof(*r)) : NULL;
}

/* Executes one run and waits for its end. Returns true if the run completed without an error. */
static bool run_once(struct perf_host *h, struct perf_run *r, double rate)
{
	const struct perf_options *o = h->options;
	uint64_t until_ns = RP_NEVER;
	bool ended;

	memset(r, 0, sizeof(*r));
	r->mode = o->mode;
	r->rate = rate;
	r->tx_first = o->tx_first;
	if (!o->server && (r->mode->measures || r->mode->unit || o->run_set))
		until_ns = perf_now_ns() + 2 * o->connect_ns + o->warmup_ns + o->run_ns +
			   o->cool_ns + (r->mode->drains ? 2 * o->loss_timeout_ns : 0) + SLACK_NS;
	if (perf_host_run(h, r) != 0)
		return false;
	ended = perf_host_watch(h, until_ns, has_ended, r);
	perf_host_stop_run(h, r);
	if (!ended && !r->why && !atomic_load(&perf_stop_requested))
		r->why =
			"the run has not ended in time, because the other end is stalled or overloaded; check that end, or lower the rate or the load";
	/* A signal is the normal end of a run without a time limit. */
	return (ended || until_ns == RP_NEVER) && !r->why;
}

/*
 * Bisects between the highest rate that passed and the lowest rate that failed (RFC 2544, section
 * 26.1).
 */
static void search(struct perf_host *h, struct perf_result_set *s)
{
	const struct perf_options *o = h->options;
	double low = 0, high = o->search, rate = high;

	for (uint32_t i = 0; i < o->search_steps && !atomic_load(&perf_stop_requested); i++) {
		struct perf_trial *t = &s->trials[s->trial_count++];
		struct perf_run *r = s->scratch;

		t->rate = rate;
		t->good = run_once(h, r, rate);
		if (!t->good && r->why)
			fprintf(stderr, "ringperf: at %.0f/s: %s\n", rate, r->why);
		perf_pace_verdict(&r->pace, &t->verdict);
		t->good = t->good && t->verdict.met && r->faults == 0;
		t->lost = r->pace.lost;
		if (!o->json)
			perf_trial_text(t);
		if (t->good) {
			low = rate;
			s->scratch = s->run;
			s->run = r;
			s->found = true;
		} else {
			high = rate;
		}
		if (low == o->search)
			break;
		rate = (low + high) / 2;
		(void)perf_host_watch(h, perf_now_ns() + PAUSE_NS, never, NULL);
	}
}

/* Runs the mode for each load until the system is saturated. Returns false if a run has failed. */
static bool sweep(struct perf_host *h, struct perf_result_set *s)
{
	const struct perf_options *o = h->options;

	for (unsigned i = 0; i < o->load_count; i++) {
		double percent = o->load_percents[i];
		const struct perf_point *point;

		if (!run_once(h, s->run, perf_workload_rate(&o->workload, percent)))
			return false;
		point = perf_sweep_add(&s->sweep, percent, s->run);
		if (point->is_saturated)
			break;
	}
	return true;
}

static int measure(struct perf_host *h)
{
	const struct perf_options *o = h->options;
	struct perf_result_set s = {.host = h};
	bool good;

	s.run = new_run();
	s.scratch = new_run();
	if (!s.run || !s.scratch) {
		fprintf(stderr, "ringperf: out of memory\n");
		return PERF_EXIT_FAILED;
	}
	if (o->search > 0) {
		search(h, &s);
		good = s.found;
	} else {
		good = perf_is_sweep(o) ? sweep(h, &s) : run_once(h, s.run, o->rate);
		if (s.run->why)
			fprintf(stderr, "ringperf: %s\n", s.run->why);
	}
	good = perf_result_report(&s) && good;
	free(s.run);
	free(s.scratch);
	return good ? 0 : PERF_EXIT_FAILED;
}

static int serve(struct perf_host *h)
{
	struct perf_run *r = new_run();
	bool failed;

	if (!r)
		return PERF_EXIT_FAILED;
	printf("ready\n");
	fflush(stdout);
	run_once(h, r, 0);
	failed = r->why != NULL;
	if (failed)
		fprintf(stderr, "ringperf: %s\n", r->why);
	free(r);
	return failed ? PERF_EXIT_FAILED : 0;
}

static int run_with_sockets(struct perf_host *h)
{
	const struct perf_options *o = h->options;
	int status = o->node_config ? perf_embedded_start(o) : 0;

	if (status != 0)
		return status;
	status = o->server ? serve(h) : measure(h);
	fflush(stdout);
	if (o->node_config)
		perf_embedded_stop();
	return status;
}

/*
 * Returns true if a mode that handles frames would lose frames or measured time by starting without
 * a link.
 */
static bool needs_link(const struct perf_options *o)
{
	return o->tx_first || o->mode->measures || o->rate > 0 ||
	       (o->mode->generates && o->run_set);
}

static void report_no_link(const char *device)
{
	fprintf(stderr, "ringperf: device %s has no link; start the server first\n", device);
	if (strncmp(device, "net_memif", strlen("net_memif")) == 0)
		fputs("ringperf: if the other end is testpmd, add socket-abstract=no to its device, because its socket is abstract by default\n",
			stderr);
}

int perf_runs(struct perf_host *h, struct perf_options *o)
{
	const struct perf_mode *m = o->mode;
	int status = PERF_EXIT_NO_PORT;

	h->options = o;
	h->worker.options = o;
	h->worker.ports = &h->ports;
	if (m->needs == PERF_NEEDS_SOCKETS)
		return run_with_sockets(h);
	if (perf_host_make(h, o) < 0) {
		fprintf(stderr, "ringperf: %s\n", h->error);
	} else if (o->server || (m->needs == PERF_NEEDS_FRAMES && !needs_link(o))) {
		status = o->server ? serve(h) : measure(h);
		perf_host_end(h);
	} else if (!perf_host_watch(h, perf_now_ns() + o->connect_ns, link_is_up, h)) {
		for (unsigned i = 0; i < h->ports.count; i++)
			if (perf_port_forwards(o, i) && !rp_port_link_up(h->ports.port[i]))
				report_no_link(o->devices[i]);
		status = PERF_EXIT_FAILED;
	} else {
		status = measure(h);
		perf_host_end(h);
	}
	perf_host_destroy(h);
	return status;
}
