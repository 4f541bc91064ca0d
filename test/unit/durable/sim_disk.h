/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The files of one shard in memory, with the I/O of durable.h and the effects of a power failure.
 * A zeroed struct is an empty disk.
 */

#include <base/util/rand.h>
#include <durable/durable.h>

struct sim_file {
	struct rp_durable_file id;
	uint8_t *data;
	size_t length;
};

struct sim_disk {
	struct sim_file *files; /**< Sorted by kind, uid and number. */
	size_t count;
	struct sim_undo *undo; /**< The operations that a power failure can undo, oldest first. */
	size_t undo_count;
	bool is_unreadable; /**< Reads fail, although the files are intact. */
	uint64_t read_bytes, written_bytes, syncs, files_set_aside;
	uint64_t lost_writes, torn_writes, undone_deletions;
};

/** Returns a file, or NULL. The pointer is valid until a file is created or deleted. */
struct sim_file *sim_disk_find(const struct sim_disk *disk, struct rp_durable_file id);

/** Returns the file of a kind that has the highest uid and number and is not empty, or NULL. */
struct sim_file *sim_disk_last(const struct sim_disk *disk, enum rp_durable_file_kind kind);

/** Writes to a file durably, and creates the file if necessary. */
void sim_disk_write(
	struct sim_disk *disk, struct rp_durable_file id, size_t offset, struct rp_span bytes);

/** Deletes a file durably. */
void sim_disk_remove(struct sim_disk *disk, struct rp_durable_file id);

/** Performs the operations of a batch. */
void sim_disk_perform(struct sim_disk *disk, enum rp_durable_worker worker,
	struct rp_durable_io *batch, uint32_t count);

/**
 * Undoes any sectors of the unsynced writes, and any unsynced creations of files.
 *
 * @param worker The worker whose sync has failed, or RP_DURABLE_WORKER_COUNT for a power failure,
 *   which affects all workers and also undoes any of the recent deletions.
 */
void sim_disk_lose_writes(
	struct sim_disk *disk, enum rp_durable_worker worker, struct rp_rand *rand);

/** Calls rp_durable_recover() with the files, and returns the result. */
int sim_disk_recover(const struct sim_disk *disk, struct rp_durable *d, uint64_t now_ns);

/** Replaces the files of `to` by copies of the files of `from`. */
void sim_disk_copy(struct sim_disk *to, const struct sim_disk *from);

/** Returns the size of all files. */
uint64_t sim_disk_bytes(const struct sim_disk *disk);

/** Deletes all files, and frees their memory. The counts stay. */
void sim_disk_wipe(struct sim_disk *disk);
