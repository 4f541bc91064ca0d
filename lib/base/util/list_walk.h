/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A pass over a list that spans loop iterations.
 *
 * An event that concerns every item of a long list only starts a walk. Each loop iteration then
 * visits as many items as its work budget allows. A walk reaches every item that stays on the list
 * from the start of the walk to its end, provided that the list's owner calls rp_list_walk_skip()
 * before an item leaves. A zeroed struct is a walk that has ended.
 */

#include <base/util/list.h>

struct rp_list_walk {
	struct rp_list *next, *head;
};

/** Starts a walk at the front of a list. A walk that is under way starts again. */
static inline void rp_list_walk_start(struct rp_list_walk *walk, struct rp_list *head)
{
	*walk = (struct rp_list_walk){head->next, head};
}

/** Returns true if a walk has items left. */
static inline bool rp_list_walk_has_next(const struct rp_list_walk *walk)
{
	return walk->next != walk->head;
}

/** Takes the next item, which must exist. The caller may remove the item from the list. */
static inline struct rp_list *rp_list_walk_next(struct rp_list_walk *walk)
{
	struct rp_list *item = walk->next;

	walk->next = item->next;
	return item;
}

/** Keeps a walk from an item that is about to leave the list. */
static inline void rp_list_walk_skip(struct rp_list_walk *walk, const struct rp_list *item)
{
	if (walk->next == item)
		walk->next = item->next;
}
