/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The shards' clock, which gives CLOCK_MONOTONIC time in nanoseconds but reads only the TSC.
 *
 * Once a second, the control thread measures the TSC's rate and publishes an anchor: a TSC value,
 * the corresponding time, and the rate. Each shard extrapolates from the latest anchor with its own
 * rp_clock_reader.
 *
 * The clock never steps and never runs backwards. An error is corrected gradually, by publishing a
 * rate that differs from the measured rate by at most RP_CLOCK_SLEW_PPM.
 */

#include <stdatomic.h>
#include <stdint.h>

#include <base/util/units.h>

/** The largest correction of the rate, in parts per million. */
#define RP_CLOCK_SLEW_PPM 500

/**
 * The published anchor. The control thread writes the anchor and shards read it, under a seqlock.
 */
struct rp_clock {
	_Atomic uint32_t sequence; /**< Odd while the control thread is writing. */
	uint32_t pad;
	_Atomic uint64_t tsc, mono_ns;
	_Atomic uint64_t ns_per_tsc_q32; /**< Nanoseconds per TSC tick, in 32.32 fixed point. */
	_Atomic int64_t wall_offset_ns;	 /**< CLOCK_REALTIME minus CLOCK_MONOTONIC. */
	/*
	 * The first measurement, from which the rate is computed. Only the control thread uses
	 * these fields.
	 */
	uint64_t measured_tsc, measured_ns;
} __attribute__((aligned(RP_CACHE_LINE)));

/** A thread's private copy of the anchor, with the last time that the thread has read. */
struct rp_clock_reader {
	const struct rp_clock *clock;
	uint32_t sequence;
	uint64_t tsc, mono_ns, ns_per_tsc_q32;
	int64_t wall_offset_ns;
	uint64_t last_ns;
};

/**
 * Measures the TSC's rate and publishes the first anchor. The control thread calls this function
 * before the shards start.
 *
 * @param measure_ns How long to sleep for the measurement. The value must be below one second, and
 *   10 ms is enough.
 */
void rp_clock_init(struct rp_clock *c, uint64_t measure_ns);

/**
 * Measures the TSC again and publishes a new anchor. The control thread calls this function once a
 * second.
 */
void rp_clock_publish(struct rp_clock *c);

/**
 * Initializes a reader, which a single thread may then use.
 *
 * @param c An initialized clock that outlives the reader.
 */
void rp_clock_reader_init(struct rp_clock_reader *r, const struct rp_clock *c);

/**
 * Reads the clock without a system call. Only the reader's thread may call this function.
 *
 * @return The time in nanoseconds, which is never less than the previous result.
 */
uint64_t rp_clock_now(struct rp_clock_reader *r);

/**
 * Computes the rate that corrects a clock error within a period. The function is pure, and is
 * exported for the unit test.
 *
 * @param rate_q32 The measured rate, in nanoseconds per tick as 32.32 fixed point.
 * @param error_ns How far the published clock is behind. A negative value means ahead.
 * @param period_ns The time in which the error should vanish.
 * @return The corrected rate, within RP_CLOCK_SLEW_PPM of `rate_q32`.
 */
uint64_t rp_clock_slewed_rate(uint64_t rate_q32, int64_t error_ns, uint64_t period_ns);
