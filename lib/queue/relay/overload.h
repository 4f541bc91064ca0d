/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides which commands a publisher does not send over a full link.
 *
 * A *new put* is a client's job or message that has never been sent, and that has a lifetime: the
 * job's timeout, or the queue's ttl_ms. No worker can have seen a new put, so its refusal is safe.
 *
 * A link is *overloaded* from the moment at which a put has spent its whole lifetime on the full
 * link. The overload ends when the link has no backlog, pauses, or has refused nothing for a
 * lifetime. Meanwhile a new put is refused if it has waited, or would have to wait, for a quarter
 * of its lifetime, or if the backlog nearly fills a client's window. Two exceptions apply:
 *
 * - The link must have been full for the put's own lifetime. A burst that the link can clear in
 *   time is thus never refused, whatever has happened to jobs with shorter timeouts.
 * - The backlog may consist of traffic that is never refused. New puts therefore keep half of the
 *   link's rate, however long the backlog is.
 *
 * Independently of an overload, a response is not sent once its job's deadline has passed.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/full_link.h>
#include <queue/relay/relay_priv.h>

/** Returns false if a publisher, which must have a command, can send without further checks. */
static inline bool overload_is_possible(const struct rp_queues *qs, const struct publisher *p)
{
	return qs->now_ns < qs->overloaded_until_ns ||
	       command_age_ns(qs, command_of(p->commands.next)) >= LINK_WAIT_NS_MIN;
}

/** Begins an overload of a publisher's link if the sent or unsent put `c` has expired there. */
void overload_check_expiry(struct rp_queues *qs, struct queue *q, const struct command *c);

/**
 * Decides about a publisher's next command, and counts a refusal.
 *
 * @return RP_Q_OK if the command is to be sent, and otherwise the status with which it fails.
 */
enum rp_qstatus overload_admit(struct rp_queues *qs, struct queue *q, const struct command *c);

/** Charges a command that has just been sent to the new puts' half of an overloaded link. */
void overload_charge(struct rp_queues *qs, struct queue *q, const struct command *c);

/**
 * Examines a slow command at its end: checks a put's expiry, or sets `link_wait_ms` of a response.
 */
void overload_on_end(struct rp_queues *qs, struct queue *q, const struct command *c,
	struct rp_queue_result *result);
