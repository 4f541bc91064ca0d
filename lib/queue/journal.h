/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The hooks through which lib/durable makes a queue durable; see docs/internals/durable-queues.md.
 *
 * The engine reports each change of a durable queue's messages, and hands over the dispatcher's
 * frames, which lib/durable releases when the earlier changes are committed. lib/durable also
 * decides which node dispatches such a queue, so the engine neither elects nor transfers.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/ownership.h>
#include <queue/state.h>

/** The part of a durable queue's state that the engine reads. lib/durable owns the struct. */
struct journal {
	/** The messages from this id on are stored, but are not in the log. 0 if none is missing.
	 */
	uint64_t unloaded_id;
	uint64_t unloaded_bytes;
	uint32_t unloaded_count;
	uint64_t inherited_id; /**< An earlier dispatcher may have delivered the lower ids. */
};

struct journal_ops {
	/**
	 * Routes as ownership_route() does, and may make the queue durable.
	 *
	 * @param refusal Receives the status for ROUTE_UNAVAILABLE.
	 */
	enum route (*route)(struct rp_queues *qs, struct queue *q, enum claim need, uint64_t *node,
		enum rp_qstatus *refusal);
	/** Says why this node does not execute the commands of a durable queue. */
	enum redirect_reason (*redirect_reason)(const struct queue *q);
	/** Gives a durable queue a step, after the dispatcher's step. */
	void (*step)(struct queue *q);
	/** Handles FRAME_DURABLE. `q` may be NULL. Returns false for a malformed frame. */
	bool (*on_frame)(struct rp_queues *qs, struct queue *q, const struct frame *f);
	/** Reports that frames to or from `node` may have been lost. */
	void (*on_reset)(struct queue *q, uint64_t node);
	/** Returns true if a draining node can still pass the queue to another node. */
	bool (*is_movable)(const struct queue *q);
	/** Works as frame_send(), after the commit. Node 0 completes the state's clearing. */
	void *(*send)(
		const struct queue *q, uint64_t node, uint8_t type, uint64_t to, size_t bytes);
	/** Checks that the copies can take `bytes` more, and decides whether those enter the log.
	 */
	enum rp_qstatus (*admit)(struct state *s, uint64_t bytes, bool has_job);
	/** Records new messages. Returns false if the messages must stay out of the log. */
	bool (*append)(struct state *s, uint64_t first_id, struct rp_span batch, uint32_t count,
		uint64_t born_ns);
	/** Records that messages have left the log. */
	void (*settle)(struct state *s, uint64_t first_id, uint32_t count);
	/** Records a message's delivery count. A job with a count is never delivered again. */
	void (*mark)(struct state *s, uint64_t id, uint32_t deliveries);
	/** Removes the unloaded messages in a range of ids, and returns their number. */
	uint32_t (*purge)(struct state *s, uint64_t first_id, uint64_t end_id);
	/** Records a key of the deduplication window, and sets the key's `serial`. */
	void (*key_add)(struct state *s, struct dedup_key *k);
	/** Records that a key has left the window. */
	void (*key_drop)(struct state *s, const struct dedup_key *k);
};

/** Returns true if a durable queue has messages below `end_id` that are not in the log. */
static inline bool state_has_unloaded(const struct state *s, uint64_t end_id)
{
	return s->journal && s->journal->unloaded_id && s->journal->unloaded_id < end_id;
}

/** Returns the number of stored messages that are not in the log. */
static inline uint32_t state_unloaded_count(const struct state *s)
{
	return s->journal ? s->journal->unloaded_count : 0;
}

/** Returns the approximate size of the stored messages that are not in the log. */
static inline uint64_t state_unloaded_bytes(const struct state *s)
{
	return s->journal ? s->journal->unloaded_bytes : 0;
}

/** Sends a frame of the dispatcher as frame_send() does. A durable queue commits first. */
static inline void *state_send(
	const struct state *s, uint64_t node, uint8_t type, uint64_t to, size_t bytes)
{
	return s->journal ? s->qs->journal->send(s->queue, node, type, to, bytes)
			  : frame_send(s->qs, s->queue, node, type, to, bytes);
}
