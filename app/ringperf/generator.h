/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Generates unicast UDP frames on a schedule, and keeps the forwarding statistics of the streams.
 *
 * The frames of a run are numbered, and frame N belongs to stream N modulo the number of streams.
 * The number alone gives the scheduled time, so the lcores share no state while they send. The
 * flows of a port differ in their source address, because testpmd's default RSS hash ignores UDP
 * ports. Each flow is always sent on the same queue.
 *
 * The functions run on the lcore that owns the stream, unless a comment says otherwise.
 */

#include "mode.h"

/** The start of a generated frame's UDP payload. Only the sender reads a stamp. */
struct perf_stamp {
	uint32_t run;	       /**< perf_run.id */
	uint64_t flow : 16;    /**< The flow's index on its port. */
	uint64_t stream : 8;   /**< The index of the sending stream. */
	uint64_t number : 40;  /**< The count of the stream's earlier frames. */
	uint64_t sent_ns : 48; /**< The time of transmission, since the start of the run. */
} __attribute__((packed));

_Static_assert(PERF_ETHER_BYTES + PERF_UDP_HEADERS_BYTES + sizeof(struct perf_stamp) ==
		       PERF_FRAME_BYTES_MIN,
	"a stamp must fill the shortest frame");

/**
 * Transmits a burst on a stream and takes the mbufs. Frames that do not fit are counted as dropped.
 */
void perf_stream_send(
	struct perf_run *r, unsigned stream, struct rte_mbuf **burst, unsigned n, uint64_t now_ns);

/** Counts a received burst in the stream's statistics. The caller keeps the mbufs. */
void perf_stream_count(
	struct perf_run *r, unsigned stream, struct rte_mbuf *const *burst, unsigned n);

/** Sends the burst of --tx-first on a stream. */
void perf_generator_burst(struct perf_run *r, unsigned stream, uint64_t now_ns);

/** Starts the schedule of all lcores. A mode calls this function from its begin(). */
void perf_generator_begin(
	struct perf_run *r, const struct perf_pace_config *config, uint64_t now_ns);

/** Returns the scheduled time of a stream's frame in a run with a rate. Any lcore may ask. */
static inline uint64_t perf_generator_time_of(
	const struct perf_run *r, const struct perf_pace *pace, unsigned stream, uint64_t number)
{
	return perf_pace_time_of(pace, number * r->worker->ports->stream_count + stream);
}

/**
 * Sends the due frames of the lcore's streams, at most one burst for each stream. The function sets
 * the lcore's `stopped_ns` when the schedule has ended.
 *
 * @param grace_ns How long the lcore may send overdue frames after the end of the schedule.
 * @return True if a frame was sent.
 */
bool perf_generator_poll(
	struct perf_run *r, struct perf_worker *w, uint64_t grace_ns, uint64_t now_ns);

/** Returns the time at which the last lcore stopped sending, or RP_NEVER. Any thread may ask. */
uint64_t perf_generator_stopped_ns(const struct perf_run *r);

/**
 * Replaces r->pace and r->frames with the sum of the lcores' results. The caller is the mode's
 * end(), or the owner of a copy of the run.
 */
void perf_generator_collect(struct perf_run *r);

/** The `queue` of perf_forward_of() that stands for all queues. */
#define PERF_ALL_QUEUES UINT32_MAX

/**
 * Returns the forwarding statistics of a port's queue pair. The main thread calls this function.
 */
struct perf_forward perf_forward_of(const struct perf_run *r, unsigned port, unsigned queue);
