/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An intrusive, augmented AVL tree with parent pointers.
 *
 * "Augmented" means that each node caches a value that summarizes its subtree. The key index caches
 * the number of live keys, and the interval tree of watchers caches the greatest range end.
 *
 * The tree does not compare nodes. The caller searches from `root` and passes the position to
 * kv_tree_insert(). The tree allocates nothing.
 *
 * All functions run on the thread that owns the store.
 */

#include <stdbool.h>
#include <stddef.h>

/** The links that the caller embeds in each element. A leaf has height 1. */
struct kv_node {
	struct kv_node *left, *right, *parent;
	int height;
};

struct kv_tree {
	struct kv_node *root;
	/** Recomputes the cached value of `n`. The values of both children are up to date. */
	void (*augment)(struct kv_node *n);
};

/**
 * Inserts a node and rebalances the tree.
 *
 * @param parent The node at which the caller's search ended, or NULL if the tree is empty.
 * @param left True to insert as the left child, false for the right. That child must be NULL.
 */
void kv_tree_insert(struct kv_tree *t, struct kv_node *n, struct kv_node *parent, bool left);

/** Unlinks a node and rebalances the tree. The node is not freed. */
void kv_tree_remove(struct kv_tree *t, struct kv_node *n);

/** Recomputes the cached values from `n` up to the root, after the data of `n` has changed. */
void kv_tree_touch(struct kv_tree *t, struct kv_node *n);

/** Returns the leftmost node, or NULL if the tree is empty. */
struct kv_node *kv_tree_first(const struct kv_tree *t);

/** Returns the in-order successor of a node, or NULL after the last node. */
struct kv_node *kv_tree_next(const struct kv_node *n);
