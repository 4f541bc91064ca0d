/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Copies a queue's state to a follower on another node.
 *
 * The large parts of the state, the log and the deduplication window, are sent while the
 * dispatcher keeps serving, together with the messages that settle in the meantime. The delivery
 * state changes constantly, so that state is sent once, after the dispatcher has stopped.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** The destination of a copy. */
struct replica {
	uint64_t node;
	uint64_t id; /**< The transfer id that addresses the frames. */
	/* The progress of replica_send_delivery_state(), which starts from zeroes. */
	unsigned part;		    /**< The index of the list that is being sent. */
	const struct rp_list *item; /**< The next item of that list, or NULL before its start. */
	const struct rp_list *run;  /**< The next run of the consumer `item`, or NULL. */
	uint64_t desc_id; /**< The next message whose descriptor may have a history to send. */
};

/** Makes the next replica_send_changes() start from the beginning, and stops tracking changes. */
void replica_rewind(struct state *s);

/**
 * Sends the changes that the follower does not have yet.
 *
 * @param all If false, the function stops after a bounded amount or at a congested stream, and the
 *   queue is woken when sending can continue.
 * @return True if the follower has been sent everything.
 */
bool replica_send_changes(struct state *s, const struct replica *to, bool all);

/**
 * Continues to send the groups, entries, consumers, reply streams and sessions of a frozen state.
 * Stops when the work budget is used up, and wakes the queue.
 *
 * @return True if everything has been sent.
 */
bool replica_send_delivery_state(struct state *s, struct replica *to);

/** Applies one frame of a copy to a frozen state. Returns false if the frame is inconsistent. */
bool replica_apply(struct state *s, const struct frame *f);

/**
 * Encodes messages as an array of struct frame_record, and a batch.
 *
 * @param from_id The search starts at this id, which moves past the last examined message.
 * @param count_max The largest number of messages to encode.
 * @param select Chooses among the live messages. NULL chooses all.
 * @param out Receives the encoding, which has about 64 KiB at most unless one message is larger.
 * @return The number of messages.
 */
uint32_t replica_encode(struct state *s, uint64_t *from_id, uint32_t count_max,
	bool (*select)(const struct log_ref *r), struct vector *out);
