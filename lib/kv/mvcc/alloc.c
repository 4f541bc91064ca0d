/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Memory allocation for the store: helpers around malloc(), and a slab allocator.
 *
 * The slab allocator groups small keys, versions and commits into 32 KiB blocks by size. malloc()
 * would place them in the order of allocation and so mix long-lived and short-lived objects. After
 * a burst of short-lived keys, no page would then be free to return to the system.
 */

#include <stdlib.h>

#include "kv_priv.h"

#define BLOCK_BYTES (32u << 10)

/* AddressSanitizer can check only objects that come directly from malloc(). */
#ifdef __SANITIZE_ADDRESS__
#define USES_BLOCKS false
#else
#define USES_BLOCKS true
#endif

/* A block of equally sized items. The block is freed with its last item. */
struct block {
	struct rp_list link;
	/** the size class's list, with full blocks last; NULL after kv_slab_destroy() */
	struct rp_list *class;
	union head *free;
	uint32_t used, capacity;
	uint8_t items[];
};

/* The header in front of each item. */
union head {
	struct block *block; /**< while allocated; NULL if the item came from malloc() */
	union head *next;    /**< while on the block's free list */
};

void *kv_alloc(size_t bytes)
{
	void *p = malloc(bytes);

	RP_ASSERT(p != NULL);
	return p;
}

void *kv_grow(void *array, uint32_t *size, uint64_t want, size_t item)
{
	uint64_t n = *size > 0 ? *size : 16;

	if (want <= *size)
		return array;
	while (n < want)
		n *= 2;
	RP_ASSERT(n <= UINT32_MAX);
	array = realloc(array, n * item);
	RP_ASSERT(array != NULL);
	*size = (uint32_t)n;
	return array;
}

static struct block *block_with_space(struct rp_list *class, size_t item_size)
{
	struct block *b =
		rp_list_empty(class) ? NULL : rp_list_entry(class->next, struct block, link);

	if (b && b->used < b->capacity)
		return b;
	b = kv_alloc(BLOCK_BYTES);
	*b = (struct block){
		.class = class, .capacity = (uint32_t)((BLOCK_BYTES - sizeof(*b)) / item_size)};
	rp_list_push_front(class, &b->link);
	return b;
}

void *kv_slab_alloc(struct rp_kv *kv, size_t bytes)
{
	size_t words = (bytes + sizeof(union head) - 1) / sizeof(union head);
	size_t item_size = (1 + words) * sizeof(union head);
	struct block *b;
	union head *h;

	if (!USES_BLOCKS || words >= KV_SLAB_CLASSES) {
		h = kv_alloc(sizeof(*h) + bytes);
		h->block = NULL;
		return h + 1;
	}
	b = block_with_space(&kv->slabs[words], item_size);
	h = b->free;
	if (h)
		b->free = h->next;
	else /* The free list is empty, so the first `used` items are all allocated. */
		h = (union head *)(b->items + b->used * item_size);
	if (++b->used == b->capacity) {
		rp_list_unlink(&b->link);
		rp_list_push_back(b->class, &b->link);
	}
	h->block = b;
	return h + 1;
}

void kv_slab_free(void *item)
{
	union head *h = (union head *)item - 1;
	struct block *b = h->block;

	if (!b) {
		free(h);
		return;
	}
	h->next = b->free;
	b->free = h;
	if (--b->used == 0) {
		rp_list_unlink(&b->link);
		free(b);
	} else if (b->used == b->capacity - 1 && b->class) {
		rp_list_unlink(&b->link);
		rp_list_push_front(b->class, &b->link);
	}
}

void kv_slab_init(struct rp_kv *kv)
{
	for (unsigned i = 0; i < KV_SLAB_CLASSES; i++)
		rp_list_init(&kv->slabs[i]);
}

void kv_slab_destroy(struct rp_kv *kv)
{
	struct rp_list *n;

	for (unsigned i = 0; i < KV_SLAB_CLASSES; i++)
		while ((n = rp_list_pop_front(&kv->slabs[i])))
			rp_list_entry(n, struct block, link)->class = NULL;
}
