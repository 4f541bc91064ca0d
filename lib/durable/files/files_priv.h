/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state that the files of this folder share. Each file calls only the files above it:
 *
 *   fs.c          makes the system calls
 *   name.c        formats and parses the names of files
 *   version.c     reads and writes the version of a log
 *   reserve.c     measures the free space, and keeps space in reserve
 *   failure.c     finds out whether a restart would cure a failed log
 *   io_worker.c   performs the batches of the start and of the I/O threads
 *   generation.c  rewrites the logs for another number of shards
 *   listing.c     lists the files of each shard, for a start or a survey
 *   files.c       opens and closes the files
 *
 * Unless its comment says otherwise, a function that returns an int returns 0 or -errno.
 */

#include <stdatomic.h>

#include <durable/files/fs.h>
#include <durable/files/name.h>
#include <durable/files/reserve.h>
#include <durable/files/io_worker.h>

struct shard {
	struct worker workers[RP_DURABLE_WORKER_COUNT];
	struct rp_durable_entry *entries; /* The files at the start. */
	size_t entry_count;
	uint8_t version; /* The cluster version that SHARD.head names, or 0. */
	int start_error;
	_Atomic uint64_t write_began_ns, write_longest_ns;
};

struct rp_durable_files {
	struct rp_durable_files_config config;
	struct directory root, directories[DIRECTORY_COUNT];
	uint32_t file_bytes;
	uint64_t start_bytes, report_ns; /* The progress of the start, and the next report. */
	struct reserve reserve;
	bool is_surveyed; /* The files are only read, possibly on a read-only file system. */
	_Atomic enum rp_durable_log_state log_state;
	atomic_bool is_stopping;
	struct shard shards[];
};

/** Counts bytes that the start has read or written, and reports the total at most once a second. */
static inline void report_progress(struct rp_durable_files *f, uint64_t bytes)
{
	f->start_bytes += bytes;
	if (f->is_surveyed || fs_clock_ns() < f->report_ns)
		return;
	f->report_ns = fs_clock_ns() + RP_NS_PER_S;
	f->config.recovering(f->config.ctx, f->start_bytes);
}
