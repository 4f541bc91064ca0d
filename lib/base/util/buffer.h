/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Reference-counted buffers for large messages, and the pools that supply them.
 *
 * The creator of a buffer fills the buffer, and nobody changes the bytes once a second reference
 * exists. Any thread may read a buffer, and take or drop a reference. One thread owns a pool. Other
 * threads may call rp_buffer_new() for the pool, and no thread ever waits for another.
 *
 * A pool first uses its region, which is memory that network devices can read. When the region is
 * full or absent, buffers come from the heap. The pool keeps returned heap buffers for a second, so
 * a steady flow of messages causes no page faults. A pool has no limit of its own: each holder of a
 * reference counts the buffer against the holder's limit.
 */

#include <stdatomic.h>

#include <base/util/list.h>
#include <base/util/units.h>

/** A message of at least this size travels in a buffer. Smaller messages are copied. */
#define RP_BUFFER_BYTES_MIN 16384u
/** A shard copies at most this much of one message at once, which takes a few microseconds. */
#define RP_BUFFER_COPY_BYTES_MAX (128u << 10)
/** The space that a protocol leaves before a payload, for rp_buffer_prepend(). */
#define RP_BUFFER_HEADROOM_BYTES 1024u
/** A region is contiguous for devices between the addresses that are multiples of this size. */
#define RP_BUFFER_DEVICE_PAGE_BYTES (2u << 20)

struct rp_buffer_pool;

struct rp_buffer {
	_Atomic uint32_t references;
	uint32_t size; /**< The memory that the buffer takes, including this header. */
	/* The following fields, up to `returned_ns`, belong to the pool. */
	uint32_t resident_bytes;
	bool in_region;
	_Atomic bool has_device_reader;
	struct rp_buffer_pool *pool;
	struct rp_buffer *next_returned;
	struct rp_list link;
	uint64_t returned_ns;
	/** Starts as 0. lib/durable keeps a partial checksum of the data here. */
	_Atomic uint64_t checksum;
	uint8_t data[];
};

/** Memory that network devices can read. */
struct rp_buffer_region {
	uint8_t *start;
	size_t bytes;
	/**
	 * The device's address of each page of RP_BUFFER_DEVICE_PAGE_BYTES that the region touches.
	 * The first page may begin before `start`.
	 */
	const uint64_t *page_addresses;
	/** The bytes at the end that only rp_buffer_new_in_region() takes. */
	size_t reserved_bytes;
	bool is_checksummed; /**< The CPU reads the bytes again before a device does. */
};

struct rp_buffer_stats {
	uint64_t in_use, in_use_bytes; /**< The buffers that have a reference, and their size. */
	uint64_t cached_bytes;	       /**< The heap memory that the pool keeps for reuse. */
	uint64_t allocations;	       /**< All buffers that the pool has supplied. */
	uint64_t misses;	       /**< The allocations that needed new heap memory. */
};

/**
 * Creates a pool. Aborts if the process is out of memory.
 *
 * @param region Copied, and may be NULL. The memory and the addresses must outlive the pool.
 */
struct rp_buffer_pool *rp_buffer_pool_create(const struct rp_buffer_region *region);

/**
 * Frees a pool, which may be NULL, and from which no thread allocates any more.
 *
 * @return False if a buffer is still in use. The pool then stays, and its region must stay too.
 */
bool rp_buffer_pool_destroy(struct rp_buffer_pool *pool);

/**
 * Gives a bounded amount of unused heap memory back to the kernel. Only the pool's thread may call
 * this function.
 *
 * @param now_ns A monotonic time.
 * @return The time of the next call, which is unnecessary while rp_buffer_pool_is_idle().
 */
uint64_t rp_buffer_pool_trim(struct rp_buffer_pool *pool, uint64_t now_ns);

/** Returns true if no buffer is in use or cached. Only the pool's thread may call this function. */
bool rp_buffer_pool_is_idle(struct rp_buffer_pool *pool);

/** Fills `stats`. Only the pool's thread may call this function. */
void rp_buffer_pool_stats(struct rp_buffer_pool *pool, struct rp_buffer_stats *stats);

