/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A log-linear histogram of durations in nanoseconds, in the style of HdrHistogram.
 *
 * Each power of two is divided into 64 buckets, so a reported value is within 1/64 of the recorded
 * value. Values of 2^40 ns (18 minutes) and more share the last bucket. The minimum, maximum and
 * sum are exact.
 *
 * One thread records. The stores are atomic, so another thread may read single fields and buckets,
 * but does not see a snapshot of one instant.
 */

#include <stdint.h>

#define RP_HIST_SUB_BITS 6
#define RP_HIST_VALUE_BITS 40
#define RP_HIST_BUCKETS ((RP_HIST_VALUE_BITS - RP_HIST_SUB_BITS + 1) << RP_HIST_SUB_BITS)

struct rp_hist {
	uint64_t count, sum_ns, min_ns, max_ns;
	uint64_t buckets[RP_HIST_BUCKETS];
};

/**
 * Initializes or resets a histogram. A zeroed struct is not sufficient, because the minimum must
 * start at UINT64_MAX.
 */
void rp_hist_init(struct rp_hist *h);

/**
 * Computes a percentile.
 * @param percent A value from 0 to 100.
 * @return The upper bound in nanoseconds of the bucket that contains the percentile, at most
 *   `max_ns`. An empty histogram yields 0.
 */
uint64_t rp_hist_percentile(const struct rp_hist *h, double percent);

/** Returns the mean in nanoseconds, or 0 for an empty histogram. */
uint64_t rp_hist_mean(const struct rp_hist *h);

/**
 * Returns the smallest value, in nanoseconds, that falls into `bucket`. The bucket must be below
 * RP_HIST_BUCKETS.
 */
uint64_t rp_hist_bucket_low(unsigned bucket);

/**
 * Returns the largest value, in nanoseconds, that falls into `bucket`, or UINT64_MAX for the last
 * bucket. The bucket must be below RP_HIST_BUCKETS.
 */
uint64_t rp_hist_bucket_high(unsigned bucket);

/** Returns the index of the bucket for `value_ns`. */
static inline unsigned rp_hist_bucket_of(uint64_t value_ns)
{
	unsigned shift;

	if (value_ns >> RP_HIST_VALUE_BITS)
		return RP_HIST_BUCKETS - 1;
	if (value_ns >> RP_HIST_SUB_BITS == 0)
		return (unsigned)value_ns;
	shift = 63 - RP_HIST_SUB_BITS - (unsigned)__builtin_clzll(value_ns);
	return ((shift + 1) << RP_HIST_SUB_BITS) +
	       (unsigned)((value_ns >> shift) - (1u << RP_HIST_SUB_BITS));
}

/** Records `n` occurrences of `value_ns` in constant time. Only the owning thread may record. */
static inline void rp_hist_record_n(struct rp_hist *h, uint64_t value_ns, uint64_t n)
{
	uint64_t *b = &h->buckets[rp_hist_bucket_of(value_ns)];

	__atomic_store_n(b, *b + n, __ATOMIC_RELAXED);
	__atomic_store_n(&h->count, h->count + n, __ATOMIC_RELAXED);
	__atomic_store_n(&h->sum_ns, h->sum_ns + value_ns * n, __ATOMIC_RELAXED);
	if (value_ns < h->min_ns)
		__atomic_store_n(&h->min_ns, value_ns, __ATOMIC_RELAXED);
	if (value_ns > h->max_ns)
		__atomic_store_n(&h->max_ns, value_ns, __ATOMIC_RELAXED);
}

/** Records one occurrence of `value_ns`. */
static inline void rp_hist_record(struct rp_hist *h, uint64_t value_ns)
{
	rp_hist_record_n(h, value_ns, 1);
}
