/* SPDX-License-Identifier: Apache-2.0 */

/* The slab allocator. See slab.h. */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/slab.h>

/*
 * The blocks of a class double in size. A block among free memory keeps about one more page
 * resident, which matters less for a large block. The largest block is below the size from which
 * malloc() calls mmap().
 */
#define BLOCK_BYTES_MIN (30u << 10)
#define BLOCK_BYTES_MAX (120u << 10)

/* AddressSanitizer can check only objects that come directly from malloc(). */
#ifdef __SANITIZE_ADDRESS__
#define USES_BLOCKS false
#else
#define USES_BLOCKS true
#endif

/* A block of equally sized items. The block is freed with its last item; see is_kept(). */
struct block {
	struct rp_list link;
	/** the size class's list, with full blocks last; NULL after rp_slab_destroy() */
	struct rp_list *class;
	union head *free;
	uint32_t used, capacity;
	size_t bytes;
	uint8_t items[];
};

/* The header in front of each item. */
union head {
	struct block *block; /**< while allocated; NULL if the item came from malloc() */
	union head *next;    /**< while on the block's free list */
};

/* Takes an item from a block that is not full. */
static void *block_take(struct block *b, size_t item_size)
{
	union head *h = b->free;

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

static __attribute__((noinline)) void *alloc_in_new_block(struct rp_list *class, size_t item_size)
{
	size_t bytes = BLOCK_BYTES_MIN;
	struct block *b;

	if (!rp_list_empty(class))
		bytes = class->next == class->prev ? 2 * BLOCK_BYTES_MIN : BLOCK_BYTES_MAX;
	b = rp_malloc(bytes);
	*b = (struct block){.class = class,
		.bytes = bytes,
		.capacity = (uint32_t)((bytes - sizeof(*b)) / item_size)};
	rp_list_push_front(class, &b->link);
	return block_take(b, item_size);
}

static __attribute__((noinline)) void *alloc_alone(size_t bytes)
{
	union head *h = rp_malloc(sizeof(*h) + bytes);

	h->block = NULL;
	return h + 1;
}

void *rp_slab_alloc(struct rp_slab *slab, size_t bytes)
{
	size_t words = (bytes + sizeof(union head) - 1) / sizeof(union head);
	size_t item_size = (1 + words) * sizeof(union head);
	struct rp_list *class;
	struct block *b;

	if (!USES_BLOCKS || words >= RP_SLAB_CLASSES)
		return alloc_alone(bytes);
	class = &slab->classes[words];
	b = rp_list_entry(class->next, struct block, link);
	if (rp_list_empty(class) || b->used == b->capacity)
		return alloc_in_new_block(class, item_size);
	return block_take(b, item_size);
}

/*
 * Returns true if an empty block stays, because it is small and the only one of its class. A
 * short-lived item would otherwise allocate and free a whole block each time.
 */
static bool is_kept(const struct block *b)
{
	if (!b->class || b->bytes > BLOCK_BYTES_MIN)
		return false;
	return b->class->next == b->class->prev;
}

void rp_slab_free(void *item)
{
	union head *h = (union head *)item - 1;
	struct block *b = h->block;

	if (!b) {
		free(h);
		return;
	}
	h->next = b->free;
	b->free = h;
	b->used--;
	if (b->used == 0 && !is_kept(b)) {
		rp_list_unlink(&b->link);
		free(b);
	} else if (b->used == b->capacity - 1 && b->class) {
		rp_list_unlink(&b->link);
		rp_list_push_front(b->class, &b->link);
	}
}

void rp_slab_init(struct rp_slab *slab)
{
	for (unsigned i = 0; i < RP_SLAB_CLASSES; i++)
		rp_list_init(&slab->classes[i]);
}

void rp_slab_destroy(struct rp_slab *slab)
{
	for (unsigned i = 0; i < RP_SLAB_CLASSES; i++) {
		while (!rp_list_empty(&slab->classes[i])) {
			struct rp_list *n = rp_list_pop_front(&slab->classes[i]);
			struct block *b = rp_list_entry(n, struct block, link);

			b->class = NULL;
			if (b->used == 0)
				free(b);
		}
	}
}
