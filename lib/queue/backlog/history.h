/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The history of a message: its deliveries, failures, crashes and rejections. redelivery/requeue.h
 * decides what follows from the history.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/backlog/backlog.h>

/** What is known against a plain message; see redelivery/poison.h. Frames contain the numbers. */
enum blame {
	BLAME_NONE,
	BLAME_UNPROVEN,	      /**< The message is a culprit, but the workers may be at fault. */
	BLAME_OTHERS_SUCCEED, /**< Another message has been acked since the culprit's crash. */
};

/** Counts a delivery that begins now. */
void entry_count_delivery(struct entry *e);

/** Takes back the count of a delivery that no handler has begun. */
void entry_undo_delivery(struct entry *e);

/** Notes that a message has had at least `count` deliveries, perhaps by another dispatcher. */
void entry_assume_deliveries(struct entry *e, uint32_t count);

/**
 * Counts a crash as one of a task's `limit` attempts. If only one attempt is left, the task becomes
 * a suspect, so that the crash of another task cannot fail this one.
 */
void entry_count_task_crash(struct entry *e, uint32_t limit);

/**
 * Notes that a message has been in a crash. `limit` is the message's limit of failures, or 0.
 * `counts` says that the message is to blame.
 */
void entry_count_crash(struct entry *e, uint32_t limit, bool counts);

/** Notes that a consumer has survived a message, but has not accepted the message. */
void entry_count_refusal(struct entry *e);

/** Makes a plain message a culprit. `acks` is the value of backlog.acks at the crash. */
void entry_blame(struct entry *e, uint32_t acks);

/** Returns what was known against a message when backlog.acks had the value `acks`. */
enum blame entry_blame_at(const struct entry *e, uint32_t acks);

/** Makes a suspect an ordinary message until its next crash. */
void entry_acquit(struct entry *e);

/** Keeps a message from the consumer with this uuid. */
void entry_add_rejector(struct entry *e, const uint8_t uuid[RP_UUID_BYTES]);

/** Lets all consumers have a message again. */
void entry_forget_rejectors(struct entry *e);

/** Counts a backoff, which makes the next one longer. */
void entry_count_backoff(struct entry *e);

/** Keeps the reason that a client has given for a failure, cut to RP_QUEUE_REASON_BYTES_MAX. */
void entry_keep_reason(struct entry *e, struct rp_span text);

/** Copies the history from a transfer into an entry. */
void entry_restore_history(struct entry *e, const struct frame_entry *in, struct rp_span rejectors,
	struct rp_span reason);
