/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Makes a follower's copy equal to the leader's.
 *
 * The follower lists its ids, and the dispatcher removes the surplus items and sends the missing
 * ones. A large copy is compared in parts, and new changes flow at the same time. The same steps
 * serve a failover, a returning node and an empty node.
 *
 * An in-sync copy loses its surplus items last. Until then, that copy may have both a task and the
 * task's outcome, of which a new dispatcher keeps the later one.
 */

#include <durable/replica/leader_state.h>

/**
 * Handles the DURABLE_CONTENTS that the leader waits for. Returns false if the frame is malformed.
 */
bool refill_on_contents(
	struct durable_queue *dq, struct remote_copy *remote, const struct durable_frame *frame);

/** Sends the next missing items to a follower in state REMOTE_FILLING. No change may be pending. */
void refill_step(struct durable_queue *dq, struct remote_copy *remote);
