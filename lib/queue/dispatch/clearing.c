/* SPDX-License-Identifier: Apache-2.0 */

/* Purges and replays a queue in its steps. See clearing.h. */

#include <base/util/assert.h>
#include <queue/dispatch/clearing.h>
#include <queue/journal.h>

/* The number of replayed messages that may wait for their destination. */
#define OPEN_REPLAYS_MAX 4096

void clearing_start(
	struct state *s, uint64_t token, enum rp_queue_outcome outcome, uint32_t count_max)
{
	RP_ASSERT(!s->clearing);
	s->clearing = memory_alloc(s->memory, sizeof(*s->clearing));
	*s->clearing = (struct clearing){.token = token,
		.outcome = outcome,
		.end_id = s->queue->next_id,
		.left = count_max ? count_max : UINT32_MAX};
}

void clearing_end(struct state *s, enum rp_qstatus status)
{
	s->clearing->result.status = status;
	s->qs->ops->result(s->qs->ctx, s->clearing->token, &s->clearing->result);
	memory_free(s->memory, s->clearing, sizeof(*s->clearing));
	s->clearing = NULL;
}

/*
 * Returns true if a clearing takes a message. Both kinds take the ready and the delayed plain
 * messages. Only a purge also takes parked messages, waiting jobs and waiting tasks.
 */
static bool may_clear(const struct clearing *c, const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);
	bool is_purge = c->outcome == RP_QUEUE_PURGED;
	const struct entry *e;

	if (desc->is_task && !is_purge)
		return false;
	if (message_is_parked(r))
		return is_purge;
	if (desc->state != DESC_ENTRY)
		return desc->state == DESC_READY || desc->state == DESC_DELAYED;
	e = desc->owner;
	if (e->state != ENTRY_READY && e->state != ENTRY_DELAYED)
		return false;
	/* An orphan is unacked. */
	if (entry_is_orphan(e))
		return false;
	return is_purge || e->kind == ENTRY_PLAIN;
}

/*
 * Discards or replays the next messages of the clearing, in the order of their ids. Sets `left` to
 * 0 at the end of the range. Returns early if the work budget is used up or too many replays are
 * open.
 */
static void clear_messages(struct state *s)
{
	struct clearing *c = s->clearing;
	struct log_ref r;

	while (c->left > 0 && c->open_replays < OPEN_REPLAYS_MAX) {
		/* The messages that a consumer is returning must be back before the scan passes. */
		if (!work_is_left(s->qs) || !rp_list_empty(&s->consumers.leaving)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		if (!log_seek(&s->backlog.log, c->next_id, &r) || log_id(&r) >= c->end_id) {
			c->left = 0;
			return;
		}
		log_pass_outcomes(&r);
		c->next_id = log_id(&r) + 1;
		if (may_clear(c, &r)) {
			c->left--;
			/* A replayed message is counted when its destination has answered. */
			if (c->outcome == RP_QUEUE_PURGED)
				c->result.count++;
			else
				c->open_replays++;
			backlog_discard(s, &r, c->outcome);
		}
		work_spend(s->qs, RP_COST_STEP);
	}
}

void clearing_step(struct state *s)
{
	struct clearing *c = s->clearing;

	clear_messages(s);
	if (c->left > 0 || c->open_replays > 0 || c->committing)
		return;
	/* The scan has ended and all replays are answered. The result must be sent only once. */
	c->committing = true;
	/* A frame to node 0 makes lib/durable call clearing_end() after the commit. */
	if (s->journal)
		state_send(s, 0, FRAME_RESULT, 0, 0);
	else
		clearing_end(s, RP_Q_OK);
}

void clearing_on_replayed(struct clearing *c, enum rp_qstatus status)
{
	c->open_replays--;
	if (status == RP_Q_OK) {
		c->result.count++;
	} else {
		c->result.kept++;
		c->result.refusal = status;
	}
}
