/* SPDX-License-Identifier: Apache-2.0 */

/* Computes, records and restores the marks of a durable queue. See marks.h. */

#include <queue/journal.h>
#include <queue/ready/group.h>
#include <queue/redelivery/marks.h>
#include <queue/redelivery/requeue.h>
#include <queue/task/attempts.h>

/* ---- Computing marks ---- */

static union mark_wait retry_wait(enum wait_kind kind, uint64_t born_ns, uint64_t until_ns)
{
	union mark_wait wait = {0};

	wait.kind = kind;
	wait.retry_age_ms = wait_age(born_ns, until_ns, RP_NS_PER_MS);
	return wait;
}

/* Returns true if the next dispatcher has to count a delayed retry for a consumer group. */
static bool retry_is_pending(const struct entry *e)
{
	const struct backlog *b = &e->owner->backlog;
	const struct log *log = b->returned ? b->returned : &b->log;

	if (e->seeks_group)
		return true;
	/* Without a limit, a group on disk does not keep track of its delayed messages. */
	return entry_group(e) && (e->group->settings.pending_max || !log->pager);
}

static union mark_wait wait_of_entry(const struct entry *e, const struct log_ref *r)
{
	union mark_wait wait = {0};

	if (e->run)
		return delivery_wait(e->run, r);
	if (entry_is_orphan(e))
		return e->wait;
	if (e->state == ENTRY_DELAYED && e->deliveries > 0)
		return retry_wait(retry_is_pending(e) ? WAIT_PENDING_RETRY : WAIT_RETRY, e->born_ns,
			e->until_ns);
	/*
	 * The next dispatcher finds a last delivery that has timed out, and ends the message too.
	 */
	if (e->state == ENTRY_DISCARDING && e->outcome == RP_QUEUE_EXHAUSTED) {
		wait.kind = WAIT_DEADLINE;
		wait.is_last = true;
	}
	return wait;
}

/* Returns the mark for the present state of a plain message that has an entry or a run. */
static struct mark mark_of_owner(const struct log_ref *r)
{
	const struct entry *e = desc_entry(log_desc(r));

	if (!e)
		return (struct mark){mark_word(/* deliveries= */ 1, /* failures= */ 0, 0),
			delivery_wait(message_run(r), r)};
	return (struct mark){
		mark_word(e->deliveries, e->failures, e->backoffs), wait_of_entry(e, r)};
}

struct mark message_mark(const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);
	struct mark mark = {.word = desc_mark(desc)};

	if (desc->state == DESC_DELAYED && desc->deliveries > 0)
		mark.wait = retry_wait(WAIT_RETRY, desc->born_ns, desc->until_ns);
	else if (desc->has_wait && desc->state == DESC_READY)
		mark.wait = desc->wait;
	else if (desc->has_wait)
		mark = mark_of_owner(r);
	return mark;
}

struct mark message_update_mark(const struct log_ref *r)
{
	struct mark mark = mark_of_owner(r);

	log_mark(r, mark.word);
	log_desc(r)->has_wait = mark.word > 0;
	return mark;
}

void entry_mark(struct entry *e)
{
	struct log_ref r = entry_ref(e);
	uint32_t deliveries = e->deliveries;

	/* A parked message is already marked. */
	if (e->state == ENTRY_PARKED)
		return;
	if (e->kind != ENTRY_JOB) {
		message_update_mark(&r);
		return;
	}
	/* A job that has ended must not run after a failover. */
	if (e->state == ENTRY_DISCARDING)
		deliveries = RP_MAX(deliveries, 1u);
	log_mark(&r, mark_word(deliveries, e->failures, 0));
}

/* ---- Recording deliveries ---- */

static void run_record(struct run *run)
{
	struct state *s = run->consumer->owner;
	struct log_ref r;

	rp_list_unlink(&run->replay);
	for (uint64_t id = run->first_id; run_seek(run, id, &r); id = log_id(&r) + 1) {
		const struct entry *e = desc_entry(log_desc(&r));

		/* A failover ends a job that has been delivered, so a job needs no wait. */
		if (!e || e->kind != ENTRY_JOB)
			s->qs->journal->record(s, &r);
		work_spend(s->qs, RP_COST_STEP);
	}
}

void marks_on_delivery(struct run *run, const struct log_ref *r)
{
	const struct entry *e = desc_entry(log_desc(r));
	struct state *s = run->consumer->owner;

	if (e && e->kind == ENTRY_JOB)
		s->qs->journal->mark(s, r, mark_word(e->deliveries, e->failures, 0));
	else if (delivery_is_last(run->consumer, e))
		run_record(run);
	else
		run_plan_record(run);
}

void marks_hasten(const struct log_ref *r)
{
	struct run *run = message_run(r);

	if (run && !rp_list_empty(&run->replay))
		run_record(run);
}

static struct run *first_unrecorded(const struct state *s)
{
	return rp_list_entry(s->backlog.unrecorded.next, struct run, replay);
}

/* Returns the time for which a run still waits to be recorded. */
static uint64_t record_left_ns(const struct state *s, const struct run *run)
{
	uint32_t waited_ms = (uint32_t)(s->qs->now_ns / RP_NS_PER_MS) - run->changed_ms;

	/* The node may stop at any moment, or the queue is about to be handed over. */
	if (s->qs->mode != RP_QUEUES_SERVING || s->phase == PHASE_QUIESCING)
		return 0;
	return RECORD_DELAY_NS - RP_MIN(waited_ms * RP_NS_PER_MS, RECORD_DELAY_NS);
}

