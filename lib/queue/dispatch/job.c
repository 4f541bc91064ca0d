/* SPDX-License-Identifier: Apache-2.0 */

/* Reply streams, the ends of jobs, and calls between queues. See job.h. */

#include <stdio.h>

#include <model/job_output.h>
#include <model/json.h>
#include <queue/schedule/backlog.h>
#include <queue/schedule/consumer.h>
#include <queue/dispatch/clearing.h>
#include <queue/dispatch/job.h>
#include <queue/state.h>
#include <queue/journal.h>
#include <queue/schedule/pool.h>
#include <queue/base/stats.h>
#include <queue/relay/subscriber.h>

#define CALLS_MAX 256
/* Dead letters in transit are copies, which must not use up the shard's limit on pending commands.
 */
#define LETTER_BYTES_MAX (8u << 20)
/* The reply queue fails a job by itself this long after the deadline, if the job's queue has not.
 */
#define DEADLINE_GRACE_NS (3 * RP_NS_PER_S)
#define FINISHED_MAX 65536
/* The work of ending a job without a worker, which includes the call to the job's queue. */
#define ENDING_WORK 48

/* A search for the running streams that a consumer which has closed leaves without a requester. */
struct departure {
	struct departure *next;
	bool abandons; /* The requester has left for good, so the streams need no final chunk. */
	uint16_t prefix_bytes; /* The consumer's `match` is the start of `key`. */
	uint16_t key_bytes;    /* The streams before `key` have been visited. */
	uint8_t key[RP_MESSAGE_KEY_BYTES_MAX + 1];
};

void jobs_init(struct state *s)
{
	rp_list_init(&s->replies.all);
	rp_list_init(&s->replies.unrouted);
	rp_list_init(&s->replies.returned);
	rp_list_init(&s->calls);
}

/* ---- Calls ---- */

static size_t call_bytes(const struct rp_queue_request *request)
{
	return sizeof(struct call) + request->body_bytes + request->name.length;
}

/* A check that waits for a dead node must delay neither other calls nor a transfer. */
static bool call_is_counted(const struct call *call)
{
	return call->request.type != RP_QUEUE_JOB_CHECK;
}

static struct call *call_new(struct state *s, struct rp_queue_request request)
{
	struct call *call = memory_alloc(&s->qs->memory, call_bytes(&request));

	*call = (struct call){.owner = s, .request = request};
	call->request.token = next_serial(s->qs) / (ATTACH_SERIAL_MASK + 1);
	rp_list_init(&call->due);
	rp_list_push_back(&s->calls, &call->link);
	s->call_count += call_is_counted(call);
	rp_hmap_add(&s->qs->calls, &call->by_token, call->request.token);
	return call;
}

struct call *call_about_job(struct state *s, enum rp_queue_command type, struct rp_span queue,
	struct rp_queue_job_ref ref, struct rp_span key, struct rp_span reason)
{
	struct call *call = call_new(
		s, (struct rp_queue_request){.type = type,
			   .name = queue,
			   .hash = rp_queue_hash(queue.data, queue.length),
			   .body_bytes = (uint32_t)(sizeof(ref) + key.length + reason.length)});

	ref.key_bytes = (uint8_t)key.length;
	memcpy(call->body, &ref, sizeof(ref));
	call->request.name.data = call->body + call->request.body_bytes;
	rp_span_write(rp_span_write(rp_span_write(call->body + sizeof(ref), key), reason), queue);
	rp_list_push_back(&s->qs->calls_due, &call->due);
	return call;
}

void call_orphan(struct call *call)
{
	call->owner->call_count -= call_is_counted(call);
	call->owner->dead_letter_bytes -= call->dead_letter_bytes;
	call->owner = NULL;
	rp_list_unlink(&call->link);
}

void call_free(struct rp_queues *qs, struct call *call)
{
	if (call->owner)
		call_orphan(call);
	rp_list_remove(&call->due);
	rp_hmap_remove(&qs->calls, &call->by_token);
	memory_free(&qs->memory, call, call_bytes(&call->request));
}

/* ---- Reply streams ---- */

static struct rp_span reply_queue(const struct reply_stream *t)
{
	return (struct rp_span){t->text + t->key_bytes, t->queue_bytes};
}

/* Among the streams with one key, the newest comes first. Only that stream can be live. */
static bool reply_before(const struct tree_node *n, const void *key)
{
	struct rp_span a = reply_key(RP_CONTAINER_OF(n, struct reply_stream, running));
	const struct rp_span *b = key;
	int order;

	/* Random keys mostly differ in their first byte. */
	if (b->length > 0 && a.data[0] != b->data[0])
		return a.data[0] < b->data[0];
	order = memcmp(a.data, b->data, RP_MIN(a.length, b->length));
	return order ? order < 0 : a.length < b->length;
}

static void reply_unlist(struct reply_stream *t)
{
	if (t->state == REPLY_FINISHED)
		rp_list_remove(&t->finished);
	else
		tree_remove(&t->owner->replies.running, &t->running);
}

static void reply_free(struct reply_stream *t)
{
	struct state *s = t->owner;

	s->qs->finished_count -= t->state == REPLY_FINISHED;
	reply_unlist(t);
	rp_list_remove(&t->link);
	if (!t->superseded)
		rp_hmap_remove(&s->replies.by_key, &t->by_key);
	if (s->replies.by_key.count == 0 && (!s->queue->is_inbox || s->replies.by_key.bits > 8))
		rp_hmap_free(&s->replies.by_key);
	queue_timer_set(s->qs, &t->timer, RP_NEVER);
	memory_free(&s->qs->memory, t, sizeof(*t) + t->key_bytes + t->queue_bytes);
}

