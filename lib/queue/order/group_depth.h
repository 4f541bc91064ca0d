/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The depth and the size of each named message group, by which publish.c limits the group.
 *
 * A group's depth includes its delayed, parked and unacked messages. message_group.h does not know
 * all of those, because they cost no memory beyond their descriptors. This table therefore exists
 * only in a queue that has group_depth_max or has been nearly full, and is filled from the log:
 * before a publish is checked, a cursor catches up with the messages that have arrived in any way.
 * A new limit, a transfer and a failover thus need no code of their own.
 *
 * Invariants, between two commands:
 * - A group's count is the number of its live messages below `counted_id`, and is not 0.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>
#include <queue/log/log.h>

struct state;

struct group_depth {
	struct rp_hmap_node by_digest;
	struct rp_list link; /**< A place on group_depths.all. */
	uint32_t count;
	uint64_t bytes; /**< The encoded size of the counted messages. */
};

struct group_depths {
	struct rp_hmap by_digest;
	struct rp_list all;
	uint64_t counted_id;
};

/**
 * Counts the messages that have arrived since the last call, and creates the table if necessary.
 *
 * @return RP_Q_OK, RP_Q_STALL if the work budget has run out first, or RP_Q_QUEUE_BUFFERS if the
 *   node lacks the memory for the table.
 */
enum rp_qstatus group_depths_catch_up(struct state *s);

/**
 * Counts a message of a batch that is being checked, and returns the depth of the message's group
 * with that message. The table must exist, and the same command must call group_depth_subtract().
 */
const struct group_depth *group_depth_add(struct state *s, uint64_t digest, uint64_t bytes);

/** Takes one message off the count of a group. */
void group_depth_subtract(struct state *s, uint64_t digest, uint64_t bytes);

/** Notes that `count` messages from `r` on are about to be settled. The table must exist. */
void group_depths_on_settle(struct state *s, const struct log_ref *r, uint32_t count);

/** Frees the table, if there is one. Returns false if the work budget has run out first. */
bool group_depths_fini(struct state *s);
