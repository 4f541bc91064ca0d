/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that read and cancel a task by its id. Both answer with a report (queue/task.h).
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/**
 * Executes RP_QUEUE_TASK_GET, and appends the report to rp_queues.found. The command never waits
 * for the outcome. With `wait_ms`, the dispatcher instead notifies `node` later; see task_wait.h.
 */
enum rp_qstatus task_execute_get(struct state *s, uint64_t node, struct rp_span body);

/** Executes RP_QUEUE_TASK_CANCEL, and appends the report to rp_queues.found. */
enum rp_qstatus task_execute_cancel(struct state *s, struct rp_span body);
