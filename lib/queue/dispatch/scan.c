/* SPDX-License-Identifier: Apache-2.0 */

/* Counts, finds, purges and cancels messages within the work budget. See scan.h. */

#include <model/subject.h>
#include <queue/backlog/history.h>
#include <queue/dispatch/common.h>
#include <queue/dispatch/job.h>
#include <queue/dispatch/scan.h>
#include <queue/dispatch/task_retry.h>
#include <queue/journal.h>
#include <queue/redelivery/orphan.h>
#include <queue/redelivery/poison.h>

/* The number of messages that one purge or search visits. Other commands run in between. */
#define VISITS_MAX 4096

/*
 * Prepares the visit of a message. Returns RP_Q_OK, or interrupts the command and returns
 * RP_Q_STALL if the work budget is used up or if the filter needs a key that is on disk.
 */
static enum rp_qstatus begin_visit(struct state *s, const struct command_progress *progress,
	const struct log_ref *r, struct rp_span filter)
{
	bool has_key;

	if (!work_is_left(s->qs)) {
		progress_save(s, progress);
		return RP_Q_STALL;
	}
	if (filter.length == 0 || !message_is_stored(r))
		return RP_Q_OK;
	has_key = state_fetch_summary(s, r, FETCH_SCAN);
	if (has_key)
		return RP_Q_OK;
	progress_await_read(s, progress);
	return RP_Q_STALL;
}

/*
 * Compares a message's key with a filter's patterns, and spends the work. Returns true if the
 * message is stored and matches. An empty filter matches every key.
 */
static bool apply_filter(struct state *s, const struct log_ref *r, struct rp_span filter)
{
	struct rp_span key;

	if (!message_is_stored(r))
		return false;
	if (filter.length == 0)
		return true;
	key = log_summary(r).key;
	for (struct rp_span rest = filter; rest.data;) {
		struct rp_span pattern = rp_subject_cut(&rest, ' ');
		size_t compared_bytes = pattern.length + key.length;

		work_spend(s->qs, RP_COST_STEP + rp_cost_parse(compared_bytes));
		if (rp_subject_matches(pattern, key))
			return true;
	}
	return false;
}

/* ---- RP_QUEUE_STAT ---- */

/*
 * Replaces the counts of the scan, which covers only the oldest messages, with the counters of a
 * consumer group where those are reliable. `g` may be NULL.
 */
static void stat_group(
	const struct consumer_group *g, struct rp_span filter, struct rp_queue_counts *stat)
{
	uint32_t undelivered;
	bool exact;

	/* A group learns of a new filter from its next member. */
	if (!g || !rp_span_equal(g->settings.filter, filter))
		return;
	undelivered = group_undelivered(g, &exact);
	if (exact)
		stat->undelivered = undelivered;
	/*
	 * Without a limit, a group on disk does not keep track of its delayed messages. `returned`
	 * counts the messages that wait for a redelivery to the group.
	 */
	if (g->settings.pending_max || !g->owner->backlog.log.pager)
		stat->delivered = g->unacked + g->returned;
}

/* Counts one message. progress->count counts those that no consumer with the filter could get. */
static void stat_message(struct state *s, const struct log_ref *r, struct rp_span filter,
	struct command_progress *progress)
{
	struct rp_queue_counts *stat = &progress->stat;
	const struct entry *e = entry_if_any(r);
	bool matches;

	if (e && e->has_reply)
		stat->requested_jobs++;
	if (!message_is_stored(r))
		return;
	matches = apply_filter(s, r, filter);
	if (matches && stat->first_id == 0) {
		stat->first_id = log_id(r);
		stat->first_age_ns = s->qs->now_ns - log_desc(r)->born_ns;
	}
	if (!matches || message_is_parked(r)) {
		progress->count++;
		return;
	}
	if (message_deliveries(r) > 0)
		stat->delivered++;
	if (message_deliveries(r) > 1)
		stat->redelivered++;
}

/*
 * Completes the counts of a scan, which has left out `excluded` messages, with the queue's totals.
 */
static void stat_totals(const struct state *s, struct rp_span filter, uint32_t excluded,
	struct rp_queue_counts *stat)
{
	const struct backlog *b = &s->backlog;
	uint32_t staying;

	stat->next_id = s->queue->next_id;
	/* A message counts until its dead-letter queue has it, but not for any consumer. */
	stat->bytes = b->log.bytes - b->kept_bytes;
	stat->depth = backlog_depth(s);
	/* The messages that stay in the queue are each excluded, delivered or undelivered. */
	staying = stat->depth - b->entries[ENTRY_DISCARDING];
	/* Without a filter, the queue's counters also cover the messages beyond the scan. */
	if (filter.length == 0) {
		stat->delivered = RP_MAX(stat->delivered, b->assigned + b->entries[ENTRY_ASSIGNED]);
		excluded = backlog_parked(s);
	}
	/* Messages that were counted may have expired during an interruption. */
	stat->delivered = RP_MIN(stat->delivered, staying);
	stat->undelivered = staying - RP_MIN(staying, excluded + stat->delivered);
}

