/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Reads blocks from the files of the queues, keeps the blocks while they are in use, and scrubs
 * the files.
 *
 * The cache may use the part of the node's message memory that is free. The cache does not count
 * against the budget, so the cache never makes the node refuse a message, and shrinks afterwards.
 * A block leaves after some seconds without use, or at once if only a scan has read the block.
 *
 * The tenants take turns at the reader. A *turn* is a number of bytes: a tenant's request comes at
 * the end of its previous request, or at the present turn if that is later.
 */

#include <durable/store/block.h>
#include <queue/journal.h>

#define READ_BATCH_MAX 64u

enum read_kind {
	READ_BLOCK, /**< Pages a block in. */
	READ_SCRUB, /**< Only verifies a block. */
	READ_INDEX, /**< Verifies a part of an index. */
};

/** A request for the reader. The request names its segment by id, because segments move. */
struct read {
	struct copy *copy; /**< NULL if the copy has been freed. */
	struct rp_durable_io io;
	struct rp_buffer *buffer; /**< Receives a large message while the read is in the batch. */
	uint64_t first_id;
	uint64_t turn;
	uint8_t space, kind;
	bool has_failed, is_large;
};

/** A pass that reads all blocks and indexes, slowly. */
struct scrub {
	struct rp_list copies; /**< The copies that the pass has not finished. */
	uint64_t next_ns, busy_ns;
	bool is_reading;
	struct copy *copy; /**< The copy to which the remaining fields apply, or NULL. */
	unsigned space;
	uint64_t id, index_offset;
	uint64_t end_id[SPACE_COUNT]; /**< Later items are left to the next pass. */
	struct change_index index;
	uint32_t crc;
};

/**
 * Invariants:
 *
 * - `blocks` has exactly the blocks in state BLOCK_CACHED, and `block_count` counts all blocks.
 * - `reading_bytes` is the size of the requests in `reads` and `failed`.
 * - copy.read_count is the number of the copy's requests of the kind READ_BLOCK among those.
 */
struct cache {
	struct log_pager pager;
	uint64_t block_count;
	uint64_t index_bytes;  /**< This shard's share of rp_queue_budget.index_bytes. */
	struct rp_list blocks; /**< The least recently used block comes first. */
	struct vector reads;   /**< An array of struct read, which starts with the open batch. */
	struct vector failed;  /**< An array of struct read, which are repeated at `retry_ns`. */
	uint64_t retry_ns;
	uint64_t turn; /**< The latest turn that the reader has got. */
	uint64_t reading_bytes;
	struct rp_durable_io batch[READ_BATCH_MAX];
	uint32_t batch_count;
	bool is_checking;   /**< The batch has been read, and its checksums are being prepared. */
	struct vector data; /**< Receives the reads of the batch that are not large. */
	struct scrub scrub;
};

/** Works as state_fetch() for any item of a copy. Reads ahead only below `end_id`. */
bool cache_fetch(struct copy *copy, enum space space, const struct log_ref *ref, enum fetch purpose,
	uint64_t end_id);

/** Caches or pages out a block that has been written. */
void cache_on_stored(struct block *block);

/** Notes the end of a step of a copy's queue. */
void cache_on_step(struct copy *copy);

/** Notes the end of the reader's batch. cache_flush() may need several calls to check the batch. */
void cache_on_read(struct store *store);

/** Scrubs a copy next and at full speed. The queue is woken when `is_scrub_urgent` is cleared. */
void cache_scrub_now(struct copy *copy);

/** Shrinks the cache and starts the reads. Returns the time by which to call again. */
uint64_t cache_flush(struct store *store);

/** Forgets a copy that is about to be freed. */
void cache_forget(struct copy *copy);

/** Frees the cache of a shard without copies. */
void cache_fini(struct store *store);
