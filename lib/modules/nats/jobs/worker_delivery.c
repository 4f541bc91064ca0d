/* SPDX-License-Identifier: Apache-2.0 */

/* Sends the deliveries and the notices of a queue to a worker. See worker_delivery_priv.h. */

#include <modules/nats/conn/headers_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/jobs/running_priv.h>
#include <modules/nats/jobs/worker_command_priv.h>
#include <modules/nats/jobs/worker_delivery_priv.h>
#include <modules/nats/jobs/worker_priv.h>
#include <modules/nats/jobs/worker_state_priv.h>

/* The space for a reply subject's prefix, dots and numbers. */
#define REPLY_SUBJECT_EXTRA_BYTES 128

/* The space for the version line and the node's own headers of a delivery. */
#define OWN_HEADERS_BYTES (128 + JOB_ESCAPED_BYTES_MAX)

struct worker *worker_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct worker, subscriber);
}

/* What a basic worker is told about a delivery, besides the message itself. */
struct basic_delivery {
	enum job_kind kind;
	uint64_t id;
	uint32_t attempt;
	uint64_t left_ms; /* Only for a job. */
	bool is_idempotent;
};

/* Returns the header block of a job or a task for a basic worker. */
static struct rp_span basic_headers(
	struct rp_nats *nats, const struct basic_delivery *d, const struct job_event *e)
{
	struct rp_span block = e->headers;
	uint8_t *start, *p;

	nats->jobs.delivery_headers.length = 0;
	start = nats_bytebuf_reserve(
		/* conn= */ NULL, &nats->jobs.delivery_headers, block.length + OWN_HEADERS_BYTES);
	if (d->kind == JOB_KIND_JOB) {
		p = rp_span_write(start, SPAN("NATS/1.0\r\n" JOB_TIMEOUT_HEADER ": "));
		p = nats_put_number(p, d->left_ms);
		if (d->is_idempotent)
			p = rp_span_write(p, SPAN("\r\n" RP_IDEMPOTENT_HEADER ": true"));
	} else {
		p = rp_span_write(start, SPAN("NATS/1.0\r\nRingpost-Task-Id: "));
		p = job_escape_header(p, e->key);
		p = rp_span_write(p, SPAN("\r\nRingpost-Task-Attempt: "));
		p = nats_put_number(p, d->attempt);
	}
	p = rp_span_write(p, SPAN("\r\n"));
	/* The submitter's headers follow, or else only the empty line. */
	if (!nats_skip(&block, SPAN("NATS/1.0\r\n")))
		block = SPAN("\r\n");
	p = rp_span_write(p, block);
	return nats_span_between(start, p);
}

/*
 * Returns a message that a basic worker has not got to its queue, without counting the delivery.
 * The caller is a callback of the service, so the command is deferred.
 *
 * @param event The delivery to undo, or 0 for any.
 */
