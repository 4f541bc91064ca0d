/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Gives a new leader its state in the engine. The state borrows the copy's log of messages, so a
 * takeover copies no message.
 */

#include <durable/replica/leader_state.h>

/**
 * Builds the state from the copy step by step, and then starts to serve. Afterwards continues to
 * store a deduplication window that has not come from the copy.
 */
void load_step(struct durable_queue *dq);

/** Continues to serve the state of a memory queue, with a new leader and an empty copy. */
void load_memory_state(struct durable_queue *dq);

/** Continues to mark the messages of a former memory queue, while leader.is_marking is set. */
void load_marks(struct durable_queue *dq);

/** Gives the copy all marks and keys that it still lacks, because the state is about to end. */
void load_finish(struct durable_queue *dq);
