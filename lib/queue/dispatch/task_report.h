/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that read and change known tasks. All answer with reports (queue/task.h).
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/**
 * Executes RP_QUEUE_TASK_GET, and appends the report to rp_queues.found. The command never waits
 * for the outcome. With `wait_ms`, the dispatcher instead notifies `node` later; see task_wait.h.
 */
enum rp_qstatus task_execute_get(struct state *s, uint64_t node,
	const struct rp_queue_task_get *request, struct rp_span body);

/** Executes RP_QUEUE_TASK_CANCEL, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_cancel(
	struct state *s, const struct rp_queue_task_cancel *request, struct rp_span body);

/** Executes RP_QUEUE_TASK_RETRY, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_retry(struct state *s, const struct rp_queue_task_retry *request,
	struct rp_span body, struct frame_result *result);

/** Executes RP_QUEUE_TASK_FORGET, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_forget(struct state *s, const struct rp_queue_task_forget *request,
	struct rp_span body, struct frame_result *result);

/** Executes RP_QUEUE_TASK_LIST, and appends the page to rp_queues.found. */
enum rp_qstatus task_execute_list(struct state *s, const struct rp_queue_task_list *in);
