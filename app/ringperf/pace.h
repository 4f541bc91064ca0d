/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The schedule and the latency statistics of a run.
 *
 * With a target rate, the run is an open loop: each operation has a scheduled ("planned") time that
 * does not depend on earlier operations. The corrected latency counts from that time, and the raw
 * latency counts from the actual start. A stall delays every operation that is scheduled during the
 * stall. Only the corrected latency shows that delay; the raw latency suffers from coordinated
 * omission. With rate 0, the run is a closed loop and the two latencies are equal.
 *
 * The scheduled times of an open loop are evenly spaced, or form a Poisson process.
 *
 * The rate of an open loop counts the completions in a window that is shifted by the shortest
 * latency. A system that keeps up thus meets the rate, even if its latency exceeds the warm-up.
 *
 * A mode calls perf_pace_take() while perf_pace_due() is true, and reports each outcome with
 * perf_pace_done() or perf_pace_lost(). This module reads no clock and allocates nothing.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/rand.h>
#include <base/util/units.h>
#include <base/stats/hist.h>

/** The number of intervals in the time series. */
#define PERF_SERIES_MAX 600

struct perf_pace_config {
	double rate; /**< Operations per second; 0 selects a closed loop. */
	/**
	 * Delays an even schedule by this fraction of a gap, so that several senders take turns.
	 */
	double phase;
	/** The gaps between the operations are exponential. Such a run has only one sender. */
	bool is_poisson;
	uint64_t count;	   /**< The run is over after this many operations; 0 means no limit. */
	unsigned fan_out;  /**< Completions expected for each operation; 0 means 1. */
	double loss_share; /**< The share of the operations that may fail in a run that is met. */
	/** The three phases of a run. Only the middle phase, the measured window, counts. */
	uint64_t warmup_ns, run_ns, cool_ns;
	/** The time after the cool-down in which an open loop may still start late operations. */
	uint64_t grace_ns;
};

/** The corrected latencies of one interval of the time series. */
struct perf_pace_interval {
	uint64_t count, sum_ns, max_ns;
};

/** Why an operation that is due cannot start. */
enum perf_obstacle {
	PERF_NO_OBSTACLE,
	PERF_WINDOW_FULL,  /**< ringperf has as many operations in flight as it allows itself. */
	PERF_BACKPRESSURE, /**< The measured system takes no further operation. */
	PERF_OBSTACLES,
};

struct perf_pace {
	struct perf_pace_config config;
	uint64_t begin_ns, interval_ns;
	/** For a Poisson process, the source of the gaps, and the next time after `begin_ns`. */
	struct rp_rand rand;
	double next_offset_ns;
	uint64_t taken;	  /**< Operations started in all phases. */
	uint64_t skipped; /**< Operations of the warm-up that were too late to start. */
	/** Operations scheduled in the window that were started, and that succeeded. */
	uint64_t planned, done;
	/** Completions during the window, whenever they were scheduled. */
	uint64_t ended_in_window;
	uint64_t lost;	 /**< Operations scheduled in the window that failed. */
	uint64_t unsent; /**< The part of `planned` that perf_pace_give_up() has added. */
	uint64_t units;	 /**< Bytes or other units of the completions during the window. */
	uint64_t bytes;	 /**< Their payload, in the modes that cannot derive it from --size. */
	/** For an open loop, the shortest raw latency so far, and the last shifted completion. */
	uint64_t shortest_ns, last_end_ns;
	/** The present obstacle, and the time at which each kind of obstacle has last ended. */
	enum perf_obstacle obstacle;
	uint64_t cleared_ns[PERF_OBSTACLES];
	enum perf_obstacle holdup; /**< The obstacle that delayed the end of the measured window. */
	/**
	 * Measured operations that waited for the window, and that were late without an obstacle.
	 */
	uint64_t postponed, late;
	/** The time of the loop iterations with work in the window, for the busiest sender. */
	uint64_t busy_ns;
	uint64_t working_since_ns; /**< The start of the last iteration if it had work, or 0. */
	struct rp_hist corrected, raw;
	struct perf_pace_interval series[PERF_SERIES_MAX]; /**< Indexed by scheduled time. */
};

/** The overall result of a run. */
struct perf_verdict {
	double wanted, achieved; /**< Operations per second in the measured window. */
	uint64_t open;		 /**< Operations scheduled in the window that never completed. */
	uint64_t unsent;	 /**< The part of `open` that never started. */
	/** The run achieved 99 % of the rate, with nothing open, and no more loss than allowed. */
	bool met;
};

