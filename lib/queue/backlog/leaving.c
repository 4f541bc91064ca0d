/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Removes messages, tasks and outcomes from the backlog when they end or expire. See
 * leaving_priv.h.
 */

#include <base/util/assert.h>
#include <queue/backlog/arrival_priv.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/backlog_priv.h>
#include <queue/backlog/delay_priv.h>
#include <queue/backlog/entry_priv.h>
#include <queue/backlog/leaving_priv.h>
#include <queue/backlog/reservation.h>
#include <queue/backlog/trace.h>
#include <queue/base/stats.h>
#include <queue/journal.h>
#include <queue/order/group_depth.h>
#include <queue/state.h>
#include <queue/task/outcome.h>
#include <queue/task/outcome_space.h>

/* A queue with old failures checks this often whether other queues need their space. */
#define SPACE_CHECK_NS RP_NS_PER_S

static bool message_is_delayed(const struct log_ref *r)
{
	const struct entry *e = desc_entry(log_desc(r));

	if (!e)
		return log_desc(r)->state == DESC_DELAYED;
	return e->state == ENTRY_DELAYED && !entry_is_orphan(e);
}

/* Returns the id of the oldest delayed message below `end_id`, or else `end_id`. */
static uint64_t oldest_delayed(struct state *s, uint64_t end_id)
{
	struct backlog *b = &s->backlog;
	struct log_ref r;

	if (b->delayed + b->entries[ENTRY_DELAYED] == b->orphan_count)
		return end_id;
	for (bool more = log_seek(&b->log, b->delayed_id, &r); more && log_id(&r) < end_id;
		more = log_next(&b->log, &r)) {
		/* No earlier message is delayed, so the next search starts here. */
		b->delayed_id = log_id(&r);
		work_spend(s->qs, RP_COST_STEP);
		if (message_is_delayed(&r))
			return log_id(&r);
		log_pass_outcomes(&r);
	}
	return end_id;
}

/* Returns the id of the oldest ready message, with or without an entry, or UINT64_MAX. */
static uint64_t oldest_ready(struct state *s)
{
	const struct entry *e = backlog_next_entry(s, 0);
	uint64_t id = e ? e->id : UINT64_MAX;
	struct log_ref r;

	if (backlog_seek_ready(s, 0, &r))
		id = RP_MIN(id, log_id(&r));
	return id;
}

/* Removes `count` items from the log, and tells the journal and a running transfer. */
static void remove_items(struct state *s, const struct log_ref *r, uint32_t count)
{
	struct backlog *b = &s->backlog;
	uint64_t id = log_id(r);

	if (s->journal)
		s->qs->journal->settle(s, r, count);
	/*
	 * The target of a transfer has a copy of these messages, and must learn that they are gone.
	 */
	if (id < b->copied_id) {
		struct rp_queue_range *range =
			vector_append(s->memory, &b->settled, sizeof(*range));

		*range = (struct rp_queue_range){id, count};
	}
	/* Freeing a segment returns pages to the kernel. */
	if (r->segment->live == count && b->log.count > 1)
		work_spend(s->qs, rp_cost_copy(r->segment->data_bytes));
	log_settle(&b->log, s->memory, r, count);
}

/* Works as remove_items() for messages. */
static void backlog_settle(struct state *s, const struct log_ref *r, uint32_t count)
{
	uint64_t bytes_before = s->backlog.log.bytes;

	if (s->group_depths)
		group_depths_on_settle(s, r, count);
	remove_items(s, r, count);
	s->qs->message_count -= count;
	s->qs->message_bytes -= bytes_before - s->backlog.log.bytes;
}

void backlog_remove_plain(
	struct state *s, const struct log_ref *r, uint32_t count, enum rp_queue_outcome outcome)
{
	struct log_desc *first = log_desc(r);

	if (first->state == DESC_ASSIGNED) {
		s->backlog.assigned -= count;
	} else {
		/* The descriptors of later messages lie at lower addresses. */
		for (uint32_t i = 0; i < count; i++)
			desc_leave_state(s, first - i);
	}
	backlog_count_outcome(s, log_id(r), count, outcome);
	backlog_settle(s, r, count);
}

/* Returns true if a message with this outcome lives on at another dispatcher. */
static bool has_only_moved(enum rp_queue_outcome outcome)
{
	return outcome == RP_QUEUE_TRANSFERRED || outcome == RP_QUEUE_MERGED;
}

