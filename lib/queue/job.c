/* SPDX-License-Identifier: Apache-2.0 */

/* Reply streams, the ends of jobs, and calls between queues. See job.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <model/job_output.h>
#include <queue/backlog.h>
#include <queue/consumer.h>
#include <queue/job.h>
#include <queue/journal.h>
#include <queue/pool.h>

#define CALLS_MAX 256
#define CALL_RETRY_NS (100 * RP_NS_PER_MS)
/* The reply queue fails a job by itself this long after the deadline, if the job's queue has not.
 */
#define DEADLINE_GRACE_NS (3 * RP_NS_PER_S)
/* A worker waits while its job has more unwritten output than this. */
#define OUTPUT_CREDIT_BYTES (256u << 10)
#define FINISHED_MAX 65536
/* The work of a terminal event, which is printed as JSON. */
#define TERMINAL_WORK 160

/* A search for the running streams that a consumer which has closed leaves without a requester. */
struct departure {
	struct departure *next;
	uint16_t prefix_bytes; /* The consumer's `match` is the start of `key`. */
	uint16_t key_bytes;    /* The streams before `key` have been visited. */
	uint8_t key[RP_MESSAGE_KEY_BYTES_MAX + 1];
};

void jobs_init(struct state *s)
{
	rp_list_init(&s->streams.all);
	rp_list_init(&s->calls);
}

/* ---- Calls ---- */

static size_t call_bytes(const struct rp_queue_request *request)
{
	return sizeof(struct call) + request->body_bytes + request->name.length;
}

static struct call *call_new(struct state *s, struct rp_queue_request request)
{
	struct call *call = memory_alloc(&s->qs->memory, call_bytes(&request));

	*call = (struct call){.owner = s, .request = request};
	call->request.token = next_serial(s->qs) / (ATTACH_SERIAL_MASK + 1);
	rp_list_init(&call->due);
	rp_list_push_back(&s->calls, &call->link);
	s->call_count++;
	rp_hmap_add(&s->qs->calls, &call->by_token, call->request.token);
	return call;
}

static struct call *call_about_job(struct state *s, enum rp_queue_command type,
	struct rp_span queue, struct rp_span key, uint64_t job_id, enum rp_queue_outcome outcome)
{
	struct rp_queue_job_ref ref = {
		.job_id = job_id, .outcome = (uint8_t)outcome, .key_bytes = (uint8_t)key.length};
	struct call *call =
		call_new(s, (struct rp_queue_request){.type = type,
				    .name = queue,
				    .hash = rp_queue_hash(queue.data, queue.length),
				    .body_bytes = (uint32_t)(sizeof(ref) + key.length)});

	memcpy(call->body, &ref, sizeof(ref));
	call->request.name.data = call->body + call->request.body_bytes;
	rp_span_write(rp_span_write(call->body + sizeof(ref), key), queue);
	rp_list_push_back(&s->qs->calls_due, &call->due);
	return call;
}

static void call_orphan(struct call *call)
{
	call->owner->call_count--;
	call->owner = NULL;
	rp_list_unlink(&call->link);
}

static void call_free(struct rp_queues *qs, struct call *call)
{
	if (call->owner)
		call_orphan(call);
	rp_list_remove(&call->due);
	rp_hmap_remove(&qs->calls, &call->by_token);
	memory_free(&qs->memory, call, call_bytes(&call->request));
}

/* ---- Reply streams ---- */

static struct rp_span stream_queue(const struct stream *t)
{
	return (struct rp_span){t->text + t->key_bytes, t->queue_bytes};
}

/* Among the streams with one key, the newest comes first. Only that stream can be live. */
static bool stream_before(const struct tree_node *n, const void *key)
{
	struct rp_span a = stream_key(RP_CONTAINER_OF(n, struct stream, running));
	const struct rp_span *b = key;
	int order = memcmp(a.data, b->data, RP_MIN(a.length, b->length));

	return order ? order < 0 : a.length < b->length;
}

static void stream_unlist(struct stream *t)
{
	if (t->state == STREAM_FINISHED)
		rp_list_remove(&t->finished);
	else
		tree_remove(&t->owner->streams.running, &t->running);
}

