/* SPDX-License-Identifier: Apache-2.0 */

/* The memory and the lists of runs, and the storage of response chunks. See run.h. */

#include <base/util/assert.h>
#include <queue/consumer/run.h>
#include <queue/journal.h>
#include <queue/state.h>

/* The most written runs that a new run displaces. */
#define DISPLACED_RUNS_MAX 8

/* Allocates a run without a consumer. The caller fills the data. */
static struct run *run_alloc(
	struct state *s, enum run_kind kind, uint64_t first_id, uint32_t count, size_t data_bytes)
{
	struct run *run = memory_alloc(s->client_memory, sizeof(*run) + data_bytes);

	*run = (struct run){
		.first_id = first_id,
		.since_ns = s->qs->now_ns,
		.count = count,
		.unacked = count,
		.kind = (uint8_t)kind,
		.data_bytes = (uint32_t)data_bytes,
	};
	rp_list_init(&run->replay);
	return run;
}

/* Frees a run that is on no list. */
static void run_memory_free(struct memory *memory, struct run *run)
{
	size_t stored_bytes = run->data_bytes;

	/* `data_bytes` includes a shared batch, but the run stores only the reference. */
	if (__builtin_expect(run->is_shared, 0)) {
		const struct shared_batch *shared = shared_batch_of(run);

		memory_unshare(memory, shared->buffer);
		stored_bytes = (size_t)((const uint8_t *)(shared + 1) - run->data);
	}
	memory_free(memory, run, sizeof(*run) + stored_bytes);
}

void run_append(struct consumer *c, struct run *run)
{
	/* The runs of the fast path's events have to come first. */
	RP_ASSERT(c->owner->fast_events == 0);
	run->consumer = c;
	run->first_event = c->next_event;
	rp_list_push_back(&c->runs, &run->link);
	c->next_event += RP_QUEUE_EVENT_STRIDE * run->count;
	if (!run_has_messages(run))
		rp_list_push_back(&c->unwritten, &run->replay);
}

void run_append_sent(struct consumer *c, struct run *run, uint64_t first_event)
{
	uint64_t next_event = c->next_event;

	c->next_event = first_event;
	run_append(c, run);
	c->next_event = next_event;
}

void run_fill(struct run *run, uint32_t count)
{
	run->count = count;
	run->unacked = count;
	run->consumer->next_event += RP_QUEUE_EVENT_STRIDE * count;
}

struct run *run_new(struct consumer *c, enum run_kind kind, uint64_t first_id, uint32_t count,
	struct rp_span data)
{
	struct run *run = run_alloc(c->owner, kind, first_id, count, data.length);

	rp_span_write(run->data, data);
	run_append(c, run);
	return run;
}

struct run *run_new_notice(
	struct consumer *c, enum rp_notice_kind kind, uint64_t id, struct rp_span key)
{
	struct run *run = run_new(c, RUN_NOTICE, id, 1, key);

	run->notice_kind = (uint8_t)kind;
	return run;
}

struct run *run_next(const struct run *run)
{
	return run->link.next == &run->consumer->runs ? NULL : run_of(run->link.next);
}

void run_unlink(struct run *run)
{
	struct consumer *c = run->consumer;

	/* The cursors of a resend, a return and a search for timeouts must not be left dangling. */
	if (c->resend == run)
		c->resend = run_next(run);
	if (c->return_cursor == run)
		c->return_cursor = run_next(run);
	if (c->timeout_cursor == run)
		c->timeout_cursor = run_next(run);
	rp_list_remove(&run->link);
	rp_list_remove(&run->replay);
}

void run_free(struct run *run)
{
	struct rp_queues *qs = run->consumer->owner->qs;

	if (run->has_responded)
		run->consumer->responded--;
	run_unlink(run);
	qs->replay_bytes -= run->replay_bytes;
	run_memory_free(run->consumer->owner->client_memory, run);
}

/* ---- Runs of messages ---- */

struct entry *run_entry(const struct run *run)
{
	struct log_ref r;
	bool found = log_find(&run->consumer->owner->backlog.log, run->first_id, &r);

	RP_ASSERT(found);
	RP_ASSERT(log_desc(&r)->state == DESC_ENTRY);
	return log_desc(&r)->owner;
}

uint32_t run_deliveries(const struct run *run)
{
	return run->kind == RUN_ENTRY ? run_entry(run)->deliveries : 1;
}

