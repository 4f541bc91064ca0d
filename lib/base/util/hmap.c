/* SPDX-License-Identifier: Apache-2.0 */

/* Growth and iteration for the hash table in hmap.h. Lookups are inline in the header. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/hmap.h>

/* A growing table starts with 1 << HMAP_FIRST_BITS chains. */
#define HMAP_FIRST_BITS 3

static size_t chain_count(const struct rp_hmap *h)
{
	return h->chains ? (size_t)1 << h->bits : 0;
}

static void move_node(struct rp_hmap_node *n, void *target)
{
	rp_hmap_insert(target, n, n->key);
}

void rp_hmap_add(struct rp_hmap *h, struct rp_hmap_node *n, uint64_t key)
{
	if (h->count >= chain_count(h)) {
		struct rp_hmap bigger = {
			.bits = h->chains ? h->bits + 1 : HMAP_FIRST_BITS, .secret = h->secret};

		bigger.chains = calloc((size_t)1 << bigger.bits, sizeof(bigger.chains[0]));
		RP_ASSERT(bigger.chains != NULL);
		rp_hmap_each(h, move_node, &bigger);
		free(h->chains);
		*h = bigger;
	}
	rp_hmap_insert(h, n, key);
}

struct rp_hmap_node *rp_hmap_any(const struct rp_hmap *h)
{
	for (size_t i = 0; h->count > 0 && i < chain_count(h); i++)
		if (h->chains[i])
			return h->chains[i];
	return NULL;
}

void rp_hmap_each(struct rp_hmap *h, void (*fn)(struct rp_hmap_node *n, void *ctx), void *ctx)
{
	for (size_t i = 0; i < chain_count(h); i++) {
		struct rp_hmap_node *n = h->chains[i], *next;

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
	*h = (struct rp_hmap){.secret = h->secret};
}
