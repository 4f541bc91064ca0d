/* SPDX-License-Identifier: Apache-2.0 */

/* Resizing and iteration for the hash table in hmap.h. Lookups are inline in the header. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/hmap.h>

/* The number of chains that one insertion moves while the table grows. */
#define HMAP_SPLITS 4
/* The number of pairs of chains that a deletion joins while the table shrinks. */
#define HMAP_JOINS 8

static size_t chain_count(const struct rp_hmap *h)
{
	return h->chains ? (size_t)1 << h->bits : 0;
}

/* Splits the last unmoved chain in two, and frees the old chains after the final split. */
static void split_chain(struct rp_hmap *h)
{
	struct rp_hmap_node *n, *next;

	h->unmoved -= 2;
	h->chains[h->unmoved] = h->chains[h->unmoved + 1] = NULL;
	for (n = h->old_chains[h->unmoved / 2]; n; n = next) {
		next = n->next;
		h->count--;
		rp_hmap_insert(h, n, n->key);
	}
	if (h->unmoved == 0) {
		free(h->old_chains);
		h->old_chains = NULL;
	}
}

static void grow(struct rp_hmap *h)
{
	h->old_chains = h->chains;
	h->unmoved = 2 * chain_count(h);
	h->bits = h->chains ? h->bits + 1 : RP_HMAP_FIRST_BITS;
	h->chains = h->chains ? malloc(sizeof(h->chains[0]) << h->bits)
			      : calloc((size_t)1 << h->bits, sizeof(h->chains[0]));
	RP_ASSERT(h->chains != NULL);
}

/* Grows a table that begins to use its secret. Any item may change its chain, so all move now. */
static void grow_into_secret(struct rp_hmap *h)
{
	struct rp_hmap_node **old_chains = h->chains;
	size_t old_count = chain_count(h);

	h->bits++;
	h->chains = calloc(2 * old_count, sizeof(h->chains[0]));
	RP_ASSERT(h->chains != NULL);
	h->count = 0;
	for (size_t i = 0; i < old_count; i++) {
		struct rp_hmap_node *n, *next;

		for (n = old_chains[i]; n; n = next) {
			next = n->next;
			rp_hmap_insert(h, n, n->key);
		}
	}
	free(old_chains);
}

static __attribute__((noinline)) void add_slowly(
	struct rp_hmap *h, struct rp_hmap_node *n, uint64_t key)
{
	bool is_full = h->count >= chain_count(h) && !h->unmoved;

	if (is_full && h->secret && h->bits == RP_HMAP_FIRST_BITS)
		grow_into_secret(h);
	else if (is_full)
		grow(h);
	for (unsigned i = 0; i < HMAP_SPLITS && h->unmoved; i++)
		split_chain(h);
	rp_hmap_insert(h, n, key);
}

void rp_hmap_add(struct rp_hmap *h, struct rp_hmap_node *n, uint64_t key)
{
	/* A table without chains has 0 bits, and therefore no space. */
	bool has_space = (h->count + 1ull) >> h->bits == 0;

	if (has_space && !h->unmoved && (!h->secret || h->bits == RP_HMAP_FIRST_BITS))
		rp_hmap_insert(h, n, key);
	else
		add_slowly(h, n, key);
}

/* Reverses split_chain(): joins the first two moved chains in one of `old_chains`. */
static void join_chains(struct rp_hmap *h)
{
	struct rp_hmap_node **end = &h->old_chains[h->unmoved / 2];

	*end = h->chains[h->unmoved];
	while (*end)
		end = &(*end)->next;
	*end = h->chains[h->unmoved + 1];
	h->unmoved += 2;
}

void rp_hmap_shrink(struct rp_hmap *h)
{
	if (!h->old_chains)
		h->old_chains = malloc(chain_count(h) / 2 * sizeof(h->chains[0]));
	RP_ASSERT(h->old_chains != NULL);
	for (unsigned i = 0; i < HMAP_JOINS && h->unmoved < chain_count(h); i++)
		join_chains(h);
	if (h->unmoved < chain_count(h))
		return;
	free(h->chains);
	h->chains = h->old_chains;
	h->old_chains = NULL;
	h->unmoved = 0;
	h->bits--;
}

/* Returns the first node of chain `i`. An old chain is returned for only one of its two halves. */
static struct rp_hmap_node *chain_first(const struct rp_hmap *h, size_t i)
{
	return i >= h->unmoved ? h->chains[i] : i % 2 ? NULL : h->old_chains[i / 2];
}

struct rp_hmap_node *rp_hmap_any(const struct rp_hmap *h)
{
	for (size_t i = 0; h->count > 0 && i < chain_count(h); i++)
		if (chain_first(h, i))
			return chain_first(h, i);
	return NULL;
}

void rp_hmap_each(const struct rp_hmap *h, void (*fn)(struct rp_hmap_node *n, void *ctx), void *ctx)
{
	for (size_t i = 0; i < chain_count(h); i++) {
		struct rp_hmap_node *n = chain_first(h, i), *next;

		for (; n; n = next) {
			next = n->next;
			fn(n, ctx);
		}
	}
}

void rp_hmap_free(struct rp_hmap *h)
{
	RP_ASSERT(h->count == 0);
	free(h->chains);
	free(h->old_chains);
	*h = (struct rp_hmap){.secret = h->secret};
}
