/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The order of delivery: the levels of messages, the turns of message groups, and their ranks.
 *
 * A higher priority goes first, unless ageing has raised a lower one. Within a priority, messages
 * form a line. A message joins the line when it arrives, or at the end of its message group's last
 * turn if that is later. The groups of one priority thus take turns. share.h decides how many jobs
 * a turn starts.
 *
 * Only the shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - affinity table: remembers which consumer last had each affinity key, least recently used first.
 * - deposit: the time that is set aside while a job runs, in addition to the time that it has used.
 * - digest: the hash of a message group's name, which identifies the group.
 * - due list: a ready list that has a message, and an edge to a pool that may have credit.
 * - level: a kind of message (job, plain, or returned to a consumer group) with a priority.
 * - overdue: said of a job that was first overtaken affinity_wait_ms ago.
 * - owner of a key: the consumer that last had the affinity key.
 * - quantum: the time that one turn pays into an account.
 * - rank: the place of a list's oldest message in the order of delivery.
 * - siblings: the lists of one message group that have the same priority.
 * - size class: the number of bits in a group's count of ready messages.
 * - strand: the ready jobs that have one affinity key and are on one ready list.
 * - strict order: a group_limit of 1, under which a message group's messages go out one by one.
 * - surplus: an account's balance minus its deposits. A negative surplus is a debt.
 * - turn: a message group's chance of a delivery. The groups of one priority take turns.
 */

#include <queue/base/tree.h>
#include <queue/command.h>
#include <queue/fields.h>

struct state;

#define PRIORITY_LEVELS (RP_PROCESS_PRIORITY_MAX + 1)

/** The end of a group's last turn, by which the groups of one priority take turns. */
struct RP_PACKED turn {
	uint64_t id;	 /**< The queue's newest message at that time. */
	uint32_t serial; /**< Orders the turns with the same `id`. May have wrapped. */
};

/** A tree of struct rank. A zeroed struct is an empty tree. */
struct ranks {
	struct tree_node *root;
	struct tree_node *ends[2]; /**< The first and the last node, unless the tree is empty. */
};

/**
 * A level is a kind of message together with a priority. Jobs have one level for each priority.
 * Each of the other kinds has one more, for the messages that have the priority of the policy.
 *
 * The kinds are ordered so that whoever may take one level may also take all higher levels.
 */
enum level {
	LEVEL_JOB = 0,
	LEVEL_PLAIN = LEVEL_JOB + PRIORITY_LEVELS,
	/** The plain messages that are pending for a consumer group. */
	LEVEL_RETURNED = LEVEL_PLAIN + PRIORITY_LEVELS + 1,
	LEVEL_COUNT = LEVEL_RETURNED + PRIORITY_LEVELS + 1,
};

/**
 * The place of a message in the order of delivery. A tree of ranks is sorted by level. Within a
 * level, the messages without a group come first, by id, and the others follow by their turns.
 * queue/ready writes the fields. queue/order writes `node` and `inserted`.
 */
struct rank {
	struct tree_node node;
	uint64_t id, born_ns;
	struct turn turn; /**< Only if `is_grouped`. */
	uint8_t level;
	bool is_grouped;
	bool inserted; /**< The rank is in a tree. */
};

/** Returns true if turn `a` is earlier than turn `b`. */
bool turn_before(struct turn a, struct turn b);

/** Returns the priority of a rank under the present policy. */
unsigned rank_priority(const struct state *s, const struct rank *rank);

/**
 * Returns the place that the message `id` of a rank's list has in the line of its priority.
 * turn_before() compares places.
 *
 * @param ungrouped As for ranks_best().
 */
struct turn rank_place(
	const struct state *s, const struct turn *ungrouped, const struct rank *rank, uint64_t id);

/** Returns true if an inserted rank is the only one in its tree. */
static inline bool rank_is_alone(const struct rank *rank)
{
	const struct tree_node *node = &rank->node;

	return !node->parent && !node->child[0] && !node->child[1];
}

/** Inserts a rank that is in no tree. */
void ranks_insert(struct ranks *tree, struct rank *rank);

/** Removes a rank from its tree, unless the rank is in no tree. */
void ranks_remove(struct ranks *tree, struct rank *rank);

/**
 * Returns the best rank of a tree from a level on, or NULL.
 *
 * @param ungrouped For each priority, the turn of the messages without a group. Those messages may
 *   be on very many lists, so their turn is kept outside the ranks.
 */
struct rank *ranks_best(const struct state *s, const struct turn *ungrouped,
	const struct ranks *tree, unsigned level);

/** Works as ranks_best() for a tree that is not empty. `rival` also competes, unless it is NULL. */
struct rank *ranks_search(const struct state *s, const struct turn *ungrouped,
	const struct ranks *tree, unsigned level, struct rank *rival);
