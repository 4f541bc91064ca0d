/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Compares the wall clocks of the permanent members, which every replication hello reports, and
 * decides whether the durable queues may use this node's clock. cluster/raft/clocks.h has the rule,
 * and "Clocks" in docs/internals/durable-queues.md has the reasons.
 *
 * All functions run on the control thread.
 */

#include <cluster/broadcast/broadcast.h>
#include <cluster/raft/raft.h>

/** The stages of a start, in order. A start may skip stages, and never returns to one. */
enum clock_guard_stage {
	CLOCK_GUARD_LISTENING,	 /**< the node waits for the other clocks before it is ready */
	CLOCK_GUARD_WITHHOLDING, /**< the node serves, but uses none of its copies */
	CLOCK_GUARD_ACCEPTED,	 /**< the stored times have become ages by `wall_offset_ns` */
};

/** A zeroed struct is the state at the start. The owner may read all fields. */
struct clock_guard {
	enum clock_guard_stage stage;
	/**
	 * The wall clock for the durable queues, minus the monotonic clock. The value follows this
	 * host's clock only while the other members confirm that clock, and so ignores a jump.
	 */
	int64_t wall_offset_ns;
	/** By how much this host's clock is ahead, or behind if negative; 0 unless it is wrong. */
	int64_t error_s;
	uint32_t wrong_count;
	uint64_t wrong[RP_RAFT_MEMBERS_MAX]; /**< the members with a wrong clock */
	uint64_t listen_until_ns;	     /**< 0 before the first review */
	uint64_t review_ns;		     /**< when to call clock_guard_review() again */
};

/**
 * Judges the clocks of all permanent members, and advances the stage.
 *
 * @param raft A member that has caught up with the log, and so knows the other members.
 * @param repl Has the peers' clocks.
 * @param self The id of this node.
 * @return True if the stage has changed, or if this host's clock has become wrong or right.
 */
bool clock_guard_review(
	struct clock_guard *guard, struct rp_raft *raft, const struct rp_repl *repl, uint64_t self);

/** Returns true if the last review has found the clock of a member wrong. */
bool clock_guard_is_wrong(const struct clock_guard *guard, uint64_t node);
