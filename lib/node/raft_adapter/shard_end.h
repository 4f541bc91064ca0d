/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A shard's end of the Raft adapter (raft_adapter.h). The end owns the shard's durable queues,
 * turns their swaps and their I/O into ring messages, and applies the messages of the control
 * thread and of the I/O threads.
 *
 * The module is sans-I/O. The shard's thread calls all functions while the shard runs.
 */

#include <dataplane/ring/message.h>
#include <durable/durable.h>

/** The initializer of an array with the types that rp_raft_adapter_shard_on_message() handles. */
#define RP_RAFT_ADAPTER_SHARD_TYPES                                                              \
	{                                                                                        \
		RP_RING_MSG_DURABLE_RECORD, RP_RING_MSG_DURABLE_TICK, RP_RING_MSG_DURABLE_QUERY, \
			RP_RING_MSG_DURABLE_VOUCH, RP_RING_MSG_DURABLE_STOP,                     \
			RP_RING_MSG_DURABLE_SYNCED, RP_RING_MSG_DISK_DONE, RP_RING_MSG_DISK_FULL \
	}

/** The I/O that the owner performs. */
struct rp_raft_adapter_shard_ops {
	/**
	 * Sends a message to the control thread, reliably and in order. Takes the message's data.
	 */
	void (*send)(void *ctx, const struct rp_ring_msg *m);
	/**
	 * Sends a DISK_BATCH to the I/O thread of its worker. Exactly one DISK_DONE must follow.
	 */
	void (*submit)(void *ctx, const struct rp_ring_msg *m);
	/** Implements rp_durable_ops.perform. */
	int (*perform)(void *ctx, struct rp_durable_io *batch, uint32_t count);
};

struct rp_raft_adapter_shard {
	/** NULL while the end is closed. The owner recovers and flushes the durable queues. */
	struct rp_durable *durable;
	const struct rp_raft_adapter_shard_ops *ops;
	void *ctx;
	bool is_ready; /**< The durable queues know that their records are current. */
};

/**
 * Adds durable queues to a queue engine, as rp_durable_create() does.
 *
 * @param ops Must outlive the end, as must `ctx` and `qs`.
 */
void rp_raft_adapter_shard_open(struct rp_raft_adapter_shard *end, struct rp_queues *qs,
	const struct rp_durable_config *config, const struct rp_raft_adapter_shard_ops *ops,
	void *ctx);

/** Destroys the durable queues, if there are any. The I/O threads must have ended. */
void rp_raft_adapter_shard_close(struct rp_raft_adapter_shard *end);

/** Handles a message, as an rp_ring_handler_fn. A closed end discards the message. */
void rp_raft_adapter_shard_on_message(
	void *end, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);
