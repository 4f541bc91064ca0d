/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Heap allocation that keeps a byte count. A connection allocates all of its buffers through these
 * functions with its own counter, so the counter is the memory that the connection holds.
 */

#include <malloc.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/bytebuf.h>

/** Returns the heap bytes that the block `p` occupies, with the allocator's header. NULL is 0. */
static inline size_t http_heap_size(void *p)
{
	return p ? malloc_usable_size(p) + sizeof(size_t) : 0;
}

/** Works as malloc(3), and adds the block to `*count`. */
static inline void *http_heap_alloc(size_t *count, size_t size)
{
	void *p = malloc(size);

	*count += http_heap_size(p);
	return p;
}

/** Works as http_heap_alloc(), and fills the block with zeros. */
static inline void *http_heap_zalloc(size_t *count, size_t size)
{
	void *p = calloc(1, size);

	*count += http_heap_size(p);
	return p;
}

/** Works as realloc(3), and updates `*count`. `size` must not be 0. */
static inline void *http_heap_realloc(size_t *count, void *p, size_t size)
{
	size_t before = http_heap_size(p);
	void *grown = realloc(p, size);

	if (grown)
		*count += http_heap_size(grown) - before;
	return grown;
}

/** Works as free(3), and subtracts the block from `*count`. */
static inline void http_heap_free(size_t *count, void *p)
{
	*count -= http_heap_size(p);
	free(p);
}

/** Works as rp_bytebuf_try_append(), and updates `*count`. */
static inline bool http_heap_append(
	size_t *count, struct rp_bytebuf *b, const void *data, size_t length, size_t capacity_max)
{
	size_t before;
	bool appended;

	if (length <= rp_bytebuf_spare(b))
		return rp_bytebuf_try_append(b, data, length, capacity_max);
	before = http_heap_size(b->data);
	appended = rp_bytebuf_try_append(b, data, length, capacity_max);
	*count += http_heap_size(b->data) - before;
	return appended;
}

/** Works as rp_bytebuf_free(), and subtracts the buffer's memory from `*count`. */
static inline void http_heap_free_buffer(size_t *count, struct rp_bytebuf *b)
{
	*count -= http_heap_size(b->data);
	rp_bytebuf_free(b);
}
