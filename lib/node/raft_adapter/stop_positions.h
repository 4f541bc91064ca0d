/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps a node's *stop positions* in Raft, with which a single copy from disk can resume its queue.
 * docs/internals/durable-queues.md explains why that is safe.
 *
 * A stopping node ends its part in all commits, and then stores the position of each of its copies
 * in one hidden key. After a start, the node reads the keys of all members, and then withdraws its
 * own positions.
 *
 * Invariant: a node takes part in no commit while Raft has the node's positions, or may still get
 * them. Every write of the key is a swap, and every start makes one. A delayed write of an earlier
 * process therefore fails.
 *
 * The module is sans-I/O, and belongs to the Raft adapter (raft_adapter.h), whose thread calls all
 * functions.
 */

#include <base/util/bytebuf.h>
#include <durable/placement/registry.h>

/** The states follow each other in this order. */
enum rp_stop_positions_state {
	RP_POSITIONS_UNREAD,	  /**< The Raft member has not caught up. */
	RP_POSITIONS_WITHDRAWING, /**< The key may still have the positions of the last stop. */
	RP_POSITIONS_WITHDRAWN,	  /**< The node takes part in commits. */
	RP_POSITIONS_COLLECTING,  /**< The shards have been asked to stop. */
	RP_POSITIONS_STORING,
	RP_POSITIONS_STORED,
};

/** The owner may read `state`. */
struct rp_stop_positions {
	enum rp_stop_positions_state state;
	struct rp_durable_registry *registry;
	uint64_t node;
	uint64_t version;	     /**< The version of the key that the next swap replaces. */
	uint64_t propose_ns;	     /**< The time at which the swap is made or repeated. */
	uint32_t shards_left;	     /**< The shards that have yet to report their positions. */
	struct rp_bytebuf collected; /**< An array of struct rp_durable_position. */
};

/** Prepares the module for the node with the id `node`. `registry` must outlive `p`. */
void rp_stop_positions_init(
	struct rp_stop_positions *p, struct rp_durable_registry *registry, uint64_t node);

/** Frees the module's memory. */
void rp_stop_positions_fini(struct rp_stop_positions *p);

/**
 * Reads the positions of all members, and starts to withdraw those of this node. Call this function
 * once, when the Raft member has caught up.
 *
 * @param out Receives the argument of rp_durable_vouch(), and is freed by the caller.
 */
void rp_stop_positions_read(struct rp_stop_positions *p, struct rp_bytebuf *out);

/** Starts to expect the positions of `shard_count` shards. The state must be WITHDRAWN. */
void rp_stop_positions_collect(struct rp_stop_positions *p, uint32_t shard_count);

/** Takes a copy of one shard's result of rp_durable_stop(). */
void rp_stop_positions_add(struct rp_stop_positions *p, struct rp_span positions);

/**
 * Makes or repeats the swap that the state needs, or notices its success. Call this function after
 * each change of the key, and then run the Raft member.
 *
 * @return The monotonic time at which to call again, or RP_NEVER.
 */
uint64_t rp_stop_positions_run(struct rp_stop_positions *p, uint64_t now_ns);

/** Returns true if a member's store has the positions of a node that has stopped. */
bool rp_stop_positions_exist(const struct rp_raft_machine *machine, uint64_t node);
