/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The history of a message: its deliveries, failures, crashes and rejections. For example, a
 * message that a consumer has retried, and that a second consumer had among others when it crashed,
 * has two deliveries, one failure and one crash. redelivery/fate.h decides what follows.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/backlog/backlog.h>

/** Whether a plain message is a culprit; see redelivery/poison.h. Frames contain the numbers. */
enum blame {
	BLAME_NONE,
	BLAME_UNPROVEN,	      /**< The message is a culprit, and yields to other messages. */
	BLAME_OTHERS_SUCCEED, /**< Another message has been acked since the culprit's crash. */
};

/** Counts a delivery that begins now. */
void entry_count_delivery(struct entry *e);

/** Takes back the count of a delivery that no handler has begun. */
void entry_undo_delivery(struct entry *e);

/** Notes that a message has had at least `count` deliveries, perhaps by another dispatcher. */
void entry_assume_deliveries(struct entry *e, uint32_t count);

/** Sets the counts after a failed delivery. A message that is no suspect is no culprit either. */
void entry_set_failures(struct entry *e, uint32_t failures, uint8_t crashes);

/** Makes a plain message a culprit. `acks` is the value of backlog.acks at the crash. */
void entry_blame(struct entry *e, uint32_t pauses, uint32_t acks);

/** Sets entry.pause_end of a culprit. */
static inline void entry_set_pause_end(struct entry *e, uint32_t pause_end)
{
	e->pause_end = pause_end;
}

/** Makes a culprit a mere suspect, whose next crash begins the shortest pause. */
static inline void entry_forget_blame(struct entry *e)
{
	e->is_culprit = false;
}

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

/** Copies the history from a transfer into an entry, apart from the blame. */
void entry_restore_history(struct entry *e, const struct frame_entry *in, struct rp_span rejectors,
	struct rp_span reason);
