/* SPDX-License-Identifier: Apache-2.0 */

/* Draws service times, and simulates the ideal central queue. See workload.h. */

#include <math.h>
#include <string.h>

#include <base/util/units.h>

#include "workload.h"

/** The share of long jobs in the bimodal distribution, and their length in short jobs. */
#define LONG_SHARE 0.1
#define LONG_FACTOR 10.0

const char *perf_distribution_name(enum perf_distribution distribution)
{
	static const char *const names[] = {
		[PERF_EXPONENTIAL] = "exponential",
		[PERF_FIXED] = "fixed",
		[PERF_BIMODAL] = "bimodal",
	};

	return names[distribution];
}

double perf_workload_rate(const struct perf_workload_config *config, double load_percent)
{
	double capacity = config->workers * (double)RP_NS_PER_S / (double)config->service_ns;

	return capacity * load_percent / 100;
}

/* Returns a random number of the workload's distribution, scaled to a mean of 1. */
static double draw_factor(struct perf_workload *w)
{
	const double short_factor = 1 / (1 - LONG_SHARE + LONG_SHARE * LONG_FACTOR);
	double uniform = rp_rand_unit(&w->rand);

	if (w->config.distribution == PERF_EXPONENTIAL)
		return -log(1 - uniform);
	if (w->config.distribution == PERF_BIMODAL)
		return uniform < LONG_SHARE ? LONG_FACTOR * short_factor : short_factor;
	return 1;
}

static void draw_service_time(struct perf_workload *w)
{
	uint32_t service_ns = (uint32_t)(draw_factor(w) * (double)w->config.service_ns);

	/* A slowdown divides by the service time. */
	w->next_service_ns = RP_MAX(service_ns, 1u);
}

void perf_workload_begin(
	struct perf_workload *w, const struct perf_workload_config *config, uint64_t seed)
{
	memset(w, 0, sizeof(*w));
	w->config = *config;
	w->rand.state = seed;
	rp_hist_init(&w->slowdown);
	rp_hist_init(&w->ideal_slowdown);
	rp_hist_init(&w->ideal_latency);
	draw_service_time(w);
}

static void record_slowdown(struct rp_hist *h, uint64_t latency_ns, uint32_t service_ns)
{
	rp_hist_record(h, latency_ns * PERF_SLOWDOWN_UNIT / service_ns);
}

/* Keeps the worker that is free first, which is the root of the heap, busy until `end_ns`. */
static void occupy_first_worker(struct perf_workload *w, uint64_t end_ns)
{
	uint32_t at = 0;

	for (uint32_t child = 1; child < w->config.workers; child = 2 * at + 1) {
		if (child + 1 < w->config.workers && w->free_ns[child + 1] < w->free_ns[child])
			child++;
		if (end_ns <= w->free_ns[child])
			break;
		w->free_ns[at] = w->free_ns[child];
		at = child;
	}
	w->free_ns[at] = end_ns;
}

void perf_workload_arrive(struct perf_workload *w, uint64_t planned_ns, bool is_measured)
{
	uint64_t start_ns = RP_MAX(planned_ns, w->free_ns[0]);
	uint64_t end_ns = start_ns + w->next_service_ns;

	occupy_first_worker(w, end_ns);
	if (is_measured) {
		rp_hist_record(&w->ideal_latency, end_ns - planned_ns);
		record_slowdown(&w->ideal_slowdown, end_ns - planned_ns, w->next_service_ns);
	}
	draw_service_time(w);
}

void perf_workload_done(struct perf_workload *w, uint64_t latency_ns, uint32_t service_ns)
{
	record_slowdown(&w->slowdown, latency_ns, service_ns);
}
