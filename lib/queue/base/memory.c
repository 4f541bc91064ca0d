/* SPDX-License-Identifier: Apache-2.0 */

/* The engine's allocator and vectors. See memory.h. */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/pages.h>
#include <queue/base/memory.h>

#define SMALL_BYTES_MIN 64
#define SMALL_BYTES_MAX 4096
#define CACHE_BYTES_MAX (1u << 20)
/* Full caches have 32,000 blocks, and freeing them all at once takes milliseconds. */
#define TRIM_STEP_BLOCKS 512
/* realloc() may copy a block, which takes a millisecond for a MiB. mremap() moves only pages. */
#define HEAP_VECTOR_BYTES_MAX (2u << 20)
/* A shard updates the shared budget only when its usage has changed by this much. */
#define REPORT_BYTES 65536

/* Returns the class of a small block: 0 for up to 64 bytes, 1 for up to 128 bytes, and so on. */
static unsigned small_class(size_t bytes)
{
	size_t half_units = (bytes - 1) / (SMALL_BYTES_MIN / 2);

	/* This is the index of the highest bit. The 1 keeps the argument from being 0. */
	return 63 ^ (unsigned)__builtin_clzll(half_units | 1);
}

size_t memory_block_bytes(size_t bytes)
{
	if (bytes > SMALL_BYTES_MAX)
		return bytes;
	return (size_t)SMALL_BYTES_MIN << small_class(bytes);
}

/* Returns the cache for the blocks of a requested size, or NULL if those are not cached. */
static struct memory_cache *cache_for(struct allocator *a, size_t bytes)
{
	if (__builtin_expect(bytes <= SMALL_BYTES_MAX, 1))
		return &a->cache[small_class(bytes)];
	if (bytes == MEMORY_SEGMENT_BYTES)
		return &a->cache[MEMORY_CLASSES - 1];
	return NULL;
}

/* Brings this shard's share of the node's budget up to date. */
static void report(struct allocator *a)
{
	__atomic_fetch_add(
		&a->budget->used_bytes, a->used_bytes - a->reported_bytes, __ATOMIC_RELAXED);
	a->reported_bytes = a->used_bytes;
}

void memory_sum_report(struct memory_sum *sum)
{
	int64_t delta = (int64_t)(sum->used_bytes - sum->reported_bytes);

	if (delta == 0)
		return;
	sum->reported_bytes = sum->used_bytes;
	__atomic_fetch_add(sum->tenant_counter, delta, __ATOMIC_RELAXED);
	if (sum->client_counter)
		__atomic_fetch_add(sum->client_counter, delta, __ATOMIC_RELAXED);
}

/* Returns true if a total differs from the reported amount by more than `lag_bytes`. */
static bool is_lagging(uint64_t used_bytes, uint64_t reported_bytes, int64_t lag_bytes)
{
	int64_t unreported = (int64_t)(used_bytes - reported_bytes);

	return unreported > lag_bytes || unreported < -lag_bytes;
}

/* Adds `delta` bytes to the sum of an account, if the account has a sum. */
static void charge_sum(const struct memory *m, int64_t delta)
{
	struct memory_sum *sum = m->sum;

	if (!sum)
		return;
	sum->used_bytes += (uint64_t)delta;
	if (is_lagging(sum->used_bytes, sum->reported_bytes, MEMORY_SUM_LAG_BYTES))
		memory_sum_report(sum);
}

void memory_charge(struct memory *m, int64_t delta)
{
	struct allocator *a = m->allocator;

	m->used_bytes += (uint64_t)delta;
	a->used_bytes += (uint64_t)delta;
	if (is_lagging(a->used_bytes, a->reported_bytes, REPORT_BYTES))
		report(a);
	charge_sum(m, delta);
}

void memory_set_sum(struct memory *m, struct memory_sum *sum)
{
	charge_sum(m, -(int64_t)m->used_bytes);
	m->sum = sum;
	charge_sum(m, (int64_t)m->used_bytes);
}

void memory_move(struct memory *from, struct memory *to, size_t bytes)
{
	bytes = memory_block_bytes(bytes);
	memory_charge(from, -(int64_t)bytes);
	memory_charge(to, (int64_t)bytes);
}

void *memory_alloc(struct memory *m, size_t bytes)
{
	struct memory_cache *cache = cache_for(m->allocator, bytes);
	void *block = cache ? cache->head : NULL;

	bytes = memory_block_bytes(bytes);
	memory_charge(m, (int64_t)bytes);
	/* A cached block begins with the pointer to the next cached block. */
	if (__builtin_expect(block != NULL, 1)) {
		cache->head = *(void **)block;
		cache->bytes -= (uint32_t)bytes;
		return block;
	}
	return rp_malloc(bytes);
}

void memory_free(struct memory *m, void *block, size_t bytes)
{
	struct memory_cache *cache;

	if (!block)
		return;
	cache = cache_for(m->allocator, bytes);
	bytes = memory_block_bytes(bytes);
	memory_charge(m, -(int64_t)bytes);
#ifdef __SANITIZE_ADDRESS__
	/* A cached block would hide a use after free. */
	cache = NULL;
#endif
	if (__builtin_expect(!cache || cache->bytes >= CACHE_BYTES_MAX, 0)) {
		free(block);
		return;
	}
	*(void **)block = cache->head;
	cache->head = block;
	cache->bytes += (uint32_t)bytes;
}