struct reply_stream *reply_new(struct state *s, uint64_t job_id, struct rp_span key,
	struct rp_span queue, uint64_t left_ns)
{
	struct reply_stream *old = reply_find(s, key, s->queue->is_inbox ? job_id : 0);
	struct reply_stream *t =
		memory_alloc(&s->qs->memory, sizeof(*t) + key.length + queue.length);

	if (old) {
		old->superseded = true;
		rp_hmap_remove(&s->replies.by_key, &old->by_key);
	}
	*t = (struct reply_stream){.owner = s,
		.job_id = job_id,
		.until_ns = s->qs->now_ns + left_ns,
		.key_bytes = (uint8_t)key.length,
		.queue_bytes = (uint8_t)queue.length};
	rp_span_write(rp_span_write(t->text, key), queue);
	tree_insert(&s->replies.running, &t->running, reply_before, &key);
	queue_timer_init(&t->timer, TIMER_REPLY);
	rp_list_push_back(&s->replies.all, &t->link);
	rp_hmap_add(&s->replies.by_key, &t->by_key, reply_hash(s, key, job_id));
	reply_set_state(t, REPLY_OPEN);
	return t;
}

void reply_set_state(struct reply_stream *t, enum reply_state state)
{
	struct rp_queues *qs = t->owner->qs;

	if (state == REPLY_FINISHED) {
		reply_unlist(t);
		queue_timer_set(qs, &t->timer, RP_NEVER);
		t->until_ns = qs->now_ns + JOB_MEMORY_NS;
		rp_list_push_back(&qs->finished, &t->finished);
		qs->finished_count++;
		queue_timer_by(qs, &qs->sweep,
			qs->now_ns + (qs->finished_count > 2 * FINISHED_MAX ? 0 : RP_NS_PER_S));
	} else {
		queue_timer_set(qs, &t->timer,
			state == REPLY_SETTLING ? qs->now_ns : t->until_ns + DEADLINE_GRACE_NS);
	}
	t->state = state;
}

void replies_expire(struct rp_queues *qs)
{
	while (!rp_list_empty(&qs->finished)) {
		struct reply_stream *t =
			rp_list_entry(qs->finished.next, struct reply_stream, finished);

		if (qs->finished_count <= FINISHED_MAX && t->until_ns > qs->now_ns) {
			sweep_soon(qs);
			return;
		}
		if (!work_is_left(qs) || t->owner->is_being_sent) {
			queue_timer_by(qs, &qs->sweep, qs->now_ns + 1);
			return;
		}
		work_spend(qs, 2);
		queue_wake(qs, t->owner->queue);
		reply_free(t);
	}
}

/* Tells the job's queue to settle the job. A repeated call lacks `code`, which is only counted. */
static RP_NOINLINE void reply_settle_with(struct reply_stream *t, struct rp_span code)
{
	struct state *s = t->owner;
	struct rp_queue_job_ref ref = {.job_id = t->job_id, .outcome = t->outcome};

	if (t->opened_ns && t->first_chunk_ns)
		ref.ttl_us = (t->first_chunk_ns - t->opened_ns) / RP_NS_PER_US + 1;
	t->state = REPLY_SETTLING;
	queue_timer_set(s->qs, &t->timer,
		s->phase == PHASE_SERVING ? RP_NEVER : s->qs->now_ns + CALL_RETRY_NS);
	if (s->phase == PHASE_SERVING)
		call_about_job(s, RP_QUEUE_JOB_SETTLE, reply_queue(t), ref, reply_key(t), code)
			->reply = t;
}

static void reply_settle(struct reply_stream *t)
{
	reply_settle_with(t, (struct rp_span){0});
}

/*
 * An inbox refuses every late chunk anyway. The inbox remembers a job only while the requester may
 * resend the submission, which is until the requester confirms the final chunk.
 */
static void reply_finish(struct reply_stream *t)
{
	const struct state *s = t->owner;

	if (s->queue->is_inbox && (!inbox_remembers_jobs(s) || t->unwritten_bytes == 0))
		reply_free(t);
	else
		reply_set_state(t, REPLY_FINISHED);
}

static bool stream_is_live(const struct reply_stream *t)
{
	return t && t->state <= REPLY_STREAMING;
}

static bool is_throttled(const struct reply_stream *t)
{
	return stream_is_live(t) && (t->paused || t->unwritten_bytes > RP_CHUNK_CREDIT_BYTES);
}

/* ---- Chunks ---- */

/* Stores chunks of a stream in a new run, which is on no list. */
static RP_NOINLINE struct run *chunks_store(
	struct reply_stream *t, const struct rp_queue_delivery *d)
{
	struct run *run = chunks_new(t->owner, d->first_id, d->count,
		&(struct frame_chunks){t->job_id, d->number, t->key_bytes, d->ends_job}, d->job_key,
		d->batch);

	t->unwritten_bytes += run->data_bytes;
	return run;
}

/* Returns the consumer that may be given the chunks of the job with a key now, or NULL. */
static struct consumer *requester_of(struct state *s, struct rp_span key)
{
	struct consumer *c;

