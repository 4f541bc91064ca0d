/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Brings the entries up to date with a new policy, new consumer groups and lost nodes. See
 * backlog.h.
 */

#include <queue/backlog/backlog.h>
#include <queue/backlog/entry_priv.h>
#include <queue/ready/group.h>
#include <queue/ready/ready.h>
#include <queue/state.h>

/* No message is older. */
#define OLDEST_AGE_NS (1ull << 61)
/* A healthy reply queue confirms a doubted job within this time. */
#define CONFIRMATION_WAIT_NS (250 * RP_NS_PER_MS)

/* Keeps a waiting job from the workers until its reply queue has confirmed the job. */
static void entry_doubt(struct entry *e)
{
	struct state *s = e->owner;
	bool is_waiting = e->state == ENTRY_READY || e->state == ENTRY_DELAYED;

	if (!e->has_reply || !is_waiting || !state_is_served(s))
		return;
	e->outcome = RP_QUEUE_CANCELLED;
	entry_set_state(e, ENTRY_FENCING);
	s->backlog.confirmed_by_ns = s->qs->now_ns + CONFIRMATION_WAIT_NS;
}

/* Brings an entry up to date with the policy's time limits, the consumer groups and the nodes. */
static void entry_review(struct entry *e)
{
	if (e->owner->backlog.doubts_jobs)
		entry_doubt(e);
	queue_timer_by(e->owner->qs, &e->timer, entry_expiry(e));
	if (entry_group(e) && !entry_fits_group(e, e->group)) {
		entry_leave_group(e);
		/* Pending messages have ready lists of their own, so the entry has to move. */
		if (e->state == ENTRY_READY)
			entry_match(e);
	}
	if (e->seeks_group && e->state == ENTRY_DELAYED) {
		entry_seek_group(e);
		if (!e->seeks_group)
			rp_list_unlink(&e->link);
	}
}

/* Continues a review within the work budget. Returns true if the review has ended. */
static bool review_entries(struct state *s)
{
	struct rp_list_walk *walk = &s->backlog.review;

	while (rp_list_walk_has_next(walk)) {
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_ITEM);
		entry_review(rp_list_entry(rp_list_walk_next(walk), struct entry, all));
	}
	s->backlog.doubts_jobs = false;
	return true;
}

/* Starts or restarts a review, which ends at once if the work budget suffices. */
static void review_entries_start(struct state *s)
{
	bool has_ended;

	rp_list_walk_start(&s->backlog.review, &s->backlog.entry_list);
	has_ended = review_entries(s);
	if (!has_ended)
		queue_wake(s->qs, s->queue);
}

void backlog_review(struct state *s)
{
	review_entries(s);
	queue_wake(s->qs, s->queue);
}

void backlog_doubt_jobs(struct state *s)
{
	if (s->backlog.job_count == 0)
		return;
	s->backlog.doubts_jobs = true;
	rp_list_walk_start(&s->backlog.review, &s->backlog.entry_list);
	queue_wake(s->qs, s->queue);
}

bool backlog_awaits_confirmations(const struct state *s)
{
	return s->backlog.entries[ENTRY_FENCING] > 0 && s->qs->now_ns < s->backlog.confirmed_by_ns;
}

void backlog_on_group(struct consumer_group *g)
{
	if (g->returned > 0 || !rp_list_empty(&g->owner->backlog.seeking_group))
		review_entries_start(g->owner);
}

void backlog_on_policy(struct state *s)
{
	struct backlog *b = &s->backlog;
	bool has_new_ttl = b->ttl_ns != s->policy->ttl_ns;

	/* A longer TTL brings back the expired messages that are still stored. */
	if (has_new_ttl) {
		b->matched_id = 0;
		b->cursor_id = 0;
	}
	/* The log gets the best possible rank, which ready_confirm() corrects before a delivery. */
	ready_announce(s, &s->ready.log, 0, s->qs->now_ns - OLDEST_AGE_NS);
	ready_on_policy(s);

	/* Under a new TTL or wait_max_ms, the timers of entries may have to fire earlier. */
	if (!has_new_ttl && b->wait_max_ns == s->policy->wait_max_ns)
		return;
	b->ttl_ns = s->policy->ttl_ns;
	b->wait_max_ns = s->policy->wait_max_ns;
	/* Otherwise backlog_end_delays() applies the TTL. */
	if (b->delayed == 0)
		b->delays_ttl_ns = b->ttl_ns;
	review_entries_start(s);
}
