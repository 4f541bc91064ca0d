/* SPDX-License-Identifier: Apache-2.0 */

/* The recent mean run time of a queue's jobs. See run_time.h. */

#include <queue/schedule/run_time.h>
#include <queue/state.h>

/* A new run has this share of the mean. */
#define MEAN_RUNS 16

uint64_t run_time_mean_ns(const struct state *s)
{
	return s->run_times.mean_ns;
}

void run_time_record(struct state *s, uint64_t run_ns)
{
	uint64_t mean_ns = s->run_times.mean_ns ? s->run_times.mean_ns : run_ns;

	s->run_times.mean_ns = mean_ns - mean_ns / MEAN_RUNS + run_ns / MEAN_RUNS;
}
