/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Performs the batches of rp_durable_io. Each worker belongs to one thread at a time. */

#include <durable/files/files.h>

/** A worker keeps at most so many files open for writing. */
#define OPEN_FILES_MAX 8

enum { LOGS, QUEUES, DIRECTORY_COUNT };

struct open_file {
	struct rp_durable_file file;
	int fd;
	bool is_dirty;
};

/** The state of one I/O thread, which performs one batch at a time. */
struct worker {
	struct rp_durable_files *files;
	uint32_t shard;
	enum rp_durable_worker role;

	struct open_file reading, written[OPEN_FILES_MAX];
	uint32_t written_count;
	uint64_t log_ns; /* No failed read is logged before this time. */
	uint64_t group_bytes, small_groups, zeroed_end; /* See zero_ahead(). */
	uint64_t started_log; /* The number of the last log file that has got its space. */
	bool has_new_name[DIRECTORY_COUNT];
	/*
	 * A descriptor for syncfs(), or -1 if that call is of no use. syncfs() reports each error
	 * once to each descriptor, so no two workers share one.
	 */
	int sync_fd;
	/* The files that were closed without a sync, and that are left to syncfs(). */
	struct rp_durable_file *closed;
	uint32_t closed_count, closed_capacity;
	int sync_error; /* The -errno of a sync that has failed. */
};

/** Prepares a worker, which then syncs each file by itself. */
void worker_init(
	struct worker *w, struct rp_durable_files *f, uint32_t shard, enum rp_durable_worker role);

/** Lets a worker sync many files with one call, if the file system can. Returns 0 or -errno. */
int worker_allow_syncfs(struct worker *w);

/** Implements rp_durable_survey.read for the struct worker `ctx`. */
int worker_read(void *ctx, struct rp_durable_io *batch, uint32_t count);

/** Closes the files of a worker, and frees its memory. */
void worker_close(struct worker *w);
