/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The engine's allocator, in which every block has an owner.
 *
 * Each allocation, charge and shared buffer names an *account* (struct memory), and is later freed
 * with the same account:
 *
 * - roles.memory pays for a queue's messages and jobs, and for all that orders or describes them.
 * - roles.client_memory pays for the queue's clients: consumers, subscriptions, commands that wait,
 *   deliveries and response chunks that are not confirmed, and the frames of the replication.
 * - rp_queues.memory pays for the shard's tables, its scratch space, and each struct queue.
 *
 * The accounts of one quota or user add up in a *sum* (see tenant.h), and all accounts add up in
 * the shard's allocator. Both report to counters of the whole node, in batches.
 *
 * Invariants, which test/check/queue/memory.c verifies:
 * - An account equals the memory that is reachable from its owner.
 * - A sum equals its accounts, and the allocator's total equals all accounts.
 * - A sum has at most MEMORY_SUM_LAG_BYTES that it has not reported.
 *
 * An allocation never fails for lack of budget. The engine instead asks admission.h wherever a
 * client makes memory grow. Freed blocks of the common sizes are cached, so a steady flow of
 * messages does not reach malloc(). Only the shard's thread may use an allocator.
 */

#include <catalog/quota.h>
#include <queue/queue.h>

/** The size of a full-grown log segment. */
#define MEMORY_SEGMENT_BYTES 65536
/** Blocks of 64 bytes to 4 KiB are rounded up to a power of two. Segments are the last class. */
#define MEMORY_CLASSES 8

/** A sum updates the node's counters when the sum has changed by more than this. */
#define MEMORY_SUM_LAG_BYTES 16384

/** The blocks of one shard. An allocator is ready when `budget` is set and the rest is zero. */
struct allocator {
	struct rp_queue_budget *budget;
	struct rp_buffer_pool *pool; /**< Supplies the buffers of large messages. May be NULL. */
	/** The buffer in which the present command or frame lies, or NULL. */
	struct rp_buffer *input;
	uint64_t used_bytes;	 /**< The size of this shard's live blocks. */
	uint64_t reported_bytes; /**< This shard's share of budget->used_bytes. */
	/** The live blocks that are a cache of files, outside `used_bytes` and all accounts. */
	uint64_t evictable_bytes;
	uint32_t trim_bytes; /**< The cached bytes that the present trim may still free. */
	struct memory_cache {
		void *head; /**< The first word of a free block points to the next free block. */
		uint32_t bytes;
	} cache[MEMORY_CLASSES];
};

/** The total of several accounts of one shard. */
struct memory_sum {
	uint64_t used_bytes;
	uint64_t reported_bytes; /**< The part of `used_bytes` that the node's counters have. */
	const struct rp_quota *quota; /**< NULL for a user. */
	int64_t *tenant_counter;      /**< Counts all memory of the tenant on the node. */
	/** Counts the memory of the tenant's clients on the node. NULL in a sum of roles.memory. */
	int64_t *client_counter;
};

/** The account of one owner. An account is ready when `allocator` is set and the rest is zero. */
struct memory {
	struct allocator *allocator;
	struct memory_sum *sum; /**< NULL if the owner is a tenant by itself. */
	uint64_t used_bytes;
};

/** Returns an uninitialised block of `bytes` bytes. Aborts if the process is out of memory. */
void *memory_alloc(struct memory *m, size_t bytes);

/** Returns the memory that a block counts against the budget if `bytes` were requested. */
size_t memory_block_bytes(size_t bytes);

/** Frees a block. `bytes` must be the size that was requested, and `block` may be NULL. */
void memory_free(struct memory *m, void *block, size_t bytes);

/** Makes the account `to` pay for a block for which `bytes` were requested with `from`. */
void memory_move(struct memory *from, struct memory *to, size_t bytes);

/** Adds `delta` bytes to an account without allocating, to reserve or release memory. */
void memory_charge(struct memory *m, int64_t delta);

/** Moves an account with all the charged memory to another sum, which may be NULL. */
void memory_set_sum(struct memory *m, struct memory_sum *sum);

/** Brings the node's counters up to date with a sum. */
void memory_sum_report(struct memory_sum *sum);

/**
 * Keeps large bytes in a buffer, which counts against the budget until memory_unshare(). Bytes
 * that lie in allocator.input are not copied.
 *
 * @param bytes Updated to the position of the bytes in the returned buffer.
 */
struct rp_buffer *memory_share(struct memory *m, struct rp_span *bytes);

/** Takes a reference to a buffer, which counts against the budget until memory_unshare(). */
struct rp_buffer *memory_hold(struct memory *m, struct rp_buffer *b);

/** Drops a reference from memory_share() or memory_hold(). */
void memory_unshare(struct memory *m, struct rp_buffer *b);

/** Begins to free the cached blocks, which would keep scattered pages of the heap resident. */
void allocator_trim_start(struct allocator *a);

/** Frees a bounded number of blocks for a trim. Returns true if the trim needs another step. */
bool allocator_trim_step(struct allocator *a);

/** Frees the cached blocks and returns the shard's share of the budget. */
void allocator_fini(struct allocator *a);

/** Starts to load `bytes` bytes into the CPU's cache. `start` need not be a valid address. */
static inline void memory_prefetch(const void *start, size_t bytes)
{
#pragma GCC unroll 16
	for (size_t at = 0; at + 1 < bytes; at += RP_CACHE_LINE)
		__builtin_prefetch((const void *)((uintptr_t)start + at));
	__builtin_prefetch((const void *)((uintptr_t)start + bytes - 1));
	/* GCC would remove the calls of a function that only prefetches. */
	__asm__ volatile("");
}

/**
 * An array that grows on demand. Unlike struct rp_bytebuf, a vector takes blocks from an allocator,
 * and an account pays for the blocks. A zeroed struct is an empty vector.
 */
struct vector {
	uint8_t *data;
	size_t length, capacity;
};

/** Grows the capacity of a vector to at least `needed` bytes. */
void vector_grow(struct memory *m, struct vector *v, size_t needed);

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
