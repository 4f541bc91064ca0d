/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The places of a copy's segments in the copy's files.
 *
 * A segment of a copy on disk has no block until a checkpoint has stored the segment. Each live
 * item counts exactly once: in copy.transient_bytes if its segment is transient, in
 * store.unstored_bytes if its segment has no block, in copy.missing if the block is damaged, and
 * otherwise in the live bytes of the block's file.
 */

#include <durable/store/disk.h>
#include <queue/log/log.h>

/** Each item in a data file follows its checksum. */
#define RECORD_HEADER_BYTES 4
/** The memory that the allocator uses for a block. */
#define BLOCK_MEMORY_BYTES 64

/** block.c has the table of transitions. */
enum block_state {
	BLOCK_WRITING,	 /**< The segment is in memory, and in the open batch of the checkpoint. */
	BLOCK_CACHED,	 /**< The segment is in memory, and in the file. */
	BLOCK_PAGED_OUT, /**< The segment's items are only in the file. */
	BLOCK_READING,	 /**< The segment is paged out, and a read has been requested. */
	BLOCK_DAMAGED,	 /**< The block has no file, so only another copy has the items. */
};

/** The place of a segment's items in a data file. The segment owns the block. */
struct block {
	struct rp_list link; /**< A place on checkpoint.writing or cache.blocks, or on none. */
	struct copy *copy;
	struct file *file;
	uint64_t first_id; /**< The segment's first id, since the segment moves in memory. */
	uint64_t until_ns; /**< The time at which the cache gives the block up. */
	uint32_t offset;   /**< The position of the first record. */
	uint32_t step;	   /**< copy.step at the last use. */
	uint8_t space;
	uint8_t state;	 /**< An enum block_state. */
	bool is_scanned; /**< The block has been used only by scans since it was read. */
};

_Static_assert(sizeof(struct block) <= BLOCK_MEMORY_BYTES, "a block is part of the index");

/** Returns true if a segment has a block in this state. */
static inline bool segment_has_block_in(const struct segment *segment, enum block_state state)
{
	return segment->block && segment->block->state == state;
}

/** Returns true if every id in the range of such a segment is live. */
static inline bool segment_is_dense(const struct segment *segment)
{
	return segment_end_id(segment) - segment->first_id == segment->live;
}

/** Returns the size of a segment's records in a data file. */
static inline uint64_t segment_file_bytes(const struct segment *segment)
{
	return segment->data_bytes + (uint64_t)segment->count * RECORD_HEADER_BYTES;
}

/** Returns the position of an item's record in the data file. The segment must have a block. */
static inline uint32_t record_offset(const struct log_ref *ref)
{
	return ref->segment->block->offset + log_desc(ref)->offset +
	       ref->index * RECORD_HEADER_BYTES;
}

/** Changes the state of a block, and asserts that the transition is allowed. */
void block_set_state(struct block *block, enum block_state state);

/** Makes the next checkpoint visit a copy. */
void copy_changed(struct copy *copy);

/** Makes the next checkpoint delete a file of a copy. */
void file_retire(struct store *store, struct file *file);

/** Retires a data file without live items, or offers a sparse or damaged one to the compaction. */
void file_review(struct store *store, struct file *file);

/** Counts `bytes` of items from `id` on that are about to enter a log of a copy. */
void blocks_on_insert(struct copy *copy, enum space space, uint64_t id, uint64_t bytes);

/** Counts `count` items from `ref` on, or all items of the segment, that are about to leave. */
void blocks_on_settle(struct copy *copy, const struct log_ref *ref, uint32_t count);

/** Gives a segment a block. `file` is NULL for damaged items. */
void block_attach(struct copy *copy, enum space space, struct segment *segment, struct file *file,
	uint32_t offset);

/** Takes the block from a segment that is in memory, so that a checkpoint stores the segment. */
void block_detach(struct segment *segment);

/** Takes the file from the block of a segment that is paged out. */
void block_set_damaged(struct segment *segment);

/** Returns the position of a block's segment. */
struct log_ref block_ref(const struct block *block);

/** Joins a segment that is paged out with those neighbours that are neighbours in the file too. */
void block_join(struct copy *copy, enum space space, uint32_t position);

/** Makes sure that no segment has descriptors on both sides of `id`. */
void blocks_cut(struct copy *copy, enum space space, uint64_t id);

/** Forgets a segment of a deleted copy, whose files may be gone. */
void blocks_forget(struct copy *copy, struct segment *segment);

/** Adds the removal of items to the copy's index, if the index may have those items. */
void index_add_removal(struct copy *copy, enum space space, struct id_range range);

/** Works as index_add_removal() for the mark of items. */
void index_add_mark(struct copy *copy, enum space space, struct mark_range range);