void backlog_remove_entry(struct entry *e, const struct log_ref *r, enum rp_queue_outcome outcome,
	struct rp_span code)
{
	struct state *s = e->owner;

	/* A job that moves or may be rejoined has not ended, and stays out of the statistics. */
	if (e->kind == ENTRY_JOB && !has_only_moved(outcome) && outcome != RP_QUEUE_INTERRUPTED) {
		bool has_failed = job_stats_count(s->queue->roles->jobs, s->memory, outcome, code,
			e->is_fault, s->qs->now_ns);

		if (has_failed)
			STATE_COUNT(s, jobs_unsuccessful, 1);
		else if (e->is_fault && outcome == RP_QUEUE_COMPLETED)
			STATE_COUNT(s, job_faults, 1);
	}
	backlog_count_outcome(s, e->id, 1, outcome);
	entry_free(e);
	backlog_settle(s, r, 1);
}

static void remove_outcome(struct state *s, const struct log_ref *r)
{
	struct backlog *b = &s->backlog;

	task_table_remove_outcome(s, r);
	b->kept--;
	b->kept_bytes -= log_size(r, 1);
	b->kept_value_bytes -= task_paged_bytes(r);
	outcome_space_update(s);
	/* Only stale elements remain in the heap. */
	if (b->kept == 0)
		vector_free(s->memory, &b->expiries);
	remove_items(s, r, 1);
}

void backlog_forget_task(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome)
{
	struct log_desc *desc = log_desc(r);

	if (desc->state == DESC_KEPT) {
		remove_outcome(s, r);
		return;
	}
	if (desc->state == DESC_ENTRY)
		entry_free(desc->owner);
	else
		desc_leave_state(s, desc);
	task_table_remove(s, task_at(s, r), log_summary(r).key);
	backlog_count_outcome(s, log_id(r), 1, outcome);
	backlog_settle(s, r, 1);
}

/* Returns the id for a new outcome. A merging state no longer shares the queue's sequence. */
static uint64_t take_outcome_id(struct state *s)
{
	if (s->phase == PHASE_MERGING)
		return RP_MAX(log_end_id(&s->backlog.log), s->queue->next_id);
	return s->queue->next_id++;
}

static void append_outcome(struct state *s, const struct new_outcome *outcome)
{
	struct allocator *allocator = &s->qs->allocator;
	struct rp_buffer *input = allocator->input;
	uint64_t id = take_outcome_id(s);
	struct rp_task_fields fields;
	struct log_ref r;

	/* The log and the journal take a reference to a large outcome instead of a copy. */
	allocator->input = outcome->buffer;
	backlog_store_batch(s, id, outcome->bytes, s->qs->now_ns);
	allocator->input = input;
	log_find(&s->backlog.log, id, &r);
	log_desc(&r)->is_task = true;
	fields = task_fields(&r);
	backlog_keep_outcome(s, &r, &fields);
}

/* Replaces a task with its outcome. A durable queue commits both changes in one batch. */
static void end_task(struct state *s, const struct log_ref *r, enum rp_queue_outcome cause,
	struct rp_span result)
{
	struct new_outcome outcome = outcome_encode(s, r, cause, message_deliveries(r), result);

	backlog_forget_task(s, r, cause);
	append_outcome(s, &outcome);
	if (outcome.state == RP_TASK_SUCCEEDED)
		STATE_COUNT(s, tasks_succeeded, 1);
	else if (outcome.state == RP_TASK_FAILED)
		STATE_COUNT(s, tasks_failed, 1);
	else
		STATE_COUNT(s, tasks_cancelled, 1);
	outcome_free(s, &outcome);
	/* A delivery may be waiting for the task's slot, and a transfer for the outcome. */
	queue_wake(s->qs, s->queue);
}

void backlog_complete_task(struct state *s, const struct log_ref *r, struct rp_span result)
{
	end_task(s, r, RP_QUEUE_ACKED, result);
}