	if (s->queue->is_inbox)
		return inbox_requester(s);
	c = pools_find_requester(s, key);
	return c && c->state != CONSUMER_DETACHED ? c : NULL;
}

/*
 * Passes the next chunks of a stream to their requester, and stores the chunks unless the requester
 * confirms the chunks at once. While older chunks are being routed, the new chunks wait, which
 * keeps the order.
 */
static void add_chunks(struct reply_stream *t, struct rp_span batch, uint32_t count, bool ends_job)
{
	struct state *s = t->owner;
	bool in_turn = replies_are_routing(s) || !rp_list_empty(&s->consumers.leaving);
	struct consumer *c = in_turn ? NULL : requester_of(s, reply_key(t));
	struct rp_queue_delivery d = {.first_id = s->queue->next_id,
		.count = count,
		.deliveries = 1,
		.batch = batch,
		.number = t->chunk_count,
		.job_id = t->job_id,
		.job_key = reply_key(t),
		.ends_job = ends_job};
	int rc;

	if (rp_buffer_contains(s->qs->memory.input, batch))
		d.buffer = s->qs->memory.input;
	s->queue->next_id += count;
	if (!c) {
		rp_list_push_back(&s->replies.unrouted, &chunks_store(t, &d)->link);
		s->replies.reroute |= in_turn && !s->replies.routing;
		queue_wake(s->qs, s->queue);
	} else if ((rc = consumer_pass_chunks(c, &d)) != RP_QUEUE_WRITTEN) {
		consumer_add_chunks(c, chunks_store(t, &d), rc == 0);
	}
}

static RP_NOINLINE void add_chunk(struct reply_stream *t, const struct rp_message *m)
{
	struct memory *memory = &t->owner->qs->memory;
	size_t bytes = rp_message_size(m);
	uint8_t *batch = memory_alloc(memory, bytes);

	rp_message_write(batch, m);
	add_chunks(t, (struct rp_span){batch, bytes}, 1, m->flags & RP_MESSAGE_FINAL);
	memory_free(memory, batch, bytes);
}

/* Adds the final chunk of a job that has ended without the worker's final chunk. `why` may be
 * empty. */
static RP_NOINLINE void add_ending(
	struct reply_stream *t, enum rp_queue_outcome outcome, struct rp_span why)
{
	const char *code = rp_process_code_name(outcome_code(outcome));
	char text[2 * RP_QUEUE_REASON_BYTES_MAX];
	struct rp_message m = {.flags = RP_MESSAGE_FINAL | RP_MESSAGE_RAW};

	if (outcome != RP_QUEUE_COMPLETED) {
		snprintf(text, sizeof(text), "%s%s%.*s",
			rp_process_code_text(outcome_code(outcome)), why.length > 0 ? ": " : "",
			(int)RP_MIN(why.length, RP_QUEUE_REASON_BYTES_MAX),
			why.length > 0 ? (const char *)why.data : "");
		m.flags |= RP_MESSAGE_FAILED;
		m.key = (struct rp_span){(const uint8_t *)code, strlen(code)};
		m.value = (struct rp_span){(const uint8_t *)text, strlen(text)};
	}
	add_chunk(t, &m);
	work_spend(t->owner->qs, ENDING_WORK);
	t->outcome = outcome;
}

static RP_NOINLINE void reply_fail(struct reply_stream *t, enum rp_queue_outcome outcome)
{
	add_ending(t, outcome, (struct rp_span){0});
	reply_settle(t);
}

/*
 * Only the end of a job frees the job's memory. A full node therefore still takes chunks for a
 * reply queue whose earlier chunks have all been written.
 */
static bool chunks_fit(const struct state *s, size_t bytes)
{
	const struct memory *m = &s->qs->memory;
	uint64_t limit_bytes = __atomic_load_n(&m->budget->limit_bytes, __ATOMIC_RELAXED);

	return memory_fits(m, bytes, s->replies.unwritten_bytes <= limit_bytes / RESERVE_SHARE) ||
	       (s->replies.unwritten_bytes == 0 && !memory_is_overdrawn(m));
}

enum rp_qstatus reply_admit(struct reply_stream *t, size_t body_bytes_max, size_t bytes)
{
	struct state *s = t->owner;
	enum rp_qstatus status = RP_Q_OK;

	if (!stream_is_live(t)) {
		status = RP_Q_NOT_LIVE;
	} else if (body_bytes_max > s->qs->config.limits.value_bytes_max ||
		   (t->max_bytes && body_bytes_max > t->max_bytes)) {
		reply_fail(t, RP_QUEUE_TOO_LARGE);
		status = RP_Q_TOO_LARGE;
	} else if (!chunks_fit(s, bytes)) {
		return RP_Q_QUEUE_BUFFERS;
	}
	STATE_COUNT(s, outputs_refused, status != RP_Q_OK);
	return status;
}

/* Returns the code in the last chunk of a batch that fails its job. */
static RP_COLD struct rp_span failure_code(struct rp_span batch)
{
	struct rp_message last = {0};

	while (batch.length > 0)
		last = rp_batch_take(&batch);
	return last.key;
}

/*
 * Notes that `count` chunks of the worker have been added. Returns true if the worker must wait.
 * `code` is the worker's code if the last chunk fails the job.
 */
