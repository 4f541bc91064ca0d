/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Stop intents: the list of the nodes that drain, or that have stopped on purpose.
 *
 * One hidden key of the Raft store holds the whole list, so a compare-and-swap orders all stops of
 * the cluster. A node adds only its own intent. The node removes that intent when its drain is
 * cancelled, or when the node has caught up with Raft after a restart. The module is sans-I/O.
 */

#include <queue/batch.h>
#include <cluster/raft/machine.h>

/** The hidden key of the list. */
#define RP_STOP_INTENTS_KEY RP_KV_HIDDEN_PREFIX "stops"

/** What a node intends. The store holds these numbers. */
enum rp_stop_kind {
	RP_STOP_NONE,  /**< The node has no intent. */
	RP_STOP_DRAIN, /**< The node drains. The node may stop at any time, or keep running. */
	RP_STOP_EXIT,  /**< The node's process is about to exit, or has exited. */
};

/** The value of the key, which ends after `count` intents. Integers are little-endian. */
struct RP_PACKED rp_stop_intents {
	uint64_t version; /**< The swap compares this number, which is 0 without the key. */
	uint32_t count;
	/** The intents, oldest first. */
	struct RP_PACKED rp_stop_intent {
		uint64_t node;
		uint64_t process; /**< A random number that differs at each start of the node. */
		uint8_t kind;	  /**< An enum rp_stop_kind other than RP_STOP_NONE. */
	} at[RP_RAFT_MEMBERS_MAX];
};

/** Reads the list from a member's store, without the intents of members that have been removed. */
void rp_stop_intents_read(const struct rp_raft_machine *machine, struct rp_stop_intents *out);

/** Returns the intent of a node, or NULL if the node has none. */
const struct rp_stop_intent *rp_stop_intents_find(
	const struct rp_stop_intents *list, uint64_t node);

/**
 * Adds, changes or removes the intent of a node. An intent keeps its place in the list, unless the
 * intent comes from another process.
 *
 * @param intent The kind RP_STOP_NONE removes the node's intent.
 * @return True if the list has changed, in which case the list has the next version.
 */
bool rp_stop_intents_set(struct rp_stop_intents *list, struct rp_stop_intent intent);

/** Returns the operation that stores a changed list. The operation points into `list`. */
struct rp_kv_system_op rp_stop_intents_swap(const struct rp_stop_intents *list);