bool run_seek(const struct run *run, uint64_t id, struct log_ref *r)
{
	struct log *log = &run->consumer->owner->backlog.log;
	uint64_t end_id = run->first_id + run->count;

	for (bool more = log_seek(log, id, r); more && log_id(r) < end_id;
		more = log_next(log, r)) {
		if (message_run(r) == run)
			return true;
	}
	return false;
}

void run_plan_record(struct run *run)
{
	struct state *s = run->consumer->owner;

	if (!s->journal || !rp_list_empty(&run->replay))
		return;
	run->changed_ms = (uint32_t)(s->qs->now_ns / RP_NS_PER_MS);
	rp_list_push_back(&s->backlog.unrecorded, &run->replay);
}

void run_hasten_record(struct run *run, uint64_t by_ns)
{
	run_plan_record(run);
	run->changed_ms -= by_ns / RP_NS_PER_MS;
}

/* ---- Runs of chunks ---- */

struct run *chunks_new(struct state *s, uint64_t first_id, uint32_t count,
	const struct frame_chunks *head, struct rp_span key, struct rp_span batch)
{
	struct memory *memory = s->client_memory;
	bool is_shared = batch.length >= RP_BUFFER_BYTES_MIN &&
			 rp_buffer_contains(memory->allocator->input, batch);
	size_t head_bytes = sizeof(*head) + key.length;
	size_t stored_bytes = is_shared ? sizeof(struct shared_batch) : batch.length;
	struct run *run = run_alloc(s, RUN_CHUNKS, first_id, count, head_bytes + stored_bytes);

	/* Flow control counts the whole batch, wherever the batch is stored. */
	run->data_bytes = (uint32_t)(head_bytes + batch.length);
	s->replies.unwritten_bytes += run->data_bytes;

	memcpy(run->data, head, sizeof(*head));
	rp_span_write(run->data + sizeof(*head), key);
	run->is_shared = is_shared;
	if (is_shared) {
		shared_batch_of(run)->buffer = memory_share(memory, &batch);
		shared_batch_of(run)->data = batch.data;
	} else {
		rp_span_write(run->data + head_bytes, batch);
	}
	return run;
}

struct run *chunks_restore(struct state *s, const struct frame_run *in, struct rp_span data)
{
	struct rp_span key, batch;
	const struct frame_chunks *head = chunks_read(data, &key, &batch);

	return chunks_new(s, in->first_id, in->count, head, key, batch);
}

const struct frame_chunks *run_chunks(
	const struct run *run, struct rp_span *key, struct rp_span *batch)
{
	const struct frame_chunks *head =
		chunks_read((struct rp_span){run->data, run->data_bytes}, key, batch);

	if (run->is_shared)
		batch->data = shared_batch_of(run)->data;
	return head;
}

void *chunks_send(struct state *s, uint64_t node, uint8_t type, uint64_t to, size_t *bytes,
	const struct run *run, uint32_t skip)
{
	struct rp_span key, batch;
	struct frame_chunks head = *run_chunks(run, &key, &batch);
	size_t fixed_bytes = *bytes;
	size_t batch_offset = fixed_bytes + sizeof(head) + key.length;
	uint8_t *out;

	/*
	 * The frame consists of the fixed part, the head, the job's key and the remaining chunks.
	 */
	for (uint32_t i = 0; i < skip; i++)
		rp_batch_take(&batch);
	head.number += skip;
	*bytes = sizeof(head) + key.length + batch.length;

	/* The journal holds frames back, and therefore needs a copy even of a shared batch. */
	if (run->is_shared && !s->journal) {
		out = frame_send_shared(s->qs, node, queue_hash(s->queue), type, to,
			(struct rp_span){0}, batch_offset, shared_batch_of(run)->buffer, batch);
	} else {
		out = state_send(s, node, type, to, batch_offset + batch.length);
		rp_span_write(out + batch_offset, batch);
	}
	memcpy(out + fixed_bytes, &head, sizeof(head));
	rp_span_write(out + fixed_bytes + sizeof(head), key);
	return out;
}

/* Returns true if a reply queue may keep finished reply streams until their last chunks leave. */
static bool awaits_last_chunks(const struct state *s)
{
	if (!s->queue->is_inbox)
		return false;
	/* The inbox may be remembering jobs for the requester that has gone. */
	return rp_list_empty(&s->consumers.all) || inbox_remembers_jobs(s);
}

