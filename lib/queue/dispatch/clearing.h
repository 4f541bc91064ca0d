/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A *clearing* is an operator's purge or replay of a whole queue; see rp_queue_clear(). Unlike a
 * command, a clearing runs in the queue's steps, and other commands are executed meanwhile. A state
 * has at most one clearing.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct state;

struct clearing {
	uint64_t token;
	enum rp_queue_outcome outcome; /**< RP_QUEUE_PURGED or RP_QUEUE_REPLAYED. */
	uint64_t next_id, end_id;      /**< The ids that remain to be visited, without `end_id`. */
	uint32_t left;		       /**< The number of messages that may still be taken. */
	uint32_t open_replays; /**< The replayed messages that wait for their destination. */
	bool committing;       /**< The result waits for the commit of a durable queue. */
	struct rp_queue_result result;
};

/** Starts a purge or a replay in a state that has no clearing. See rp_queue_clear(). */
void clearing_start(
	struct state *s, uint64_t token, enum rp_queue_outcome outcome, uint32_t count_max);

/** Continues the state's clearing within the work budget, and completes the clearing at its end. */
void clearing_step(struct state *s);

/** Counts the status with which the destination has answered one replayed message. */
void clearing_on_replayed(struct clearing *c, enum rp_qstatus status);

/** Completes the state's clearing with `status`, and frees the clearing. */
void clearing_end(struct state *s, enum rp_qstatus status);
