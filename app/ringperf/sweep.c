/* SPDX-License-Identifier: Apache-2.0 */

/* Collects and formats the points of a sweep over the load. See sweep.h. */

#include <stdio.h>

#include "figures.h"
#include "sweep.h"

/**
 * A system that completes less than this share of the arrivals is saturated. The margin is wide, so
 * that one stall at the end of a short run does not end the sweep.
 */
#define SUSTAINED_SHARE 0.9

static double percentile_of(const struct rp_hist *h, double percent, double unit)
{
	if (!perf_percentile_is_supported(h->count, percent))
		return 0;
	return (double)rp_hist_percentile(h, percent) / unit;
}

static struct perf_tail tail_of(const struct rp_hist *h, double unit)
{
	return (struct perf_tail){percentile_of(h, 50, unit), percentile_of(h, 99, unit)};
}

const struct perf_point *perf_sweep_add(
	struct perf_sweep *sweep, double load_percent, const struct perf_run *run)
{
	const struct perf_workload *w = &run->workload;
	struct perf_point *point = &sweep->points[sweep->count++];
	struct perf_verdict v;

	perf_pace_verdict(&run->pace, &v);
	*point = (struct perf_point){
		.load_percent = load_percent,
		.offered = v.wanted,
		.achieved = v.achieved,
		.is_saturated = v.achieved < SUSTAINED_SHARE * v.wanted,
		.generator_limit = perf_run_generator_limit(run),
		.samples = run->pace.corrected.count,
		.latency_us = tail_of(&run->pace.corrected, RP_NS_PER_US),
		.ideal_latency_us = tail_of(&w->ideal_latency, RP_NS_PER_US),
		.slowdown = tail_of(&w->slowdown, PERF_SLOWDOWN_UNIT),
		.ideal_slowdown = tail_of(&w->ideal_slowdown, PERF_SLOWDOWN_UNIT),
	};
	return point;
}

static double service_us(const struct perf_options *options)
{
	return (double)options->workload.service_ns / (double)RP_NS_PER_US;
}

/* ---- Text ---- */

static void pair_text(double measured, double ideal, int decimals)
{
	if (measured == 0)
		printf(" %9s %7s", "-", "-");
	else
		printf(" %9.*f %7.*f", decimals, measured, decimals, ideal);
}

void perf_sweep_heading(const struct perf_options *options)
{
	printf("%s, %u B, Poisson arrivals, %u workers, %s service times of %g us",
		options->mode->name, options->size, options->workload.workers,
		perf_distribution_name(options->workload.distribution), service_us(options));
}

void perf_sweep_text(const struct perf_sweep *sweep)
{
	printf("%17s %35s %35s\n", "", "latency in us", "slowdown");
	printf("%7s %9s", "load", "jobs/s");
	for (unsigned i = 0; i < 2; i++)
		printf(" %9s %7s %9s %7s", "p50", "ideal", "p99", "ideal");
	printf("\n");
	for (const struct perf_point *p = sweep->points; p < sweep->points + sweep->count; p++) {
		printf("%5g %% %9.0f", p->load_percent, p->achieved);
		pair_text(p->latency_us.p50, p->ideal_latency_us.p50, 0);
		pair_text(p->latency_us.p99, p->ideal_latency_us.p99, 0);
		pair_text(p->slowdown.p50, p->ideal_slowdown.p50, 2);
		pair_text(p->slowdown.p99, p->ideal_slowdown.p99, 2);
		printf("%s\n", p->is_saturated ? "  saturated" : "");
		if (p->generator_limit)
			printf("%9sthe generator may be the limit: %s\n", "", p->generator_limit);
	}
}

/* ---- JSON ---- */

static json_t *tail_json(const struct perf_tail *tail)
{
	json_t *o = json_object();

	if (tail->p50 > 0)
		json_object_set_new(o, "p50", json_real(tail->p50));
	if (tail->p99 > 0)
		json_object_set_new(o, "p99", json_real(tail->p99));
	return o;
}

static json_t *point_json(const struct perf_point *p)
{
	json_t *o = json_pack("{s:f, s:f, s:f, s:b, s:I}", "load_percent", p->load_percent,
		"offered", p->offered, "achieved", p->achieved, "saturated", p->is_saturated,
		"samples", (json_int_t)p->samples);

	if (p->generator_limit)
		json_object_set_new(o, "generator_limit", json_string(p->generator_limit));
	json_object_set_new(o, "latency_us", tail_json(&p->latency_us));
	json_object_set_new(o, "ideal_latency_us", tail_json(&p->ideal_latency_us));
	json_object_set_new(o, "slowdown", tail_json(&p->slowdown));
	json_object_set_new(o, "ideal_slowdown", tail_json(&p->ideal_slowdown));
	return o;
}

json_t *perf_sweep_json(const struct perf_sweep *sweep, const struct perf_options *options)
{
	json_t *points = json_array();

	for (unsigned i = 0; i < sweep->count; i++)
		json_array_append_new(points, point_json(&sweep->points[i]));
	return json_pack("{s:i, s:f, s:s, s:o}", "workers", (int)options->workload.workers,
		"service_us", service_us(options), "distribution",
		perf_distribution_name(options->workload.distribution), "points", points);
}
