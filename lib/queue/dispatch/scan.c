/* SPDX-License-Identifier: Apache-2.0 */

/* Counts, finds, purges and cancels messages within the work budget. See scan.h. */

#include <model/subject.h>
#include <queue/schedule/backlog.h>
#include <queue/schedule/consumer.h>
#include <queue/log/dedup.h>
#include <queue/schedule/group.h>
#include <queue/dispatch/job.h>
#include <queue/journal.h>
#include <queue/dispatch/scan.h>
#include <queue/state.h>

/* The number of messages that one purge or search visits. Other commands run in between. */
#define PURGE_MESSAGES_MAX 4096

void progress_forget(struct state *s)
{
	memory_free(&s->qs->memory, s->progress, sizeof(*s->progress));
	s->progress = NULL;
}

RP_NOINLINE struct command_progress progress_resume(struct state *s)
{
	struct command_progress p = s->progress ? *s->progress : (struct command_progress){0};

	progress_forget(s);
	p.awaits_read = false;
	return p;
}

static void scan_store(struct state *s, const struct command_progress *p)
{
	s->progress = memcpy(memory_alloc(&s->qs->memory, sizeof(*p)), p, sizeof(*p));
}

RP_COLD void progress_await_read(struct state *s, const struct command_progress *p)
{
	scan_store(s, p);
	s->progress->awaits_read = true;
}

RP_NOINLINE bool scan_pauses(struct state *s, const struct command_progress *p)
{
	if (work_is_left(s->qs))
		return false;
	scan_store(s, p);
	return true;
}

static const struct entry *entry_of(const struct log_ref *r)
{
	return log_desc(r)->state == DESC_ENTRY ? log_desc(r)->owner : NULL;
}

/* Returns false for a message that has left the queue, or that is about to leave. */
static bool is_stored(const struct log_ref *r)
{
	const struct entry *e = entry_of(r);

	return e ? e->state != ENTRY_DISCARDING : log_desc(r)->state != DESC_SETTLED;
}

/* Works as scan_pauses(), and also interrupts a command whose filter needs a key on disk. */
static bool scan_pauses_at(struct state *s, const struct command_progress *p,
	const struct log_ref *r, struct rp_span filter)
{
	if (scan_pauses(s, p))
		return true;
	if (filter.length == 0 || !is_stored(r) || state_fetch_summary(s, r, FETCH_SCAN))
		return false;
	progress_await_read(s, p);
	return true;
}

static bool is_selected(struct state *s, const struct log_ref *r, struct rp_span filter)
{
	struct rp_span key;

	if (filter.length == 0)
		return true;
	key = log_summary(r).key;
	for (struct rp_span rest = filter; rest.data;) {
		struct rp_span pattern = rp_subject_cut(&rest, ' ');

		work_spend(s->qs, 1 + (4 * pattern.length + key.length) / 16);
		if (rp_subject_matches(pattern, key))
			return true;
	}
	return false;
}

/* Replaces the counts of the scan with those that a group keeps. `g` may be NULL. */
static void stat_group(
	const struct consumer_group *g, struct rp_span filter, struct rp_queue_stat *stat)
{
	uint32_t undelivered;
	bool exact;

	/* A group learns of a new filter from its next member. */
	if (!g || !rp_span_equal(g->settings.filter, filter))
		return;
	undelivered = group_undelivered(g, &exact);
	if (exact)
		stat->undelivered = undelivered;
	/* Without a limit, a group on disk does not keep track of its delayed messages. */
	if (g->settings.pending_max || !g->owner->backlog.log.pager)
		stat->delivered = g->unacked + g->returned;
}

