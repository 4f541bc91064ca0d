/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The I/O threads of one shard, one for each enum rp_durable_worker.
 *
 * The shard sends a thread DISK_BATCH on that thread's own ring. The thread performs the batch
 * (durable/files/files.h), and responds with DISK_DONE on the shard's ring for helper threads. A
 * thread that waits for free space sends DISK_FULL on the same ring.
 *
 * Neither ring can overflow, even if the shard has stopped. A worker has at most one batch at a
 * time, and a shard has at most one unread DISK_FULL. So a thread's ring needs one slot, and the
 * threads together use at most IO_THREADS_MESSAGES_MAX slots of the shard's ring.
 */

#include <dataplane/ring/ring.h>
#include <durable/files/files.h>

#define IO_THREADS_MESSAGES_MAX (RP_DURABLE_WORKER_COUNT + 1)

struct io_threads;

/**
 * Starts the threads of a shard whose files have been recovered.
 *
 * @param files, rings Must outlive the threads.
 * @return The threads, or NULL with errno set.
 */
struct io_threads *io_threads_start(
	struct rp_durable_files *files, struct rp_ring_set *rings, uint32_t shard);

/**
 * Waits for the threads to end, and frees `threads`, which may be NULL. The shard must have
 * stopped, and rp_durable_files_interrupt() must have been called.
 */
void io_threads_stop(struct io_threads *threads);

/** Sends a DISK_BATCH to the thread of its worker. Only the shard's thread calls this function. */
void io_threads_submit(struct io_threads *threads, const struct rp_ring_msg *m);

/** Sends DISK_FULL, unless the shard has an unread one. An I/O thread calls this function. */
void io_threads_report_full(struct io_threads *threads);

/** Notes that the shard has received a DISK_FULL. Only the shard's thread calls this function. */
void io_threads_on_full_received(struct io_threads *threads);
