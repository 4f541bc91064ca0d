/* SPDX-License-Identifier: Apache-2.0 */

/* The jobs of an automatic queue, which only the dispatcher has. See transient.h. */

#include <durable/replica/transient.h>
#include <queue/journal.h>

/* A handover adds no further jobs while a copy has yet to store this much. */
#define TAKE_WINDOW_BYTES (2u << 20)

/* The engine appends each job by itself. */
static bool is_transient_job(const struct state *s, struct rp_span batch)
{
	struct rp_message message;
	struct rp_fields fields;

	/* During a handover, new jobs must not outrun transient_take(). */
	if (!state_has_transient_jobs(s) || s->phase != PHASE_SERVING)
		return false;
	message = rp_message_read(batch.data);
	if (!(message.flags & RP_MESSAGE_JOB) || !rp_fields_read(&fields, &message))
		return false;
	return job_has_requester(&message, &fields);
}

bool transient_append(struct durable_queue *dq, struct rp_span batch)
{
	struct state *s = dq->leader->state;
	bool is_transient = is_transient_job(s, batch);

	log_set_adds_transient(&s->backlog.log, s->memory, is_transient);
	if (is_transient)
		dq->copy->transient_bytes += batch.length;
	return is_transient;
}

void transient_adopt(struct durable_queue *dq)
{
	struct log *log = dq->copy->logs[SPACE_MESSAGES];

	log_set_adds_transient(log, memory_of(dq), true);
	for (uint32_t i = 0; i < log->count; i++)
		log->segments[i]->is_transient = true;
	dq->copy->transient_bytes = log->bytes;
}

/* Makes a transient segment an ordinary one, which the next checkpoint stores. */
static void make_ordinary(struct copy *copy, struct segment *segment)
{
	segment->is_transient = false;
	copy->transient_bytes -= segment->live_bytes;
	blocks_on_insert(copy, SPACE_MESSAGES, segment->first_id, segment->live_bytes);
}

/*
 * Adds the jobs of a transient segment to `out`. Returns false while their checksum is incomplete.
 */
static bool take_segment(struct copy *copy, struct segment *segment, struct change_list *out)
{
	uint64_t id = segment->first_id;

	if (copy_read(copy, SPACE_MESSAGES, &id, segment_end_id(segment), out) != 0)
		return false;
	make_ordinary(copy, segment);
	return true;
}

bool transient_take(struct durable_queue *dq, struct change_list *out)
{
	struct leader *leader = dq->leader;
	struct log *log = dq->copy->logs[SPACE_MESSAGES];
	struct log_ref ref;

	work_allow(dq->d->qs);
	while (dq->copy->transient_bytes > 0 && log_seek(log, leader->transient_id, &ref)) {
		/* The commit of the earlier jobs wakes the queue. */
		if (leader->uncommitted_bytes + changes_size(out) >= TAKE_WINDOW_BYTES)
			return false;
		if (!work_is_left(dq->d->qs)) {
			wake_now(dq);
			return false;
		}
		work_spend(dq->d->qs, RP_COST_STEP);
		if (ref.segment->is_transient && !take_segment(dq->copy, ref.segment, out))
			return false;
		leader->transient_id = segment_end_id(ref.segment);
	}
	RP_ASSERT(dq->copy->transient_bytes == 0);
	return true;
}

void transient_end(struct durable_queue *dq)
{
	struct log *log = dq->copy->logs[SPACE_MESSAGES];

	log_set_adds_transient(log, memory_of(dq), false);
	/* Jobs are short-lived, so they lie near the end of the log. */
	for (uint32_t i = log->count; i > 0 && dq->copy->transient_bytes > 0; i--) {
		if (log->segments[i - 1]->is_transient)
			make_ordinary(dq->copy, log->segments[i - 1]);
	}
}
