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
/* Freed blocks of at least this size lose their pages once so much free memory may be resident. */
#define RELEASE_BYTES_MIN 16384
#define FREE_RESIDENT_BYTES (16u << 20)
/* A shard updates the shared budget only when its usage has changed by this much. */
#define REPORT_BYTES 65536
/* The reserve is this fraction of the budget. */
#define RESERVE_FRACTION 8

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
static struct memory_cache *cache_for(struct memory *m, size_t bytes)
{
	if (__builtin_expect(bytes <= SMALL_BYTES_MAX, 1))
		return &m->cache[small_class(bytes)];
	if (bytes == MEMORY_SEGMENT_BYTES)
		return &m->cache[MEMORY_CLASSES - 1];
	return NULL;
}

/* Brings this shard's share of the node's budget up to date. */
static RP_COLD void report(struct memory *m)
{
	__atomic_fetch_add(
		&m->budget->used_bytes, m->used_bytes - m->reported_bytes, __ATOMIC_RELAXED);
	m->reported_bytes = m->used_bytes;
}

void memory_charge(struct memory *m, int64_t delta)
{
	int64_t unreported;

	m->used_bytes += (uint64_t)delta;
	unreported = (int64_t)(m->used_bytes - m->reported_bytes);
	if (unreported > REPORT_BYTES || unreported < -REPORT_BYTES)
		report(m);
}

void memory_move(struct memory *from, struct memory *to, size_t bytes)
{
	bytes = memory_block_bytes(bytes);
	memory_charge(from, -(int64_t)bytes);
	memory_charge(to, (int64_t)bytes);
}

void *memory_alloc(struct memory *m, size_t bytes)
{
	struct memory_cache *cache = cache_for(m, bytes);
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

/*
 * Frees a block that is not cached. malloc() would return a drained backlog to the kernel in one
 * call, which takes many milliseconds. A falling usage therefore releases the pages block by block.
 */
static RP_NOINLINE void release(struct memory *m, void *block, size_t bytes)
{
	m->resident_bytes = RP_MAX(m->resident_bytes, m->used_bytes + bytes);
	if (bytes >= RELEASE_BYTES_MIN && m->resident_bytes - m->used_bytes > FREE_RESIDENT_BYTES) {
		rp_pages_release(block, bytes);
		m->resident_bytes = m->used_bytes + FREE_RESIDENT_BYTES;
	}
	free(block);
}

void memory_free(struct memory *m, void *block, size_t bytes)
{
	struct memory_cache *cache;

	if (!block)
		return;
	cache = cache_for(m, bytes);
	bytes = memory_block_bytes(bytes);
	memory_charge(m, -(int64_t)bytes);
#ifdef __SANITIZE_ADDRESS__
	/* A cached block would hide a use after free. */
	cache = NULL;
#endif
	if (__builtin_expect(!cache || cache->bytes >= CACHE_BYTES_MAX, 0)) {
		release(m, block, bytes);
		return;
	}
	*(void **)block = cache->head;
	cache->head = block;
	cache->bytes += (uint32_t)bytes;
}

struct rp_buffer *memory_share(struct memory *m, struct rp_span *bytes)
{
	struct rp_buffer *b = rp_buffer_share(m->pool, m->input, bytes);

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

bool memory_fits(const struct memory *m, uint64_t bytes, bool use_reserve)
{
	uint64_t limit = __atomic_load_n(&m->budget->limit_bytes, __ATOMIC_RELAXED);
	/* The node's total lags behind, so this shard's unreported change is added. */
	uint64_t used = __atomic_load_n(&m->budget->used_bytes, __ATOMIC_RELAXED) + m->used_bytes -
			m->reported_bytes;

	if (!use_reserve)
		limit -= limit / RESERVE_FRACTION;
	return bytes <= limit && used <= limit - bytes;
}

bool memory_is_overdrawn(const struct memory *m)
{
	return __atomic_load_n(&m->budget->used_bytes, __ATOMIC_RELAXED) / 2 >
	       __atomic_load_n(&m->budget->limit_bytes, __ATOMIC_RELAXED);
}

void memory_trim_start(struct memory *m)
{
	/* With this limit, a trim ends even if traffic keeps refilling the caches. */
	m->trim_bytes = 0;
	for (unsigned i = 0; i < MEMORY_CLASSES; i++)
		m->trim_bytes += m->cache[i].bytes;
}

/* Frees the first block of a cache, whose blocks have `bytes` bytes. */
static void trim_block(struct memory *m, struct memory_cache *cache, uint32_t bytes)
{
	void *block = cache->head;

	cache->head = *(void **)block;
	cache->bytes -= bytes;
	m->trim_bytes -= RP_MIN(m->trim_bytes, bytes);
	free(block);
}

bool memory_trim_step(struct memory *m)
{
	unsigned blocks = 0;

	for (unsigned i = 0; i < MEMORY_CLASSES; i++) {
		bool has_segments = i == MEMORY_CLASSES - 1;
		uint32_t bytes = has_segments ? MEMORY_SEGMENT_BYTES : SMALL_BYTES_MIN << i;

		for (; m->cache[i].head && m->trim_bytes > 0; blocks++) {
			if (blocks == TRIM_STEP_BLOCKS)
				return true;
			trim_block(m, &m->cache[i], bytes);
		}
	}
	m->trim_bytes = 0;
	return false;
}

void memory_fini(struct memory *m)
{
	memory_trim_start(m);
	while (m->trim_bytes > 0)
		memory_trim_step(m);
	m->used_bytes = 0;
	report(m);
}

RP_COLD void vector_grow(struct memory *m, struct vector *v, size_t capacity)
{
	uint8_t *data;

	capacity = RP_MAX(capacity, RP_MAX(2 * v->capacity, (size_t)SMALL_BYTES_MIN));
	if (v->capacity > MEMORY_SEGMENT_BYTES) {
		/* realloc() moves the pages of a large block instead of copying the bytes. */
		data = realloc(v->data, capacity);
		RP_ASSERT(data != NULL);
		memory_charge(m, (int64_t)(capacity - v->capacity));
	} else {
		data = memory_alloc(m, capacity);
		rp_span_write(data, (struct rp_span){v->data, v->length});
		memory_free(m, v->data, v->capacity);
	}
	v->data = data;
	v->capacity = capacity;
}

void vector_shrink(struct memory *m, struct vector *v)
{
	size_t capacity = RP_MAX(v->length + v->length / 8, (size_t)2 * MEMORY_SEGMENT_BYTES);

	v->data = realloc(v->data, capacity);
	RP_ASSERT(v->data != NULL);
	memory_charge(m, -(int64_t)(v->capacity - capacity));
	v->capacity = capacity;
}

void vector_free(struct memory *m, struct vector *v)
{
	memory_free(m, v->data, v->capacity);
	*v = (struct vector){0};
}
