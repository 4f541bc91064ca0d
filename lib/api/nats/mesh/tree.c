/* SPDX-License-Identifier: Apache-2.0 */

/* A tree of subject patterns. See tree_priv.h. */

#include <stdlib.h>

#include <api/nats/mesh/tree_priv.h>
#include <base/util/alloc.h>
#include <model/subject.h>

void nats_tree_init(struct nats_tree *tree, const struct rp_hash_key *key)
{
	*tree = (struct nats_tree){.key = key};
	rp_list_init(&tree->root.entries);
}

static uint64_t child_hash(const struct nats_tree *tree, const struct nats_branch *parent,
	struct rp_span token, uint64_t user)
{
	bool is_private = !parent->parent && token.length > 0 && token.data[0] == '_';

	return rp_hash_more(
		tree->key, is_private ? user : parent->node.key, token.data, token.length);
}

static struct nats_branch *literal_find(const struct nats_tree *tree, uint64_t hash)
{
	struct rp_hmap_node *n = rp_hmap_find(&tree->literals, hash);

	return n ? RP_CONTAINER_OF(n, struct nats_branch, node) : NULL;
}

static struct nats_branch *child_open(
	struct nats_tree *tree, struct nats_branch *parent, struct rp_span token, uint64_t user)
{
	uint8_t first = token.length == 1 ? token.data[0] : 0;
	struct nats_branch **wildcard = first == '*'   ? &parent->any
					: first == '>' ? &parent->rest
						       : NULL;
	uint64_t hash = child_hash(tree, parent, token, user);
	struct nats_branch *child = wildcard ? *wildcard : literal_find(tree, hash);

	if (child)
		return child;
	child = rp_malloc(sizeof(*child));
	*child = (struct nats_branch){.node.key = hash, .parent = parent, .initial = token.data[0]};
	rp_list_init(&child->entries);
	if (wildcard)
		return *wildcard = child;
	parent->literals++;
	tree->initials[child->initial] += !parent->parent;
	rp_hmap_add(&tree->literals, &child->node, hash);
	return child;
}

struct nats_branch *nats_tree_open(struct nats_tree *tree, struct rp_span pattern, uint64_t user)
{
	struct nats_branch *branch = &tree->root;

	while (pattern.data)
		branch = child_open(tree, branch, rp_subject_cut(&pattern, '.'), user);
	return branch;
}

void nats_tree_prune(struct nats_tree *tree, struct nats_branch *b)
{
	while (b->parent && rp_list_empty(&b->entries) && !b->literals && !b->any && !b->rest) {
		struct nats_branch *parent = b->parent;

		if (parent->any == b) {
			parent->any = NULL;
		} else if (parent->rest == b) {
			parent->rest = NULL;
		} else {
			parent->literals--;
			tree->initials[b->initial] -= !parent->parent;
			rp_hmap_remove(&tree->literals, &b->node);
		}
		free(b);
		b = parent;
	}
}

static void push(struct nats_walk *walk, struct nats_branch *branch, size_t at)
{
	if (!branch)
		return;
	walk->stack[walk->depth].branch = branch;
	walk->stack[walk->depth++].at = at;
}

struct nats_branch *nats_walk_step(struct nats_walk *walk, const struct nats_tree *tree)
{
	struct nats_branch *b = walk->stack[--walk->depth].branch;
	size_t at = walk->stack[walk->depth].at, length = walk->subject.length;
	struct rp_span rest, token;

	if (at > length)
		return b;
	rest = (struct rp_span){walk->subject.data + at, length - at};
	token = rp_subject_cut(&rest, '.');
	at += token.length + 1;
	push(walk, b->rest, length + 1);
	push(walk, b->any, at);
	if (b->literals > 0)
		push(walk, literal_find(tree, child_hash(tree, b, token, walk->user)), at);
	return NULL;
}
