/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Policies, and messages that end by them or by an operator: a part of queue_priv.h. */

#include "queue_priv.h"

/* policy.c */
#define POLICY_NONE UINT16_MAX
const struct rp_queue_policy *policy_look(struct rp_queues *qs, struct queue *q);
/** The policy of the queue; NULL: none. */
static inline const struct rp_queue_policy *policy_of(struct rp_queues *qs, struct queue *q)
{
	return qs->policy_count == 0 ? NULL : policy_look(qs, q);
}
uint32_t policy_depth_max(struct rp_queues *qs, struct queue *q);
uint64_t policy_bytes_max(struct rp_queues *qs, struct queue *q);
/** Whether a put is refused because nobody would get it. */
bool policy_fails_fast(struct rp_queues *qs, struct queue *q);
/**
 * An indexed message on no list waits, is set aside until it may be offered, or ends: by its age,
 * its deliveries, and what consumers said of it.
 */
void policy_place(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** Its end is a matter of time while it waits, and only then. */
void policy_arm(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** What a message whose time is over ends of. */
enum rp_queue_death death_by_age(const struct message *m);
/** When the message was indexed: its times, and its priority. */
void policy_begin(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** What the wheels have for now; true: there is more. */
bool policy_poll(struct rp_queues *qs, uint64_t now_ns);
uint64_t policy_next_ns(const struct rp_queues *qs);
/** Attempts that a client saw. */
uint32_t message_deliveries(const struct message *m);
/** A message that is delayed or ending is on no list any more. */
void aside_remove(struct rp_queues *qs, struct message *m);
/** Each that is delayed or ending, but for those whose letter is on its way; until it says false.
 */
void hand_over_aside(struct rp_queues *qs, struct queue *q, uint64_t now_ns,
	bool (*hand_over)(struct rp_queues *qs, struct message *m, uint64_t now_ns));

/* clear.c */
/** A part of what an operator asked for; true: there is more. */
bool clear_step(struct rp_queues *qs, struct queue *q, uint64_t now_ns);

/* death.c */
/** The message, indexed and on no list, ends: dropped, or it becomes a dead letter. */
void message_end(
	struct rp_queues *qs, struct message *m, enum rp_queue_death death, uint64_t now_ns);
/** Asks again whether the dead-letter queue takes it. */
void letter_send(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** The oldest that nobody holds makes room. False: there is none, or its letter would find none. */
bool overflow_drop(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
/** Every consumer that could have it has rejected it, there is one, and somewhere for it to go. */
bool message_dies_rejected(struct rp_queues *qs, const struct message *m);
/** Of what was indexed, all that is not there any more. */
uint64_t counters_gone(const struct rp_queue_counters *k);
