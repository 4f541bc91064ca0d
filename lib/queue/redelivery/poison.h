/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps a plain message without a deliveries_max from crashing its workers without a break.
 *
 * Suppose that the only worker of a queue crashes on a corrupt image, and that its supervisor needs
 * five minutes to restart it. Once the image has crashed the worker alone as a suspect
 * (health/trial.h), the image is a *culprit*, and pauses for 1 s, 2 s, 4 s and so on. A pause runs
 * only while the queue has a consumer, so the worker spends each pause on the other messages.
 *
 * A broken host, a bad release and a short-lived worker make culprits of good messages, and no rule
 * can tell those from the image. A culprit is therefore never given up. After its pause, a culprit
 * also *yields*: it stays delayed while other messages can go first, until one of them is acked.
 *
 * A delayed retry holds back the messages that must follow it, so a pause breaks no promised order.
 * Such a culprit pauses for at most a minute, with or without a consumer.
 *
 * A transfer moves the pause. A failover forgets the crashes, and ends a pause within a minute.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/** Makes a message a culprit, and begins its next pause. The caller requeues the message. */
void poison_begin_pause(struct entry *e);

/** Makes a message that a transfer has brought a culprit again, with the rest of its pause. */
void poison_restore(struct entry *e, const struct frame_entry *in);

/** Returns true if an entry is a culprit that pauses or yields. */
static inline bool poison_is_waiting(const struct entry *e)
{
	return e->kind == ENTRY_PLAIN && e->is_culprit && e->state == ENTRY_DELAYED &&
	       !entry_is_orphan(e);
}

/** Returns the rest of a delayed entry's delay, if the queue has a consumer from now on. */
uint64_t poison_delay_left_ns(const struct entry *e);

/**
 * Handles the timer of an entry for which poison_is_waiting() is true.
 *
 * @return False if the message has to be requeued now. Otherwise the message stays delayed.
 */
bool poison_prolong(struct entry *e);

/** Returns the culprit that has paused most often, if that was often enough to report, or NULL. */
const struct entry *poison_worst_culprit(struct state *s);
