/* SPDX-License-Identifier: Apache-2.0 */

/* Dead letters and their replays. See dead_letter.h. */

#include <queue/dispatch/call.h>
#include <queue/dispatch/clearing.h>
#include <queue/dispatch/dead_letter.h>

/*
 * Passes a message to the engine's host for publishing, and makes the entry wait for the result. A
 * replay has no `to`, because the dead letter itself names its origin. If the host cannot take the
 * message now, the entry's timer tries again.
 */
static void submit_dead_letter(struct entry *e, const struct log_ref *r)
{
	struct state *s = e->owner;
	const struct rp_queue_dead_letter dead_letter = {
		.from = queue_name(s->queue),
		.to = e->outcome == RP_QUEUE_REPLAYED ? NULL : s->policy->dead_letter,
		.outcome = e->outcome,
		.reason = (const char *)e->reason.data,
		.age_ns = s->qs->now_ns - e->born_ns,
		.deliveries = e->deliveries,
		.message = log_bytes(r, 1),
		.buffer = log_buffer(r),
	};
	struct call *call = call_for_dead_letter(s, (uint32_t)dead_letter.message.length);
	int rc = s->qs->ops->dead_letter(s->qs->ctx, call->request.token, &dead_letter);

	if (rc != 0) {
		call_free(s->qs, call);
		call_retry_later(e);
		return;
	}
	call_bind(call, e);
}

void dead_letter_send(struct entry *e)
{
	struct log_ref r = entry_ref(e);

	if (e->outcome == RP_QUEUE_REPLAYED || has_dead_letter_queue(e->owner)) {
		submit_dead_letter(e, &r);
		return;
	}
	/*
	 * A reload or a transfer has taken the dead-letter queue away. As in a queue that never had
	 * one, a plain message that has failed too often is parked, and any other is removed.
	 */
	if (e->outcome == RP_QUEUE_EXHAUSTED && e->kind == ENTRY_PLAIN)
		entry_park(e);
	else
		backlog_remove(e->owner, &r, e->outcome);
}

/* A replay is not repeated. A dead letter that its destination has refused stays in the queue. */
static void on_replay_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct state *s = e->owner;

	if (s->clearing)
		clearing_on_replayed(s->clearing, status);
	if (status == RP_Q_OK)
		backlog_remove(s, r, RP_QUEUE_REPLAYED);
	else
		entry_set_state(e, ENTRY_READY);
}

void dead_letter_on_call_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct state *s = e->owner;

	if (e->outcome == RP_QUEUE_REPLAYED) {
		on_replay_done(e, r, status);
	} else if (status == RP_Q_OK) {
		STATE_COUNT(s, dead_letters, 1);
		backlog_remove(s, r, e->outcome);
	} else {
		STATE_COUNT(s, dead_letter_retries, 1);
		call_retry_later(e);
	}
}
