/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Finds the memory queues of a node that fit on no peer: in advance for `ringpostctl safe-to-stop`,
 * and during a drain. Only the engine's thread may call the functions that take an engine.
 */

#include <queue/queue.h>

/** The queues that fit on no peer. The other fields describe the largest of these queues. */
struct rp_queue_misfit {
	uint32_t count;
	char name[RP_NAME_BYTES_MAX + 1];
	uint64_t needed_bytes;
	uint64_t node;	     /**< The peer that has the most space for the queue. */
	uint64_t free_bytes; /**< The memory that the peer would give to the queue. */
};

/** The size of a buffer for rp_queue_misfit_text(). */
#define RP_QUEUE_MISFIT_TEXT_BYTES (RP_NAME_BYTES_MAX + 385)

/** Adds the queues of `more` to `sum`. */
void rp_queue_misfit_add(struct rp_queue_misfit *sum, const struct rp_queue_misfit *more);

/** Writes the cause and the remedy for an operator, or an empty string if all queues fit. */
void rp_queue_misfit_text(
	const struct rp_queue_misfit *misfit, char text[RP_QUEUE_MISFIT_TEXT_BYTES]);

/** Returns the queues of a draining shard that all peers have refused for lack of memory. */
const struct rp_queue_misfit *rp_queues_misfit(const struct rp_queues *qs);

/** A node's message memory. A limit of 0 means that the node has not answered. */
struct RP_PACKED rp_queue_space {
	uint64_t limit_bytes, used_bytes;
};

/** A drain on paper, which visits the shards in turn. The caller starts with a zeroed struct. */
struct rp_queue_forecast {
	struct rp_queue_misfit misfit; /**< The result. */
	uint64_t stranded_messages; /**< The messages of the queues that have no peer to go to. */

	uint32_t next_index; /**< The next queue of the present shard. */
	bool has_peers;
	uint32_t peer_count;
	/** The state that the peers would have after taking the visited queues. */
	struct rp_queue_forecast_peer {
		uint64_t node;
		struct rp_queue_space space;
	} peers[RP_PEERS_MAX];
};

/** The outcomes of rp_queues_forecast(). */
enum rp_queue_forecast_step {
	RP_QUEUE_FORECAST_MORE,	   /**< Call again. */
	RP_QUEUE_FORECAST_WAITING, /**< Call again after a pause, in which the peers answer. */
	RP_QUEUE_FORECAST_DONE,	   /**< Continue with the next shard. */
};

/**
 * Assigns a bounded number of a shard's memory queues to peers, without moving any. The first queue
 * makes the shard ask its peers for their space, and wait at most `dead_after_ns` for the answers.
 */
enum rp_queue_forecast_step rp_queues_forecast(
	struct rp_queues *qs, struct rp_queue_forecast *forecast);
