/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Holds the dispatcher's frames until the changes on which they depend are committed.
 *
 * Suppose that message 7 is committed, and that a worker with one slot acks message 6. The result
 * of the ack is held until the ack is committed. The delivery of message 7 leaves at once, because
 * no failover can erase that message. A crash may then repeat both messages.
 *
 * A frame normally waits for all earlier changes. The engine may name an earlier batch for an event
 * of a consumer (journal_ops.batch_for), within two limits:
 *
 * - A consumer's events keep their order.
 * - A stored message waits for all earlier changes once the oldest uncommitted change is
 *   RP_DURABLE_AHEAD_NS old. That time bounds the work that a crash or a replaced dispatcher
 *   repeats.
 */

#include <durable/replica/leader_state.h>

/** The type of a held FRAME_DELIVER whose message stays in its buffer. No handover has one. */
#define HELD_SHARED 0xff
/** The type of a frame that has left before an earlier frame. Its node is 0. */
#define HELD_SENT 0xfe

/** The data of a frame of type HELD_SHARED. */
struct RP_PACKED held_shared {
	struct frame_deliver fixed;
	struct rp_buffer *buffer;
	struct rp_span batch;
};

/** Returns true if a held frame of this type is addressed to a consumer's subscription. */
static inline bool held_is_event(uint8_t type)
{
	return type == HELD_SHARED || rp_frame_has(type, RP_TRAIT_TO_SUBSCRIBER);
}

/* These functions implement the journal_ops of the same names. */
uint64_t held_batch_for(const struct consumer *c, uint64_t id);
void *held_send(const struct queue *q, uint64_t node, uint8_t type, uint64_t to, size_t bytes,
	uint64_t sequence);
struct frame_deliver *held_deliver(const struct queue *q, uint64_t node, uint64_t to,
	struct rp_buffer *buffer, struct rp_span batch, uint64_t sequence);

/** Notes the batch leader.sequence, which has just got all pending changes. */
void held_on_batch(struct durable_queue *dq);

/**
 * Returns true if a new held result says that a message is gone or has another consumer. A replaced
 * dispatcher could be wrong about that, so such a result needs a commit even without a change.
 */
bool held_has_denial(const struct durable_queue *dq);

/** Makes the new frames wait for the last batch. No change may be pending. */
void held_stamp(struct durable_queue *dq);

/** Sends the frames whose batches are committed. */
void held_release(struct durable_queue *dq);

/** Frees the frames, and reports an unknown outcome for the commands that are not committed. */
void held_give_up(struct durable_queue *dq);

/** Frees the frames without sending any. */
void held_discard(struct durable_queue *dq);
