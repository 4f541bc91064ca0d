/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Returns orphans to their workers, or ends their waits.
 *
 * An *orphan* is a message that a worker has, although no consumer stands for that worker: an
 * earlier dispatcher has recorded the delivery, or the consumer's node has gone. In a memory queue,
 * only the members of consumer groups leave orphans. An orphan has an entry in state ENTRY_DELAYED
 * for which entry_is_orphan() is true. The delay ends at the ack deadline, or else after the resume
 * time, and the delivery has failed then.
 *
 * A consumer with the worker's uuid *adopts* an orphan when the consumer resumes, or sends a
 * command for the message. The client has the message already, so the new run has no event.
 *
 * A worker with the setting `names_deliveries` adopts only by a command, for which a roll call asks
 * when the consumer resumes. Its orphans wait for the resume time, whatever the ack timeout is.
 * A basic worker adopts as usual, but its listener gets a roll call for each task.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/** Returns true if the consumer with this uuid has got an orphan. */
bool orphan_belongs_to(const struct entry *e, const uint8_t uuid[RP_UUID_BYTES]);

/** Makes an orphan an unacked message of an attached consumer. The ack deadline stays. */
void orphan_adopt(struct consumer *c, struct entry *e);

/**
 * Gives an attaching consumer the last permitted deliveries that its client lacks according to
 * `from`, which is as for orphans_claim(). The resume may be one that the client has abandoned long
 * ago, so no other worker may get them. They keep their event numbers, and a later resume therefore
 * skips those that the client has after all.
 */
void orphans_keep_last(struct consumer *c, uint64_t from);

/**
 * Gives an attached consumer its orphans or their roll calls, and requeues those that have never
 * reached the client.
 *
 * @param from The first event of an earlier consumer with this uuid that the client lacks. With 0
 *   or 1, the consumer adopts nothing.
 */
void orphans_claim(struct consumer *c, uint64_t from);

/**
 * Executes RP_QUEUE_EXTEND for an orphan that no consumer adopts.
 *
 * @param timeout_ns The ack timeout as far as the sender knows it, or 0.
 */
void orphan_extend(struct entry *e, uint64_t timeout_ns);

/**
 * Makes an orphan or an adopted orphan that has no ack deadline return after the resume time,
 * because its worker may be done with it. Does nothing for any other entry.
 */
void orphan_set_deadline(struct entry *e);

/**
 * Tells the worker of a message that is about to be removed, if a consumer has the message, or if
 * the message is an orphaned task. Such a worker learns of the removal when its consumer resumes.
 */
void message_revoke(struct state *s, const struct log_ref *r);

/** Handles the timer of an orphan. The entry may be freed. */
void orphan_on_timer(struct entry *e);
