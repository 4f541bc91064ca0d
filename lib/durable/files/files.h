/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The files of a node's durable queues on a real disk, and the system calls that perform the I/O
 * of durable.h. The directory DATA_DIR/queues contains:
 *
 *   GENERATION-of-SHARDS/SHARD-NUMBER.log  the write-ahead log of a shard
 *   GENERATION-of-SHARDS/SHARD.range       the head of that log
 *   GENERATION-of-SHARDS/SHARD.head        the version of the format
 *   GENERATION-of-SHARDS/ballast           space that is released when the disk is full
 *   GENERATION-of-SHARDS/SHARD.spare-N     a next file for that log, for use on a full disk
 *   GENERATION-of-SHARDS/restarted         its time is that of the last exit for a failed log
 *   copies/HASH-UID-NUMBER.log             the messages of a queue
 *   copies/HASH-UID-NUMBER.index           the index of a queue
 *
 * A start with another number of shards rewrites the logs as the next generation. A file that is
 * set aside gets the suffix ".damaged", and only an operator deletes such a file.
 *
 * One thread opens, recovers and closes the files. The owner gives each worker of each shard an I/O
 * thread, which calls rp_durable_files_run().
 */

#include <durable/survey.h>

/** The files of all shards. */
struct rp_durable_files;

/** The arguments of rp_durable_files_open(). All callbacks are required, and get `ctx`. */
struct rp_durable_files_config {
	const char *data_dir;
	uint32_t shards;
	uint64_t owner;		/**< The value of rp_durable_config.owner. */
	uint64_t reserve_bytes; /**< The value of rp_durable_settings.reserve_bytes. */
	/** Runs on an I/O thread that waits for free space, ten times a second. */
	void (*no_space)(void *ctx, uint32_t shard);
	/** Reports the bytes that the start has read and written, at most once a second. */
	void (*recovering)(void *ctx, uint64_t bytes);
	void *ctx;
};

/**
 * Opens or creates the directories, and adapts the logs to the number of shards.
 *
 * @param config Copied. The function does not keep `data_dir`.
 * @return The files, or NULL with errno set and a message in `error`.
 */
struct rp_durable_files *rp_durable_files_open(
	const struct rp_durable_files_config *config, char *error, size_t error_size);

/** Makes the batches that wait for a resource fail, so that the I/O threads can end. */
void rp_durable_files_interrupt(struct rp_durable_files *files);

/** Frees `files`, which may be NULL. The I/O threads must have ended. */
void rp_durable_files_close(struct rp_durable_files *files);

/** Returns the value for rp_durable_config.file_bytes. */
uint32_t rp_durable_files_file_bytes(const struct rp_durable_files *files);

/**
 * Returns the disk space that the ballast and the write-ahead logs will take at the first write, or
 * 0 after that write. Call this function on the thread that checks the free space.
 */
uint64_t rp_durable_files_first_use_bytes(const struct rp_durable_files *files);

/**
 * Calls rp_durable_recover() with the files of a shard.
 *
 * @return 0, or -errno with a message in `error`.
 */
int rp_durable_files_recover(struct rp_durable_files *files, uint32_t shard, struct rp_durable *d,
	uint64_t now_ns, char *error, size_t error_size);

/** Implements rp_durable_ops.perform for a shard. */
int rp_durable_files_perform(struct rp_durable_files *files, uint32_t shard,
	struct rp_durable_io *batch, uint32_t count);

/**
 * Performs a batch of rp_durable_ops.submit on the I/O thread of `worker`. A write waits while the
 * disk is full, or while the process lacks descriptors or memory.
 *
 * @return The argument `ok` of rp_durable_complete().
 */
bool rp_durable_files_run(struct rp_durable_files *files, uint32_t shard,
	enum rp_durable_worker worker, struct rp_durable_io *batch, uint32_t count);

/**
 * Returns the disk's free bytes, and releases the ballast if the disk is almost full. The result is
 * below the reserve at a limit of any kind, such as a quota. Any thread may call this function.
 */
uint64_t rp_durable_files_free_bytes(struct rp_durable_files *files);

/** Reports the number of the node's copies, whose checkpoints need free inodes. Any thread. */
void rp_durable_files_set_copies(struct rp_durable_files *files, uint64_t count);

/** Returns true if rp_durable_files_maintain() has work. Any thread may call this function. */
bool rp_durable_files_need_maintenance(const struct rp_durable_files *files);

/**
 * Allocates the reserve again, and tests whether a limit or a fault of the disk has ended. The
 * function can block for long, so it needs a thread of its own. Call it about once a second.
 */
void rp_durable_files_maintain(struct rp_durable_files *files);

/** The state of the message logs. Only a restart brings a failed log back. */
enum rp_durable_log_state {
	RP_DURABLE_LOG_SOUND,
	RP_DURABLE_LOG_FULL,   /**< A log has failed, and the disk has no space for a start. */
	RP_DURABLE_LOG_BROKEN, /**< A log has failed, and a start would fail too. */
	/** A log has failed again, soon after a restart for that cause. */
	RP_DURABLE_LOG_RELAPSED,
	RP_DURABLE_LOG_CURABLE, /**< A log has failed, and the disk works again. */
};

/** Returns the state that was found last. Any thread may call this function. */
enum rp_durable_log_state rp_durable_files_log_state(const struct rp_durable_files *files);

/** Records that the node exits for a failed log, so that the next run recognizes a relapse. */
void rp_durable_files_note_restart(struct rp_durable_files *files);

/**
 * Returns the duration of the longest write to a write-ahead log since the previous call, including
 * the writes that are still open. Any one thread may call this function.
 */
uint64_t rp_durable_files_longest_write_ns(struct rp_durable_files *files);

/** What rp_durable_files_survey() has found besides the copies. */
struct rp_durable_files_summary {
	uint32_t damaged_logs;	  /**< The shards whose write-ahead log has lost changes. */
	uint32_t files_set_aside; /**< The files of queues that earlier runs have set aside. */
};

/**
 * Surveys the files of a node that does not run, and changes no file. A missing directory is empty.
 * A shard whose files cannot be read does not keep the others from being surveyed.
 *
 * @param owner As rp_durable_survey.owner.
 * @param found Receives each copy, with `ctx`.
 * @return 0, or the first -errno, which is -EPROTO for a log of another version of the format.
 */
int rp_durable_files_survey(const char *data_dir, uint64_t owner, rp_durable_survey_fn *found,
	void *ctx, struct rp_durable_files_summary *summary);
