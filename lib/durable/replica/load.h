/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Gives a new leader its state in the engine. The state borrows the copy's log of messages, so a
 * takeover copies no message.
 */

#include <durable/replica/leader_state.h>

/** Builds the state from the copy step by step, and then starts to serve. */
void load_step(struct durable_queue *dq);

/** Continues to serve the state of a memory queue, with a new leader and an empty copy. */
void load_memory_state(struct durable_queue *dq);
