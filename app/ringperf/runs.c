/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Executes a mode once, serves a mode, sweeps over the load, or searches for the highest rate
 * without loss. A mode is one kind of traffic to measure; see mode.h.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "embedded.h"
#include "line_rate.h"
#include "result.h"
#include "runs.h"

/** The pause between two runs of a search. */
#define PAUSE_NS (200 * RP_NS_PER_MS)

static bool has_ended(void *ctx)
{
	struct perf_run *r = ctx;

	return atomic_load_explicit(&r->ended, memory_order_acquire);
}

static bool never(void *ctx)
{
	return false;
}

/* Executes one run and waits for its end. Returns true if the run completed without an error. */
static bool run_once(struct perf_host *h, struct perf_run *r, double rate)
{
	const struct perf_options *o = h->options;
	uint64_t until_ns = perf_run_deadline_ns(o);
	bool ended;

	memset(r, 0, sizeof(*r));
	r->mode = o->mode;
	r->rate = rate;
	r->tx_first = o->tx_first;
	if (perf_host_run(h, r) != 0)
		return false;
	ended = perf_host_watch(h, until_ns, has_ended, r);
	perf_host_stop_run(h, r);
	if (!ended && !r->why && !atomic_load(&perf_stop_requested))
		r->why = PERF_RUN_HUNG;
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
		/* Without a run that has passed, the report shows the slowest one. */
		if (t->good || !s->found) {
			s->scratch = s->run;
			s->run = r;
		}
		if (t->good) {
			low = rate;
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

	s.run = perf_run_new();
	s.scratch = perf_run_new();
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
	/* A signal can end a search before its first run. */
	good = s.run->mode && perf_result_report(&s) && good;
	free(s.run);
	free(s.scratch);
	return good ? 0 : PERF_EXIT_FAILED;
}

static int serve(struct perf_host *h)
{
	struct perf_run *r = perf_run_new();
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

int perf_runs(struct perf_host *h, struct perf_options *o)
{
	const struct perf_mode *m = o->mode;
	int status = PERF_EXIT_NO_PORT;

	h->options = o;
	h->worker.options = o;
	h->worker.ports = &h->ports;
	if (m == &perf_mode_line_rate)
		return perf_line_rate(h, o);
	if (m->needs == PERF_NEEDS_SOCKETS)
		return run_with_sockets(h);
	if (perf_host_make(h, o) < 0) {
		fprintf(stderr, "ringperf: %s\n", h->error);
	} else if (!perf_host_await_link(h)) {
		status = PERF_EXIT_FAILED;
	} else {
		status = o->server ? serve(h) : measure(h);
		perf_host_end(h);
	}
	perf_host_destroy(h);
	return status;
}
