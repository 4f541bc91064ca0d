/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The follower's side of replication. A follower obeys only the dispatcher that its own view of the
 * record names. That view never goes back, so a follower never returns to an earlier epoch.
 */

#include <durable/replica/frames.h>

/** A follower reports only what its copy has stored in the present session. */
struct follower_role {
	uint64_t session;     /**< 0 if this node does not follow. */
	uint64_t incarnation; /**< That of the copy at the start. The session ends if it changes. */
	struct durable_stored reported; /**< The last DURABLE_STORED. */
	struct vector parts;		/**< An array of struct follower_part. */
	uint64_t disk_full_until_ns; /**< Until then, the follower reports no space for a move. */
	bool is_needed;		     /**< As in the last DURABLE_OPEN. */
	bool is_behind;		     /**< The next report has STORED_BEHIND. */
	bool was_full; /**< This node has refused or given up its last refill for lack of space. */
};

/** The checked changes of a frame with `has_more`, which wait for the rest of their batch. */
struct follower_part {
	struct rp_buffer *buffer;
	struct rp_span changes;
};

/** Handles a frame from the dispatcher. Returns false if the frame is malformed. */
bool follower_on_frame(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame);

/** Reports the follower's progress, or ends a session that cannot continue. */
void follower_step(struct durable_queue *dq);

/** Returns true if this node can hold a copy, and the dispatcher would choose this node for one. */
bool follower_is_candidate(const struct durable_queue *dq);

/**
 * Reduces the space that is kept for a refill by the amount that has arrived, or to 0 once the
 * refill has ended.
 */
void follower_review_promise(struct durable_queue *dq);

/** Frees the changes of a batch that has not arrived completely. */
void follower_drop_parts(struct durable_queue *dq);
