/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Records the attempts of an unfinished task in its history (queue/task_history.h).
 *
 * That history is only in the dispatcher's memory, until the outcome stores it. A transfer copies
 * the history, and a crash loses it. An event of an attempt whose start is missing therefore marks
 * the history as incomplete.
 *
 * `number` is always the count of the task's deliveries. Only the shard's thread may call these
 * functions.
 */

#include <queue/task/task_table.h>

/** Records a delivery that begins now. `born_ns` is the time of the submission. */
void attempt_begin(struct state *s, struct open_task *task, uint32_t number, struct rp_span worker,
	uint64_t born_ns);

/**
 * Records the worker that claims a delivery, in case an earlier dispatcher has made that delivery.
 */
void attempt_claim(struct state *s, struct open_task *task, uint32_t number, struct rp_span worker);

/**
 * Ends an attempt with an error, which becomes the task's last error, and removes the progress. The
 * caller checks the memory for long texts.
 */
void attempt_set_error(
	struct state *s, struct open_task *task, uint32_t number, struct rp_task_error error);

/** Replaces the limit on a task's failed attempts with one that its worker has set. */
static inline void attempts_set_limit(struct open_task *task, uint16_t attempts)
{
	task->attempts = attempts;
}

/**
 * Records why an attempt has ended without a result.
 *
 * @param cause RP_ATTEMPT_NONE forgets an attempt that no handler has begun.
 * @param is_last No further attempt follows. Only then does the error keep its traceback, because a
 *   whole backlog may wait for retries.
 */
void attempt_end(struct state *s, struct open_task *task, uint32_t number,
	enum rp_attempt_cause cause, bool is_last);

/**
 * Returns the history of the unfinished task at `r`, which is valid until the task changes.
 *
 * @param state The present state, or that of the outcome which is about to end the task.
 */
void attempts_describe(struct rp_task_history *out, const struct state *s, const struct log_ref *r,
	uint32_t number, enum rp_task_state state);
