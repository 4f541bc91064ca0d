/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The dispatcher's role in the replication, for one epoch. leader_step() drives the parts of the
 * role in a fixed order, and then decides whether the epoch goes on.
 */

#include <durable/replica/leader_state.h>

/** Starts to lead in the epoch of the record. */
void leader_start(struct durable_queue *dq);

/** Stops leading, and tells the other nodes. A chosen successor gets a head start. */
void leader_stop(struct durable_queue *dq, bool has_successor);

/** Frees a leader whose state is gone, without sending a frame. */
void leader_free(struct durable_queue *dq);

/** Stores and replicates the pending changes, commits, and maintains the copy set. */
void leader_step(struct durable_queue *dq);

/** Handles a frame from a follower. Returns false if the frame is malformed. */
bool leader_on_frame(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame);

/** Ends the session with a node whose frames may have been lost. */
void leader_on_reset(struct durable_queue *dq, uint64_t node);

/** Returns true if an in-sync copy has prevented commits for so long that the queue is stopped. */
bool leader_is_stalled(const struct durable_queue *dq);
