/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures the free space, and keeps allocated space with which acks work at every limit of a disk.
 *
 * statvfs() shows neither a quota nor what another program is about to take. A write without space
 * therefore sets a *limit* on the reported free space, which ends only when a trial has really
 * allocated the reserve. Two kinds of files hold space for that time:
 *
 * - The ballast is deleted, so that a checkpoint can finish and delete the files of acked messages.
 * - A *spare* is renamed to the next file of a write-ahead log, so no other program can take its
 *   space or its inode. Each start needs a new file, so a shard has several spares.
 *
 * Any thread may call these functions.
 */

#include <pthread.h>
#include <stdatomic.h>

#include <durable/files/fs.h>

struct reserve {
	const struct directory *dir; /**< The directory of the logs. */
	uint64_t bytes;		     /**< The value of rp_durable_settings.reserve_bytes. */
	uint64_t log_file_bytes;     /**< The space that a file of a log gets. */
	uint32_t shards;

	pthread_mutex_t lock; /**< Guards the ballast and the spares. */
	bool has_ballast;
	atomic_bool is_used;	 /**< A log has been written, so the files are worth their space. */
	atomic_bool is_complete; /**< The ballast and all spares have their sizes. */
	_Atomic uint64_t spare_bytes;	     /**< The spares' size, which counts as free space. */
	_Atomic uint64_t limit_bytes;	     /**< UINT64_MAX without a limit. */
	_Atomic uint64_t checked_free_bytes; /**< The last figure of reserve_free_bytes(). */
	_Atomic uint64_t copies;	     /**< See rp_durable_files_set_copies(). */
	atomic_uint waiting_writes;	     /**< The writes that are waiting for space. */
};

/** Prepares a reserve whose first four fields are set, and finds the files of an earlier run. */
void reserve_init(struct reserve *r);

/** Implements rp_durable_files_free_bytes(). */
uint64_t reserve_free_bytes(struct reserve *r);

/** Returns the space that the ballast will take at the first write. */
uint64_t reserve_first_use_bytes(const struct reserve *r);

/** Creates the ballast and the spares, unless the function has been called before. */
void reserve_on_use(struct reserve *r);

/** Sets the limit and deletes the ballast, after a write has found no space. */
void reserve_on_no_space(struct reserve *r);

/** Returns true from a write without space until a trial has allocated the reserve. */
bool reserve_is_limited(const struct reserve *r);

/** Returns true if reserve_maintain() has work. */
bool reserve_needs_maintenance(const struct reserve *r);

/** Makes a trial if there is a limit, and completes the files. The function can block for long. */
void reserve_maintain(struct reserve *r);

/** Gives one of a shard's spares the name `log_name`, if the shard has a spare left. */
void reserve_take_spare(struct reserve *r, uint32_t shard, const char *log_name);

/**
 * Turns an obsolete log file into a spare if the shard lacks one, or else leaves the file alone.
 */
void reserve_recycle(struct reserve *r, uint32_t shard, const char *log_name);
