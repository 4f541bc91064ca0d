/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The engine's allocator, which counts every block against the node's message budget.
 *
 * An allocation never fails for lack of budget. The engine instead asks memory_fits() at the few
 * places where new work is admitted. Freed blocks of the common sizes are cached, so a steady flow
 * of messages does not reach malloc(). Only the shard's thread may use an allocator.
 */

#include <queue/queue.h>

/** The size of a full-grown log segment. */
#define MEMORY_SEGMENT_BYTES 65536
/** Blocks of 64 bytes to 4 KiB are rounded up to a power of two. Segments are the last class. */
#define MEMORY_CLASSES 8

/** `used_bytes` equals the memory of the objects that the shard can reach; see check/check.h. */
struct memory {
	struct rp_queue_budget *budget;
	struct rp_buffer_pool *pool; /**< Supplies the buffers of large messages. May be NULL. */
	/** The buffer in which the present command or frame lies, or NULL. */
	struct rp_buffer *input;
	uint64_t used_bytes;	 /**< The size of this shard's live blocks. */
	uint64_t reported_bytes; /**< This shard's share of budget->used_bytes. */
	/** An estimate of the live and the freed memory whose pages are resident. */
	uint64_t resident_bytes;
	uint32_t trim_bytes; /**< The cached bytes that the present trim may still free. */
	struct memory_cache {
		void *head; /**< The first word of a free block points to the next free block. */
		uint32_t bytes;
	} cache[MEMORY_CLASSES];
};

/** Returns an uninitialised block of `bytes` bytes. Aborts if the process is out of memory. */
void *memory_alloc(struct memory *m, size_t bytes);

/** Returns the memory that a block counts against the budget if `bytes` were requested. */
size_t memory_block_bytes(size_t bytes);

/** Frees a block. `bytes` must be the size that was requested, and `block` may be NULL. */
void memory_free(struct memory *m, void *block, size_t bytes);

/** Makes the allocator `to` the owner of a block for which `bytes` were requested from `from`. */
void memory_move(struct memory *from, struct memory *to, size_t bytes);

/** Adds `delta` bytes to the shard's usage without allocating, to reserve or release memory. */
void memory_charge(struct memory *m, int64_t delta);

/**
 * Keeps large bytes in a buffer, which counts against the budget until memory_unshare(). Bytes
 * that lie in memory.input are not copied.
 *
 * @param bytes Updated to the position of the bytes in the returned buffer.
 */
struct rp_buffer *memory_share(struct memory *m, struct rp_span *bytes);

/** Takes a reference to a buffer, which counts against the budget until memory_unshare(). */
struct rp_buffer *memory_hold(struct memory *m, struct rp_buffer *b);

/** Drops a reference from memory_share() or memory_hold(). */
void memory_unshare(struct memory *m, struct rp_buffer *b);

/**
 * Returns true if the node can store `bytes` more bytes.
 *
 * @param use_reserve Allows the last eighth of the budget, which is kept for work that drains the
 *   node and for small queues.
 */
bool memory_fits(const struct memory *m, uint64_t bytes, bool use_reserve);

/**
 * Returns true if the node uses more than twice its limit. Memory that a peer causes without an
 * admission check must then be given up.
 */
bool memory_is_overdrawn(const struct memory *m);

/** Begins to free the cached blocks, which would keep scattered pages of the heap resident. */
void memory_trim_start(struct memory *m);

/** Frees a bounded number of blocks for a trim. Returns true if the trim needs another step. */
bool memory_trim_step(struct memory *m);

/** Frees the cached blocks and returns the shard's share of the budget. */
void memory_fini(struct memory *m);

/** Starts to load `bytes` bytes into the CPU's cache. `start` need not be a valid address. */
static RP_INLINE void memory_prefetch(const void *start, size_t bytes)
{
#pragma GCC unroll 16
	for (size_t at = 0; at + 1 < bytes; at += RP_CACHE_LINE)
		__builtin_prefetch((const void *)((uintptr_t)start + at));
	__builtin_prefetch((const void *)((uintptr_t)start + bytes - 1));
	/* GCC would remove the calls of a function that only prefetches. */
	__asm__ volatile("");
}

/**
 * An array that grows on demand. Unlike struct rp_bytebuf, it takes its blocks from a struct
 * memory, which caches them and counts them against the budget. A zeroed struct is an empty vector.
 */
struct vector {
	uint8_t *data;
	size_t length, capacity;
};

/** Grows the capacity of a vector to at least `capacity` bytes. */
void vector_grow(struct memory *m, struct vector *v, size_t capacity);

/** Appends `bytes` uninitialised bytes, and returns their address, valid until the next append. */
static inline void *vector_append(struct memory *m, struct vector *v, size_t bytes)
{
	if (v->length + bytes > v->capacity)
		vector_grow(m, v, v->length + bytes);
	v->length += bytes;
	return v->data + v->length - bytes;
}

/** Reduces the capacity of a large vector to an eighth more than the length. */
void vector_shrink(struct memory *m, struct vector *v);

/** Keeps the unused part of a vector small, for a vector that may take much of the budget. */
static inline void vector_trim(struct memory *m, struct vector *v)
{
	if (v->capacity > 2 * MEMORY_SEGMENT_BYTES && v->capacity - v->length > v->length / 4)
		vector_shrink(m, v);
}

/** Frees the contents of a vector and leaves the vector empty. */
void vector_free(struct memory *m, struct vector *v);
