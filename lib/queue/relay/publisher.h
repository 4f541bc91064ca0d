/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The publisher role: gets this node's commands for one queue executed at most once, in order.
 *
 * The publisher numbers its commands within a session, and keeps each command until the result
 * arrives. Results and redirects arrive in order, so a redirect proves that no unanswered command
 * was executed. Those commands then start a new session at the new dispatcher. After a reset, an
 * unanswered command is doubtful instead. A doubtful command is resent within its old session, and
 * only a dispatcher that has inherited that session executes the command. Otherwise the outcome is
 * unknown.
 *
 * `q` must have roles, except for publisher_submit(). Only the shard's thread may call these
 * functions.
 */

#include <queue/base/directory.h>

/**
 * Receives the result of a command. The function may submit further commands, and must wake the
 * queue if the result needs a step.
 */
typedef void publisher_done(struct rp_queues *qs, struct queue *q, uint64_t token,
	const struct rp_queue_result *result);

/**
 * Queues a command, which the queue's next step sends.
 *
 * @param done Called exactly once with `token`, unless the engine is destroyed. May be NULL.
 * @return The address of the body, which the caller fills.
 */
void *publisher_submit(struct rp_queues *qs, struct queue *q, enum rp_queue_command type,
	uint32_t body_bytes, uint64_t age_ns, publisher_done *done, uint64_t token);

/**
 * Works as publisher_submit() for a request whose body consists of `head` and `rest`. While
 * allocator.input is set, `rest` must be the whole body and lie in that buffer, and is not copied.
 * A shard without other work sends the command at once.
 */
void publisher_submit_request(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest,
	publisher_done *done);

/**
 * Appends an item of `bytes` bytes after its struct to a run of `type`, which may be new. All items
 * of a type have the same `done`.
 *
 * @return The item, which the caller fills, or NULL if the queue can have no run now.
 */
struct rp_queue_run_item *publisher_extend_run(struct rp_queues *qs, struct queue *q,
	enum rp_queue_command type, uint32_t bytes, publisher_done *done);

/** Returns true if the commands for a queue with roles go to another node. */
bool publisher_is_remote(const struct rp_queues *qs, const struct queue *q);

/** Counts the messages that a client's command has published. */
void publisher_count_puts(
	struct rp_queues *qs, struct queue *q, const struct rp_queue_result *result);

/** Returns the number of a queue's commands that have no result yet. */
uint32_t publisher_pending(const struct queue *q);

/** Returns the size of the bodies of those commands. */
uint64_t publisher_pending_bytes(const struct queue *q);

/** Works as memory_admit() for a client's command that has to wait. The queue must have roles. */
enum rp_qstatus publisher_admit(
	const struct queue *q, enum rp_queue_command type, uint32_t body_bytes);

/** Returns true if this node dispatches a memory queue, and has no command without a result. */
bool publisher_may_be_skipped(const struct rp_queues *qs, const struct queue *q);

/** Handles FRAME_RESULT, FRAME_CONFIRM and FRAME_REDIRECT. */
void publisher_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *f);

/** Makes the commands that were sent to `node` doubtful, which causes a resend. */
void publisher_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node);

/** Sends the waiting commands, fails the overdue commands, and frees an idle publisher. */
void publisher_step(struct rp_queues *qs, struct queue *q);

/** Frees a queue's publisher, if any, without completing the commands. */
void publisher_free(struct rp_queues *qs, struct queue *q);

/** Prefetches a queue's publisher, which may be NULL. */
void publisher_warm(const struct publisher *p);

/** Handles a timer of type TIMER_PROBE: asks whether the requester of a job has caught up. */
void publisher_on_probe_timer(struct rp_queues *qs, struct timer *t);

/** Returns the queue of a timer of type TIMER_PROBE. */
const struct queue *publisher_timer_queue(struct timer *t);
