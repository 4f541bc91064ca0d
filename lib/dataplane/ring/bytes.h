/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The heap blocks in which ring messages carry data of variable length.
 *
 * The receiver frees a block that the sender has allocated. malloc() is slow at that, because the
 * block has to return to the sender's arena. A shard therefore keeps a few small blocks as *spares*
 * for its own next messages. A shard that executes commands receives more blocks than it sends, and
 * returns the surplus with the results.
 *
 * - Every reusable block has space for RP_RING_SPARE_BYTES, whatever its length.
 * - A spare is an ordinary heap block, so any thread may free a spare with rp_ring_bytes_free().
 *
 * Any thread may call these functions. A struct rp_ring_spares belongs to one thread.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/buffer.h>
#include <base/util/units.h>

/** The data that a reusable block can hold, which suffices for a token or for a short job. */
#define RP_RING_SPARE_BYTES 448
/** The most spares of one thread, which are twice the messages of a loop iteration. */
#define RP_RING_SPARES_MAX 128

/** Data of variable length, in one heap block. */
struct rp_ring_bytes {
	size_t length;
	bool is_reusable;
	/** If not NULL, the block has a reference to this buffer, and the body is `shared`. */
	struct rp_buffer *buffer;
	struct rp_span shared;
	uint8_t data[];
};

/** The unused blocks of a thread. A zeroed struct has none. */
struct rp_ring_spares {
	uint32_t count;
	struct rp_ring_bytes *blocks[RP_RING_SPARES_MAX];
};

/**
 * Allocates a block of `length` bytes for the caller to fill. The process aborts if no memory is
 * left. A block holds a whole batch, so the cost of the allocation is shared by its messages.
 */
struct rp_ring_bytes *rp_ring_bytes_new(size_t length);

/** Allocates a block that holds copies of `count` spans, as rp_ring_bytes_new() does. */
struct rp_ring_bytes *rp_ring_bytes_join(const struct rp_span *parts, unsigned count);

/** Allocates a block with a copy of `name`, and with a new reference to the buffer of `body`. */
struct rp_ring_bytes *rp_ring_bytes_share(
	struct rp_span name, struct rp_buffer *buffer, struct rp_span body);

/** Frees a block, which may be NULL. */
void rp_ring_bytes_free(struct rp_ring_bytes *bytes);

/**
 * Works as rp_ring_bytes_new(), but returns a reusable block for short data.
 *
 * @param spares Provides the block if there is one. With NULL, the block is not reusable.
 */
struct rp_ring_bytes *rp_ring_spares_take(struct rp_ring_spares *spares, size_t length);

/** Returns an empty block for another shard, or NULL unless more than half of `spares` is full. */
struct rp_ring_bytes *rp_ring_spares_take_surplus(struct rp_ring_spares *spares);

/** Takes ownership of a block, which may be NULL, and either keeps or frees the block. */
void rp_ring_spares_put(struct rp_ring_spares *spares, struct rp_ring_bytes *bytes);

/** Frees all spares. */
void rp_ring_spares_free(struct rp_ring_spares *spares);