/* Notes that chunks no longer wait for their requester, which returns credit to their job. */
static void chunks_return_credit(struct state *s, const struct run *run)
{
	struct rp_span key, batch;
	const struct frame_chunks *head = run_chunks(run, &key, &batch);
	struct reply_stream *reply;

	s->replies.unwritten_bytes -= run->data_bytes;
	/* A job that has ended needs no credit. */
	if (head->ends_job && !awaits_last_chunks(s))
		return;
	reply = reply_find(s, key, head->job_id);
	if (!reply)
		return;
	reply->unwritten_bytes -=
		RP_MIN(reply->unwritten_bytes, chunks_credit_bytes(run->data_bytes));
	/*
	 * The requester has received the job's end or has gone, so the timer lets the inbox forget
	 * the job.
	 */
	if (reply->state == REPLY_FINISHED && reply->unwritten_bytes == 0 && s->queue->is_inbox)
		queue_timer_set(s->qs, &reply->timer, s->qs->now_ns);
}

void chunks_discard(struct state *s, struct run *run)
{
	chunks_return_credit(s, run);
	STATE_COUNT(s, outputs_discarded, run->count);
	run_memory_free(s->client_memory, run);
}

void chunks_return(struct state *s, struct run *run)
{
	rp_list_init(&run->replay);
	run->consumer = NULL;
	run->since_ns = s->qs->now_ns;
	rp_list_push_back(&s->replies.returned, &run->link);
	s->replies.reroute = true;
	queue_wake(s->qs, s->queue);
}

/* ---- Written runs ---- */

/* Frees a written run. A client that resumes from before freed chunks is told of the loss. */
static void run_forget(struct run *run)
{
	struct consumer *c = run->consumer;

	if (run->kind == RUN_CHUNKS)
		/* consumer_attach() compares the client's position with this number. */
		c->lost_event = RP_MAX(c->lost_event, run_last_event(run));
	run_free(run);
}

/*
 * Forgets written runs of a consumer whose tenant is short of memory, oldest first, until the freed
 * bytes make up for `newest`. Otherwise those runs would have the tenant's next chunks refused.
 */
static void make_up_for(struct run *newest)
{
	struct consumer *c = newest->consumer;
	uint64_t freed_bytes = 0;

	for (unsigned i = 0; i < DISPLACED_RUNS_MAX; i++) {
		struct run *oldest = run_of(c->runs.next);

		if (oldest == newest || oldest->replay_bytes == 0)
			break;
		freed_bytes += oldest->replay_bytes;
		run_forget(oldest);
		if (freed_bytes > newest->replay_bytes)
			return;
	}
	run_forget(newest);
}

void run_written(struct run *run)
{
	struct state *s = run->consumer->owner;
	struct rp_queues *qs = s->qs;

	RP_ASSERT(!run_has_messages(run));
	if (run->kind == RUN_CHUNKS)
		chunks_return_credit(s, run);
	/* The requester of an inbox confirms its events itself, so they cannot be lost any more. */
	if (s->queue->is_inbox) {
		run_free(run);
		return;
	}
	/*
	 * An event that is written to a socket may still be lost, and is kept for a resume. The run
	 * moves to the shard's list, from which consumers_expire_replay() frees it by age and by
	 * size.
	 */
	run->replay_bytes = (uint32_t)sizeof(*run) + run->data_bytes;
	run->since_ns = qs->now_ns;
	qs->replay_bytes += run->replay_bytes;
	rp_list_remove(&run->replay);
	rp_list_push_back(&qs->replay, &run->replay);
	sweep_soon(qs);
	if (run->kind == RUN_CHUNKS && state_is_served(s) && !memory_is_ample(s->client_memory))
		make_up_for(run);
}

void consumers_expire_replay(struct rp_queues *qs)
{
	while (!rp_list_empty(&qs->replay)) {
		struct run *oldest = rp_list_entry(qs->replay.next, struct run, replay);
		bool fits = qs->replay_bytes <= qs->config.limits.replay_bytes;
		bool is_recent = qs->now_ns - oldest->since_ns < JOB_MEMORY_NS;

		if (fits && is_recent) {
			sweep_soon(qs);
			return;
		}
		/*
		 * A transfer may be iterating over the runs. The next loop iteration tries again.
		 */
		if (!work_is_left(qs) || oldest->consumer->owner->is_being_sent) {
			queue_timer_by(qs, &qs->sweep, qs->now_ns + 1);
			return;
		}
		work_spend(qs, RP_COST_ITEM);
		run_forget(oldest);
	}
}
