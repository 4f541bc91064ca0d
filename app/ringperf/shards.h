/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Spreads the queues of a run over a node's shards, and reads what each shard has done. */

#include <stddef.h>

#include <jansson.h>

#include "admin.h"
#include "wire.h"

/** The counters of a node's shards at one time, or their growth during a run. */
struct perf_shards {
	unsigned count;
	uint64_t time_ns, time_cycles; /**< The same time on the monotonic clock and on the TSC. */
	/** The messages that the shard has enqueued, or has forwarded to another node. */
	uint64_t messages[RP_SHARDS_MAX];
	uint64_t busy_ns[RP_SHARDS_MAX];
	struct perf_wire wire;
};

/**
 * Chooses the numbers of `count` queues named PREFIX-NUMBER.
 *
 * A shard owns an equal range of the hashes of names. Queue i gets a hash from the i-th of `count`
 * equal ranges, so the queues cover any number of shards that divides `count` evenly. Two processes
 * choose the same names, even if their nodes have different numbers of shards.
 *
 * @return An array of `count` numbers, which the caller frees, or NULL if memory is short.
 */
uint32_t *perf_shards_cover(const char *prefix, uint32_t count);

/**
 * Reads the counters of a node and of its ports.
 *
 * @param node See perf_admin_call().
 * @return False after a failure, whose cause is in admin->error.
 */
bool perf_shards_read(struct perf_admin *admin, uint64_t node, struct perf_shards *shards);

/** Subtracts an earlier reading of the same node, which leaves the growth in `shards`. */
void perf_shards_subtract(struct perf_shards *shards, const struct perf_shards *earlier);

/** Returns one shard's share of the messages of all shards, from 0 to 1. */
double perf_shards_share(const struct perf_shards *growth, unsigned shard);

/** Returns one shard's share of the busy time of all shards, from 0 to 1. */
double perf_shards_work_share(const struct perf_shards *growth, unsigned shard);

/** Returns the share of the time in which one shard had work, from 0 to 1. */
double perf_shards_busy_ratio(const struct perf_shards *growth, unsigned shard);

/** Returns a new JSON array with the figures of each shard. */
json_t *perf_shards_json(const struct perf_shards *growth);

/** Returns the TSC cycles in which the shards had work, added up over the shards. */
double perf_shards_busy_cycles(const struct perf_shards *growth);
