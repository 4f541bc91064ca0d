/* SPDX-License-Identifier: Apache-2.0 */

/* The rotations of the treap. See tree.h. No node is heavier than its parent. */

#include <queue/base/tree.h>

/* The weight shapes the tree but never affects the order, so it can derive from the address. */
static uint64_t tree_weight(const struct tree_node *n)
{
	uint64_t x = (uintptr_t)n * 0x9e3779b97f4a7c15ull;

	return (x ^ x >> 32) * 0x9e3779b97f4a7c15ull;
}

/* Returns the index under which a node's parent has the node. */
static unsigned tree_side(const struct tree_node *n)
{
	return n->parent->child[1] == n ? 1 : 0;
}

/* Returns the pointer that leads to a node. */
static struct tree_node **tree_place(struct tree_node **root, const struct tree_node *n)
{
	return n->parent ? &n->parent->child[tree_side(n)] : root;
}

/* Moves a node above its parent. */
static void tree_raise(struct tree_node **root, struct tree_node *n)
{
	struct tree_node *parent = n->parent;
	unsigned side = tree_side(n), other_side = 1 - side;
	/* The nodes that lie between the two in the order change over to the parent. */
	struct tree_node *between = n->child[other_side];

	*tree_place(root, parent) = n;
	n->parent = parent->parent;
	parent->child[side] = between;
	if (between)
		between->parent = parent;
	n->child[other_side] = parent;
	parent->parent = n;
}

void tree_balance(struct tree_node **root, struct tree_node *n)
{
	while (n->parent && tree_weight(n) > tree_weight(n->parent))
		tree_raise(root, n);
}

/* Moves a node down until the node has at most one child. */
static void tree_sink(struct tree_node **root, struct tree_node *n)
{
	while (n->child[0] && n->child[1]) {
		struct tree_node *left = n->child[0], *right = n->child[1];

		tree_raise(root, tree_weight(right) > tree_weight(left) ? right : left);
	}
}

void tree_remove(struct tree_node **root, struct tree_node *n)
{
	struct tree_node *child;

	if (n->child[0] && n->child[1])
		tree_sink(root, n);
	child = n->child[0] ? n->child[0] : n->child[1];
	*tree_place(root, n) = child;
	if (child)
		child->parent = n->parent;
}