static bool reply_advance(
	struct reply_stream *t, uint32_t count, uint8_t last_flags, struct rp_span code)
{
	/* An immediate failure is no response, and must not improve the time to the first chunk. */
	if (t->state == REPLY_OPEN && !(count == 1 && (last_flags & RP_MESSAGE_FAILED)))
		t->first_chunk_ns = t->owner->qs->now_ns;
	t->chunk_count += count;
	t->progressed = true;
	t->state = REPLY_STREAMING;
	if (last_flags & RP_MESSAGE_FINAL) {
		t->outcome = last_flags & RP_MESSAGE_FAILED ? RP_QUEUE_FAILED : RP_QUEUE_COMPLETED;
		reply_settle_with(t, code);
	}
	STATE_COUNT(t->owner, outputs, count);
	STATE_COUNT(t->owner, outputs_throttled, is_throttled(t));
	return is_throttled(t);
}

bool reply_add_message(struct reply_stream *t, const struct rp_message *m)
{
	const struct rp_message chunk = {.value = m->value, .flags = m->flags & RP_MESSAGE_FINAL};
	uint8_t text[UINT8_MAX];
	struct rp_span code = {text, 0};
	struct rp_output output = {0};

	/* An earlier message of the same batch may have ended the job. */
	if (!stream_is_live(t)) {
		STATE_COUNT(t->owner, outputs_refused, 1);
		return false;
	}
	add_chunk(t, &chunk);
	/* A worker that answers on the reply queue reports a failure only in the chunk's text. */
	if (chunk.flags && chunk.value.length <= 2 * RP_CHUNK_REASON_BYTES_MAX)
		rp_output_read(&output, chunk.value);
	if (output.failed && rp_json_is(output.code, '"'))
		code.length = rp_json_string_read(text, sizeof(text), output.code);
	return reply_advance(t, 1, chunk.flags | (output.failed ? RP_MESSAGE_FAILED : 0), code);
}

/* Adds the chunks of a valid command that the stream lacks. */
static enum rp_qstatus add_numbered(struct reply_stream *t, const struct rp_queue_respond *in,
	struct rp_span batch, const struct rp_batch_summary *summary, struct frame_result *result)
{
	uint32_t number = in->number == RP_CHUNK_NEXT ? t->chunk_count : in->number;
	bool has_gap = number > t->chunk_count;
	uint32_t skip = has_gap ? in->count : RP_MIN(in->count, t->chunk_count - number);
	struct rp_span code = {0};
	enum rp_qstatus status;

	/* A worker can always fail a job, whichever chunks have arrived. */
	if (skip == in->count && (summary->flags & RP_MESSAGE_FAILED) && stream_is_live(t)) {
		skip--;
	} else if (has_gap || in->count == 0) {
		result->count = t->chunk_count;
		STATE_COUNT(t->owner, outputs_refused, in->count > 0);
		return !stream_is_live(t) ? RP_Q_NOT_LIVE : in->count > 0 ? RP_Q_GAP : RP_Q_OK;
	}
	STATE_COUNT(t->owner, outputs_repeated, skip);
	if (skip == in->count) {
		result->flags = is_throttled(t) ? FRAME_RESULT_THROTTLED : 0;
		return RP_Q_OK;
	}
	for (uint32_t i = 0; i < skip; i++)
		rp_batch_take(&batch);
	if ((status = reply_admit(t, summary->value_bytes_max, batch.length)) != RP_Q_OK)
		return status;
	add_chunks(t, batch, in->count - skip, summary->flags & RP_MESSAGE_FINAL);
	if (summary->flags & RP_MESSAGE_FAILED)
		code = failure_code(batch);
	result->flags = reply_advance(t, in->count - skip, summary->flags, code)
				? FRAME_RESULT_THROTTLED
				: 0;
	return RP_Q_OK;
}

static void respond(struct state *s, struct reply_stream *t, const struct rp_queue_respond *in,
	struct rp_span batch, struct frame_result *result)
{
	struct rp_batch_summary summary;

	if (in->count > RP_CHUNKS_MAX || !rp_chunks_check(batch, in->count, &summary)) {
		result->status = RP_Q_INVALID;
	} else if (t && !(in->attempt && in->attempt <= t->fenced_attempt)) {
		result->status = (uint8_t)add_numbered(t, in, batch, &summary, result);
	} else {
		STATE_COUNT(s, outputs_refused, 1);
		result->status = RP_Q_NOT_LIVE;
	}
}

/* Takes the start of RP_QUEUE_RESPOND from `body`, and finds the stream. Returns NULL if invalid.
 */
static const struct rp_queue_respond *respond_read(
	const struct state *s, struct rp_span *body, struct reply_stream **t)
{
	const struct rp_queue_respond *in = span_take(body, sizeof(*in));
	const uint8_t *key = in ? span_take(body, in->key_bytes) : NULL;

	if (!key)
		return NULL;
	*t = reply_find(s, (struct rp_span){key, in->key_bytes}, in->job_id);
	return in;
}

RP_NOINLINE void reply_respond(struct state *s, struct rp_span body, struct frame_result *result)
{
	struct reply_stream *t;
	const struct rp_queue_respond *in = respond_read(s, &body, &t);

	if (in)
		respond(s, t, in, body, result);
	else
		result->status = RP_Q_INVALID;
}

bool reply_respond_at_once(
	struct state *s, struct rp_span head, struct rp_span batch, struct frame_result *result)
{
	size_t bytes = head.length + batch.length;
	struct reply_stream *t;
	const struct rp_queue_respond *in = respond_read(s, &head, &t);

