/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Recreates the consumers that the previous dispatcher has described.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/**
 * Restores the next run of a consumer from the description in a transfer or a handover.
 *
 * @return False if the description does not fit the consumer's events or the queue's messages. The
 *   state is then unchanged.
 */
bool consumer_restore_run(struct consumer *c, const struct frame_run *in, struct rp_span data);

/** Gives a new and configured consumer its subscription and its events from a valid frame. */
void consumer_restore(struct consumer *c, const struct frame_consumer *in);

/** Restores a valid run of chunks that no consumer has been given yet. */
void chunks_restore_unrouted(struct state *s, const struct frame_run *in, struct rp_span data);
