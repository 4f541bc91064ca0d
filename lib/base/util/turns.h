/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A queue in which the owners of the items take turns, so that one owner's flood delays the others
 * by only one item each.
 *
 * An item has an owner, such as a client's address, and a line of that owner, such as a connection.
 * The owners are served round-robin, and so are the lines of one owner. The items of a line are
 * served in their order of arrival. An owner or a line exists only while it has an item.
 *
 * Round-robin alone fails if more lines arrive than can be served and their clients give up after
 * a while: each line then gets its turn just before its client leaves. A queue that favours
 * newcomers therefore gives every second turn to the newest line that has not had a turn.
 *
 * Every operation takes constant time. A queue is not thread-safe.
 */

#include <base/util/hmap.h>
#include <base/util/list.h>

struct rp_turn_group;

/** The part of an item that links the item into a queue. A zeroed struct is in no queue. */
struct rp_turn {
	struct rp_list link;
	struct rp_turn_group *group;
};

struct rp_turns {
	struct rp_list owners;	  /**< In the order of their turns. */
	struct rp_hmap groups;	  /**< The owners and their lines. */
	bool favours_newcomers;	  /**< May be set before the first item is added. */
	struct rp_list newcomers; /**< The favoured lines that have not had a turn, oldest first. */
	bool is_newcomers_turn;
};

/** Prepares an empty queue. */
void rp_turns_init(struct rp_turns *turns);

/** Frees the memory of a queue, which must be empty. */
void rp_turns_free(struct rp_turns *turns);

/**
 * Appends an item that is in no queue. The process aborts if memory runs out.
 *
 * @param owner,line Numbers that a client cannot choose, such as addresses in memory or the results
 *   of rp_hash().
 */
void rp_turns_add(struct rp_turns *turns, struct rp_turn *item, uint64_t owner, uint64_t line);

/** Returns the item whose turn it is, or NULL if the queue is empty. The item stays queued. */
struct rp_turn *rp_turns_first(const struct rp_turns *turns);

/** Ends the turn of the first item's owner and line. The queue must not be empty. */
void rp_turns_pass(struct rp_turns *turns);

/** Removes an item without ending a turn. The item must be in this queue. */
void rp_turns_remove(struct rp_turns *turns, struct rp_turn *item);

/** Returns the first item, which stays queued, and ends its turn. Returns NULL without an item. */
struct rp_turn *rp_turns_take(struct rp_turns *turns);

/** Returns true if an item is in a queue. */
static inline bool rp_turn_is_queued(const struct rp_turn *item)
{
	return item->group != NULL;
}
