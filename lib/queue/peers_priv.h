/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What peers.c offers to the other files at the top of this folder. */

#include <queue/base/directory.h>

/** Brings an active queue up to date with the resets of its streams; see base/reset.h. */
void queue_apply_resets(struct rp_queues *qs, struct queue *q);

/** Prepares a queue, which may be NULL, for a step or a frame. */
void queue_catch_up(struct rp_queues *qs, struct queue *q);

/**
 * Continues to count the queues whose messages are unavailable with a peer, and lost if the peer
 * has crashed. The last step logs the result.
 */
void census_step(struct rp_queues *qs, struct peer *p);

/**
 * Reduces the time for which a split brain is still possible. RP_NEVER suspends the countdown. A
 * frozen node receives no records, so a long gap between two sweeps counts as only one tick.
 */
void split_count_down(struct rp_queues *qs);

/** Makes the next polls give every active queue a step. */
void wake_active(struct rp_queues *qs);

/** Reviews whether this node must defend its queues, and wakes them if so. */
void review_defence(struct rp_queues *qs);
