/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The results of a sweep, which runs the mode job or fleet once for each load of --load. Each run
 * gives one point of a curve, beside the ideal queue of workload.h. A sweep ends at the first load
 * that saturates the system, because the latency of a higher load depends only on the run's length.
 */

#include <jansson.h>

#include "mode.h"

/** Two percentiles. A value is 0 if the run has too few samples for that percentile. */
struct perf_tail {
	double p50, p99;
};

/** The result of one load. */
struct perf_point {
	double load_percent;
	double offered, achieved;    /**< Jobs per second in the measured window. */
	bool is_saturated;	     /**< The completions have fallen far behind the arrivals. */
	const char *generator_limit; /**< See perf_run_generator_limit(). */
	uint64_t samples;
	struct perf_tail latency_us, ideal_latency_us, slowdown, ideal_slowdown;
};

struct perf_sweep {
	struct perf_point points[PERF_LOADS_MAX];
	unsigned count;
};

/** Adds the result of a finished run, and returns the new point. */
const struct perf_point *perf_sweep_add(
	struct perf_sweep *sweep, double load_percent, const struct perf_run *run);

/** Prints the workload of a sweep on stdout, without a newline. */
void perf_sweep_heading(const struct perf_options *options);

/** Prints the table of the points on stdout. */
void perf_sweep_text(const struct perf_sweep *sweep);

/** Returns a sweep as a new JSON object, which the caller owns. */
json_t *perf_sweep_json(const struct perf_sweep *sweep, const struct perf_options *options);