struct rp_buffer *memory_share(struct memory *m, struct rp_span *bytes)
{
	struct rp_buffer *b = rp_buffer_share(m->allocator->pool, m->allocator->input, bytes);

	memory_charge(m, b->size);
	return b;
}

struct rp_buffer *memory_hold(struct memory *m, struct rp_buffer *b)
{
	memory_charge(m, b->size);
	return rp_buffer_get(b);
}

void memory_unshare(struct memory *m, struct rp_buffer *b)
{
	memory_charge(m, -(int64_t)b->size);
	rp_buffer_put(b);
}

void allocator_trim_start(struct allocator *a)
{
	/* With this limit, a trim ends even if traffic keeps refilling the caches. */
	a->trim_bytes = 0;
	for (unsigned i = 0; i < MEMORY_CLASSES; i++)
		a->trim_bytes += a->cache[i].bytes;
}

/* Frees the first block of a cache, whose blocks have `bytes` bytes. */
static void trim_block(struct allocator *a, struct memory_cache *cache, uint32_t bytes)
{
	void *block = cache->head;

	cache->head = *(void **)block;
	cache->bytes -= bytes;
	a->trim_bytes -= RP_MIN(a->trim_bytes, bytes);
	free(block);
}

bool allocator_trim_step(struct allocator *a)
{
	unsigned blocks = 0;

	for (unsigned i = 0; i < MEMORY_CLASSES; i++) {
		bool has_segments = i == MEMORY_CLASSES - 1;
		uint32_t bytes = has_segments ? MEMORY_SEGMENT_BYTES : SMALL_BYTES_MIN << i;

		for (; a->cache[i].head && a->trim_bytes > 0; blocks++) {
			if (blocks == TRIM_STEP_BLOCKS)
				return true;
			trim_block(a, &a->cache[i], bytes);
		}
	}
	a->trim_bytes = 0;
	return false;
}

void allocator_fini(struct allocator *a)
{
	allocator_trim_start(a);
	while (a->trim_bytes > 0)
		allocator_trim_step(a);
	a->used_bytes = 0;
	report(a);
}

/* Returns true if a vector of this capacity has its own mapping, and no block of the heap. */
static bool is_mapped(size_t capacity)
{
	return capacity > HEAP_VECTOR_BYTES_MAX;
}

/* Returns uncharged memory for a vector that is larger than a segment. */
static uint8_t *large_alloc(size_t capacity)
{
	return is_mapped(capacity) ? rp_pages_map(capacity) : rp_malloc(capacity);
}

/* Gives a vector another capacity, where at least one of the two is larger than a segment. */
static void vector_resize(struct memory *m, struct vector *v, size_t capacity)
{
	struct vector old = *v;

	if (is_mapped(old.capacity) && is_mapped(capacity)) {
		v->data = rp_pages_remap(old.data, old.capacity, capacity);
	} else if (is_mapped(old.capacity) || is_mapped(capacity)) {
		v->data = large_alloc(capacity);
		rp_span_write(v->data, (struct rp_span){old.data, old.length});
		vector_free(m, &old);
	} else {
		v->data = realloc(old.data, capacity);
		RP_ASSERT(v->data != NULL);
	}
	/* An old block that has been freed has no capacity, and is no longer charged. */
	memory_charge(m, (int64_t)capacity - (int64_t)old.capacity);
	v->capacity = capacity;
}

void vector_grow(struct memory *m, struct vector *v, size_t needed)
{
	size_t capacity = RP_MAX(needed, RP_MAX(2 * v->capacity, (size_t)SMALL_BYTES_MIN));
	uint8_t *data;

	/* vector_trim() would otherwise copy the vector back to the heap at once. */
	if (!is_mapped(needed) && !is_mapped(v->capacity))
		capacity = RP_MIN(capacity, (size_t)HEAP_VECTOR_BYTES_MAX);
	if (v->capacity > MEMORY_SEGMENT_BYTES || is_mapped(capacity)) {
		vector_resize(m, v, capacity);
		return;
	}
	data = memory_alloc(m, capacity);
	rp_span_write(data, (struct rp_span){v->data, v->length});
	memory_free(m, v->data, v->capacity);
	v->data = data;
	v->capacity = capacity;
}

void vector_shrink(struct memory *m, struct vector *v)
{
	vector_resize(m, v, RP_MAX(v->length + v->length / 8, (size_t)2 * MEMORY_SEGMENT_BYTES));
}

void vector_free(struct memory *m, struct vector *v)
{
	if (__builtin_expect(is_mapped(v->capacity), 0)) {
		rp_pages_unmap(v->data, v->capacity);
		memory_charge(m, -(int64_t)v->capacity);
	} else {
		memory_free(m, v->data, v->capacity);
	}
	*v = (struct vector){0};
}
