/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that read and change known tasks. All answer with reports (queue/task.h).
 * Only the shard's thread may call these functions.
 */

#include <queue/dispatch/progress.h>
#include <queue/state.h>

/**
 * Executes RP_QUEUE_TASK_GET, and appends the report to rp_queues.found. The command never waits
 * for the outcome. With `wait_ms`, the dispatcher instead notifies `node` later; see task_wait.h.
 */
enum rp_qstatus task_execute_get(struct state *s, uint64_t node, struct rp_span body);

/** Executes RP_QUEUE_TASK_CANCEL, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_cancel(struct state *s, struct rp_span body);

/** Executes RP_QUEUE_TASK_RETRY, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_retry(
	struct state *s, struct rp_span body, struct frame_result *result);

/** Executes RP_QUEUE_TASK_FORGET, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_forget(
	struct state *s, struct rp_span body, struct frame_result *result);

/** Executes RP_QUEUE_TASK_LIST, and appends the page to rp_queues.found. */
enum rp_qstatus task_execute_list(struct state *s, struct rp_span body);

/** Returns true if the item at `r` is the outcome of a failed task, and has the task's input. */
bool task_can_be_retried(const struct state *s, const struct log_ref *r);

/**
 * Returns RP_Q_OK if backlog_retry_task() may follow for such an item. Otherwise the function
 * interrupts the command with `progress`, which may be NULL, and returns RP_Q_STALL.
 */
enum rp_qstatus task_prepare_retry(
	struct state *s, const struct log_ref *r, const struct command_progress *progress);
