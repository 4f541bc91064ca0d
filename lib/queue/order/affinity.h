/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Remembers which consumer last had each affinity key of a queue. The table is bounded, forgets
 * the keys that were used least recently, and does not move with a transfer.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

struct affinity_key {
	struct rp_hmap_node by_hash;
	struct rp_list link; /**< A place on affinity.keys. */
	uint64_t used_ns;
	uint8_t consumer[RP_UUID_BYTES]; /**< Zeros for a new key. */
};

struct affinity {
	struct rp_hmap by_hash;
	struct rp_list keys; /**< The key that was used least recently comes first. */
};

/** Returns the record of the key whose state_hash() is `hash`, or NULL. */
struct affinity_key *affinity_find(const struct state *s, uint64_t hash);

/** Returns the record of a key, and creates the record if necessary. The caller sets `consumer`. */
struct affinity_key *affinity_open(struct state *s, struct rp_span key);

/**
 * Forgets the keys that have been idle for too long, or all keys of a queue without consumers.
 * Returns false if the work budget has run out first.
 */
bool affinity_expire(struct state *s);
