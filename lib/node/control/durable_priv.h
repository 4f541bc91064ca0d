/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that the files of durable.h share. */

#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>

#include <durable/registry.h>
#include <node/control/control_priv.h>
#include <node/shard/shard.h>

/** A thread that performs one kind of I/O for a shard, one request at a time. */
struct durable_worker {
	pthread_t thread;
	sem_t wake;
	bool started, ok;
	int fd;
	uint64_t file; /**< The number of the open file. */
};

/** The shard's thread owns `durable` while the shard runs. */
struct durable_shard {
	struct durable_host *host;
	uint32_t index;
	struct rp_shard *shard;
	struct rp_durable *durable;
	uint64_t flush_ns;
	struct rp_durable_stats stats; /**< The control thread's copy. */

	struct durable_worker writer, reader;
	const struct rp_durable_write *write;
	struct durable_read {
		uint64_t file, offset;
		uint8_t *out;
		uint32_t bytes;
	} read;
	_Atomic uint64_t free_bytes; /**< As of the last write. */
	_Atomic uint64_t write_began_ns, write_longest_ns;
};

struct durable_host {
	struct rp_control *ctl;
	struct durable_shard shards[RP_SHARDS_MAX];
	uint32_t shard_count;

	/* durable_files.c */
	char path[PATH_MAX]; /**< The directory of the logs, for messages. */
	int directory_fd;
	uint32_t file_bytes;
	uint64_t reserve_bytes;
	pthread_mutex_t ballast_lock;
	bool has_ballast;
	atomic_bool is_used; /**< A log has been written, so the ballast is worth its space. */
	atomic_bool stopping;

	/* durable.c */
	struct rp_durable_registry registry;
	struct rp_loop_task task;
	struct rp_loop_timer timer;
	bool ready;
	uint64_t slow_until_ns;
};

/** Returns the time of a shard's present loop iteration. */
static inline uint64_t durable_now(const struct durable_shard *s)
{
	return rp_engine_now(rp_shard_engine(s->shard));
}

/**
 * Opens the directory of the logs, and adapts the logs to the number of shards.
 *
 * @param owner The id of the data directory.
 * @return 0, or -errno with a message in `error`.
 */
int durable_files_open(struct durable_host *h, uint64_t owner, struct control_error *error);

/** Replays a shard's log, and starts the shard's threads. Returns as durable_files_open() does. */
int durable_files_start(struct durable_shard *s, struct control_error *error);

/** Waits for the threads, whose last results are then in the shards' mailboxes. */
void durable_files_close(struct durable_host *h);

/** Maintains the ballast, and returns the free space of the disk. Any thread may call this
 * function. */
uint64_t durable_files_free_bytes(struct durable_host *h);

/* These functions implement the rp_durable_ops of the same names. `ctx` is the durable_shard. */
void durable_files_write(void *ctx, const struct rp_durable_write *w);
void durable_files_read(void *ctx, uint64_t file, uint64_t offset, uint8_t *out, uint32_t bytes);