static void stream_free(struct stream *t)
{
	struct state *s = t->owner;

	s->qs->finished_count -= t->state == STREAM_FINISHED;
	stream_unlist(t);
	rp_list_remove(&t->link);
	if (!t->superseded)
		rp_hmap_remove(&s->streams.by_key, &t->by_key);
	if (s->streams.by_key.count == 0)
		rp_hmap_free(&s->streams.by_key);
	queue_timer_set(s->qs, &t->timer, RP_NEVER);
	memory_free(&s->qs->memory, t, sizeof(*t) + t->key_bytes + t->queue_bytes);
}

struct stream *stream_new(struct state *s, uint64_t job_id, struct rp_span key,
	struct rp_span queue, uint64_t left_ns)
{
	struct stream *old = stream_find(s, key);
	struct stream *t = memory_alloc(&s->qs->memory, sizeof(*t) + key.length + queue.length);

	if (old) {
		old->superseded = true;
		rp_hmap_remove(&s->streams.by_key, &old->by_key);
	}
	*t = (struct stream){.owner = s,
		.job_id = job_id,
		.until_ns = s->qs->now_ns + left_ns,
		.key_bytes = (uint8_t)key.length,
		.queue_bytes = (uint8_t)queue.length};
	rp_span_write(rp_span_write(t->text, key), queue);
	tree_insert(&s->streams.running, &t->running, stream_before, &key);
	queue_timer_init(&t->timer, TIMER_STREAM);
	rp_list_push_back(&s->streams.all, &t->link);
	rp_hmap_add(&s->streams.by_key, &t->by_key, state_hash(s, key));
	stream_set_state(t, STREAM_OPEN);
	return t;
}

void stream_set_state(struct stream *t, enum stream_state state)
{
	struct rp_queues *qs = t->owner->qs;

	if (state == STREAM_FINISHED) {
		stream_unlist(t);
		queue_timer_set(qs, &t->timer, RP_NEVER);
		t->until_ns = qs->now_ns + JOB_MEMORY_NS;
		rp_list_push_back(&qs->finished, &t->finished);
		qs->finished_count++;
		queue_timer_by(qs, &qs->sweep,
			qs->now_ns + (qs->finished_count > 2 * FINISHED_MAX ? 0 : RP_NS_PER_S));
	} else {
		queue_timer_set(qs, &t->timer,
			state == STREAM_SETTLING ? qs->now_ns : t->until_ns + DEADLINE_GRACE_NS);
	}
	t->state = state;
}

void streams_expire(struct rp_queues *qs)
{
	while (!rp_list_empty(&qs->finished)) {
		struct stream *t = rp_list_entry(qs->finished.next, struct stream, finished);

		if (qs->finished_count <= FINISHED_MAX && t->until_ns > qs->now_ns) {
			sweep_soon(qs);
			return;
		}
		if (!work_is_left(qs)) {
			queue_timer_by(qs, &qs->sweep, qs->now_ns);
			return;
		}
		work_spend(qs, 2);
		queue_wake(qs, t->owner->queue);
		stream_free(t);
	}
}

/* Tells the job's queue to settle the job. */
static void stream_settle(struct stream *t)
{
	struct state *s = t->owner;

	t->state = STREAM_SETTLING;
	queue_timer_set(s->qs, &t->timer,
		s->phase == PHASE_SERVING ? RP_NEVER : s->qs->now_ns + CALL_RETRY_NS);
	if (s->phase == PHASE_SERVING)
		call_about_job(s, RP_QUEUE_JOB_SETTLE, stream_queue(t), stream_key(t), t->job_id,
			t->outcome)
			->stream = t;
}

static void enqueue_output(struct stream *t, struct rp_span value, bool final)
{
	struct state *s = t->owner;
	struct rp_queues *qs = s->qs;
	const struct rp_message m = {
		.key = stream_key(t),
		.headers = {(const uint8_t *)&t->job_id, sizeof(t->job_id)},
		.value = value,
		.flags = RP_MESSAGE_OUTPUT | (final ? RP_MESSAGE_FINAL : 0),
	};
	uint64_t id = s->queue->next_id++;
	size_t bytes = rp_message_size(&m);
	struct log_ref r;

	qs->scratch.length = 0;
	rp_message_write(buffer_append(&qs->memory, &qs->scratch, bytes), &m);
	backlog_append(s, id, (struct rp_span){qs->scratch.data, bytes}, 1, qs->now_ns);
	if (log_find(&s->backlog.log, id, &r))
		entry_set_state(backlog_entry(s, &r), ENTRY_READY);
	t->unwritten_bytes += bytes;
}

