/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An intrusive ordered tree, which is a treap. Every operation takes logarithmic time on average,
 * and none allocates or rebuilds. A NULL root is an empty tree. A tree is not thread-safe.
 */

#include <base/util/units.h>

struct tree_node {
	struct tree_node *child[2]; /**< The nodes before this one, and the nodes after it. */
	struct tree_node *parent;
};

/** Returns true if a node comes before `key`. The function defines the order of a tree. */
typedef bool tree_before_fn(const struct tree_node *n, const void *key);

/** Returns the node that follows `n` in the order of the tree, or NULL. */
static inline struct tree_node *tree_next(const struct tree_node *n)
{
	struct tree_node *next = n->child[1];

	if (next) {
		while (next->child[0])
			next = next->child[0];
		return next;
	}
	while (n->parent && n == n->parent->child[1])
		n = n->parent;
	return n->parent;
}

/** Restores the balance after tree_insert() has added a leaf. */
void tree_balance(struct tree_node **root, struct tree_node *n);

/** Inserts a node before a tree's first node if `end` is 0, or behind the last if 1. */
static inline void tree_attach(
	struct tree_node **root, struct tree_node *outermost, unsigned end, struct tree_node *n)
{
	*n = (struct tree_node){.parent = outermost};
	outermost->child[end] = n;
	tree_balance(root, n);
}

/** Returns the neighbour of a tree's first node if `end` is 0, or of the last if 1. May be NULL. */
static inline struct tree_node *tree_inward(const struct tree_node *n, unsigned end)
{
	struct tree_node *found = n->parent;

	for (struct tree_node *below = n->child[!end]; below; below = below->child[end])
		found = below;
	return found;
}

/** Inserts a node in front of the first node that does not come before `key`. */
static inline void tree_insert(
	struct tree_node **root, struct tree_node *n, tree_before_fn *before, const void *key)
{
	struct tree_node **place = root, *parent = NULL;

	while (*place) {
		parent = *place;
		place = &parent->child[before(parent, key)];
	}
	*n = (struct tree_node){.parent = parent};
	*place = n;
	if (parent)
		tree_balance(root, n);
}

/** Returns the first node that does not come before `key`, or NULL. */
static inline struct tree_node *tree_seek(
	struct tree_node *n, tree_before_fn *before, const void *key)
{
	struct tree_node *found = NULL;

	while (n) {
		bool right = before(n, key);

		if (!right)
			found = n;
		n = n->child[right];
	}
	return found;
}

/** Removes a node of the tree. */
void tree_remove(struct tree_node **root, struct tree_node *n);