RP_NOINLINE enum rp_qstatus scan_stat(struct state *s, struct rp_span body)
{
	struct rp_span filter = rp_subject_cut(&body, ';');
	struct rp_span group = rp_subject_cut(&body, ';');
	bool wants_copies = body.length > 0;
	struct command_progress p = progress_resume(s);
	struct rp_queue_stat *stat = &p.stat;
	struct backlog *b = &s->backlog;
	struct log_ref r;
	uint32_t staying;

	if (filter.length > RP_QUEUE_FILTER_BYTES_MAX || group.length > RP_NAME_BYTES_MAX)
		return RP_Q_INVALID;
	for (bool more = log_seek(&b->log, p.next_id, &r);
		more && p.visited < RP_QUEUE_STAT_MESSAGES_MAX; more = log_next(&b->log, &r)) {
		p.next_id = log_id(&r);
		if (scan_pauses_at(s, &p, &r, filter))
			return RP_Q_OK;
		work_spend(s->qs, ++p.visited % 4 == 0);
		if (!is_stored(&r))
			continue;
		if (!is_selected(s, &r, filter)) {
			p.count++;
			continue;
		}
		if (stat->first_id == 0) {
			stat->first_id = log_id(&r);
			stat->first_age_ns = s->qs->now_ns - log_desc(&r)->born_ns;
		}
		if (message_is_parked(&r)) {
			p.count++;
			continue;
		}
		stat->delivered += message_deliveries(&r) > 0;
		stat->redelivered += message_deliveries(&r) > 1;
	}
	stat->next_id = s->queue->next_id;
	/* A message counts until its dead-letter queue has it, but not for any consumer. */
	stat->bytes = b->log.bytes;
	stat->depth = backlog_depth(s);
	staying = stat->depth - b->entries[ENTRY_DISCARDING];
	if (filter.length == 0) {
		stat->delivered = RP_MAX(stat->delivered, b->assigned + b->entries[ENTRY_ASSIGNED]);
		p.count = backlog_parked(s);
	}
	/* Messages that were counted may have expired during an interruption. */
	stat->delivered = RP_MIN(stat->delivered, staying);
	stat->undelivered = staying - RP_MIN(staying, p.count + stat->delivered);
	stat_group(group.length > 0 ? group_find(s, group) : NULL, filter, stat);
	memcpy(vector_append(&s->qs->memory, &s->qs->found, sizeof(*stat)), stat, sizeof(*stat));
	if (wants_copies && s->journal)
		s->qs->journal->report_copies(s);
	return RP_Q_OK;
}

/* Finds the first slot from `id` on whose sequence number a search allows. */
static bool search_seek(
	struct log *log, const struct rp_queue_search *search, uint64_t id, struct log_ref *r)
{
	/* Each epoch takes at most two rounds. */
	while (search->sequence <= RP_SEQUENCE_MAX && log_seek(log, id, r)) {
		uint32_t epoch = rp_route_idx_epoch(log_id(r));

		id = rp_route_idx_pack(epoch, search->sequence);
		if (log_id(r) == id || (log_id(r) > id && search->mode != RP_QUEUE_SEARCH_EXACT))
			return true;
		if (log_id(r) > id && epoch >= RP_EPOCH_MAX)
			break;
		if (log_id(r) > id)
			id = rp_route_idx_pack(epoch + 1, search->sequence);
	}
	return false;
}

RP_COLD uint64_t scan_id_of_sequence(struct state *s, uint64_t sequence)
{
	const struct rp_queue_search search = {.sequence = sequence, .mode = RP_QUEUE_SEARCH_EXACT};
	struct log_ref r;

	work_spend(s->qs, 4);
	return search_seek(&s->backlog.log, &search, 0, &r) ? log_id(&r) : 0;
}

RP_COLD enum rp_qstatus scan_search(struct state *s, struct rp_span body)
{
	const struct rp_queue_search *in = span_take(&body, sizeof(*in));
	struct command_progress p = progress_resume(s);
	struct rp_queue_search out;
	struct log_ref r;

	/* Only its requester may read an inbox. */
	if (!in || body.length > RP_QUEUE_FILTER_BYTES_MAX || s->queue->is_inbox)
		return RP_Q_INVALID;
	out = *in;
	out.next_id = 0;
	p.next_id = RP_MAX(p.next_id, in->next_id);
	while (search_seek(&s->backlog.log, in, p.next_id, &r)) {
		if (p.visited == PURGE_MESSAGES_MAX) {
			out.next_id = p.next_id;
			break;
		}
		if (scan_pauses_at(s, &p, &r, body))
			return RP_Q_OK;
		p.visited++;
		p.next_id = log_id(&r) + 1;
		work_spend(s->qs, 1);
		if (!is_stored(&r) || !is_selected(s, &r, body))
			continue;
		p.stat.first_id = log_id(&r);
		p.stat.first_age_ns = s->qs->now_ns - log_desc(&r)->born_ns;
		if (in->mode != RP_QUEUE_SEARCH_LAST)
			break;
	}
	if (p.stat.first_id) {
		out.found_id = p.stat.first_id;
		out.age_ns = p.stat.first_age_ns;
	}
	memcpy(vector_append(&s->qs->memory, &s->qs->found, sizeof(out)), &out, sizeof(out));
	return RP_Q_OK;
}

