/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures the utilisation of a shard's loop, for the metrics in struct rp_datapath_loop.
 *
 * An iteration only adds to counters. The ratios, which need divisions, are computed once a second.
 * Only the shard's lcore calls these functions.
 */

#include <stdbool.h>
#include <stdint.h>

#include <dataplane/shard/datapath.h>

/** The loop's statistics, and the state that is needed to compute their ratios. */
struct shard_load {
	struct rp_datapath_loop loop;
	uint64_t tsc_hz;
	/* The time and the totals at the start of the current sampling period. */
	uint64_t begin_ns, busy_ns, items, messages;
};

/**
 * Resets the statistics and starts the first sampling period.
 *
 * @param tsc_hz The TSC frequency, for converting nanoseconds to cycles.
 */
void shard_load_init(struct shard_load *l, uint64_t tsc_hz, uint64_t now_ns);

/**
 * Records a completed iteration.
 *
 * @param busy The iteration did work.
 * @param took_ns The iteration's duration.
 */
void shard_load_iteration(struct shard_load *l, bool busy, uint64_t took_ns);

/** Returns true if the sampling period has lasted a second, so that shard_load_sample() is due. */
static inline bool shard_load_due(const struct shard_load *l, uint64_t now_ns)
{
	return now_ns - l->begin_ns >= RP_NS_PER_S;
}
/**
 * Computes the ratios of the current sampling period and starts the next period.
 *
 * @param messages The total number of messages that the shard's queues have received.
 */
void shard_load_sample(struct shard_load *l, uint64_t messages, uint64_t now_ns);

/** Records a burst of `n` items, where `n` is at least 1, in the histogram `b` of l->loop. */
static inline void shard_load_burst(struct shard_load *l, struct rp_datapath_bursts *b, unsigned n)
{
	unsigned i = n <= 1 ? 0 : 32 - (unsigned)__builtin_clz(n - 1);

	b->counts[i < RP_DATAPATH_BURST_BUCKETS ? i : RP_DATAPATH_BURST_BUCKETS]++;
	b->sum += n;
	l->loop.items += n;
}
