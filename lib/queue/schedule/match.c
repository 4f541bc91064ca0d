/* SPDX-License-Identifier: Apache-2.0 */

/* Matches new plain messages, and the backlog for new filters. See match.h. */

#include <queue/schedule/backlog.h>
#include <queue/journal.h>
#include <queue/schedule/match.h>
#include <queue/schedule/pool.h>
#include <queue/schedule/ready.h>

/* A pass visits the ready entries, and then the plain messages. */
enum pass_stage {
	PASS_ENTRIES,
	PASS_LOG,
	PASS_DONE,
};

struct pass {
	struct rp_list filters;
	enum pass_stage stage;
	uint64_t next_id;
	uint64_t end_id;     /* Newer entries have met the filters on arrival. */
	uint64_t log_end_id; /* The same for plain messages. */
};

/* Returns true, and schedules a step, if a message must wait for its key or for a ready list. */
static bool match_pauses(struct state *s, const struct log_ref *r)
{
	if (state_fetch_summary(s, r, FETCH_SCAN)) {
		if (ready_has_space(s, r))
			return false;
		queue_wake_by(s->qs, s->queue, s->qs->now_ns + READY_RETRY_NS);
	}
	s->backlog.match_paused = true;
	return true;
}

/*
 * Matches the plain messages from *id up to `end_id` while more than `reserve` work is left, and
 * advances *id. Returns true if no message is left that may be delivered now.
 */
static bool match_log(struct state *s, uint64_t *id, uint64_t end_id, int64_t reserve)
{
	struct log *log = &s->backlog.log;
	struct log_ref r;

	*id = RP_MAX(*id, s->backlog.head_id);
	for (bool more = s->backlog.ready > 0 && (log_find(log, *id, &r) || log_seek(log, *id, &r));
		more && log_id(&r) < end_id; more = log_next(log, &r)) {
		const struct log_desc *slot = log_desc(&r);

		*id = log_id(&r);
		if (s->qs->work_left <= reserve)
			return false;
		if (slot->state == DESC_READY && end_id == UINT64_MAX && desc_is_early(s, slot))
			return true;
		if (slot->state == DESC_READY && match_pauses(s, &r))
			return false;
		if (slot->state == DESC_READY)
			ready_add(s, &r, NULL);
		work_spend(s->qs, 1);
		++*id;
	}
	return true;
}

/* Takes one step of a pass. Returns false when the stage is complete. */
static bool pass_advance(struct state *s, struct pass *pass, int64_t reserve)
{
	struct log_ref r;
	struct entry *e;

	if (pass->stage == PASS_LOG)
		return !match_log(s, &pass->next_id, pass->log_end_id, reserve);
	e = backlog_next_entry(s, pass->next_id);
	if (!e || e->id >= pass->end_id)
		return false;
	r = entry_ref(e);
	if (match_pauses(s, &r))
		return true;
	pass->next_id = e->id + 1;
	entry_match(e);
	work_spend(s->qs, 2);
	return true;
}

/* Lets the consumers of the next filter of a finished pass take messages. */
static void pass_release_filter(struct state *s, struct pass *pass)
{
	struct filter *f = rp_list_entry(rp_list_pop_front(&pass->filters), struct filter, pending);
	struct rp_list *n;

	rp_list_foreach (n, &f->pools.all) {
		pool_wake(s, rp_list_entry(n, struct pool, sibling));
		work_spend(s->qs, 1);
	}
}

void match_fini(struct state *s)
{
	memory_free(&s->qs->memory, s->pass, sizeof(*s->pass));
	s->pass = NULL;
}

static void pass_step(struct state *s, int64_t reserve)
{
	struct pass *pass = s->pass;

	if (!pass) {
		pass = s->pass = memory_alloc(&s->qs->memory, sizeof(*pass));
		/* The newest message may have the highest priority, so the consumers wait for it.
		 */
		*pass = (struct pass){.end_id = s->queue->next_id,
			.log_end_id = s->ready.scheduled_count > 0 ? s->queue->next_id
								   : s->backlog.matched_id};
		rp_list_init(&pass->filters);
		rp_list_splice_back(&pass->filters, &s->pools.new_filters);
	}
	if (rp_list_empty(&pass->filters)) {
		match_fini(s);
	} else if (pass->stage == PASS_DONE) {
		pass_release_filter(s, pass);
	} else if (!pass_advance(s, pass, reserve)) {
		if (pass->stage++ == PASS_LOG)
			s->backlog.matched_id = RP_MAX(s->backlog.matched_id, pass->log_end_id);
		pass->next_id = 0;
	}
}

RP_NOINLINE uint64_t match_step(struct state *s)
{
	int64_t reserve = s->qs->work_left / 2;
	/* A flood of new messages must leave a share to the pass. */
	int64_t share = match_is_pending(s) ? reserve + reserve / 2 : reserve;
	bool complete = true;

	s->backlog.match_paused = false;
	while (match_is_pending(s) && s->qs->work_left > share && !s->backlog.match_paused)
		pass_step(s, share);
	if (match_is_pending(s) && !s->backlog.match_paused)
		queue_wake(s->qs, s->queue);
	s->backlog.match_paused = false;
	if (s->pools.filters)
		complete = match_log(s, &s->backlog.matched_id, UINT64_MAX,
			RP_MIN(reserve, s->qs->work_left - 1));
	if (!complete && !s->backlog.match_paused)
		queue_wake(s->qs, s->queue);
	return complete ? UINT64_MAX : s->backlog.matched_id;
}
