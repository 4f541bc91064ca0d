/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The conditions for the retry of a failed task, which RP_QUEUE_TASK_RETRY and RP_QUEUE_PURGE
 * share. Only the shard's thread may call these functions.
 */

#include <queue/dispatch/progress.h>
#include <queue/state.h>

/** Returns true if the item at `r` is the outcome of a failed task, and has the task's input. */
bool task_can_be_retried(const struct state *s, const struct log_ref *r);

/**
 * Returns RP_Q_OK if backlog_retry_task() may follow for such an item. Otherwise the function
 * interrupts the command with `progress`, which may be NULL, and returns RP_Q_STALL.
 */
enum rp_qstatus task_prepare_retry(
	struct state *s, const struct log_ref *r, const struct command_progress *progress);
