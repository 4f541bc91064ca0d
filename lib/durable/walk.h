/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Visits all durable queues of a shard without stalling it. Counting 16,000 queues takes 20 ms, so
 * each loop iteration visits only about a hundred. See struct rp_durable_walk.
 */

#include <durable/replica/durable_queue.h>

/** Visits the next queues of the open walks. Returns true if a walk is still open. */
bool walks_step(struct rp_durable *d);

/**
 * Starts a walk again, unless it is still open, or the shard has too many queues to repeat it yet.
 */
void walk_repeat(struct rp_durable *d, struct recurring_walk *recurring,
	void (*visit)(struct rp_durable_walk *walk, struct durable_queue *dq),
	void (*done)(struct rp_durable_walk *walk));