static void give_back(struct worker *w, uint64_t id, uint64_t event)
{
	struct rp_queue_undeliver head = {
		.message.id = id, .event = event, .has_event = event != 0};
	struct rp_nats *nats = w->session.conn->nats;
	bool was_in_callback = nats_callback_begin(nats);

	memcpy(head.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	nats_submit(w->session.conn, &(struct nats_command){.type = RP_QUEUE_UNDELIVER,
					     .queue = w->subscriber.name,
					     .hash = w->subscriber.hash,
					     .head = SPAN_OF(head)});
	nats_callback_end(nats, was_in_callback);
}

uint64_t basic_worker_key(const struct rp_nats_conn *conn, struct rp_span sid)
{
	uint64_t hash = rp_hash(&conn->nats->config.node->hash_key, sid.data, sid.length);

	return hash | JOB_BASIC_KEY | 1;
}

void basic_worker_unsubscribe(struct worker *w)
{
	struct rp_nats_conn *conn = w->session.conn;

	w->unsubscribed = true;
	job_worker_stop(&w->session);
	/* The client may use the sid again while this worker finishes its jobs. */
	rp_hmap_remove(&conn->jobs.by_key, &w->session.by_key);
	rp_hmap_add(
		&conn->jobs.by_key, &w->session.by_key, basic_worker_key(conn, SPAN_OF(w->token)));
}

/* Sends a message to a basic worker as a request, in place of the event `e`. */
static void send_basic(struct worker *w, const struct basic_delivery *d, const struct job_event *e,
	struct rp_span body)
{
	static const uint8_t letters[] = {
		[JOB_KIND_JOB] = 'R', [JOB_KIND_MESSAGE] = 'A', [JOB_KIND_TASK] = 'T'};
	uint8_t address[LINE_BYTES_MAX + JOB_ESCAPED_BYTES_MAX + REPLY_SUBJECT_EXTRA_BYTES];
	struct rp_nats_conn *conn = w->session.conn;
	struct rp_span headers = e->headers;
	uint8_t *p;

	/* The reply subject has all that another node needs to execute the reply. */
	p = rp_span_write(address, w->address);
	p = rp_span_write(p, SPAN(" " JOB_PREFIX));
	*p++ = letters[d->kind];
	*p++ = '.';
	p = rp_span_write(p, SPAN_OF(w->token));
	if (d->kind == JOB_KIND_TASK) {
		*p++ = '-';
		p = nats_put_number(p, d->attempt);
		running_add(&w->running, d->id, d->attempt);
	}
	*p++ = '.';
	p = nats_put_number(p, d->id);
	*p++ = '.';
	p = job_escape(p, w->subscriber.name);
	if (d->kind == JOB_KIND_MESSAGE)
		w->unacked++;
	else
		headers = basic_headers(conn->nats, d, e);
	job_message_send(conn, nats_span_between(address, p), headers, e->buffer, body);
	w->deliveries++;
	/* The client has asked, with UNSUB and a count, for only this many messages. */
	if (w->deliveries == w->deliveries_max)
		basic_worker_unsubscribe(w);
}

static void send_rejoin(
	struct worker *w, uint64_t id, uint64_t event, const struct rp_rejoin *rejoin)
{
	const struct job_event e = {.verb = SPAN("rejoin"),
		.count = 5,
		.numbers = {id, event, rejoin->job_id, rejoin->leg, rejoin->chunk_count}};
	uint8_t secret[JOB_TOKEN_BYTES];

	job_token_write(secret, rejoin->ticket.secret);
	job_event_send(&w->session, &e, SPAN_OF(secret));
}

/*
 * Sends `m`, the message at position `index` of a delivery, to the worker: as the event `job`,
 * `task` or `message`, or as a request to a basic worker.
 */
static void deliver(struct worker *w, const struct rp_queue_delivery *d, uint32_t index,
	const struct rp_message *m)
{
	struct rp_nats *nats = w->session.conn->nats;
	uint64_t id = d->first_id + index;
	uint64_t event = d->first_event + RP_QUEUE_EVENT_STRIDE * index;
	struct job_event e = {
		.verb = SPAN("message"),
		.count = 3,
		.numbers = {id, event, d->deliveries},
		.key = m->key,
		.buffer = d->buffer,
	};
	enum job_kind kind = JOB_KIND_MESSAGE;
	const struct rp_fields *fields = NULL;
	bool is_idempotent = false;
	uint64_t left_ms = 0;
	struct rp_fields storage;

	if (m->fields.length > 0)
		fields = rp_delivery_fields(d, m, &storage);
	if (fields && fields->headers.length > 0)
		e.headers = nats_headers_format(&nats->jobs.delivery_block, m);
	/* The event for a job has its times and its id in place of the key. */
	if (fields && fields->job_id) {
		uint64_t left_us = rp_job_left_us(fields, d->age_ns);
		bool wants_ticket = w->recovers && fields->meta.mode == RP_JOB_RECOVERABLE;

		rp_subscriber_hold(&w->subscriber, d, m->key, fields);
		/* The time is rounded up to whole milliseconds. */
		left_ms = (left_us + 999) / 1000;
		kind = JOB_KIND_JOB;
		e.verb = SPAN("job");
		e.key.length = 0;
		e.numbers[e.count++] = left_ms;
		e.numbers[e.count++] = d->age_ns / RP_NS_PER_MS;
		e.numbers[e.count++] = fields->job_id;
		/* has_jobs() stops waiting for replies after this time. */
		w->last_deadline_ns =
			RP_MAX(w->last_deadline_ns, nats->now_ns + left_us * RP_NS_PER_US);
		if (fields->meta.rejoin) {
			send_rejoin(w, id, event, fields->meta.rejoin);
			return;
		}
		is_idempotent = fields->is_idempotent;
		if (wants_ticket || is_idempotent)
			e.numbers[e.count++] = wants_ticket;
		if (is_idempotent)
			e.numbers[e.count++] = 1;
	} else if (fields && rp_fields_have_task(fields) && w->takes_tasks) {
		kind = JOB_KIND_TASK;
		e.verb = SPAN("task");
		e.numbers[e.count++] =
			RP_MIN(fields->task.max_bytes, nats->settings.payload_bytes_max);
		if (w->takes_waits)
			e.numbers[e.count++] = d->age_ns / RP_NS_PER_MS;
		if (w->sets_limits)
			e.numbers[e.count++] = fields->task.has_default_attempts;
	}
	nats->counters.deliveries++;
	if (job_session_is_basic(&w->session))
		send_basic(w,
			&(struct basic_delivery){kind, id, d->deliveries, left_ms, is_idempotent},
			&e, rp_message_body(m));
	else
		job_event_send(&w->session, &e, rp_message_body(m));
}

/* Sends jobs or plain messages to a worker. Returns the number taken. */
static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct worker *w = worker_of(sub);
	bool is_reply_stream = d->job_id != 0;
	struct rp_span batch = d->batch;

	if (!job_session_admit(&w->session))
		return 0;
	/* The confirmation of an earlier attempt must not seem to concern this one. */
	if (d->deliveries > 1)
		confirmations_flush(w);
	if (w->questions.count > 0 && !is_reply_stream)
		questions_overtake(w, d);
	/* The chunks of other jobs are not for a worker, even if its queue is their reply queue. */
	for (uint32_t i = 0; !is_reply_stream && i < d->count; i++) {
		const struct rp_message m = rp_batch_take(&batch);

		if (w->unsubscribed)
			give_back(w, d->first_id + i, /* event= */ 0);
		else
			deliver(w, d, i, &m);
	}
	/* This tells the queue that the client may have seen the messages. */
	rp_subscriber_written(sub, rp_queue_last_event(d));
	return d->count;
}

