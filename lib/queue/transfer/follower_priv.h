/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The target's side of a transfer, which answers an offer, builds up the copy and takes the grant.
 */

#include <queue/transfer/transfer_priv.h>

/** Frees a queue's follower and its copy, if there is a follower. */
void follower_drop(struct rp_queues *qs, struct queue *q);

void follower_send_refusal(struct rp_queues *qs, uint32_t hash, const struct frame *f);

/** Answers FRAME_OFFER. An accepted offer has a new follower. */
void follower_answer_offer(struct rp_queues *qs, struct queue *q, const struct frame *f);

/** Handles a frame from the source, after the offer. The follower may be freed. */
void transfer_follower_on_frame(
	struct rp_queues *qs, struct follower *follower, const struct frame *f);

/** Drops a follower whose source has been silent for too long. */
void transfer_follower_step(struct rp_queues *qs, struct queue *q);
