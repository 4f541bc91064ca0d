/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides whether the copies of a queue take new messages now, later, or not at all.
 *
 * A follower cannot refuse a change, so the dispatcher admits a message only if every copy for
 * which commits wait has the space. Acks and other removals need no admission.
 *
 * A publish *waits* if the space will come back by itself: while the tenant has its share of a
 * window (store/window.h) on any of those nodes, or while a checkpoint is about to free the
 * tenant's memory. Only that tenant's queues wait. After a timeout, publishes are refused instead.
 */

#include <durable/replica/leader_state.h>

/**
 * Implements journal_ops.admit for a leader that serves, and whose queue is not being converted.
 */
enum rp_qstatus backpressure_admit(
	struct durable_queue *dq, uint64_t bytes, uint64_t memory_bytes, enum memory_use use);

/** Updates the leader's part of the window of uncommitted changes, at the end of a step. */
void backpressure_step(struct durable_queue *dq);