/*
 * Counts the messages that match a filter. The scan examines only the oldest messages, and
 * stat_totals() accounts for the rest.
 */
enum rp_qstatus scan_stat(struct state *s, const struct rp_queue_stat *in, struct rp_span body)
{
	struct rp_span filter, group = body;
	struct command_progress progress = progress_resume(s);
	struct log *log = &s->backlog.log;
	struct log_ref r;

	if (in->filter_bytes > body.length)
		return RP_Q_INVALID;
	filter.data = span_take(&group, in->filter_bytes);
	filter.length = in->filter_bytes;
	if (filter.length > RP_QUEUE_FILTER_BYTES_MAX || group.length > RP_NAME_BYTES_MAX)
		return RP_Q_INVALID;
	for (bool more = log_seek(log, progress.next_id, &r);
		more && progress.visited < RP_QUEUE_STAT_MESSAGES_MAX; more = log_next(log, &r)) {
		enum rp_qstatus status;

		progress.next_id = log_id(&r);
		status = begin_visit(s, &progress, &r, filter);
		if (status != RP_Q_OK)
			return status;
		/* The outcomes of tasks must not hide the oldest messages. */
		if (log_desc(&r)->state == DESC_KEPT) {
			log_pass_outcomes(&r);
			work_spend(s->qs, RP_COST_STEP);
			continue;
		}
		progress.visited++;
		work_spend(s->qs, RP_COST_STEP);
		stat_message(s, &r, filter, &progress);
	}
	stat_totals(s, filter, progress.count, &progress.stat);
	if (group.length > 0)
		stat_group(group_find(s, group), filter, &progress.stat);
	found_append(s->qs, &progress.stat, sizeof(progress.stat));
	if (in->wants_copies && s->journal)
		s->qs->journal->report_copies(s);
	return RP_Q_OK;
}

/* ---- RP_QUEUE_SEARCH ---- */

/*
 * Finds the first descriptor from `id` on whose sequence number a search allows. An id consists of
 * an epoch and a sequence number, so every epoch in the log has to be tried.
 */
static bool search_seek(
	struct log *log, const struct rp_queue_search *search, uint64_t id, struct log_ref *r)
{
	if (search->sequence > RP_SEQUENCE_MAX)
		return false;
	/* Each epoch takes at most two rounds. */
	while (log_seek(log, id, r)) {
		uint32_t epoch = rp_route_idx_epoch(log_id(r));
		uint64_t wanted_id = rp_route_idx_pack(epoch, search->sequence);

		if (log_id(r) < wanted_id) {
			id = wanted_id;
			continue;
		}
		if (log_id(r) == wanted_id || search->mode != RP_QUEUE_SEARCH_EXACT)
			return true;
		/* This epoch lacks the exact sequence number. */
		if (epoch >= RP_EPOCH_MAX)
			return false;
		id = rp_route_idx_pack(epoch + 1, search->sequence);
	}
	return false;
}

uint64_t scan_id_of_sequence(struct state *s, uint64_t sequence)
{
	const struct rp_queue_search search = {.sequence = sequence, .mode = RP_QUEUE_SEARCH_EXACT};
	struct log_ref r;

	return search_seek(&s->backlog.log, &search, 0, &r) ? log_id(&r) : 0;
}

/*
 * Finds the first or the last stored message that has a suitable sequence number and matches the
 * filter. The result's data is the request with the match filled in. Its `next_id` is not 0 if the
 * search has stopped at VISITS_MAX.
 */
enum rp_qstatus scan_search(struct state *s, const struct rp_queue_search *in, struct rp_span body)
{
	struct command_progress progress = progress_resume(s);
	const struct rp_span filter = body;
	struct rp_queue_search out;
	struct log_ref r;

