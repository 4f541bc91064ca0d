/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The Raft adapter connects the Raft member on the control thread to the durable queues on the
 * shards. This file is the control thread's end, and shard_end.h is the end of each shard.
 *
 *   to a shard       from the shard       purpose
 *   DURABLE_RECORD                        a record has changed in Raft
 *                    DURABLE_SWAP         the shard proposes to change a record
 *   DURABLE_SYNCED   DURABLE_SYNC         the shard must know whether a queue has a record
 *   DURABLE_TICK     DURABLE_REPORT       settings and statistics, once a second
 *   DURABLE_QUERY    DURABLE_QUERY_DONE   a request of an operator or of stop_guard.h
 *   DURABLE_VOUCH                         the stop positions that a start has found
 *   DURABLE_STOP     DURABLE_STOPPED      the positions of this stop; see stop_positions.h
 *
 * Invariant: a tick, a query or DURABLE_SYNCED reaches a shard after every record that the member
 * has applied before. A shard that becomes ready, or that judges a stop, therefore has those
 * records.
 *
 * The module is sans-I/O. The control thread calls all functions, and never from a callback of
 * the Raft member.
 */

#include <dataplane/ring/message.h>
#include <durable/placement/placement.h>
#include <node/raft_adapter/query.h>
#include <node/raft_adapter/stop_positions.h>

/** The initializer of an array with the types that rp_raft_adapter_on_message() handles. */
#define RP_RAFT_ADAPTER_CONTROL_TYPES                                                           \
	{                                                                                       \
		RP_RING_MSG_DURABLE_SWAP, RP_RING_MSG_DURABLE_SYNC, RP_RING_MSG_DURABLE_REPORT, \
			RP_RING_MSG_DURABLE_QUERY_DONE, RP_RING_MSG_DURABLE_STOPPED             \
	}

/** What the Raft adapter learns about its node for each tick. */
struct rp_raft_adapter_inputs {
	struct rp_placement_options placement;
	uint32_t queues_max;			    /**< For all shards together. */
	uint64_t reserve_bytes, refill_bytes_per_s; /**< See struct rp_durable_settings. */
	uint64_t free_bytes;			    /**< The free space of the disk. */
	int64_t wall_offset_ns;			    /**< See struct rp_durable_settings. */
};

/** The services of the owner. No callback may call the Raft adapter or the Raft member. */
struct rp_raft_adapter_ops {
	/** Sends a message to a shard, reliably and in order. Takes the message's data. */
	void (*send)(void *ctx, unsigned shard, const struct rp_ring_msg *m);
	/** Asks for a call of rp_raft_adapter_run() soon. */
	void (*wake)(void *ctx);
	/** Asks for a run of the Raft member soon. */
	void (*wake_raft)(void *ctx);
	/** Returns the present options of the node and the state of its disk. */
	struct rp_raft_adapter_inputs (*inputs)(void *ctx);
	struct rp_placement_ops placement;
	/** Receives the outcome of each swap, with a NULL context. May be NULL. */
	rp_raft_done_fn swap_done;
	/** Returns true until the shards may use `wall_offset_ns`. May be NULL. */
	bool (*awaits_clock)(void *ctx);
};

/**
 * The arguments of rp_raft_adapter_open(). The pointers must stay valid
 * until rp_raft_adapter_close().
 */
struct rp_raft_adapter_config {
	struct rp_raft *raft;
	uint64_t node;
	uint32_t shard_count;
	const struct rp_raft_adapter_ops *ops;
	void *ctx;
};

/** The control thread's end. The owner may use the first three fields. */
struct rp_raft_adapter {
	/** `raft` is NULL while the Raft adapter is closed. */
	struct rp_raft_adapter_config config;
	struct rp_placement placement;
	struct rp_durable_stats stats; /**< The sum over the shards' latest reports. */

	struct rp_durable_registry registry;
	struct rp_kv_hook hook;
	struct rp_stop_positions positions;
	bool is_stopping; /**< rp_raft_adapter_stop() has been called. */
	uint64_t tick_ns; /**< The time of the next tick; RP_NEVER until the member serves. */
	bool was_ready;	  /**< The last tick has made the shards ready. */
	uint64_t tick_count;
	uint64_t answered_tick; /**< The number of the latest tick that a shard has answered. */
	/** The unanswered DURABLE_SYNC messages, which share one read barrier at a time. */
	struct rp_raft_adapter_syncs {
		struct rp_list covered; /**< These have arrived before the barrier began. */
		struct rp_list later;
		enum rp_raft_adapter_barrier {
			RP_BARRIER_NONE,
			RP_BARRIER_OPEN,
			RP_BARRIER_PASSED,
			RP_BARRIER_FAILED
		} barrier;
	} syncs;
	struct rp_raft_adapter_shard_view {
		uint32_t open_ticks;	       /**< The ticks that the shard has not answered. */
		bool has_missed_tick;	       /**< The shard was not sent the latest tick. */
		struct rp_durable_stats stats; /**< The shard's latest report. */
	} shards[RP_SHARDS_MAX];
};

/** Starts to follow the store of a Raft member. `config` is copied. */
void rp_raft_adapter_open(
	struct rp_raft_adapter *raft_adapter, const struct rp_raft_adapter_config *config);

/** Stops following the store. The open queries never finish. */
void rp_raft_adapter_close(struct rp_raft_adapter *raft_adapter);

/**
 * Sends the changed records and a tick that is due. Also call this function when the member starts
 * to serve, when the member has caught up, and when the wait for the clock ends.
 *
 * @return The monotonic time at which to call again, or RP_NEVER.
 */
uint64_t rp_raft_adapter_run(struct rp_raft_adapter *raft_adapter, uint64_t now_ns);

/** Returns true once the shards have been sent their settings. */
bool rp_raft_adapter_has_ticked(const struct rp_raft_adapter *raft_adapter);

/** Starts to measure `placement.space` anew, and returns the number of that measurement. */
uint64_t rp_raft_adapter_measure_space(struct rp_raft_adapter *raft_adapter);

/** Returns true if `placement.space` comes from the measurement `number`, or from a later one. */
bool rp_raft_adapter_has_measured(const struct rp_raft_adapter *raft_adapter, uint64_t number);

/**
 * Ends the node's part in all commits, and starts to store the node's stop positions in Raft. A
 * node that has not caught up with Raft since its start keeps the positions of its last stop.
 */
void rp_raft_adapter_stop(struct rp_raft_adapter *raft_adapter);

/** Returns true from rp_raft_adapter_stop() until Raft has the node's stop positions. */
bool rp_raft_adapter_is_storing_positions(const struct rp_raft_adapter *raft_adapter);

/** Handles a message, as an rp_ring_handler_fn. A closed Raft adapter discards the message. */
void rp_raft_adapter_on_message(
	void *raft_adapter, unsigned shard, const struct rp_ring_msg *m, uint64_t now_ns);

/**
 * Passes a query to the shards that the query concerns, one after the other.
 *
 * @param query Borrowed until its `done` runs, which is never before this function returns.
 */
void rp_raft_adapter_query_start(
	struct rp_raft_adapter *raft_adapter, struct rp_raft_adapter_query *query);
