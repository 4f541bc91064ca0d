/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Passes received frames to the roles of a durable queue.
 *
 * The shard computes the checksum of a large change over several loop iterations. Such a frame is
 * *deferred* meanwhile, and so are the queue's later frames, which must not overtake the change.
 */

#include <durable/replica/durable_queue.h>

/** A received frame whose handling is postponed. */
struct deferred_frame {
	struct rp_list link; /**< A place on durable_queue.deferred. */
	uint64_t node;
	struct durable_frame frame;
	struct rp_buffer *buffer; /**< Contains frame.rest. */
};

/* These functions implement the journal_ops of the same names. */
bool inbox_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *received);
void inbox_on_reset(struct queue *q, uint64_t node);

/** Handles the deferred frames within the work budget. The queue gets another step for the rest. */
void inbox_resume(struct durable_queue *dq);

/** Drops all deferred frames of a queue. */
void inbox_clear(struct durable_queue *dq);
