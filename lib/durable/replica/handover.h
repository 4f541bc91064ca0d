/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Passes the *delivery state* to the next dispatcher: the consumers, their unacked messages, the
 * sessions and the reply streams. That state is not replicated, so only a dispatcher that stops on
 * purpose can pass it on. Both nodes work in parts, within the work budget.
 *
 * A handover is a sequence of the engine's transfer frames, each after a struct held. The successor
 * uses a handover only if every part has arrived, and if both copies have the same position.
 */

#include <durable/replica/frames.h>

/** The delivery state that a follower has received. */
struct handover {
	struct vector bytes;
	uint64_t uid;		  /**< The queue's uid, or 0 unless the handover is complete. */
	uint32_t epoch;		  /**< The sender's epoch. */
	struct position position; /**< That of the sender's copy. */
	uint64_t started_ns;	  /**< When the first part arrived. */
};

/** Returns true if all parts of a handover have arrived, and nothing speaks against its use. */
static inline bool handover_is_usable(const struct handover *handover)
{
	return handover->uid != 0;
}

/** Makes sure that a handover is not used. */
static inline void handover_invalidate(struct handover *handover)
{
	handover->uid = 0;
}

/**
 * Sends the next part of the delivery state of a frozen state to `node`. No frame may be held.
 *
 * @return True after the last part. Otherwise the queue gets another step.
 */
bool handover_send(struct durable_queue *dq, uint64_t node);

/** Keeps the part in a DURABLE_HANDOVER. */
void handover_receive(struct durable_queue *dq, const struct durable_frame *frame);

/**
 * Applies the handover to the state that is being loaded, and invalidates a handover that does not
 * fit.
 *
 * @return False if the queue has to wait for another step.
 */
bool handover_apply(struct durable_queue *dq);

/** Frees the handover that a queue has received, if any. */
void handover_discard(struct durable_queue *dq);
