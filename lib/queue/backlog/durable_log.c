/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Borrows the log of a durable queue, restores its messages, and gives the log back. See backlog.h.
 */

#include <base/util/assert.h>
#include <queue/backlog/arrival_priv.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/entry_priv.h>
#include <queue/backlog/leaving_priv.h>
#include <queue/backlog/parking_priv.h>
#include <queue/backlog/trace.h>
#include <queue/order/message_group.h>
#include <queue/state.h>

void backlog_borrow(struct state *s, struct log *log)
{
	RP_ASSERT(!log->former_owner);
	s->backlog.log = *log;
	s->backlog.lender = log;
	s->backlog.ready = log->live;
	s->qs->message_count += log->live;
	s->qs->message_bytes += log->bytes;
	STATE_COUNT(s, enqueued, log->live);
}

void backlog_give_log(struct state *s, struct log *lender)
{
	/* The lender has no message that could refer to an earlier state. */
	log_forget_owner(lender);
	s->backlog.lender = lender;
	s->backlog.log.pager = lender->pager;
}

bool backlog_visit_entries(struct state *s, uint64_t *id, void (*visit)(struct entry *e))
{
	struct log *log = &s->backlog.log;
	struct log_ref r;
	bool more = !rp_list_empty(&s->backlog.entry_list) && log_seek(log, *id, &r);

	work_allow(s->qs);
	while (more) {
		struct entry *e = desc_entry(log_desc(&r));

		*id = log_id(&r);
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_STEP);
		if (!e) {
			log_pass_outcomes(&r);
			more = log_next(log, &r);
			continue;
		}
		work_spend(s->qs, RP_COST_ITEM);
		visit(e);
		/* The visit may have freed the segment. */
		more = log_seek(log, *id + 1, &r);
	}
	return true;
}

/*
 * Delays a restored plain message if no memory is available for the message group. Returns true if
 * the message was delayed. The previous dispatcher had no groups for the delayed retries, which may
 * all be ready by now, so the copy has reserved nothing for those groups.
 */
static bool defer_restored(struct state *s, const struct log_ref *r)
{
	struct backlog *b = &s->backlog;
	struct rp_schedule schedule;
	uint64_t delay_ns;
	bool is_message;
	uint8_t flags;

	if (!b->defers_groups && !message_groups_are_scarce(s))
		return false;
	/* Under a strict order, a delayed retry has kept the message group. */
	if (s->policy->group_limit == 1 || log_desc(r)->parked)
		return false;
	flags = log_schedule(r, &schedule);
	if (flags != RP_MESSAGE_ATTRIBUTES || !schedule.group_digest)
		return false;
	delay_ns = RP_MAX(s->policy->delay_ns, schedule.delay_ms * RP_NS_PER_MS);
	if (time_at_age(s->qs, log_desc(r)->born_ns, delay_ns) > s->qs->now_ns)
		return false;
	log_desc(r)->is_scheduled = true;
	is_message = backlog_enter_if_task(s, r);
	if (!is_message)
		return true;
	/* All later messages follow, and ascending times in the past keep the order. */
	b->defers_groups = true;
	backlog_delay(s, r, b->delayed + 1);
	return true;
}

/* The descriptor may still have the state and the owner from an earlier dispatcher on this node. */
void backlog_restore(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	struct log_desc *desc = log_desc(r);
	struct rp_schedule schedule;
	bool is_deferred, is_message;

	log_set_ready(&s->backlog.log, r);
	desc->keeps_summary = false;
	if (until_ns > 0) {
		desc->is_scheduled = (log_schedule(r, &schedule) & RP_MESSAGE_ATTRIBUTES) != 0;
		is_message = backlog_enter_if_task(s, r);
		if (is_message)
			backlog_delay(s, r, until_ns);
		return;
	}
	is_deferred = defer_restored(s, r);
	if (is_deferred)
		return;
	backlog_schedule(s, r);
	/* A job has got its entry. A plain message whose mark says so is parked again. */
	if (desc->state == DESC_ENTRY) {
		work_spend(s->qs, RP_COST_STEP);
	} else if (desc->parked) {
		desc_leave_state(s, desc);
		desc_park(s, desc);
	}
}

void backlog_return_log(struct state *s)
{
	struct backlog *b = &s->backlog;
	/* A queue of jobs can have millions of entries, none of which has a wait. */
	bool has_plain_entries = !rp_list_empty(&b->entry_list) && b->job_count < b->log.live;

	if (has_plain_entries || b->assigned > 0) {
		b->returned = b->lender;
		b->log.former_owner = &b->returned;
	}
	if (s->traced)
		trace_end(s, 0, UINT64_MAX, RP_QUEUE_TRANSFERRED);
	backlog_count_end_of_log(s, RP_QUEUE_TRANSFERRED);
	*b->lender = b->log;
	b->log = (struct log){0};
	b->lender = NULL;
}