/** Clears the statistics and starts the warm-up at `now_ns`. */
void perf_pace_begin(struct perf_pace *p, const struct perf_pace_config *config, uint64_t now_ns);

/** Returns the scheduled time of operation `number`, counted from 0, at an even rate. */
static inline uint64_t perf_pace_time_of(const struct perf_pace *p, uint64_t number)
{
	double gaps = (double)number + p->config.phase;

	return p->begin_ns + (uint64_t)(gaps * (double)RP_NS_PER_S / p->config.rate);
}

/** Returns the next operation's scheduled time, or RP_NEVER if no operation or no time is left. */
uint64_t perf_pace_next(const struct perf_pace *p, uint64_t now_ns);

/**
 * Returns the scheduled time of operation `number`, regardless of the grace time. Senders that
 * share one schedule number their operations themselves, and call perf_pace_started() instead of
 * perf_pace_take().
 */
uint64_t perf_pace_next_of(const struct perf_pace *p, uint64_t number, uint64_t now_ns);

/** Counts the start of an operation whose time perf_pace_next_of() gave. */
void perf_pace_started(struct perf_pace *p, uint64_t planned_ns, uint64_t now_ns);

/** Returns the number of the first operation after the warm-up, or 0 in a closed loop. */
uint64_t perf_pace_first_measured(const struct perf_pace *p);

/**
 * Returns how many operations of the measured window have `number` or a higher number, and are
 * scheduled before `until_ns`. The result is 0 for a closed loop without a count.
 */
uint64_t perf_pace_left_from(const struct perf_pace *p, uint64_t number, uint64_t until_ns);

/** Adds the results of another sender that has followed the same schedule. */
void perf_pace_add(struct perf_pace *p, const struct perf_pace *other);

/** Returns true if the next operation should start now. */
static inline bool perf_pace_due(const struct perf_pace *p, uint64_t now_ns)
{
	return perf_pace_next(p, now_ns) <= now_ns;
}
/** Starts the operation that is due, and returns its scheduled time. */
uint64_t perf_pace_take(struct perf_pace *p, uint64_t now_ns);

/** Notes that the operation that is due cannot start. The obstacle lasts until the next start. */
static inline void perf_pace_block(struct perf_pace *p, enum perf_obstacle obstacle)
{
	p->obstacle = obstacle;
}

/** Accounts for a loop iteration that began at `begun_ns`, and that lasts until the next one. */
void perf_pace_iteration(struct perf_pace *p, bool worked, uint64_t begun_ns);

/**
 * Records a successful completion at `now_ns`.
 *
 * @param planned_ns The result of perf_pace_take().
 * @param begun_ns The time at which the operation was actually sent.
 * @param units The bytes or other units that the operation transferred.
 */
void perf_pace_done(struct perf_pace *p, uint64_t planned_ns, uint64_t begun_ns, uint64_t units,
	uint64_t now_ns);

/** Records `count` completions with the same times and one unit each. See perf_pace_done(). */
void perf_pace_done_many(struct perf_pace *p, uint64_t planned_ns, uint64_t begun_ns,
	uint64_t count, uint64_t now_ns);

/** Counts an operation as failed. */
void perf_pace_lost(struct perf_pace *p, uint64_t planned_ns);

/** Returns how much of the time from `first_ns` to `last_ns` lies in the measured window. */
uint64_t perf_pace_overlap_ns(const struct perf_pace *p, uint64_t first_ns, uint64_t last_ns);

/** Returns true if a time lies in the measured window. */
bool perf_pace_in_window(const struct perf_pace *p, uint64_t now_ns);

/**
 * Returns true when the cool-down has ended or the count is reached. The mode should then wait
 * briefly for open operations.
 */
bool perf_pace_over(const struct perf_pace *p, uint64_t now_ns);

/**
 * Counts the measured operations that an open loop has not started as unsent, and leaves the cause
 * in `holdup`. Call it when the run has reached its end.
 */
void perf_pace_give_up(struct perf_pace *p);

/**
 * Shortens the measured window if the run has ended early, so that the achieved rate is correct.
 */
void perf_pace_end(struct perf_pace *p, uint64_t now_ns);

/**
 * Returns true if `count` samples support a percentile, which means that at least one sample lies
 * above that percentile. The maximum, percentile 100, needs one sample.
 */
bool perf_percentile_is_supported(uint64_t count, double percent);

/** Computes the achieved rate and whether the run met its target. */
void perf_pace_verdict(const struct perf_pace *p, struct perf_verdict *v);