	if (filter.length > RP_QUEUE_FILTER_BYTES_MAX)
		return RP_Q_INVALID;
	/* Only its requester may read an inbox. */
	if (s->queue->is_inbox)
		return RP_Q_INVALID;
	out = *in;
	out.next_id = 0;
	/* The search continues after an interruption, or after the client's previous command. */
	progress.next_id = RP_MAX(progress.next_id, in->next_id);
	while (search_seek(&s->backlog.log, in, progress.next_id, &r)) {
		enum rp_qstatus status;
		bool matches;

		if (progress.visited == VISITS_MAX) {
			/* The client continues with a further command. */
			out.next_id = progress.next_id;
			break;
		}
		status = begin_visit(s, &progress, &r, filter);
		if (status != RP_Q_OK)
			return status;
		progress.visited++;
		log_pass_outcomes(&r);
		progress.next_id = log_id(&r) + 1;
		work_spend(s->qs, RP_COST_STEP);
		matches = apply_filter(s, &r, filter);
		if (!matches)
			continue;
		/* The match is kept in `stat`, where it survives an interruption. */
		progress.stat.first_id = log_id(&r);
		progress.stat.first_age_ns = s->qs->now_ns - log_desc(&r)->born_ns;
		if (in->mode != RP_QUEUE_SEARCH_LAST)
			break;
	}
	if (progress.stat.first_id) {
		out.found_id = progress.stat.first_id;
		out.age_ns = progress.stat.first_age_ns;
	}
	found_append(s->qs, &out, sizeof(out));
	return RP_Q_OK;
}

/* ---- RP_QUEUE_PURGE, RP_QUEUE_REMOVE and RP_QUEUE_CANCEL ---- */

static bool concerns_outcomes(uint8_t act)
{
	return act == RP_QUEUE_REMOVE_OUTCOMES || act == RP_QUEUE_RETRY_FAILED ||
	       act == RP_QUEUE_FORGET_FAILED;
}

/* Finds the first message of a purge's range that the purge's kind applies to. */
static bool purge_seek(struct state *s, const struct rp_queue_purge *range, struct log_ref *r)
{
	/* A requeue also ends the pauses of culprits, which have no index. */
	bool may_pause = range->act == RP_QUEUE_REQUEUE_PARKED && s->backlog.culprit_id != 0;
	bool visits_all = range->act == RP_QUEUE_REMOVE_ANY || may_pause;
	bool is_found;

	if (visits_all || concerns_outcomes(range->act))
		is_found = log_seek(&s->backlog.log, range->first_id, r);
	else
		is_found = backlog_seek_parked(s, range->first_id, r);
	if (is_found && visits_all)
		log_pass_outcomes(r);
	return is_found && log_id(r) < range->end_id;
}

/* Requeues a parked message, or ends the pause of a culprit. Returns false for any other item. */
static bool requeue_item(struct state *s, const struct log_ref *r)
{
	struct entry *e = desc_entry(log_desc(r));

	if (message_is_parked(r)) {
		backlog_unpark(s, r);
		return true;
	}
	if (!e || !poison_is_waiting(e))
		return false;
	entry_forget_blame(e);
	entry_ready_at(e, s->qs->now_ns);
	entry_record(e);
	return true;
}

/* Returns true for a failure that a retry of many failures leaves because of its age. */
static bool is_too_old(
	const struct state *s, const struct rp_queue_purge *in, const struct log_ref *r)
{
	if (in->act != RP_QUEUE_RETRY_FAILED || in->age_max_ms == 0 || !task_can_be_retried(s, r))
		return false;
	return (s->qs->now_ns - log_desc(r)->born_ns) / RP_NS_PER_MS > in->age_max_ms;
}

/* Applies the act of a purge to the item at `r`. Returns false if the act leaves the item alone. */
static bool purge_item(struct state *s, const struct log_ref *r, uint8_t act, struct rp_span filter)
{
	bool matches;

	if (act == RP_QUEUE_RETRY_FAILED)
		return task_can_be_retried(s, r) ? backlog_retry_task(s, r) : false;
	if (act == RP_QUEUE_REMOVE_OUTCOMES || act == RP_QUEUE_FORGET_FAILED) {
		if (log_desc(r)->state != DESC_KEPT)
			return false;
		if (act == RP_QUEUE_FORGET_FAILED && task_fields(r).state != RP_TASK_FAILED)
			return false;
		backlog_forget_task(s, r, RP_QUEUE_PURGED);
		work_spend(s->qs, RP_COST_ITEM);
		return true;
	}
	matches = apply_filter(s, r, filter);
	if (!matches)
		return false;
	if (act == RP_QUEUE_REQUEUE_PARKED)
		return requeue_item(s, r);
	message_revoke(s, r);
	backlog_discard(s, r, RP_QUEUE_PURGED);
	return true;
}

/*
 * Discards the messages of a range of ids that match a filter, requeues the parked ones among
 * them, or removes or retries outcomes, as the request's `act` says. One command visits at most
 * VISITS_MAX messages.
 */
enum rp_qstatus scan_purge(struct state *s, const struct rp_queue_purge *in, struct rp_span body,
	struct frame_result *result)
{
	struct command_progress progress = progress_resume(s);
	const struct rp_span filter = body;
	struct rp_queue_purge remaining;
	struct log_ref r;

