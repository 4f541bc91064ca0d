/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Publishes the messages of a state that can no longer be served to the queue's present dispatcher.
 * See merge_priv.h.
 */

#include <base/util/log.h>
#include <queue/dispatch/common.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/fast.h>
#include <queue/dispatch/job.h>
#include <queue/redelivery/requeue.h>
#include <queue/relay/ownership.h>
#include <queue/relay/publisher.h>
#include <queue/relay/removal.h>
#include <queue/transfer/merge_priv.h>
#include <queue/transfer/replica.h>
#include <queue/transfer/source_priv.h>
#include <queue/transfer/stage_priv.h>
#include <queue/transfer/transfer.h>
#include <queue/transfer/transfer_priv.h>

/* Fails the jobs of a merging state, and resumes the calls of the messages that are leaving. */
static void merge_end_jobs(struct state *s)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &s->backlog.entry_list) {
		struct entry *e = rp_list_entry(n, struct entry, all);

		/*
		 * An open merge delays every drain, so the merge waits only briefly for a reply
		 * queue. That queue can also end the job by itself, at the real deadline.
		 */
		if (e->kind == ENTRY_JOB)
			entry_end_deadline(e);
		if (e->state == ENTRY_DISCARDING) {
			/* Entering the state again starts the call without a further delay. */
			if (!e->call)
				entry_set_state(e, ENTRY_DISCARDING);
		} else if (e->kind == ENTRY_JOB) {
			job_fail(e, entry_loss_outcome(e, RP_QUEUE_WORKER_LOST));
		}
	}
}

void merge_start(struct rp_queues *qs, struct transfer *t)
{
	struct state *s = t->state;

	transfer_set_stage(t, TRANSFER_MERGING);
	/* The first command is as large as possible. on_merged() adapts the size. */
	t->merge_count = UINT32_MAX;
	t->progress_ns = qs->now_ns;
	state_set_phase(s, PHASE_MERGING);
	replica_rewind(s);
	source_redirect_consumers(s, /* all= */ true);
	consumers_close_all(s, FAILURE_LEFT);
	/* The reply streams must go now, however many allowances of work that takes. */
	for (bool is_done = replies_free(s); !is_done; is_done = replies_free(s))
		work_allow(qs);
	merge_end_jobs(s);
	queue_wake(qs, t->queue);
}

/*
 * Receives the result of a transfer's open merge command, which has either messages or keys of the
 * deduplication window. What the winner has accepted is done. After a refusal, the merge pauses and
 * then tries again. The size of the next command doubles or halves accordingly.
 */
static void on_merged(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	struct transfer *t =
		RP_CONTAINER_OF(rp_hmap_find(&qs->transfers, token), struct transfer, by_id);
	const struct frame_record *records = (const void *)t->merging.data;
	struct log_ref r;

	if (result->status == RP_Q_OK) {
		if (t->merging_count == 0)
			t->merged_key = t->merging_key;
		for (uint32_t i = 0; i < t->merging_count; i++) {
			if (log_find(&t->state->backlog.log, records[i].id, &r))
				backlog_remove(t->state, &r, RP_QUEUE_MERGED);
		}
		t->merge_count = 2 * t->merging_count;
		t->progress_ns = qs->now_ns;
		transfer_note_progress(qs, qs->now_ns);
	} else {
		/* A winner that is nearly full may still have space for fewer messages. */
		t->merge_count = t->merging_count / 2;
		t->progress_ns = qs->now_ns + RETRY_NS;
	}
	t->is_merge_open = false;
	queue_wake(qs, q);
}

/* Receives the result of the empty command that opens a merge. */
static void on_merge_opened(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	struct transfer *t =
		RP_CONTAINER_OF(rp_hmap_find(&qs->transfers, token), struct transfer, by_id);

	t->has_heard_winner = result->status == RP_Q_OK;
	if (!t->has_heard_winner)
		t->progress_ns = qs->now_ns + RETRY_NS;
	t->is_merge_open = false;
	queue_wake(qs, q);
}

static void submit_merge(
	struct rp_queues *qs, struct transfer *t, enum rp_queue_command type, struct rp_span head)
{
	const struct rp_span rest = {t->merging.data, t->merging.length};
	uint8_t *body = publisher_submit(
		qs, t->queue, type, (uint32_t)(head.length + rest.length), 0, on_merged, t->to.id);

	body = rp_span_write(body, head);
	rp_span_write(body, rest);
	t->is_merge_open = true;
}

/* Sends an empty command, whose result follows the removals that this node has missed. */
static void merge_open(struct rp_queues *qs, struct transfer *t)
{
	publisher_submit(qs, t->queue, RP_QUEUE_MERGE_KEYS, 0, 0, on_merge_opened, t->to.id);
	t->is_merge_open = true;
}

