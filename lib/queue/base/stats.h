/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Histograms of durations, and the statistics of a queue's jobs. A queue gets those statistics
 * with its first job, so a queue of plain messages pays neither memory nor time for them.
 *
 * Only the shard's thread may call these functions.
 */

#include <model/job_output.h>
#include <queue/inspect.h>
#include <queue/base/memory.h>

/**
 * Returns the bucket of struct rp_queue_times for a duration. Bucket i ends at 4^i microseconds.
 */
static inline unsigned times_bucket(uint64_t ns)
{
	/* A bucket includes its upper bound. */
	uint64_t below_us = (ns > 0 ? ns - 1 : 0) / RP_NS_PER_US;
	/* This is the bit length of `below_us` plus one, which is also defined for 0. */
	unsigned bits = 64u - (unsigned)__builtin_clzll(2 * below_us + 1);

	return RP_MIN(bits / 2, RP_QUEUE_TIMES_BUCKETS - 1u);
}

/** Adds `count` durations that fall into one bucket to a histogram. */
static inline void times_add(struct rp_queue_times *t, unsigned bucket, uint32_t count,
	uint64_t mean_ns, uint64_t max_ns)
{
	t->buckets[bucket] += count;
	t->sum_ns += mean_ns * count;
	t->max_ns = RP_MAX(t->max_ns, max_ns);
}

/** Adds one duration to a histogram. */
static inline void times_record(struct rp_queue_times *t, uint64_t ns)
{
	times_add(t, times_bucket(ns), 1, ns, ns);
}

/** Adds all durations of the histogram `from` to `t`. */
static inline void times_merge(struct rp_queue_times *t, const struct rp_queue_times *from)
{
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++)
		t->buckets[i] += from->buckets[i];
	t->sum_ns += from->sum_ns;
	t->max_ns = RP_MAX(t->max_ns, from->max_ns);
}

/** The ends of jobs that are counted. The values below JOB_CODE_OK are an enum rp_process_code. */
enum job_code {
	JOB_CODE_OK = RP_PROCESS_CODE_COUNT,
	JOB_CODE_WORKER_ERROR, /**< Also stands for the workers' codes that did not fit. */
	JOB_CODE_FIRST_OWN,    /**< The first of the codes that workers have chosen. */
};

/** The results of jobs, or of the attempts of tasks, in each of the last minutes. */
struct recent_results {
	uint64_t minute; /**< The minute of the last result, on the shard's clock. */
	struct rp_queue_recent minutes[RP_QUEUE_RECENT_MINUTES]; /**< Indexed modulo the size. */
};

/** Counts a result in the present minute. */
void recent_results_add(struct recent_results *recent, bool has_failed, uint64_t now_ns);

/** Counts one of the present minute's failures as declined; see struct rp_queue_recent. */
void recent_results_decline(struct recent_results *recent, uint64_t now_ns);

/** Returns the results of the present minute and of the minutes before. */
struct rp_queue_recent recent_results_sum(const struct recent_results *recent, uint64_t now_ns);

struct job_stats {
	struct rp_queue_times first_chunk, run;
	uint64_t counts[JOB_CODE_FIRST_OWN];
	struct vector own_codes; /**< An array of struct rp_queue_tally. */
	struct vector estimates; /**< An array of struct run_estimate, which run_time.c sets. */
	struct recent_results recent;
	uint8_t last_failure; /**< An enum job_code, which is JOB_CODE_OK for a fault. */
};

/** Returns the failure code that a requester gets for a job that the engine ends with `outcome`. */
enum rp_process_code outcome_code(enum rp_queue_outcome outcome);

/** Returns true if a handler has chosen a failure code, which no SDK or node uses by itself. */
bool job_code_is_own(struct rp_span name);

/** Allocates empty statistics, which job_stats_free() frees. */
struct job_stats *job_stats_new(struct memory *m);

/** Frees statistics. `stats` may be NULL. */
void job_stats_free(struct memory *m, struct job_stats *stats);

/**
 * Counts the end of a job.
 *
 * @param code For RP_QUEUE_FAILED, the code that the worker gave. May be empty.
 * @param is_fault Makes a completed job a recent failure, although its code is OK.
 * @return True if the job has a failure code other than CANCELLED.
 */
bool job_stats_count(struct job_stats *stats, struct memory *m, enum rp_queue_outcome outcome,
	struct rp_span code, bool is_fault, uint64_t now_ns);

/** Works as job_stats_count() for a success that is no fault. */
void job_stats_count_success(struct job_stats *stats, uint64_t now_ns);

/** Fills the histograms and the codes of `details`. */
void job_stats_describe(const struct job_stats *stats, struct rp_queue_details *details);