void marks_step(struct state *s)
{
	work_allow(s->qs);
	while (!rp_list_empty(&s->backlog.unrecorded)) {
		struct run *run = first_unrecorded(s);
		uint64_t left_ns = record_left_ns(s, run);

		if (left_ns > 0) {
			queue_wake_by(s->qs, s->queue, s->qs->now_ns + left_ns);
			return;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		run_record(run);
	}
}

void marks_flush(struct state *s)
{
	while (!rp_list_empty(&s->backlog.unrecorded))
		run_record(first_unrecorded(s));
}

static void make_runs_due(struct consumer *c)
{
	struct rp_list *link;

	rp_list_foreach (link, &c->runs) {
		struct run *run = run_of(link);

		if (!run_has_messages(run))
			continue;
		run_hasten_record(run, RECORD_DELAY_NS);
	}
}

void marks_start(struct state *s)
{
	struct rp_list *n;

	s->backlog.served_ns = s->qs->now_ns;
	rp_list_foreach (n, &s->consumers.all)
		make_runs_due(rp_list_entry(n, struct consumer, link));
	rp_list_foreach (n, &s->consumers.leaving)
		make_runs_due(rp_list_entry(n, struct consumer, in_line));
	queue_wake(s->qs, s->queue);
}

/* ---- Restoring ---- */

/* Returns true if a delayed retry holds back other messages, for which it needs an entry. */
static bool retry_needs_entry(const struct state *s, const struct log_ref *r, union mark_wait wait)
{
	struct rp_schedule schedule;

	if (wait.kind == WAIT_PENDING_RETRY)
		return true;
	return s->policy->group_limit == 1 && log_schedule(r, &schedule) && schedule.group_digest;
}

/* Gives a restored message the entry of an orphan, or of a retry that is due at `until_ns`. */
static void restore_entry(
	struct state *s, const struct log_ref *r, union mark_wait wait, uint64_t until_ns)
{
	struct entry *e = backlog_entry(s, r);

	if (wait.kind != WAIT_RETRY)
		entry_seek_group(e);
	/* Only the mark remembers a limit that the worker has set. */
	if (entry_task(e) && wait_is_delivery(wait) && wait.is_last)
		attempts_set_limit(
			e->task, (uint16_t)RP_MIN(e->failures + 1, (uint32_t)e->task->attempts));
	if (wait_is_delivery(wait))
		entry_orphan(e, wait, until_ns);
	else
		entry_ready_at(e, until_ns);
	entry_mark(e);
	work_spend(s->qs, RP_COST_ITEM);
}

/* Returns the wait of a message in a borrowed log. A job or a parked message has none. */
static union mark_wait stored_wait(const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);
	struct rp_schedule schedule;

	if (desc->deliveries == 0 || desc->parked || (log_schedule(r, &schedule) & RP_MESSAGE_JOB))
		return (union mark_wait){0};
	return message_mark(r).wait;
}

/* Restores a live message. Returns false, and changes nothing, while its summary is being read. */
static bool restore_marked(struct state *s, const struct log_ref *r, bool has_handover)
{
	const union mark_wait wait = stored_wait(r);
	uint64_t until_ns = time_at_age(s->qs, log_desc(r)->born_ns, wait_end_age_ns(wait));
	bool is_delivery = wait_is_delivery(wait);
	bool needs_entry;

	if (is_delivery && has_handover) {
		/* A run of first deliveries takes only messages without a mark. */
		if (log_desc(r)->deliveries == 1)
			log_mark(r, 0);
		backlog_restore(s, r, /* until_ns= */ 0);
		return true;
	}
	if (!is_delivery && until_ns <= s->qs->now_ns) {
		backlog_restore(s, r, /* until_ns= */ 0);
		return true;
	}
	needs_entry = is_delivery || retry_needs_entry(s, r, wait);
	/*
	 * The handover has the entry of such a retry, unless the retry is due by the clock of the
	 * earlier dispatcher. A delay without an entry would let later messages pass.
	 */
	if (needs_entry && has_handover) {
		backlog_restore(s, r, /* until_ns= */ 0);
		return true;
	}
	if (needs_entry && !state_fetch_summary(s, r, FETCH_ONE))
		return false;
	backlog_restore(s, r, RP_MAX(until_ns, s->qs->now_ns + 1));
	/* A task whose id is known already only waits for its removal. */
	if (needs_entry && log_desc(r)->state != DESC_KEPT)
		restore_entry(s, r, wait, until_ns);
	return true;
}

bool marks_restore(struct state *s, uint64_t *id, bool has_handover)
{
	struct log *log = &s->backlog.log;
	struct log_ref r;

	work_allow(s->qs);
	for (bool more = log_seek(log, *id, &r); more; more = log_next(log, &r)) {
		bool is_restored;

		*id = log_id(&r);
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return false;
		}
		work_spend(s->qs, RP_COST_STEP);
		if (log_desc(&r)->state == DESC_SETTLED)
			continue;
		is_restored = restore_marked(s, &r, has_handover);
		/* The end of the read wakes the queue. */
		if (!is_restored)
			return false;
	}
	*id = UINT64_MAX;
	return true;
}

/* ---- Giving the log back ---- */

bool marks_detach(struct state *s)
{
	struct log *log = s->backlog.returned;
	struct log_ref r;

	if (!log)
		return true;
	for (bool more = log_seek(log, s->backlog.detach_id, &r); more; more = log_next(log, &r)) {
		const struct log_desc *desc = log_desc(&r);

		if (!work_is_left(s->qs)) {
			s->backlog.detach_id = log_id(&r);
			return false;
		}
		work_spend(s->qs, RP_COST_STEP);
		if (!r.segment->is_marked) {
			r.index = r.segment->count - 1;
		} else if (desc->has_wait && desc->state != DESC_READY) {
			log_store_mark(log, &r, message_mark(&r));
		}
	}
	log_forget_owner(log);
	return true;
}