static enum rp_process_code code_of(enum rp_queue_outcome outcome)
{
	static const uint8_t codes[RP_QUEUE_OUTCOME_COUNT] = {
		[RP_QUEUE_EXPIRED] = 1 + RP_PROCESS_DEADLINE_EXCEEDED,
		[RP_QUEUE_DEADLINE] = 1 + RP_PROCESS_DEADLINE_EXCEEDED,
		[RP_QUEUE_OVERFLOWED] = 1 + RP_PROCESS_OVERLOADED,
		[RP_QUEUE_EXHAUSTED] = 1 + RP_PROCESS_WORKER_LOST,
		[RP_QUEUE_WORKER_LOST] = 1 + RP_PROCESS_WORKER_LOST,
		[RP_QUEUE_REJECTED] = 1 + RP_PROCESS_REJECTED,
		[RP_QUEUE_CANCELLED] = 1 + RP_PROCESS_CANCELLED,
		[RP_QUEUE_PURGED] = 1 + RP_PROCESS_CANCELLED,
		[RP_QUEUE_NO_CONSUMER] = 1 + RP_PROCESS_NO_CONSUMER,
		[RP_QUEUE_TOO_LARGE] = 1 + RP_PROCESS_TOO_LARGE,
	};

	return codes[outcome] ? codes[outcome] - 1 : RP_PROCESS_INTERNAL;
}

/* Enqueues the terminal event of a job that has ended without a last output from the worker. */
static void enqueue_terminal(struct stream *t, enum rp_queue_outcome outcome)
{
	size_t length = 0;
	char *text = outcome == RP_QUEUE_COMPLETED
			     ? rp_output_write((struct rp_span){0}, true, &length)
			     : rp_failure_write(code_of(outcome), NULL, &length);

	RP_ASSERT(text != NULL);
	enqueue_output(t, (struct rp_span){(uint8_t *)text, length}, true);
	free(text);
	work_spend(t->owner->qs, TERMINAL_WORK);
	t->outcome = outcome;
}

static void stream_fail(struct stream *t, enum rp_queue_outcome outcome)
{
	enqueue_terminal(t, outcome);
	stream_settle(t);
}

static bool stream_is_live(const struct stream *t)
{
	return t && t->state <= STREAM_STREAMING;
}

enum rp_qstatus stream_check_output(struct stream *t, const struct rp_message *m)
{
	enum rp_qstatus status = RP_Q_OK;

	if (!stream_is_live(t)) {
		status = RP_Q_NOT_LIVE;
	} else if (m->value.length > t->owner->qs->config.limits.value_bytes_max ||
		   (t->max_bytes && m->value.length > t->max_bytes)) {
		stream_fail(t, RP_QUEUE_TOO_LARGE);
		status = RP_Q_TOO_LARGE;
	}
	STATE_COUNT(t->owner, outputs_refused, status != RP_Q_OK);
	return status;
}

static bool is_throttled(const struct stream *t)
{
	return stream_is_live(t) && t->unwritten_bytes > OUTPUT_CREDIT_BYTES;
}

bool stream_output(struct stream *t, const struct rp_message *m)
{
	/* An earlier message of the same batch may have ended the job. */
	if (stream_check_output(t, m) != RP_Q_OK)
		return false;
	enqueue_output(t, m->value, m->flags & RP_MESSAGE_FINAL);
	t->state = STREAM_STREAMING;
	if (m->flags & RP_MESSAGE_FINAL) {
		t->outcome = RP_QUEUE_COMPLETED;
		stream_settle(t);
	}
	STATE_COUNT(t->owner, outputs, 1);
	STATE_COUNT(t->owner, outputs_throttled, is_throttled(t));
	return is_throttled(t);
}

void stream_on_timer(struct stream *t)
{
	if (stream_is_live(t))
		stream_fail(t, RP_QUEUE_DEADLINE);
	else
		stream_settle(t);
}

static void on_settle_done(struct stream *t, enum rp_qstatus status)
{
	struct rp_queues *qs = t->owner->qs;

	/* After the deadline, the job has left the queue anyway. */
	if (status == RP_Q_OK || status == RP_Q_NOT_FOUND || qs->now_ns > t->until_ns)
		stream_set_state(t, STREAM_FINISHED);
	else
		queue_timer_set(qs, &t->timer, qs->now_ns + CALL_RETRY_NS);
}

