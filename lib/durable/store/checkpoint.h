/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Checkpoints, which move the live messages of the write-ahead log to the files of their queues.
 *
 * A checkpoint closes the present log file, and writes the segments that have no block from memory.
 * The indexes receive the new blocks, and the acks and marks of earlier blocks. When those files
 * are synced, one group of the log names the new length of every index, and the head then drops the
 * old log files. Until that group, a recovery ignores whatever the checkpoint has written.
 *
 * The queues keep changing meanwhile, so an index may include later changes. That is harmless: the
 * log has those changes before the group, and replaying a change twice gives the same result.
 */

#include <durable/store/block.h>

/** checkpoint.c has the table of transitions. */
enum checkpoint_state {
	CHECKPOINT_IDLE,
	CHECKPOINT_STORING,    /**< The waiting copies are being written, a batch at a time. */
	CHECKPOINT_SYNCING,    /**< The last batch, which ends with the sync, is being written. */
	CHECKPOINT_SYNCED,     /**< The checkpoint waits for checkpoint_commit(). */
	CHECKPOINT_COMMITTING, /**< The log is being cut. The obsolete files are then deleted. */
};

/**
 * Invariants:
 *
 * - `writing` has exactly the blocks in state BLOCK_WRITING.
 * - No block refers to a file on `unused` or `obsolete`, unless the block's copy is deleted.
 * - A file on `obsolete` is deleted only after the head that drops the old log files is synced.
 */
struct checkpoint {
	enum checkpoint_state state;
	uint64_t due_ns;       /**< The latest start of the next checkpoint. */
	uint64_t log_bytes;    /**< The growth of the log since the start of the last checkpoint. */
	uint64_t commit_bytes; /**< The size of the last commit. */
	uint64_t first_file;   /**< The first file of the log that this checkpoint keeps. */
	uint64_t last_number;  /**< No file of a queue has a higher number. */
	/** The copies for the next checkpoint, and for this one. */
	struct rp_list changed, waiting;
	struct rp_list unused, obsolete; /**< The files that those two checkpoints delete. */
	uint64_t unused_bytes;		 /**< The size of the queues' files among `unused`. */

	/* The copy that is being stored. */
	struct copy *copy;
	unsigned space;
	uint64_t id[SPACE_COUNT], end_id[SPACE_COUNT];
	bool rewrites_index;

	/* The batch that is being built or written. */
	struct vector batch;   /**< An array of struct rp_durable_io. */
	struct vector data;    /**< The bytes of those writes, except for large messages. */
	struct vector shared;  /**< The references to the buffers of the batch's large messages. */
	uint64_t shared_bytes; /**< The size of those messages. */
	struct rp_list writing;
	uint32_t visited; /**< The work that has gone into the batch, in segments. */

	/* The compaction. */
	struct rp_list sparse; /**< The damaged files, and then the sparse ones by `changed_ns`. */
	struct file *compacted;
	unsigned compacted_space;
	uint64_t compacted_id;
};

/** Prepares the zeroed store.checkpoint. */
void checkpoint_init(struct store *store);

/** Frees store.checkpoint of a shard without copies. */
void checkpoint_fini(struct store *store);

/** Starts the next batch if one is due. Returns the time by which to call again. */
uint64_t checkpoint_flush(struct store *store);

/** Completes a batch. */
void checkpoint_on_written(struct store *store);

/** Commits a checkpoint in the state CHECKPOINT_SYNCED. No dispatcher may have pending changes. */
void checkpoint_commit(struct store *store);

/** Stores segments during a recovery if they take too much memory. Returns 0 or -errno. */
int checkpoint_spill(struct store *store);

/** Runs a checkpoint up to its commit at the end of a recovery. Returns 0 or -errno. */
int checkpoint_now(struct store *store);
