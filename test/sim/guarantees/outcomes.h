/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Checks the guarantee for tasks, G10 of docs/reference/guarantees.md.
 *
 * A task is a message, so checker.h has its history up to its end. This module adds what the
 * workers have offered as the task's outcome, and what the readers have seen. Every outcome needs a
 * cause. The other rules apply while checker_is_remembered() is true for the task.
 *
 * The reports about workers ignore a message that is no task.
 */

#include "checker.h"

/** The code with which a worker asks for a retry. */
#define RETRY_CODE "OVEN_COLD"
/** No run uses up this many attempts, or outlasts this time. */
#define MANY_ATTEMPTS 1000
#define LONG_KEEP_MS RP_TASK_CANCELLED_KEEP_MS

/**
 * An outcome that a worker proposes. The offers of two deliveries differ, unless both are empty.
 */
struct offer {
	bool fails;
	uint32_t bytes;	 /**< The size of the result or of the reason. */
	uint32_t serial; /**< Selects those bytes. */
};

/** The offer of a consumer that only acks. */
#define EMPTY_RESULT ((struct offer){0})

/** A request of a reader. */
struct reading {
	unsigned node;
	uint64_t asked_ns;
	uint32_t wait_ms;
	bool wants_result;
	enum rp_queue_command type; /**< RP_QUEUE_TASK_GET, _CANCEL, _RETRY or _FORGET. */
	bool is_stranger;	    /**< The reader has no right to the task. */
};

/** Forgets the previous seed. */
void outcomes_init(void);

/** Makes a new message a task, before its first submission. */
void outcomes_on_task(struct message *m, const struct rp_task_fields *fields);

/** Reports the result of a submission, in place of checker_on_put_result(). */
void outcomes_on_submitted(struct message *m, const struct sim_result *result);

/** Draws the offer for a delivery of a task. With `may_fail`, the result may be too large too. */
struct offer outcomes_draw_offer(const struct message *m, bool may_fail);

/** Returns the result or the reason of an offer. */
struct rp_span outcomes_body(const struct message *m, struct offer offer);

/** Reports that a consumer is about to send an offer. */
void outcomes_on_offer(struct message *m, struct offer offer);

/** Reports the dispatcher's answer to an offer. */
void outcomes_on_offer_result(
	struct message *m, struct offer offer, const struct sim_result *result);

/** Reports that a session has confirmed an offer, which only proves that the task has ended. */
void outcomes_on_offer_confirmed(struct message *m, struct offer offer);

/** Reports that a consumer is about to discard or park a message. */
void outcomes_on_rejection(struct message *m);

/** Reports that a reader is about to ask for a task, or to change the task. */
void outcomes_on_reading(struct message *m, const struct reading *reading);

/** Reports the answer to a reader. */
void outcomes_on_answer(
	struct message *m, const struct reading *reading, const struct sim_result *result);

/** Reports that the operator is about to free the outcomes of a queue. */
void outcomes_on_purge(const struct queue *q);

/** Checks that each copy in the records has every known task, or the task's outcome. */
void outcomes_check_copies(void);

/** Implements world_hooks.record_changed. */
void outcomes_on_record_changed(const char *queue, const struct rp_durable_record *old);
