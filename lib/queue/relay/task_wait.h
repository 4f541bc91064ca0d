/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The clients of this node that wait for the outcomes of a queue's tasks.
 *
 * A *waiter* asks the dispatcher with an ordinary RP_QUEUE_TASK_GET. If the task is unfinished, the
 * dispatcher notes this node, and the waiter *sleeps* without a pending command. A waiter asks
 * again when the dispatcher reports the task's end, when that report may have been lost, and at the
 * waiter's timeout. Only the answer to a question counts, so a needless report does no harm, and
 * the dispatcher's notes need not move with the queue.
 *
 * A report may be lost when the stream to the dispatcher is reset, and when the queue gets another
 * dispatcher or ends.
 *
 * A node that lacks the record of a new durable queue must not deny a confirmed task, and a reader
 * must not create a queue. Such a node may lack the queue's policy too. Without a record, the
 * answer RP_Q_NOT_FOUND is therefore *postponed* until a *sync*, a read barrier in Raft, has ended.
 * If the sync has brought a record, the waiter asks again.
 *
 * `q` must have roles. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

/** The ways in which task_wait_submit() deals with a request. */
enum task_wait_start {
	TASK_WAIT_NEEDLESS, /**< The request is an ordinary command, which the caller submits. */
	TASK_WAIT_STARTED,  /**< A waiter calls rp_queue_ops.result() later. */
	TASK_WAIT_ENDED,    /**< The request had RP_TASK_END_WAIT, and has succeeded. */
};

/** Starts a waiter if an RP_QUEUE_TASK_GET or _CANCEL may need more than one question. */
enum task_wait_start task_wait_submit(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest);

/** Completes journal_ops.sync(). Unless `is_current`, the waiters of that sync fail. */
void task_waits_on_synced(struct rp_queues *qs, struct queue *q, bool is_current);

/** Wakes the waiters for the task `id`, which has left the queue. */
void task_waits_on_ended(struct rp_queues *qs, struct queue *q, struct rp_span id);

/** Wakes all waiters if frames of the dispatcher on `node` may have been lost. */
void task_waits_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node);

/** Lets the waiters ask that have woken, within the work budget. The queue must have waiters. */
void task_waits_step(struct rp_queues *qs, struct queue *q);

/** Frees a queue's waiters, if any, without completing their requests. */
void task_waits_free(struct rp_queues *qs, struct queue *q);

/** Handles a timer of type TIMER_TASK_WAIT, which ends a wait. */
void task_wait_on_timer(struct rp_queues *qs, struct timer *t);

/** Returns the queue of a timer of type TIMER_TASK_WAIT. */
const struct queue *task_wait_timer_queue(struct timer *t);
