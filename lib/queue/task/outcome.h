/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Builds the outcome that takes the place of a task in the log. The backlog stores the outcome.
 * Only the shard's thread may call these functions.
 */

#include <queue/task/task_table.h>

/** An encoded outcome, or the task that replaces an outcome, that is not in the log yet. */
struct new_outcome {
	enum rp_task_state state;
	struct rp_span bytes;
	struct rp_buffer *buffer; /**< Contains the bytes of a large outcome, or is NULL. */
};

/**
 * Encodes the outcome of the unfinished task at `r`. outcome_free() must follow.
 *
 * @param cause Why the task leaves the queue, which decides the state and the error.
 * @param attempt The number of the task's deliveries.
 * @param result The result if the cause is RP_QUEUE_ACKED.
 */
struct new_outcome outcome_encode(struct state *s, const struct log_ref *r,
	enum rp_queue_outcome cause, uint32_t attempt, struct rp_span result);

/** Returns true if a cause fails a task. outcome_encode() then needs the task in memory. */
bool outcome_needs_input(enum rp_queue_outcome cause);

/** Decodes the history of an outcome that is in memory. An outcome of release 0.10 has none. */
void outcome_history(struct rp_task_history *out, const struct log_ref *r);

/** Returns the encoded task within an outcome that is in memory, or an empty span. */
struct rp_span outcome_task(const struct log_ref *r);

/** Copies a result of outcome_task() without the task's delay. outcome_free() must follow. */
struct new_outcome outcome_copy_task(struct state *s, struct rp_span task);

/** Frees the bytes of an encoded outcome. */
void outcome_free(struct state *s, struct new_outcome *outcome);