static bool purge_seek(struct state *s, const struct rp_queue_purge *range, struct log_ref *r)
{
	return (range->act == RP_QUEUE_REMOVE_ANY ? log_seek(&s->backlog.log, range->first_id, r)
						  : backlog_seek_parked(s, range->first_id, r)) &&
	       log_id(r) < range->end_id;
}

RP_NOINLINE enum rp_qstatus scan_purge(
	struct state *s, struct rp_span body, struct frame_result *result)
{
	const struct rp_queue_purge *in = span_take(&body, sizeof(*in));
	struct command_progress p = progress_resume(s);
	struct rp_queue_purge left;
	struct log_ref r;

	if (!in || in->act > RP_QUEUE_REQUEUE_PARKED || body.length > RP_QUEUE_FILTER_BYTES_MAX)
		return RP_Q_INVALID;
	left = (struct rp_queue_purge){
		RP_MAX(in->first_id, p.next_id), RP_MIN(in->end_id, s->queue->next_id), in->act};
	while (purge_seek(s, &left, &r)) {
		if (p.visited == PURGE_MESSAGES_MAX) {
			memcpy(vector_append(&s->qs->memory, &s->qs->found, sizeof(left)), &left,
				sizeof(left));
			break;
		}
		/* The search for a parked message can use up the budget, and must not be repeated.
		 */
		p.next_id = log_id(&r);
		if (scan_pauses_at(s, &p, &r, body))
			return RP_Q_OK;
		p.visited++;
		p.next_id = left.first_id = log_id(&r) + 1;
		work_spend(s->qs, 1);
		if (!is_stored(&r) || !is_selected(s, &r, body))
			continue;
		if (message_run(&r))
			consumer_release(backlog_entry(s, &r), true);
		if (in->act == RP_QUEUE_REQUEUE_PARKED)
			backlog_unpark(s, &r);
		else
			backlog_discard(s, &r, RP_QUEUE_PURGED);
		p.count++;
	}
	result->count = p.count;
	return RP_Q_OK;
}

RP_COLD void scan_remove(struct state *s, uint64_t age_ns)
{
	struct command_progress p = progress_resume(s);
	struct log_ref r;

	for (; log_seek(&s->backlog.log, p.next_id, &r) &&
		s->qs->now_ns - log_desc(&r)->born_ns >= age_ns;
		work_spend(s->qs, 1)) {
		if (scan_pauses(s, &p))
			return;
		p.next_id = log_id(&r) + 1;
		if (!is_stored(&r))
			continue;
		if (message_run(&r))
			consumer_release(backlog_entry(s, &r), true);
		backlog_discard(s, &r, RP_QUEUE_PURGED);
		p.count++;
	}
	/* A queue without older messages is probably the new queue, which keeps its window. */
	if ((age_ns == 0 || p.count > 0) && !dedup_expire(s, RP_NEVER))
		scan_store(s, &p);
}

RP_NOINLINE enum rp_qstatus scan_cancel(
	struct state *s, struct rp_span body, struct frame_result *result)
{
	struct command_progress p = progress_resume(s);
	struct rp_span key;
	const struct rp_queue_job_ref *ref = job_ref_read(&body, &key);

	if (!ref)
		return RP_Q_INVALID;
	for (struct entry *e; (e = backlog_find_job(s, key, ref->job_id)) &&
			      e->state != ENTRY_DISCARDING && !e->cancelled;) {
		job_fail(e, RP_QUEUE_CANCELLED);
		p.count++;
		work_spend(s->qs, 4);
		if (!ref->job_id && scan_pauses(s, &p))
			return RP_Q_OK;
	}
	result->count = p.count;
	return RP_Q_OK;
}
