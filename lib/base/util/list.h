/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An intrusive, circular, doubly linked list, like the Linux kernel's list_head.
 *
 * The same struct serves as the head of a list and as the node inside an item. An unlinked node
 * points to itself, so unlinking twice is harmless and rp_list_empty() on a node shows whether the
 * node is on a list. Lists are not thread-safe.
 */

#include <stdbool.h>
#include <stddef.h>

#include <base/util/units.h>

struct rp_list {
	struct rp_list *next, *prev;
};

/** Initializes an empty list or an unlinked node. */
static inline void rp_list_init(struct rp_list *l)
{
	l->next = l->prev = l;
}

/** Returns whether a list is empty, or whether a node is unlinked. */
static inline bool rp_list_empty(const struct rp_list *l)
{
	return l->next == l;
}

/** Inserts node `n` between the adjacent nodes `prev` and `next`. */
static inline void rp_list_insert_between(
	struct rp_list *n, struct rp_list *prev, struct rp_list *next)
{
	n->prev = prev;
	n->next = next;
	prev->next = n;
	next->prev = n;
}

/** Appends node `n`, which must not be on a list, to the list `l`. */
static inline void rp_list_push_back(struct rp_list *l, struct rp_list *n)
{
	rp_list_insert_between(n, l->prev, l);
}

/** Prepends node `n`, which must not be on a list, to the list `l`. */
static inline void rp_list_push_front(struct rp_list *l, struct rp_list *n)
{
	rp_list_insert_between(n, l, l->next);
}

/**
 * Removes a linked node but leaves its pointers stale. Use this only if the node is then reinserted
 * or freed.
 */
static inline void rp_list_remove(struct rp_list *n)
{
	n->prev->next = n->next;
	n->next->prev = n->prev;
}

/** Removes a node from its list, if any, and marks the node as unlinked. */
static inline void rp_list_unlink(struct rp_list *n)
{
	rp_list_remove(n);
	rp_list_init(n);
}

/** Unlinks and returns the first node, or returns NULL if the list is empty. */
static inline struct rp_list *rp_list_pop_front(struct rp_list *l)
{
	struct rp_list *n = l->next;

	if (n == l)
		return NULL;
	rp_list_unlink(n);
	return n;
}

/** Moves all nodes of `from` to the end of `to`, which leaves `from` empty. */
static inline void rp_list_splice_back(struct rp_list *to, struct rp_list *from)
{
	if (rp_list_empty(from))
		return;
	from->next->prev = to->prev;
	to->prev->next = from->next;
	from->prev->next = to;
	to->prev = from->prev;
	rp_list_init(from);
}

/** Moves the consecutive nodes from `first` through `last` of another list to the front of `to`. */
static inline void rp_list_move_front(
	struct rp_list *to, struct rp_list *first, struct rp_list *last)
{
	first->prev->next = last->next;
	last->next->prev = first->prev;
	last->next = to->next;
	to->next->prev = last;
	first->prev = to;
	to->next = first;
}

/** Returns the item of type `type` whose field `member` is `node`. */
#define rp_list_entry(node, type, member) RP_CONTAINER_OF(node, type, member)
/** Iterates `n` over the nodes of `l`. The body must not unlink `n`. */
#define rp_list_foreach(n, l) for (n = (l)->next; n != (l); n = n->next)
/**
 * Iterates like rp_list_foreach(), but keeps the next node in `t`, so the body may unlink or free
 * `n`.
 */
#define rp_list_foreach_safe(n, t, l) for (n = (l)->next, t = n->next; n != (l); n = t, t = n->next)