/**
 * Allocates a buffer with `bytes` uninitialised bytes, which must be less than 2 GiB. Aborts if the
 * process is out of memory.
 *
 * @param pool A pool, or NULL for a plain block of the heap.
 * @return The buffer, with one reference that belongs to the caller.
 */
struct rp_buffer *rp_buffer_new(struct rp_buffer_pool *pool, size_t bytes);

/**
 * Works as rp_buffer_new() for bytes that a device is about to send, and returns NULL unless the
 * region of `pool` has the space. The region's reserve keeps a backlog from taking all that space.
 */
struct rp_buffer *rp_buffer_new_in_region(struct rp_buffer_pool *pool, size_t bytes);

/**
 * Copies `bytes` into a new buffer, from `offset` of its data on. Only the pool's thread
 * may call this function.
 *
 * If a device reads the pool's buffers, an ordinary store must first fetch its cache line back from
 * that reader. The cost depends on the reader's distance, so the pool times its copies, and
 * bypasses the CPU's caches while that is faster.
 */
void rp_buffer_fill(struct rp_buffer *b, size_t offset, struct rp_span bytes);

/** Takes another reference to a buffer, and returns the buffer. */
static inline struct rp_buffer *rp_buffer_get(struct rp_buffer *b)
{
	atomic_fetch_add_explicit(&b->references, 1, memory_order_relaxed);
	return b;
}

/** Drops a reference. The last reference returns the buffer to its pool. `b` may be NULL. */
void rp_buffer_put(struct rp_buffer *b);

/** Returns true if `b` is not NULL and all of `bytes` lies in `b`. */
static inline bool rp_buffer_contains(const struct rp_buffer *b, struct rp_span bytes)
{
	return b && (uintptr_t)bytes.data >= (uintptr_t)b->data &&
	       (uintptr_t)bytes.data + bytes.length <= (uintptr_t)b + b->size;
}

/**
 * Returns a reference to a buffer that contains `bytes`. If the bytes make up most of `source`,
 * that buffer is shared. Otherwise the bytes are copied, so that they do not pin a larger buffer.
 *
 * @param pool Supplies the buffer for a copy; see rp_buffer_new().
 * @param source The buffer in which the bytes may lie, or NULL.
 * @param bytes Updated to the position of the bytes in the returned buffer.
 */
struct rp_buffer *rp_buffer_share(
	struct rp_buffer_pool *pool, struct rp_buffer *source, struct rp_span *bytes);

/**
 * Overwrites the bytes before `*rest` with `head`, and extends `*rest` to include them.
 *
 * @param b The buffer in which `*rest` may lie, or NULL. The bytes before `*rest` must be unused.
 * @return False, without a change, if the space is lacking or the buffer has a second reference.
 */
bool rp_buffer_prepend(struct rp_buffer *b, struct rp_span head, struct rp_span *rest);

/**
 * Returns a reference to a buffer in which `head` and `*rest` are one piece. That buffer is
 * `source` if one part is empty or rp_buffer_prepend() succeeds, and otherwise a copy.
 *
 * @param pool Supplies the buffer for a copy; see rp_buffer_new().
 * @param rest Updated to the whole piece.
 */
struct rp_buffer *rp_buffer_join(struct rp_buffer_pool *pool, struct rp_buffer *source,
	struct rp_span head, struct rp_span *rest);

/**
 * Makes a pool the owner of a buffer that has no pool and one reference. The pool gives the memory
 * back in small steps, whereas free() takes milliseconds for a very large block. Any other buffer
 * is ignored. Only the pool's thread may call this function, and both arguments may be NULL.
 */
void rp_buffer_adopt(struct rp_buffer_pool *pool, struct rp_buffer *b);

/**
 * Finds the address at which a device can read a part of a buffer, and notes that a device will.
 *
 * @param bytes The part. Its length is reduced to the bytes that are contiguous for the device.
 * @param address Receives the device's address of the first byte.
 * @return False if the buffer is not in a region, so that a device needs a copy.
 */
bool rp_buffer_device_address(struct rp_buffer *b, struct rp_span *bytes, uint64_t *address);
