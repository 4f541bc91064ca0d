/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures how long a requester that does not read has blocked the worker of its job.
 *
 * The clock runs from a result that makes the worker wait until a result that lets the worker
 * continue. The times add up until the worker has sent another half of a window. Reading a trickle
 * or toggling a pause therefore does not help a requester, and steady reading does.
 *
 * A zeroed struct stands for a job that is not blocked. A transfer moves only the total.
 */

#include <queue/command.h>

/** Either amount of further chunks shows that the requester reads. */
#define BLOCKAGE_PROGRESS_BYTES (RP_CHUNK_CREDIT_BYTES / 2)
#define BLOCKAGE_PROGRESS_CHUNKS 512

struct blockage {
	uint64_t since_ns;	/**< The time at which the running clock was last read, or 0. */
	uint64_t total_ns;	/**< The blocked time before `since_ns`. */
	uint32_t bytes, chunks; /**< What the worker has sent since the total began. */
};

/** Returns true while the worker waits for the requester. */
static inline bool blockage_is_running(const struct blockage *b)
{
	return b->since_ns != 0;
}

/** Brings the total up to date, and notes whether the worker waits from now on. */
static inline void blockage_update(struct blockage *b, bool is_waiting, uint64_t now_ns)
{
	if (blockage_is_running(b))
		b->total_ns += now_ns - b->since_ns;
	b->since_ns = is_waiting ? now_ns : 0;
}

/** Counts new chunks of the worker, and forgets the blocked time after enough of them. */
static inline void blockage_count_chunks(
	struct blockage *b, uint32_t count, size_t bytes, uint64_t now_ns)
{
	bool is_running = blockage_is_running(b);

	if (!is_running && b->total_ns == 0)
		return;
	b->bytes += (uint32_t)bytes;
	b->chunks += count;
	if (b->bytes >= BLOCKAGE_PROGRESS_BYTES || b->chunks >= BLOCKAGE_PROGRESS_CHUNKS)
		*b = (struct blockage){.since_ns = is_running ? now_ns : 0};
}

/** Gives a new blockage the time that the previous dispatcher has measured. */
static inline void blockage_restore(struct blockage *b, uint64_t total_ns)
{
	b->total_ns = total_ns;
}