bool streams_are_running(const struct state *s)
{
	return s->streams.running != NULL;
}

static void departure_free(struct state *s)
{
	struct departure *d = s->streams.departures;

	s->streams.departures = d->next;
	memory_free(&s->qs->memory, d, sizeof(*d));
}

void streams_free(struct state *s)
{
	struct rp_list *n, *next;

	while (s->streams.departures)
		departure_free(s);
	rp_list_foreach_safe (n, next, &s->calls) {
		if (rp_list_entry(n, struct call, link)->stream)
			call_orphan(rp_list_entry(n, struct call, link));
	}
	while (!rp_list_empty(&s->streams.all))
		stream_free(rp_list_entry(s->streams.all.next, struct stream, link));
}

void jobs_fini(struct state *s)
{
	streams_free(s);
	while (!rp_list_empty(&s->calls))
		call_orphan(rp_list_entry(s->calls.next, struct call, link));
}

/* ---- Commands ---- */

static enum rp_qstatus open_stream(struct state *s, const struct rp_queue_job_ref *ref,
	struct rp_span key, struct rp_span queue, uint64_t age_ns)
{
	if (queue.length == 0 || queue.length > RP_NAME_BYTES_MAX || ref->job_id == 0 ||
		ref->ttl_us > RP_PROCESS_LEFT_US_MAX)
		return RP_Q_INVALID;
	if (stream_is_live(stream_find(s, key)))
		return RP_Q_EXISTS;
	if (ref->ttl_us * RP_NS_PER_US <= age_ns)
		return RP_Q_DEADLINE;
	/* Outputs enter the log, and must not overtake the messages that are only on disk. */
	if (state_has_unloaded(s, UINT64_MAX) ||
		!memory_fits(&s->qs->memory, sizeof(struct stream), s->streams.by_key.count < 256))
		return RP_Q_QUEUE_BUFFERS;
	stream_new(s, ref->job_id, key, queue, ref->ttl_us * RP_NS_PER_US - age_ns)->max_bytes =
		ref->max_bytes;
	STATE_COUNT(s, reply_streams, 1);
	return RP_Q_OK;
}

void job_fail(struct entry *e, enum rp_queue_outcome outcome)
{
	struct log_ref r = entry_ref(e);

	if (e->run)
		consumer_release(e, true);
	backlog_discard(e->owner, &r, outcome);
}

static void settle_job(struct state *s, struct rp_span key, const struct rp_queue_job_ref *ref)
{
	struct entry *e = ref->job_id ? backlog_find_job(s, key, ref->job_id) : NULL;
	struct log_ref r;

	if (!e)
		return;
	if (e->run) {
		e->run->consumer->acks += ref->outcome == RP_QUEUE_COMPLETED;
		consumer_release(e, ref->outcome != RP_QUEUE_COMPLETED);
	}
	r = entry_ref(e);
	backlog_remove(s, &r, ref->outcome);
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
	struct stream *t;

	if (!ref) {
		result->status = RP_Q_INVALID;
		return;
	}
	t = s->streams.by_key.count > 0 ? stream_find(s, key) : NULL;
	if (!stream_is_live(t) || (ref->job_id && t->job_id != ref->job_id))
		t = NULL;

	if (type == RP_QUEUE_JOB_OPEN) {
		result->status = (uint8_t)open_stream(s, ref, key, body, age_ns);
		STATE_COUNT(s, refused_exists, result->status == RP_Q_EXISTS);
		STATE_COUNT(s, refused_deadline, result->status == RP_Q_DEADLINE);
	} else if (type == RP_QUEUE_JOB_SETTLE) {
		settle_job(s, key, ref);
	} else if (type == RP_QUEUE_JOB_REDELIVER) {
		result->status = t && t->state == STREAM_OPEN ? RP_Q_OK : RP_Q_NOT_LIVE;
	} else if (type == RP_QUEUE_JOB_PROBE) {
		result->flags = is_throttled(t) ? FRAME_RESULT_THROTTLED : 0;
	} else if (type == RP_QUEUE_JOB_ABORT && t) {
		stream_free(t);
	} else if (type == RP_QUEUE_JOB_END && t) {
		enqueue_terminal(t, ref->outcome);
		stream_set_state(t, STREAM_FINISHED);
	}
}

