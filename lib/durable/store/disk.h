/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The shard's write-ahead log, with its group commit and its head file.
 *
 * One write is in progress at a time, and the changes that arrive meanwhile form the next group.
 * Only a recovery reads the log.
 */

#include <durable/durable.h>
#include <durable/format/change.h>

struct copy;
struct store;

#define WRITE_SAMPLES 15

/** A file of a queue, or a closed file of the write-ahead log. */
struct file {
	struct rp_list link;   /**< A place on copy.files, checkpoint.unused or .obsolete. */
	struct rp_list sparse; /**< A place on checkpoint.sparse, or on none. */
	struct copy *copy;     /**< NULL once the file is to be deleted. */
	struct rp_durable_file id;
	uint64_t bytes;
	uint64_t live_bytes; /**< For a data file: the size of the records of live items. */
	uint64_t changed_ns; /**< For a sparse file: when the file last lost an item. */
	uint32_t crc;	     /**< For an index: the checksum of all bytes. */
	bool is_damaged;     /**< The file is set aside instead of being deleted. */
	/** For a data file that this process has written: the last label, and the size of all. */
	struct {
		uint64_t offset, next_id, total_bytes;
		uint8_t space;
	} label;
};

/**
 * The write-ahead log. Invariants:
 *
 * - `file_bytes` is the sum of the sizes of all struct file of the shard.
 * - `writing` and `syncing` are empty unless a write is open.
 * - synced_cuts <= written_cuts <= cuts.
 */
struct disk {
	uint64_t first_file, last_file; /**< The last file receives the writes. */
	uint64_t last_bytes;		/**< Includes the group that is being written. */
	uint64_t file_bytes;		/**< The size of all other files of the shard. */
	uint64_t free_bytes;
	uint64_t reserve_bytes; /**< The value of rp_durable_settings.reserve_bytes. */
	uint64_t full_until_ns; /**< Until this time, a refused put makes the disk count as full. */
	/** The next group, and the group that is being written. */
	struct change_list filling, writing;
	struct rp_list dirty, syncing; /**< The copies with changes in those two groups. */
	struct vector batch; /**< An array of struct rp_durable_io. Empty unless a write is open. */
	struct head_file head;
	uint64_t head_ns; /**< The time at which the head is due. */
	uint64_t busy_ns; /**< The time since which changes wait for the disk, or RP_NEVER. */
	/** The calls of disk_cut(): all, those whose head is being written, and the synced ones. */
	uint64_t cuts, written_cuts, synced_cuts;
	bool is_new; /**< The log has no file yet, not even a head. */
	/** A write or a sync has failed, so nothing is written until the next start. */
	bool failed;
	uint64_t started_ns;		  /**< The start of the open write. */
	uint32_t write_us[WRITE_SAMPLES]; /**< The durations of the latest writes, or 0. */
	uint64_t sampled_writes; /**< The counter log_writes at the last disk_take_write_us(). */
};

/** Creates the description of a file, which is on no list. */
struct file *file_new(struct store *store, struct rp_durable_file id, uint64_t bytes);

/** Frees the description of a file. */
void file_free(struct store *store, struct file *file);

/** Makes the next group start a new file, unless the last file is empty. */
void disk_close_file(struct store *store);

/** Makes the head drop the files before `first_file`, once the next group is synced. */
void disk_cut(struct store *store, uint64_t first_file);

/** Returns true if the disk cannot take `bytes` of new messages. */
bool disk_is_full(const struct store *store, uint64_t bytes);

/** Returns the most bytes for which disk_is_full() is false, or 0. */
uint64_t disk_space_bytes(const struct store *store);

/** Returns true if the disk is full, or has recently been too full for a put. */
bool disk_refuses_puts(const struct store *store);

/** Returns the time at which the open write counts as stuck, or RP_NEVER if no write is open. */
uint64_t disk_stuck_at(const struct store *store);

/**
 * Works as changes_sign() for the changes that this node has made, for its own disk or for another.
 * Aborts at a type that is newer than the cluster, which would bar the way back to the old release.
 */
void disk_sign(const struct store *store, struct vector *changes, size_t offset);

/** Starts the next write if possible. Returns the time at which the head is due, or RP_NEVER. */
uint64_t disk_flush(struct store *store);

/** Refunds and zeroes a copy's charge for a group, which is a field of the copy's account. */
void disk_release(struct copy *copy, uint64_t *bytes);

/** Completes the write, and wakes the queues whose changes are now stored. */
void disk_written(struct store *store);

/** Returns rp_durable_vitals.write_us, which is 0 if no write has ended since the last call. */
uint32_t disk_take_write_us(struct store *store);