bool backlog_retry_task(struct state *s, const struct log_ref *r)
{
	struct allocator *allocator = &s->qs->allocator;
	struct rp_buffer *input = allocator->input;
	const struct rp_span task = outcome_task(r);
	struct new_outcome copy;
	struct log_ref added;
	uint64_t id;

	if (task.length == 0)
		return false;
	copy = outcome_copy_task(s, task);
	remove_outcome(s, r);

	id = s->queue->next_id++;
	allocator->input = copy.buffer;
	backlog_append(s, id, copy.bytes, 1, s->qs->now_ns);
	allocator->input = input;
	outcome_free(s, &copy);
	log_find(&s->backlog.log, id, &added);
	backlog_schedule(s, &added);
	queue_wake(s->qs, s->queue);
	return true;
}

/* Handles the outcomes that have expired, or whose first day has ended. */
static void run_expiries(struct state *s)
{
	struct backlog *b = &s->backlog;

	while (b->expiries.length > 0) {
		const struct delay first = *(const struct delay *)b->expiries.data;
		struct log_ref r;

		if (first.at_ns > s->qs->now_ns) {
			queue_wake_by(s->qs, s->queue, first.at_ns);
			return;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		work_spend(s->qs, RP_COST_ITEM);
		delay_heap_remove(&b->expiries, 0);
		vector_trim(s->memory, &b->expiries);
		/* The heap keeps the element of an outcome that has been purged. */
		if (!log_find(&b->log, first.id, &r))
			continue;
		if (log_desc(&r)->until_ns > s->qs->now_ns) {
			task_table_make_old(s, &r);
		} else {
			task_report_drop(s, &r, "has expired");
			remove_outcome(s, &r);
		}
	}
}

/* Removes the old failures that have expired, or whose space is needed. */
static void drop_old_failures(struct state *s)
{
	const struct failed_task *first;

	while ((first = task_table_first_old(s))) {
		const bool has_expired = first->end_ns <= s->qs->now_ns;
		struct log_ref r;

		if (!has_expired && !outcome_space_needs_old_failure(s)) {
			queue_wake_by(s->qs, s->queue, s->qs->now_ns + SPACE_CHECK_NS);
			return;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		work_spend(s->qs, RP_COST_ITEM);
		log_find(&s->backlog.log, first->item.id, &r);
		task_report_drop(s, &r, has_expired ? "has expired" : "has given up its space");
		remove_outcome(s, &r);
	}
}

void backlog_expire_outcomes(struct state *s)
{
	work_allow(s->qs);
	run_expiries(s);
	drop_old_failures(s);
}

void backlog_remove(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome)
{
	struct entry *e = desc_entry(log_desc(r));
	bool is_task = log_desc(r)->is_task;

	if (is_task && has_only_moved(outcome))
		backlog_forget_task(s, r, outcome);
	else if (is_task)
		end_task(s, r, outcome, /* result= */ (struct rp_span){0});
	else if (e)
		backlog_remove_entry(e, r, outcome, (struct rp_span){0});
	else
		backlog_remove_plain(s, r, 1, outcome);
}

/* Returns true if a message with this outcome is published to another queue before it leaves. */
static bool is_republished(const struct state *s, enum rp_queue_outcome outcome)
{
	/* A replay sends a dead letter back to its origin. */
	if (outcome == RP_QUEUE_REPLAYED)
		return true;
	/* A message that ends on purpose is no dead letter. */
	if (outcome == RP_QUEUE_PURGED || outcome == RP_QUEUE_COMPLETED ||
		outcome == RP_QUEUE_CANCELLED)
		return false;
	return has_dead_letter_queue(s);
}

/* Removes a task. A failure waits for dispatcher_start_calls() if the input is only on disk. */
static void discard_task(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome)
{
	struct entry *e;

	if (r->segment->data || !outcome_needs_input(outcome)) {
		backlog_remove(s, r, outcome);
		return;
	}
	e = backlog_entry(s, r);
	e->outcome = (uint8_t)outcome;
	entry_set_state(e, ENTRY_DISCARDING);
	queue_wake(s->qs, s->queue);
}

void backlog_discard(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome)
{
	struct entry *e = desc_entry(log_desc(r));
	bool has_reply = e && e->has_reply;

	work_spend(s->qs, e ? RP_COST_ITEM : RP_COST_STEP);
	/* A task has its outcome in place of a dead letter. */
	if (log_desc(r)->is_task) {
		discard_task(s, r, outcome);
		return;
	}
	/* No other queue has to be told. */
	if (!has_reply && !is_republished(s, outcome)) {
		backlog_remove(s, r, outcome);
		return;
	}
	e = backlog_entry(s, r);
	e->outcome = (uint8_t)outcome;
	/* The reply queue may be gone for good. A reply queue that returns seeks the job. */
	if (outcome == RP_QUEUE_INTERRUPTED)
		entry_end_deadline(e);
	/* A job that has ended must not run after a failover. */
	if (s->journal && e->kind == ENTRY_JOB && e->deliveries == 0)
		s->qs->journal->mark(s, r, 1);
	if (!e->has_reply && outcome != RP_QUEUE_REPLAYED)
		TRACE(s, e->id, 1, .step = "dead-lettering", .why = s->policy->dead_letter);
	/*
	 * In this state, dispatcher_start_calls() notifies the other queue, whose answer removes
	 * the message.
	 */
	entry_set_state(e, ENTRY_DISCARDING);
}

/* Makes space in a full queue. Parked messages go first, because no consumer gets those. */
uint64_t backlog_drop_oldest(struct state *s, bool needs_memory)
{
	uint64_t id = oldest_ready(s);
	struct log_ref r;
	uint64_t bytes;

	if (backlog_seek_parked(s, 0, &r))
		id = log_id(&r);
	else
		id = oldest_delayed(s, id);
	if (id == UINT64_MAX || !log_find(&s->backlog.log, id, &r))
		return 0;
	bytes = log_size(&r, 1) + sizeof(struct log_desc);
	if (log_desc(&r)->is_task) {
		/* The outcome keeps the task's input, so only the backlog shrinks. */
		if (needs_memory)
			return 0;
		bytes = 1;
	}
	backlog_discard(s, &r, RP_QUEUE_OVERFLOWED);
	return bytes;
}

/*
 * Discards a message if its TTL has passed, and returns true. Otherwise the expiry stops at this
 * message, and continues in a later step.
 */
static bool expire_message(struct state *s, const struct log_ref *r)
{
	uint64_t at_ns = time_at_age(s->qs, log_desc(r)->born_ns, s->policy->ttl_ns);

	/* The end of a call wakes the queue. */
	if (!reservation_may_expire(s))
		return false;
	if (at_ns > s->qs->now_ns) {
		queue_wake_by(s->qs, s->queue, at_ns);
		return false;
	}
	if (!work_is_left(s->qs)) {
		queue_wake(s->qs, s->queue);
		return false;
	}
	backlog_discard(s, r, RP_QUEUE_EXPIRED);
	return true;
}

void backlog_expire(struct state *s)
{
	struct log_ref r;

	if (s->policy->ttl_ns == 0)
		return;
	/* A parked message that has kept its entry expires through the entry's timer. */
	if (s->backlog.parked > 0) {
		while (backlog_seek_parked(s, 0, &r)) {
			if (!expire_message(s, &r))
				break;
		}
	}
	while (backlog_seek_ready(s, 0, &r)) {
		if (!expire_message(s, &r))
			break;
	}
}

void backlog_count_end_of_log(struct state *s, enum rp_queue_outcome outcome)
{
	struct backlog *b = &s->backlog;

	STATE_COUNT(s, outcomes[outcome], backlog_depth(s));
	s->qs->message_count -= backlog_depth(s);
	s->qs->message_bytes -= b->log.bytes - b->kept_bytes;
	if (b->kept > 0) {
		b->kept = 0;
		b->kept_bytes = 0;
		b->kept_value_bytes = 0;
		outcome_space_update(s);
	}
	b->assigned = 0;
	reservation_set(s, 0);
}

bool backlog_fini(struct state *s, enum rp_queue_outcome outcome)
{
	struct backlog *b = &s->backlog;
	struct log *log = &b->log;

	if (s->traced)
		trace_end(s, 0, UINT64_MAX, outcome);
	while (!rp_list_empty(&b->entry_list)) {
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_ITEM);
		entry_free(rp_list_entry(b->entry_list.next, struct entry, all));
	}
	/* If log_discard() needs several calls, the later ones find an empty log here. */
	backlog_count_end_of_log(s, outcome);
	vector_free(s->memory, &b->settled);
	vector_free(s->memory, &b->delays);
	vector_free(s->memory, &b->old_delays);
	vector_free(s->memory, &b->expiries);
	rp_hmap_free(&b->jobs_by_key);
	RP_ASSERT(!b->lender);
	return log_discard(log, s->memory, &s->qs->work_left);
}
