/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An intrusive, chained hash table with 64-bit keys.
 *
 * An item embeds a struct rp_hmap_node, and RP_CONTAINER_OF() leads from the node back to the item.
 * The table never owns its items. To index by a string, use a hash of the string as the key and
 * compare the strings while following `next` from the node that rp_hmap_find() returns.
 *
 * A table is used in one of two ways:
 * - Fixed size. The owner provides `chains` and `bits` and inserts with rp_hmap_insert(). The table
 *   never allocates, so the data plane can use it.
 * - Growing. The owner starts with a zeroed struct, inserts with rp_hmap_add() and finally calls
 *   rp_hmap_free().
 *
 * Clients must not be able to predict a key's chain. A string from a client is therefore hashed
 * with rp_hash(), and a table whose keys are numbers from a client sets `secret`. A table of the
 * first size does not use the secret, because even one chain with all its items is short.
 *
 * A table is not thread-safe.
 */

#include <stdint.h>

#include <base/util/hash.h>
#include <base/util/units.h>

/** A growing table starts with 1 << RP_HMAP_FIRST_BITS chains. */
#define RP_HMAP_FIRST_BITS 3
/** A table does not shrink below 1 << RP_HMAP_KEPT_BITS chains. */
#define RP_HMAP_KEPT_BITS 10

/** The part of an item that links the item into one table. */
struct rp_hmap_node {
	struct rp_hmap_node *next; /**< The next node in the chain; its key may differ. */
	uint64_t key;
};

struct rp_hmap {
	struct rp_hmap_node **chains; /**< An array of 1 << bits chain heads, initially NULL. */
	unsigned bits;		      /**< At least 1 if `chains` exists. */
	uint32_t count;		      /**< The number of items in the table. */
	/**
	 * If set, the keys are hashed with this borrowed secret. Set it while the table is empty.
	 */
	const struct rp_hash_key *secret;
	/**
	 * While the table grows or shrinks: the chains of half the size, which stand in for the
	 * first `unmoved` chains.
	 */
	struct rp_hmap_node **old_chains;
	size_t unmoved;
};

/** Works as rp_hmap_chain(), but ignores the secret. */
static inline struct rp_hmap_node **rp_hmap_plain_chain(const struct rp_hmap *h, uint64_t key)
{
	size_t i = (key * 0x9e3779b97f4a7c15ull) >> (64 - h->bits);

	return __builtin_expect(i < h->unmoved, 0) ? &h->old_chains[i / 2] : &h->chains[i];
}

/** Returns the head of the chain for `key`, chosen by Fibonacci hashing. `chains` must exist. */
static inline struct rp_hmap_node **rp_hmap_chain(const struct rp_hmap *h, uint64_t key)
{
	if (__builtin_expect(h->secret != NULL, 0) && h->bits > RP_HMAP_FIRST_BITS)
		key = rp_hash_u64(h->secret, key);
	return rp_hmap_plain_chain(h, key);
}

/** Returns the first node of a chain whose key is `key`, or NULL. */
static inline struct rp_hmap_node *rp_hmap_search(struct rp_hmap_node *n, uint64_t key)
{
	while (n && n->key != key)
		n = n->next;
	return n;
}

/** Returns a node whose key is `key`, or NULL if the table has no such node. */
static inline struct rp_hmap_node *rp_hmap_find(const struct rp_hmap *h, uint64_t key)
{
	/* A growing table has no chains before the first insertion. */
	return h->chains ? rp_hmap_search(*rp_hmap_chain(h, key), key) : NULL;
}

/** Works as rp_hmap_find() for a table without a secret, with fewer instructions. */
static inline struct rp_hmap_node *rp_hmap_find_plain(const struct rp_hmap *h, uint64_t key)
{
	return h->chains ? rp_hmap_search(*rp_hmap_plain_chain(h, key), key) : NULL;
}

/** Inserts node `n` under `key` without resizing the table. Duplicate keys are not detected. */
static inline void rp_hmap_insert(struct rp_hmap *h, struct rp_hmap_node *n, uint64_t key)
{
	struct rp_hmap_node **chain = rp_hmap_chain(h, key);

	n->key = key;
	n->next = *chain;
	*chain = n;
	h->count++;
}

/** Removes node `n` from the chain of a table that begins at `p`. */
static inline void rp_hmap_unlink(
	struct rp_hmap *h, struct rp_hmap_node **p, struct rp_hmap_node *n)
{
	while (*p != n)
		p = &(*p)->next;
	*p = n->next;
	h->count--;
}

/** Removes node `n`, which must be in the table. The caller still owns the item. */
static inline void rp_hmap_remove(struct rp_hmap *h, struct rp_hmap_node *n)
{
	rp_hmap_unlink(h, rp_hmap_chain(h, n->key), n);
}

/** Works as rp_hmap_remove() for a table without a secret. */
static inline void rp_hmap_remove_plain(struct rp_hmap *h, struct rp_hmap_node *n)
{
	rp_hmap_unlink(h, rp_hmap_plain_chain(h, n->key), n);
}

/**
 * Inserts node `n` under `key` into a growing table. The number of chains doubles when the table
 * has as many items as chains, and the following calls move the items a few at a time. The process
 * aborts if memory runs out.
 */
void rp_hmap_add(struct rp_hmap *h, struct rp_hmap_node *n, uint64_t key);

/** Does one step of halving a sparse table. Only rp_hmap_delete() calls this function. */
void rp_hmap_shrink(struct rp_hmap *h);

/**
 * Works as rp_hmap_remove() for a growing table, and lets a large table shrink, a few chains at a
 * time, while it has more than four chains for each item. Must not be called from rp_hmap_each().
 */
static inline void rp_hmap_delete(struct rp_hmap *h, struct rp_hmap_node *n)
{
	rp_hmap_remove(h, n);
	if (h->bits > RP_HMAP_KEPT_BITS && h->count < ((size_t)1 << h->bits) / 4)
		rp_hmap_shrink(h);
}

/** Returns an arbitrary node, or NULL if the table is empty. The cost is linear in the chains. */
struct rp_hmap_node *rp_hmap_any(const struct rp_hmap *h);

/**
 * Calls `fn` for every node, in no particular order.
 * @param fn May remove and free the node that it receives, but must not add or remove other nodes.
 * @param ctx Passed to `fn`.
 */
void rp_hmap_each(
	const struct rp_hmap *h, void (*fn)(struct rp_hmap_node *n, void *ctx), void *ctx);

/** Frees the chains of a growing table, which must be empty. The table can then be used again. */
void rp_hmap_free(struct rp_hmap *h);