/* Returns the task of a roll call if its delivery to a basic worker was lost in a failover. */
static void answer_roll_call(struct worker *w, uint64_t event, uint64_t id)
{
	if (w->running.may_lack_tasks || running_find_assigned(&w->running, id))
		return;
	/* No delivery has this event, so the command cannot undo a later one. */
	if (!question_find(w, id))
		give_back(w, id, event);
}

/* Answers a revocation with a report, in the place of a basic worker, which cannot be told. */
static void revoke_basic(struct worker *w, uint64_t event, uint64_t id)
{
	running_revoke(&w->running, id);
	w->busy_event = event;
	job_worker_reconfigure(&w->session);
}

/* Returns false if the service must repeat the notice later. */
static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct worker *w = worker_of(sub);

	if (!job_session_admit(&w->session))
		return false;
	if (!job_session_is_basic(&w->session))
		worker_send_notice(w, notice);
	else if (notice->kind == RP_NOTICE_ROLL_CALL)
		answer_roll_call(w, notice->event, notice->id);
	else
		revoke_basic(w, notice->event, notice->id);
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	struct worker *w = worker_of(sub);

	/* A stock client does not subscribe again, so the listener does. */
	if (job_session_is_basic(&w->session))
		job_session_tick_in(&w->session, REOPEN_NS);
	else
		job_session_on_ended(&w->session, reason);
}

const struct rp_subscriber_ops worker_subscriber_ops = {on_deliver, on_notice, on_ended};

void job_worker_reconfigure(struct job_session *s)
{
	((struct worker *)s)->must_configure = true;
	job_session_tick_in(s, 0);
}

void job_worker_stop(struct job_session *s)
{
	struct worker *w = (struct worker *)s;

	if (w->slots != 0)
		w->must_configure = true;
	w->slots = 0;
	w->has_stopped = true;
	job_session_tick_in(s, 0);
}
