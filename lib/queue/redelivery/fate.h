/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides what becomes of a message, a task or a job whose delivery has failed.
 *
 * For example, a worker crashes during the second of a task's three attempts:
 *
 *	fate_decide(&(struct failed_delivery){
 *		.why = FAILURE_CRASHED, .item = ITEM_TASK, .failures = 1, .limit = 3});
 *
 * The result is FATE_REQUEUE with 2 failures, and with the crashes of a suspect, so that the last
 * attempt runs alone on a worker. requeue.c collects the facts, and applies the result.
 *
 * Any thread may call the functions, which read nothing but the arguments.
 */

#include <queue/consumer/consumer.h>

enum item_kind {
	ITEM_MESSAGE,
	ITEM_TASK,
	ITEM_JOB,
};

/** The facts about a failed delivery. The counts do not include this failure yet. */
struct failed_delivery {
	enum failure why;
	enum item_kind item;
	uint32_t failures; /**< The earlier deliveries that count against `limit`. */
	uint32_t limit;	 /**< The lowest of deliveries_max and a task's attempts, or 0 for none. */
	uint8_t crashes; /**< As entry.crashes. */
	/** The consumer had no other message, or the client has named this message. */
	bool was_alone;
	/** For a refusal: a consumer that has not rejected the item may take the item. */
	bool has_other_worker;
	/** The deadline of an orphan has passed, which counts as a failure whatever the cause. */
	bool is_overdue;
	bool is_cancelled; /**< The job has already ended for the requester. */
	bool has_reply;	   /**< The job has a reply queue. */
	bool may_rerun;	   /**< The job may run again after a worker's crash. */
};

enum fate {
	FATE_REQUEUE,
	/** Requeue the message after a pause, and behind the other messages; see poison.h. */
	FATE_PAUSE,
	/** The job is requeued if the reply queue confirms that the worker has sent no chunk. */
	FATE_FENCE,
	FATE_PARK,	/**< The client has asked for that. A task fails instead. */
	FATE_EXHAUSTED, /**< The item has reached the limit of failed deliveries. */
	FATE_REJECTED,	/**< The client has failed the item for good, or nobody wants the job. */
	FATE_CANCELLED, /**< The job has only occupied the worker's slot. */
	FATE_WORKER_CRASHED, /**< The job must not run again, and fails. */
	FATE_WORKER_AWAY,    /**< The job leaves the queue, but the worker may still be running. */
};

/** The fate and the counts of an item after the failure. */
struct fate_decision {
	enum fate fate;
	uint32_t failures;
	uint8_t crashes;
	bool undoes_delivery; /**< The next delivery gets the same number as the failed one. */
};

/** Returns true if the client is out of reach, and may still be working. */
static inline bool failure_is_loss(enum failure why)
{
	return why == FAILURE_LOST || why == FAILURE_NODE_LOST || why == FAILURE_REPLACED;
}

/** Returns true if the consumer has vanished, possibly because of one of its messages. */
static inline bool failure_is_crash(enum failure why)
{
	return why == FAILURE_CRASHED || failure_is_loss(why);
}

/** Returns true if a consumer that is alive has not accepted this very message. */
static inline bool failure_is_refusal(enum failure why)
{
	return why == FAILURE_REJECT || why == FAILURE_RETRY || why == FAILURE_TIMEOUT;
}

/** Returns the fate of the item of a failed delivery. */
struct fate_decision fate_decide(const struct failed_delivery *f);
