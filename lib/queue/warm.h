/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Loads the state of several queues into the CPU's cache before the engine works on those queues.
 *
 * When thousands of queues are busy, each command follows a chain of pointers, and each pointer is
 * a cache miss. The functions here follow the chains of a whole group of queues one link at a time,
 * so that the misses of different queues overlap. The technique is known as group prefetching
 * (Chen et al., "Improving Hash Join Performance through Prefetching", ICDE 2004).
 *
 * The functions change nothing. Only the shard's thread may call them.
 */

#include <queue/base/directory.h>

/** The largest group. The state of this many queues fits in a level 2 cache. */
#define WARM_GROUP RP_QUEUES_PREFETCH_MAX
/** The state of fewer queues than this stays in the cache anyway. */
#define WARM_QUEUES_MIN 2048

/** Returns true if a shard has so many queues that their state may have left the cache. */
static inline bool warm_pays(const struct rp_queues *qs)
{
	return qs->by_name.count >= WARM_QUEUES_MIN;
}

/**
 * Prepares for the commands and results at the start of `bytes`, which need not be valid frames.
 *
 * @return The number of bytes that the group covers.
 */
size_t warm_frames(const struct rp_queues *qs, struct rp_span bytes);

/** Prepares for commands to the queues with these names. `count` is at most WARM_GROUP. */
void warm_publishers(const struct rp_queues *qs, const struct rp_span *names, unsigned count);

/** Prepares for the steps of the first WARM_GROUP queues of the workload whose turn is next. */
void warm_steps(const struct rp_queues *qs);