	if (in->act > RP_QUEUE_FORGET_FAILED || filter.length > RP_QUEUE_FILTER_BYTES_MAX)
		return RP_Q_INVALID;
	if (concerns_outcomes(in->act) && filter.length > 0)
		return RP_Q_INVALID;
	/* A task that fails again during an interruption must not be retried twice. */
	if (progress.end_id == 0)
		progress.end_id = RP_MIN(in->end_id, s->queue->next_id);
	remaining = (struct rp_queue_purge){.first_id = RP_MAX(in->first_id, progress.next_id),
		.end_id = progress.end_id,
		.act = in->act,
		.age_max_ms = in->age_max_ms};
	while (purge_seek(s, &remaining, &r)) {
		const bool stays = is_too_old(s, in, &r);
		enum rp_qstatus status;
		bool is_purged;

		if (progress.visited == VISITS_MAX) {
			/* The client sends the rest of the range as a further command. */
			found_append(s->qs, &remaining, sizeof(remaining));
			break;
		}
		/* The search for a parked message can use up the budget, so it is not repeated. */
		progress.next_id = log_id(&r);
		status = begin_visit(s, &progress, &r, filter);
		if (status == RP_Q_OK && in->act == RP_QUEUE_RETRY_FAILED && !stays &&
			task_can_be_retried(s, &r))
			status = task_prepare_retry(s, &r, &progress);
		if (status != RP_Q_OK)
			return status;
		progress.visited++;
		remaining.first_id = log_id(&r) + 1;
		work_spend(s->qs, RP_COST_STEP);
		if (stays) {
			progress.too_old++;
			continue;
		}
		is_purged = purge_item(s, &r, in->act, filter);
		if (is_purged)
			progress.count++;
	}
	/* The client reads this member of the union as `too_old`. */
	result->first_id = progress.too_old;
	result->changed = progress.count;
	return RP_Q_OK;
}

/*
 * Empties a queue that is being deleted, and then its deduplication window, which has the recent
 * message keys. `age_ns` is not 0 if this node has learned of the deletion late. The younger
 * messages then belong to a new queue with the same name, and stay.
 */
void scan_remove(struct state *s, uint64_t age_ns)
{
	struct command_progress progress = progress_resume(s);
	struct log_ref r;
	bool is_done;

	while (log_seek(&s->backlog.log, progress.next_id, &r)) {
		if (s->qs->now_ns - log_desc(&r)->born_ns < age_ns)
			break;
		if (!work_is_left(s->qs)) {
			progress_save(s, &progress);
			return;
		}
		progress.next_id = log_id(&r) + 1;
		if (log_desc(&r)->is_task) {
			message_revoke(s, &r);
			backlog_forget_task(s, &r, RP_QUEUE_PURGED);
			work_spend(s->qs, RP_COST_ITEM);
			progress.count++;
		} else if (message_is_stored(&r)) {
			message_revoke(s, &r);
			backlog_discard(s, &r, RP_QUEUE_PURGED);
			progress.count++;
		}
		work_spend(s->qs, RP_COST_STEP);
	}
	/* A queue without older messages is probably the new queue, which keeps its window. */
	if (age_ns > 0 && progress.count == 0)
		return;
	is_done = dedup_expire(s, RP_NEVER);
	if (!is_done)
		progress_save(s, &progress);
}

/* Works as backlog_find_job(), and also finds a rejoin by the id that listings show. */
static struct entry *find_listed_job(struct state *s, struct rp_span key, uint64_t job_id)
{
	struct entry *e = backlog_find_job(s, key, job_id);

	if (e || job_id == 0)
		return e;
	e = backlog_find_job(s, key, /* job_id= */ 0);
	if (!e || e->mode != RP_JOB_REJOIN)
		return NULL;
	return entry_rejoin(e)->job_id == job_id ? e : NULL;
}

/* Cancels the job with the key and the id in the body, or all jobs with the key if the id is 0. */
enum rp_qstatus scan_cancel(struct state *s, const struct rp_queue_cancel *in, struct rp_span body,
	struct frame_result *result)
{
	struct command_progress progress = progress_resume(s);
	struct rp_span key;

	if (!job_key_take(&in->job, &body, &key))
		return RP_Q_INVALID;
	/* Without a job id, each round finds the next job with the key that has not ended. */
	for (;;) {
		struct entry *e = find_listed_job(s, key, in->job.id);

		if (!e || e->state == ENTRY_DISCARDING || e->cancelled)
			break;
		job_fail(e, RP_QUEUE_CANCELLED);
		progress.count++;
		work_spend(s->qs, RP_COST_ITEM);
		if (!in->job.id && !work_is_left(s->qs)) {
			progress_save(s, &progress);
			return RP_Q_STALL;
		}
	}
	result->changed = progress.count;
	return RP_Q_OK;
}