	if (!in || head.length > 0 ||
		(t && (t->paused || t->unwritten_bytes + bytes > RP_CHUNK_CREDIT_BYTES)))
		return false;
	respond(s, t, in, batch, result);
	return true;
}

/* Finds consumers for the chunks that have none, within the work budget. */
static void route_waiting(struct state *s)
{
	struct reply_streams *streams = &s->replies;

	if (streams->reroute) {
		streams->reroute = false;
		rp_list_splice_back(&streams->returned, &streams->unrouted);
		rp_list_splice_back(&streams->unrouted, &streams->returned);
		streams->routing = streams->unrouted.next;
	}
	for (; streams->routing && streams->routing != &streams->unrouted; work_spend(s->qs, 2)) {
		struct run *run = rp_list_entry(streams->routing, struct run, link);
		struct rp_span key, batch;
		struct consumer *c;

		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		streams->routing = run->link.next;
		run_chunks(run, &key, &batch);
		if ((c = requester_of(s, key))) {
			rp_list_remove(&run->link);
			consumer_add_chunks(c, run, false);
		}
	}
	streams->routing = NULL;
}

RP_COLD void replies_expire_chunks(struct state *s)
{
	while (!rp_list_empty(&s->replies.unrouted) && !replies_are_routing(s) &&
		work_is_left(s->qs)) {
		struct run *run = rp_list_entry(s->replies.unrouted.next, struct run, link);
		struct rp_span key, batch;
		uint64_t job_id = run_chunks(run, &key, &batch)->job_id;
		struct reply_stream *t;

		if (s->qs->now_ns - run->since_ns < JOB_MEMORY_NS)
			return;
		/* A job that has lost a chunk must not succeed. */
		if (stream_is_live(t = reply_find(s, key, job_id)))
			reply_fail(t, RP_QUEUE_CANCELLED);
		rp_list_remove(&run->link);
		chunks_discard(s, run);
		work_spend(s->qs, 1);
	}
}

/* ---- The end of a stream ---- */

void reply_on_timer(struct reply_stream *t)
{
	if (stream_is_live(t))
		reply_fail(t, RP_QUEUE_DEADLINE);
	else if (t->state == REPLY_FINISHED)
		reply_free(t);
	else
		reply_settle(t);
}

static void on_settle_done(struct reply_stream *t, enum rp_qstatus status)
{
	struct rp_queues *qs = t->owner->qs;

	/* After the deadline, the job has left the queue anyway. */
	if (status == RP_Q_OK || status == RP_Q_NOT_FOUND || qs->now_ns > t->until_ns)
		reply_finish(t);
	else
		queue_timer_set(qs, &t->timer, qs->now_ns + CALL_RETRY_NS);
}

bool replies_are_running(const struct state *s)
{
	return s->replies.running || s->replies.unwritten_bytes > 0;
}

static void departure_free(struct state *s)
{
	struct departure *d = s->replies.departures;

	s->replies.departures = d->next;
	memory_free(&s->qs->memory, d, sizeof(*d));
}

bool replies_free(struct state *s)
{
	struct reply_streams *streams = &s->replies;
	struct rp_list *n, *next;

	while (streams->departures)
		departure_free(s);
	rp_list_foreach_safe (n, next, &s->calls) {
		if (rp_list_entry(n, struct call, link)->reply)
			call_orphan(rp_list_entry(n, struct call, link));
	}
	streams->routing = NULL;
	while (!rp_list_empty(&streams->all) && work_take(s->qs, 3))
		reply_free(rp_list_entry(streams->all.next, struct reply_stream, link));
	rp_list_splice_back(&streams->unrouted, &streams->returned);
	while (!rp_list_empty(&streams->unrouted) && work_take(s->qs, 3))
		chunks_discard(
			s, rp_list_entry(rp_list_pop_front(&streams->unrouted), struct run, link));
	if (!rp_list_empty(&streams->all) || !rp_list_empty(&streams->unrouted))
		return false;
	rp_hmap_free(&streams->by_key);
	return true;
}

bool jobs_fini(struct state *s)
{
	while (!rp_list_empty(&s->calls))
		call_orphan(rp_list_entry(s->calls.next, struct call, link));
	return replies_free(s);
}

/* ---- Commands ---- */

static enum rp_qstatus open_stream(struct state *s, const struct rp_queue_job_ref *ref,
	struct rp_span key, struct rp_span queue, uint64_t age_ns)
{
	const struct reply_stream *old;
	struct reply_stream *t;

	if (queue.length == 0 || queue.length > RP_NAME_BYTES_MAX || ref->job_id == 0 ||
		ref->ttl_us > RP_PROCESS_LEFT_US_MAX)
		return RP_Q_INVALID;
	if (ref->attempt && (!inbox_requester(s) || consumer_has_greeting(inbox_requester(s))))
		return RP_Q_NOT_LIVE;
	old = reply_find(s, key, s->queue->is_inbox ? ref->job_id : 0);
	if (old && (ref->attempt || stream_is_live(old)))
		return RP_Q_EXISTS;
	if (ref->ttl_us * RP_NS_PER_US <= age_ns)
		return RP_Q_DEADLINE;
	if (!memory_fits(
		    &s->qs->memory, sizeof(struct reply_stream), s->replies.by_key.count < 256))
		return RP_Q_QUEUE_BUFFERS;
	t = reply_new(s, ref->job_id, key, queue, ref->ttl_us * RP_NS_PER_US - age_ns);
	t->max_bytes = ref->max_bytes;
	t->opened_ns = s->qs->now_ns - age_ns;
	STATE_COUNT(s, reply_streams, 1);
	return RP_Q_OK;
}

