/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The service times of simulated jobs, and the ideal queue with which a run is compared.
 *
 * The ideal queue is one central queue that gives each job, in the order of arrival, to the first
 * free worker, and that takes no time to do so. With Poisson arrivals and exponential service
 * times, that is the M/M/c queue. The module simulates the ideal queue with the arrivals and the
 * service times of the run itself, so an unlucky sample affects both sides of the comparison.
 *
 * A job's latency counts from its scheduled arrival. Its slowdown is its latency divided by its own
 * service time. This module reads no clock and allocates nothing.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/stats/hist.h>
#include <base/util/rand.h>

/** The most simulated workers. */
#define PERF_WORKERS_MAX 8192
/** The same in the mode job, which is libringpost's limit for the consumers of one client. */
#define PERF_JOB_WORKERS_MAX 256
/** The longest mean service time. Every service time then fits into 32 bits of nanoseconds. */
#define PERF_SERVICE_US_MAX 100000
/** A histogram of slowdowns records this value for a slowdown of 1. */
#define PERF_SLOWDOWN_UNIT 1024

/** The distributions of service times, in the order of the choices of --distribution. */
enum perf_distribution {
	PERF_EXPONENTIAL,
	PERF_FIXED,
	PERF_BIMODAL, /**< One job in ten takes ten times as long as the others. */
};

struct perf_workload_config {
	uint32_t workers;
	uint64_t service_ns; /**< The mean service time. */
	enum perf_distribution distribution;
};

struct perf_workload {
	struct perf_workload_config config;
	struct rp_rand rand;
	uint32_t next_service_ns; /**< The service time of the next job, which is at least 1. */
	/** The time at which each worker of the ideal queue ends its last job, as a min-heap. */
	uint64_t free_ns[PERF_WORKERS_MAX];
	/* The histograms cover the jobs of the measured window. */
	struct rp_hist slowdown, ideal_slowdown, ideal_latency;
};

/** Returns the static name of a distribution, as the option --distribution takes the name. */
const char *perf_distribution_name(enum perf_distribution distribution);

/** Returns the jobs per second that keep the workers busy for `load_percent` of the time. */
double perf_workload_rate(const struct perf_workload_config *config, double load_percent);

/** Empties the ideal queue and the statistics, and draws the first service time. */
void perf_workload_begin(
	struct perf_workload *w, const struct perf_workload_config *config, uint64_t seed);

/**
 * Passes the next job through the ideal queue, and draws the following job's service time.
 *
 * @param planned_ns The job's scheduled arrival, which is not earlier than that of the last job.
 * @param is_measured The job counts in the statistics.
 */
void perf_workload_arrive(struct perf_workload *w, uint64_t planned_ns, bool is_measured);

/** Records the slowdown that a measured job has really had. */
void perf_workload_done(struct perf_workload *w, uint64_t latency_ns, uint32_t service_ns);