/* Returns true for a message or an outcome that a merge passes to the winner. */
static bool is_merged(const struct log_ref *r)
{
	return message_is_stored(r) || log_desc(r)->state == DESC_KEPT;
}

/*
 * Drops the messages from before a removal of the queue. The winner cannot recognize all of them,
 * because their ages omit the time in transit. Returns false if the work budget has run out.
 */
static bool merge_drop_removed(struct rp_queues *qs, struct state *s)
{
	uint64_t removal_ns = removal_age_ns(qs, queue_name(s->queue));
	uint64_t next_id = 0;
	struct log_ref r;

	if (removal_ns == RP_NEVER)
		return true;
	work_allow(qs);
	while (log_seek(&s->backlog.log, next_id, &r)) {
		if (qs->now_ns - log_desc(&r)->born_ns <= removal_ns)
			break;
		next_id = log_id(&r) + 1;
		if (!is_merged(&r))
			continue;
		if (!work_is_left(qs))
			return false;
		if (log_desc(&r)->is_task)
			backlog_forget_task(s, &r, RP_QUEUE_PURGED);
		else
			backlog_remove(s, &r, RP_QUEUE_PURGED);
		work_spend(qs, RP_COST_STEP);
	}
	return true;
}

/* The keys follow the messages, so that a key never confirms a message that the winner lacks. */
static void merge_keys(struct rp_queues *qs, struct transfer *t)
{
	t->merging.length = 0;
	t->merging_count = 0;
	t->merging_key = dedup_encode(t->state, t->merged_key, &t->merging);
	submit_merge(qs, t, RP_QUEUE_MERGE_KEYS, (struct rp_span){0});
}

static void merge_messages(struct rp_queues *qs, struct transfer *t)
{
	struct rp_queue_merge merge = {0};
	uint64_t from_id = 0;

	merge.count = replica_encode(
		t->state, &from_id, RP_MAX(t->merge_count, 1u), is_merged, &t->merging);
	t->merging_count = merge.count;
	submit_merge(qs, t, RP_QUEUE_MERGE, RP_COMMAND_SPAN(merge));
}

void merge_step(struct rp_queues *qs, struct transfer *t)
{
	struct state *s = t->state;

	dispatcher_start_calls(s);
	/*
	 * Only one merge command is open at a time, so that a refusal cannot reorder the messages.
	 */
	if (t->is_merge_open)
		return;
	if (!merge_drop_removed(qs, s)) {
		queue_wake(qs, t->queue);
		return;
	}
	if (s->backlog.log.live == 0 && t->merged_key == s->dedup.newest) {
		/* All messages have left, and the winner has all keys. */
		transfer_set_stage(t, TRANSFER_ENDED);
		queue_wake(qs, t->queue);
	} else if (qs->now_ns < t->progress_ns) {
		/* The merge pauses after a refusal. */
		queue_wake_by(qs, t->queue, t->progress_ns);
	} else if (!t->has_heard_winner) {
		merge_open(qs, t);
	} else if (s->backlog.log.live == 0) {
		merge_keys(qs, t);
	} else if (s->backlog.log.live > s->backlog.entries[ENTRY_DISCARDING]) {
		/*
		 * The messages that are being discarded are not merged, but leave by their calls.
		 */
		merge_messages(qs, t);
	}
}

/*
 * Claims a higher epoch if the winner stays unreachable. The winner may have crashed, and its
 * record would otherwise hide the remaining dispatchers from each other for ever.
 */
static void outbid_later(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	uint32_t epoch = epoch_after(qs, q->epoch);

	if (!r->outbid_ns)
		r->outbid_ns = qs->now_ns + qs->config.dead_after_ns;
	if (qs->now_ns < r->outbid_ns)
		queue_wake_by(qs, q, r->outbid_ns);
	else if (epoch)
		ownership_take(qs, q, epoch, q->pinned);
}

void transfer_give_up(struct rp_queues *qs, struct queue *q)
{
	struct transfer *t = copying_transfer(q);

	if (t)
		transfer_abort(qs, t, 0);
	t = transfer_new(qs, dispatcher_state(qs, q));
	source_retire(qs, q);
	merge_start(qs, t);
}

void merge_yield_to_winner(struct rp_queues *qs, struct queue *q)
{
	struct state *s = queue_state(q);

	/* Without a state, there is nothing to merge. */
	if (!s) {
		ownership_yield(qs, q);
		return;
	}
	/* A dispatcher yields only when its messages can be sent to the winner. */
	if (!queue_reaches(qs, q, q->owner)) {
		outbid_later(qs, q);
		return;
	}
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"queue %.*s: another node is the dispatcher at epoch %u; merging %u messages into it",
		(int)q->name_bytes, q->name, q->epoch, backlog_depth(s));
	COUNT(qs, q, ownership_lost, 1);
	transfer_give_up(qs, q);
}