/*
 * Returns true if a job that ends with `outcome` has to stay assigned. A basic worker
 * (rp_consumer_settings.basic) is not told of a cancellation, so only the worker's reply or the
 * deadline frees the slot.
 */
static bool keep_cancelled(struct entry *e, enum rp_queue_outcome outcome)
{
	if (outcome != RP_QUEUE_CANCELLED || !e->run || !e->run->consumer->settings.basic)
		return false;
	e->cancelled = true;
	e->call = 0;
	queue_timer_set(e->owner->qs, &e->timer, entry_expiry(e));
	return true;
}

static struct call *call_reply_queue(struct entry *e, enum rp_queue_command type);

void job_fail(struct entry *e, enum rp_queue_outcome outcome)
{
	struct log_ref r = entry_ref(e);

	if (keep_cancelled(e, outcome)) {
		e->outcome = outcome;
		if (e->has_reply)
			call_reply_queue(e, RP_QUEUE_JOB_END);
		return;
	}
	if (e->cancelled)
		outcome = RP_QUEUE_CANCELLED;
	if (e->run)
		consumer_release(e, true);
	backlog_discard(e->owner, &r, outcome);
}

static void settle_job(struct state *s, struct rp_span key, const struct rp_queue_job_ref *ref,
	struct rp_span code)
{
	struct entry *e = ref->job_id ? backlog_find_job(s, key, ref->job_id) : NULL;
	struct log_ref r;

	if (!e || keep_cancelled(e, ref->outcome))
		return;
	if (e->run) {
		/* A worker that has sent the final chunk knows that the job has ended. */
		bool by_worker =
			ref->outcome == RP_QUEUE_COMPLETED || ref->outcome == RP_QUEUE_FAILED;

		e->run->consumer->acks += by_worker;
		consumer_release(e, !by_worker);
	}
	if (ref->ttl_us)
		times_record(&s->queue->roles->jobs->first_chunk, ref->ttl_us * RP_NS_PER_US);
	r = entry_ref(e);
	backlog_remove_entry(e, &r, ref->outcome, code);
}

/* Executes RP_QUEUE_JOB_CHECK. `t` may be NULL. */
static enum rp_qstatus check_stream(struct reply_stream *t)
{
	bool progressed;

	if (!t || t->state == REPLY_FINISHED)
		return RP_Q_NOT_LIVE;
	progressed = t->progressed || is_throttled(t);
	t->progressed = false;
	return progressed ? RP_Q_EXISTS : RP_Q_OK;
}

const struct rp_queue_job_ref *job_ref_read(struct rp_span *body, struct rp_span *key)
{
	const struct rp_queue_job_ref *ref = span_take(body, sizeof(*ref));

	if (!ref || ref->key_bytes == 0 || ref->outcome >= RP_QUEUE_OUTCOME_COUNT)
		return NULL;
	*key = (struct rp_span){span_take(body, ref->key_bytes), ref->key_bytes};
	return key->data ? ref : NULL;
}

RP_NOINLINE void job_execute(struct state *s, enum rp_queue_command type, struct rp_span body,
	uint64_t age_ns, struct frame_result *result)
{
	struct rp_span key;
	const struct rp_queue_job_ref *ref = job_ref_read(&body, &key);
	struct reply_stream *t;

	if (!ref) {
		result->status = RP_Q_INVALID;
		return;
	}
	t = s->replies.by_key.count > 0 && type != RP_QUEUE_JOB_OPEN
		    ? reply_find(s, key, ref->job_id)
		    : NULL;
	if (type == RP_QUEUE_JOB_CHECK) {
		result->status = (uint8_t)check_stream(t);
		return;
	}
	if (!stream_is_live(t))
		t = NULL;

	if (type == RP_QUEUE_JOB_OPEN) {
		result->status = (uint8_t)open_stream(s, ref, key, body, age_ns);
		STATE_COUNT(s, refused_exists, result->status == RP_Q_EXISTS);
		STATE_COUNT(s, refused_deadline, result->status == RP_Q_DEADLINE);
	} else if (type == RP_QUEUE_JOB_SETTLE) {
		settle_job(s, key, ref, body);
	} else if (type == RP_QUEUE_JOB_REDELIVER) {
		result->status = t && t->state == REPLY_OPEN ? RP_Q_OK : RP_Q_NOT_LIVE;
		/* A chunk of the earlier worker may still be in flight. */
		if (result->status == RP_Q_OK)
			t->fenced_attempt = RP_MAX(t->fenced_attempt, ref->attempt);
	} else if (type == RP_QUEUE_JOB_PROBE) {
		result->flags = is_throttled(t) ? FRAME_RESULT_THROTTLED : 0;
	} else if ((type == RP_QUEUE_JOB_PAUSE || type == RP_QUEUE_JOB_CONTINUE) && t) {
		t->paused = type == RP_QUEUE_JOB_PAUSE;
	} else if (type == RP_QUEUE_JOB_ABORT && t && ref->outcome == RP_QUEUE_CANCELLED) {
		reply_fail(t, RP_QUEUE_CANCELLED);
	} else if (type == RP_QUEUE_JOB_ABORT && t) {
		reply_free(t);
	} else if (type == RP_QUEUE_JOB_END && t) {
		add_ending(t, ref->outcome, body);
		reply_finish(t);
	}
}

