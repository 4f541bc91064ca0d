/* SPDX-License-Identifier: Apache-2.0 */

/* The request arena and growing arrays. See arena.h. */

#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <base/util/assert.h>
#include <base/util/units.h>

/* One heap block. Allocations are taken from the newest block only. */
struct rp_arena_block {
	struct rp_arena_block *next;
	size_t used, size;
	_Alignas(16) uint8_t data[];
};

void *rp_arena_alloc(struct rp_arena *a, size_t bytes)
{
	struct rp_arena_block *b = a->blocks;
	void *p;

	bytes = (bytes + 15) & ~(size_t)15;
	if (!b || b->size - b->used < bytes) {
		size_t size = RP_MAX(bytes, (size_t)RP_ARENA_BLOCK_BYTES);

		b = rp_malloc(sizeof(*b) + size);
		b->used = 0;
		b->size = size;
		b->next = a->blocks;
		a->blocks = b;
	}
	p = b->data + b->used;
	b->used += bytes;
	return memset(p, 0, bytes);
}

void rp_arena_free(struct rp_arena *a)
{
	while (a->blocks) {
		struct rp_arena_block *b = a->blocks;

		a->blocks = b->next;
		free(b);
	}
}

void *rp_array_grow(void *array, uint32_t *size, uint64_t want, size_t item)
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