RP_NOINLINE void streams_step(struct state *s)
{
	work_allow(s->qs);
	for (struct departure *d; (d = s->streams.departures); work_spend(s->qs, 8)) {
		struct rp_message m = {.key = {d->key, d->key_bytes}, .flags = RP_MESSAGE_OUTPUT};
		struct tree_node *n = tree_seek(s->streams.running, stream_before, &m.key);
		struct stream *t = n ? RP_CONTAINER_OF(n, struct stream, running) : NULL;

		if (!t || !span_has_prefix(
				  stream_key(t), (struct rp_span){d->key, d->prefix_bytes})) {
			departure_free(s);
			continue;
		}
		if (!work_is_left(s->qs)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		m.key = stream_key(t);
		*rp_span_write(d->key, m.key) = 0;
		d->key_bytes = t->key_bytes + 1;
		if (stream_is_live(t) && !pools_accept(s, &m, NULL, (struct rp_span){0}))
			stream_fail(t, RP_QUEUE_CANCELLED);
	}
}

RP_COLD void jobs_on_pool_emptied(
	struct state *s, struct pool *p, struct rp_span match, bool abandon)
{
	struct departure *d;

	if (s->streams.running && match.length <= RP_MESSAGE_KEY_BYTES_MAX) {
		d = memory_alloc(&s->qs->memory, sizeof(*d));
		*d = (struct departure){s->streams.departures, match.length, match.length};
		rp_span_write(d->key, match);
		s->streams.departures = d;
		streams_step(s);
	}
	p->abandons = abandon;
	/* The outputs that announce the cancellations have no receiver either. */
	p->orphans_id = s->queue->next_id;
}

/* ---- Calls about messages ---- */

static void entry_retry_call(struct entry *e)
{
	e->call = 0;
	queue_timer_set(e->owner->qs, &e->timer, e->owner->qs->now_ns + CALL_RETRY_NS);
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
		.message = log_message(&r),
	};
	struct rp_meta meta;
	struct call *call;

	if (e->has_reply && job_read(&letter.message, &meta)) {
		call = call_about_job(s,
			e->state == ENTRY_ASKING ? RP_QUEUE_JOB_REDELIVER : RP_QUEUE_JOB_END,
			meta.reply_to, letter.message.key, e->job_id, e->outcome);
	} else if (e->outcome != RP_QUEUE_REPLAYED && (!letter.to || !letter.to[0])) {
		/* A reload or a transfer has taken the dead-letter queue away. */
		backlog_remove(s, &r, e->outcome);
		return;
	} else {
		call = call_new(s, (struct rp_queue_request){0});
		if (s->qs->ops->dead_letter(s->qs->ctx, call->request.token, &letter) != 0) {
			call_free(s->qs, call);
			entry_retry_call(e);
			return;
		}
	}
	call->message_id = e->id;
	e->call = call->request.token;
}

RP_NOINLINE void calls_start(struct state *s)
{
	struct rp_list *n;

	while (s->call_count < CALLS_MAX && (n = rp_list_pop_front(&s->backlog.calls_due)))
		entry_call(rp_list_entry(n, struct entry, link));
}

static void on_replay_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct clearing *clearing = e->owner->clearing;

	if (clearing) {
		clearing->open--;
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

	if (e->state == ENTRY_ASKING && status == RP_Q_OK) {
		if (entry_has_consumer(e, (struct rp_span){0}))
			consumers_requeue(e);
		else
			backlog_discard(s, r, RP_QUEUE_NO_CONSUMER);
	} else if (e->state == ENTRY_ASKING) {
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

void call_done(struct rp_queues *qs, uint64_t token, enum rp_qstatus status)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->calls, token);
	struct call *call = n ? RP_CONTAINER_OF(n, struct call, by_token) : NULL;
	struct state *s = call ? call->owner : NULL;
	struct log_ref r;

	if (s && call->stream)
		on_settle_done(call->stream, status);
	else if (s && log_find(&s->backlog.log, call->message_id, &r) &&
		 log_slot(&r)->state == SLOT_ENTRY && backlog_entry(s, &r)->call == token)
		on_entry_done(backlog_entry(s, &r), &r, status);
	if (s)
		queue_wake(qs, s->queue);
	if (call)
		call_free(qs, call);
}