/* Cancels the streams whose requesters have left, within the work budget. */
static void cancel_orphans(struct state *s)
{
	for (struct departure *d; (d = s->replies.departures); work_spend(s->qs, 8)) {
		struct rp_span key = {d->key, d->key_bytes};
		struct tree_node *n = tree_seek(s->replies.running, reply_before, &key);
		struct reply_stream *t =
			n ? RP_CONTAINER_OF(n, struct reply_stream, running) : NULL;

		if (!t || !rp_span_has_prefix(
				  reply_key(t), (struct rp_span){d->key, d->prefix_bytes})) {
			departure_free(s);
			continue;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		*rp_span_write(d->key, reply_key(t)) = 0;
		d->key_bytes = t->key_bytes + 1;
		if (!stream_is_live(t) || pools_find_requester(s, reply_key(t)))
			continue;
		t->outcome = RP_QUEUE_CANCELLED;
		work_spend(s->qs, ENDING_WORK);
		if (d->abandons)
			reply_settle(t);
		else
			reply_fail(t, RP_QUEUE_CANCELLED);
	}
}

RP_NOINLINE void replies_step(struct state *s)
{
	work_allow(s->qs);
	cancel_orphans(s);
	/* The chunks that a closed consumer has yet to return are older than the waiting chunks. */
	if (replies_are_routing(s) && rp_list_empty(&s->consumers.leaving))
		route_waiting(s);
}

RP_COLD void replies_on_departure(struct state *s, struct rp_span match, bool abandon)
{
	struct departure *d;

	if (!s->replies.running || match.length > RP_MESSAGE_KEY_BYTES_MAX)
		return;
	d = memory_alloc(&s->qs->memory, sizeof(*d));
	*d = (struct departure){s->replies.departures, abandon, match.length, match.length};
	rp_span_write(d->key, match);
	s->replies.departures = d;
	work_allow(s->qs);
	cancel_orphans(s);
}

/* ---- Calls about messages ---- */

static void entry_retry_call(struct entry *e)
{
	e->call = 0;
	queue_timer_set(e->owner->qs, &e->timer, e->owner->qs->now_ns + CALL_RETRY_NS);
}

/* Explains why a job has never been delivered, as the end of a sentence. */
static const char *undelivered_advice(const struct entry *e, const struct rp_fields *f)
{
	const struct rp_queue_policy *policy = e->owner->policy;

	if (RP_MAX(policy->delay_ns, f->attributes.delay_ms * RP_NS_PER_MS) / 1000 >= f->ttl_us)
		return "the deadline must be later than the end of the delay";
	if (policy->paused)
		return "the queue is paused";
	if (policy->rate_limit)
		return "start more workers, or raise the queue's rate_limit";
	if (policy->group_limit && f->attributes.group.length > 0)
		return "start more workers, or raise the queue's group_limit";
	return "start more workers";
}

/* Calls the reply queue of a job. The job must have a reply queue. */
static struct call *call_reply_queue(struct entry *e, enum rp_queue_command type)
{
	bool has_reason = type == RP_QUEUE_JOB_END && e->reason.length > 0 &&
			  (e->outcome == RP_QUEUE_REJECTED || e->outcome == RP_QUEUE_EXHAUSTED ||
				  e->outcome == RP_QUEUE_FAILED);
	struct log_ref r = entry_ref(e);
	struct rp_message m = log_summary(&r);
	struct rp_span reason = {e->reason.data, has_reason ? e->reason.length - 1 : 0};
	char text[RP_QUEUE_REASON_BYTES_MAX];
	struct rp_fields f;

	rp_fields_read(&f, &m);
	if (type == RP_QUEUE_JOB_END && e->outcome == RP_QUEUE_DEADLINE && e->deliveries == 0) {
		const struct rp_span name = queue_name(e->owner->queue);

		snprintf(text, sizeof(text), "no worker of queue \"%.*s\" took it; %s",
			(int)RP_MIN(name.length, 128u), name.data, undelivered_advice(e, &f));
		reason = (struct rp_span){(const uint8_t *)text, strlen(text)};
	}
	return call_about_job(e->owner, type, f.meta.reply_to,
		(struct rp_queue_job_ref){
			.job_id = e->job_id, .attempt = e->deliveries, .outcome = e->outcome},
		m.key, reason);
}

RP_NOINLINE void job_check(struct entry *e)
{
	struct state *s = e->owner;
	uint64_t interval_ns = job_check_interval_ns(s),
		 doubted_ns = e->unanswered_ms * RP_NS_PER_MS;
	uint64_t patience_ns = s->qs->config.dead_after_ns + consumer_resume_ns(s) - interval_ns;
	struct call *call;

	if (doubted_ns >= patience_ns) {
		job_fail(e, RP_QUEUE_CANCELLED);
		return;
	}
	if (!e->call) {
		call = call_reply_queue(e, RP_QUEUE_JOB_CHECK);
		call->message_id = e->id;
		e->call = call->request.token;
		work_spend(s->qs, 8);
	}
	interval_ns = RP_MIN(interval_ns, patience_ns - doubted_ns);
	e->unanswered_ms += (uint32_t)((interval_ns + RP_NS_PER_MS - 1) / RP_NS_PER_MS);
	queue_timer_set(s->qs, &e->timer, RP_MIN(entry_expiry(e), s->qs->now_ns + interval_ns));
}

static void on_check_done(struct entry *e, enum rp_qstatus status)
{
	e->call = 0;
	if (status == RP_Q_OK || status == RP_Q_EXISTS) {
		e->run->silent_ms = status == RP_Q_OK ? e->run->silent_ms + e->unanswered_ms : 0;
		e->unanswered_ms = 0;
	} else if (status == RP_Q_NOT_LIVE && state_is_served(e->owner)) {
		job_fail(e, RP_QUEUE_CANCELLED);
	}
}

static void entry_call(struct entry *e)
{
	struct state *s = e->owner;
	struct log_ref r = entry_ref(e);
	struct rp_queue_dead_letter letter = {
		.from = queue_name(s->queue),
		.to = e->outcome == RP_QUEUE_REPLAYED ? NULL : s->policy->dead_letter,
		.outcome = e->outcome,
		.reason = (const char *)e->reason.data,
		.age_ns = s->qs->now_ns - e->born_ns,
		.deliveries = e->deliveries,
	};
	struct call *call;

	if (e->has_reply) {
		call = call_reply_queue(
			e, e->state == ENTRY_FENCING ? RP_QUEUE_JOB_REDELIVER : RP_QUEUE_JOB_END);
	} else if (e->outcome != RP_QUEUE_REPLAYED && (!letter.to || !letter.to[0])) {
		/* A reload or a transfer has taken the dead-letter queue away. */
		if (e->outcome == RP_QUEUE_EXHAUSTED && e->kind == ENTRY_PLAIN)
			entry_park(e);
		else
			backlog_remove(s, &r, e->outcome);
		return;
	} else {
		letter.message = log_bytes(&r, 1);
		letter.buffer = log_buffer(&r);
		call = call_new(s, (struct rp_queue_request){0});
		call->dead_letter_bytes = (uint32_t)letter.message.length;
		s->dead_letter_bytes += call->dead_letter_bytes;
		if (s->qs->ops->dead_letter(s->qs->ctx, call->request.token, &letter) != 0) {
			call_free(s->qs, call);
			entry_retry_call(e);
			return;
		}
	}
	call->message_id = e->id;
	e->call = call->request.token;
}

RP_NOINLINE void dispatcher_start_calls(struct state *s)
{
	while (s->call_count < CALLS_MAX && s->dead_letter_bytes < LETTER_BYTES_MAX &&
		!rp_list_empty(&s->backlog.calls_due)) {
		struct entry *e = rp_list_entry(s->backlog.calls_due.next, struct entry, link);
		struct log_ref r = entry_ref(e);

		/* A dead letter needs the body. */
		if (!e->has_reply && !state_fetch(s, &r, FETCH_ONE))
			return;
		rp_list_pop_front(&s->backlog.calls_due);
		entry_call(e);
	}
}

static void on_replay_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct clearing *clearing = e->owner->clearing;

	if (clearing) {
		clearing->open_replays--;
		clearing->result.count += status == RP_Q_OK;
		clearing->result.kept += status != RP_Q_OK;
		if (status != RP_Q_OK)
			clearing->result.refusal = status;
	}
	if (status == RP_Q_OK)
		backlog_remove(e->owner, r, RP_QUEUE_REPLAYED);
	else
		entry_set_state(e, ENTRY_READY);
}

