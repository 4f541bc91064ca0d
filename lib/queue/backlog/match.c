/* SPDX-License-Identifier: Apache-2.0 */

/* Matches new plain messages, and the backlog for new filters. See match.h. */

#include <base/util/assert.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/match.h>
#include <queue/journal.h>
#include <queue/ready/pool.h>
#include <queue/ready/ready.h>

/*
 * Gets what is needed to put a message on a list: the message's key, and the memory for a list. If
 * either is missing, the function pauses the matching, arranges for a later step and returns false.
 */
static bool match_prepare(struct state *s, const struct log_ref *r)
{
	bool has_key = state_fetch_summary(s, r, FETCH_SCAN);

	if (!has_key) {
		s->backlog.match_paused = true;
		return false;
	}
	if (!ready_probe_space(s, r)) {
		queue_wake_by(s->qs, s->queue, s->qs->now_ns + READY_RETRY_NS);
		s->backlog.match_paused = true;
		return false;
	}
	return true;
}

/*
 * Matches the plain messages from *id up to `end_id` while more than `reserve` work is left, and
 * advances *id. Returns true if no message is left that may be delivered now.
 *
 * @param end_id UINT64_MAX for the cursor that follows the end of the log.
 */
static bool match_log(struct state *s, uint64_t *id, uint64_t end_id, int64_t reserve)
{
	struct log *log = &s->backlog.log;
	bool is_cursor = end_id == UINT64_MAX;
	struct log_ref r;

	*id = RP_MAX(*id, s->backlog.head_id);
	if (s->backlog.ready == 0)
		return true;
	for (bool more = backlog_seek(s, *id, &r); more && log_id(&r) < end_id;
		more = log_next(log, &r)) {
		const struct log_desc *desc = log_desc(&r);

		*id = log_id(&r);
		if (s->qs->work_left <= reserve)
			return false;
		if (desc->state == DESC_READY) {
			/* The policy's delay holds this message back, and so all later ones. */
			if (is_cursor && backlog_is_early(s, desc)) {
				backlog_wake_after_delay(s, desc);
				return true;
			}
			if (!match_prepare(s, &r))
				return false;
			ready_add(s, &r, /* needs= */ NULL);
		}
		work_spend(s->qs, RP_COST_STEP);
		log_pass_outcomes(&r);
		*id = log_id(&r) + 1;
	}
	return true;
}

/* ---- The pass for new filters ---- */

/* Starts a pass for all the filters that are new. */
static struct pass *pass_new(struct state *s)
{
	struct pass *pass = memory_alloc(s->memory, sizeof(*pass));

	/* Entries and plain messages beyond these two ids meet the new filters without the pass. */
	*pass = (struct pass){
		.stage = PASS_ENTRIES,
		.end_id = s->queue->next_id,
		.log_end_id = s->backlog.matched_id,
	};
	/* The newest message may have the highest priority, so the consumers wait for it. */
	if (s->ready.scheduled_count > 0)
		pass->log_end_id = s->queue->next_id;
	rp_list_init(&pass->filters);
	rp_list_splice_back(&pass->filters, &s->pools.new_filters);
	return pass;
}

static void pass_next_stage(struct pass *pass)
{
	RP_ASSERT(pass->stage != PASS_RELEASING);
	pass->stage++;
	pass->next_id = 0;
}

/* Matches the next ready entry, or ends the stage PASS_ENTRIES. */
static void pass_match_entry(struct state *s, struct pass *pass)
{
	struct entry *e = backlog_next_entry(s, pass->next_id);
	struct log_ref r;

	if (!e || e->id >= pass->end_id) {
		pass_next_stage(pass);
		return;
	}
	r = entry_ref(e);
	if (!match_prepare(s, &r))
		return;
	pass->next_id = e->id + 1;
	entry_match(e);
	work_spend(s->qs, RP_COST_ITEM);
}

/* Matches plain messages while more than `reserve` work is left, and may end the stage PASS_LOG. */
static void pass_match_log(struct state *s, struct pass *pass, int64_t reserve)
{
	bool is_complete = match_log(s, &pass->next_id, pass->log_end_id, reserve);

	if (!is_complete)
		return;
	s->backlog.matched_id = RP_MAX(s->backlog.matched_id, pass->log_end_id);
	pass_next_stage(pass);
}

/* Lets the consumers of the next filter of a finished pass take messages. */
static void pass_release_filter(struct state *s, struct pass *pass)
{
	/*
	 * Once the filter is off the pass's list, filter_is_new() no longer holds its pools back.
	 */
	struct rp_list *first = rp_list_pop_front(&pass->filters);
	struct filter *f = rp_list_entry(first, struct filter, pending);
	struct rp_list *n;

	rp_list_foreach (n, &f->pools.all) {
		pool_wake(s, rp_list_entry(n, struct pool, sibling));
		work_spend(s->qs, RP_COST_STEP);
	}
}

void match_fini(struct state *s)
{
	memory_free(s->memory, s->pass, sizeof(*s->pass));
	s->pass = NULL;
}

/* Starts, advances or ends a pass. */
static void pass_step(struct state *s, int64_t reserve)
{
	if (!s->pass)
		s->pass = pass_new(s);
	/* All filters have been released, or have lost their consumers. */
	if (rp_list_empty(&s->pass->filters)) {
		match_fini(s);
		return;
	}
	switch (s->pass->stage) {
	case PASS_ENTRIES:
		pass_match_entry(s, s->pass);
		break;
	case PASS_LOG:
		pass_match_log(s, s->pass, reserve);
		break;
	case PASS_RELEASING:
		pass_release_filter(s, s->pass);
		break;
	}
}

/* Works on passes while more than `reserve` work is left, and wakes the queue to continue. */
static void match_old_messages(struct state *s, int64_t reserve)
{
	s->backlog.match_paused = false;
	while (match_is_pending(s)) {
		/* match_prepare() has arranged for a step. */
		if (s->backlog.match_paused)
			return;
		if (s->qs->work_left <= reserve) {
			queue_wake(s->qs, s->queue);
			return;
		}
		pass_step(s, reserve);
	}
}

/*
 * Divides the work budget between the pass, the matching of new messages, and deliveries. Returns
 * the first id that is not matched yet, or MATCH_COMPLETE.
 */
uint64_t match_step(struct state *s)
{
	/* Half of the budget is left for deliveries. */
	int64_t reserve = s->qs->work_left / 2;
	bool is_complete;

	/* The pass gets half of the rest, so that neither walk can starve the other. */
	match_old_messages(s, reserve + reserve / 2);

	s->backlog.match_paused = false;
	if (!s->pools.filters)
		return MATCH_COMPLETE;
	/* The cursor advances by at least one message, even if the pass has overspent. */
	reserve = RP_MIN(reserve, s->qs->work_left - 1);
	is_complete = match_log(s, &s->backlog.matched_id, UINT64_MAX, reserve);
	if (is_complete)
		return MATCH_COMPLETE;
	if (!s->backlog.match_paused)
		queue_wake(s->qs, s->queue);
	return s->backlog.matched_id;
}
