/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The order of delivery: the levels of messages, the turns of message groups, and their ranks. */

#include <queue/command.h>
#include <queue/fields.h>
#include <queue/base/tree.h>

#define PRIORITY_LEVELS (RP_PROCESS_PRIORITY_MAX + 1)

/** The time of a group's last delivery, by which the groups of one priority take turns. */
struct RP_PACKED turn {
	uint64_t id;	 /**< The queue's newest message at that time. */
	uint32_t serial; /**< Orders the deliveries with the same `id`. May have wrapped. */
};

/** A tree of struct rank, which ready.c keeps. A zeroed struct is an empty tree. */
struct ranks {
	struct tree_node *root;
	struct tree_node *ends[2]; /**< The first and the last node, unless the tree is empty. */
};

/**
 * A level is a kind of message together with a priority. The levels below LEVEL_PLAIN are the
 * priorities of jobs. Each of the other kinds has one level for each priority, and then one for the
 * messages that have the priority of the policy.
 */
enum level {
	LEVEL_PLAIN = PRIORITY_LEVELS,
	/** The plain messages that are pending for a consumer group. */
	LEVEL_RETURNED = LEVEL_PLAIN + PRIORITY_LEVELS + 1,
	LEVEL_COUNT = LEVEL_RETURNED + PRIORITY_LEVELS + 1,
};

/**
 * The place of a message in the order of delivery. A tree of ranks is sorted by level. Within a
 * level, the messages without a group come first, by id, and the others follow by their turns.
 */
struct rank {
	struct tree_node node;
	uint64_t id, born_ns;
	struct turn turn; /**< Only if `is_grouped`. */
	uint8_t level;
	bool is_grouped;
	bool inserted;
};