static void on_entry_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct state *s = e->owner;

	if (e->state == ENTRY_ASSIGNED) {
		on_check_done(e, status);
	} else if (e->state == ENTRY_FENCING && status == RP_Q_OK) {
		consumers_requeue(e);
	} else if (e->state == ENTRY_FENCING) {
		backlog_discard(s, r, e->outcome);
	} else if (e->has_reply) {
		/* After the deadline, the reply queue ends the job by itself. */
		if (status == RP_Q_OK || status == RP_Q_NOT_FOUND ||
			s->qs->now_ns > e->deadline_ns + DEADLINE_GRACE_NS)
			backlog_remove(s, r, e->outcome);
		else
			entry_retry_call(e);
	} else if (e->outcome == RP_QUEUE_REPLAYED) {
		on_replay_done(e, r, status);
	} else if (status == RP_Q_OK) {
		STATE_COUNT(s, dead_letters, 1);
		backlog_remove(s, r, e->outcome);
	} else {
		STATE_COUNT(s, dead_letter_retries, 1);
		entry_retry_call(e);
	}
}

void dispatcher_on_call_done(struct rp_queues *qs, uint64_t token, enum rp_qstatus status)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->calls, token);
	struct call *call = n ? RP_CONTAINER_OF(n, struct call, by_token) : NULL;
	struct state *s = call ? call->owner : NULL;
	struct log_ref r;

	if (s && call->reply)
		on_settle_done(call->reply, status);
	else if (s && log_find(&s->backlog.log, call->message_id, &r) &&
		 log_desc(&r)->state == DESC_ENTRY && backlog_entry(s, &r)->call == token)
		on_entry_done(backlog_entry(s, &r), &r, status);
	if (s)
		queue_wake(qs, s->queue);
	if (call)
		call_free(qs, call);
}

bool replies_are_routing(const struct state *s)
{
	return s->replies.reroute || s->replies.routing;
}
