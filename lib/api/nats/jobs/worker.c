/* SPDX-License-Identifier: Apache-2.0 */

/* The workers of jobs over NATS. See worker_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <api/nats/conn/headers_priv.h>
#include <api/nats/jobs/worker_priv.h>
#include <api/nats/conn/request_priv.h>
#include <base/util/alloc.h>
#include <model/record.h>

#define SLOTS_MAX 1000000
#define BATCH_BYTES_MAX 32768
#define CONFIRMATIONS_BYTES_MAX 2048
#define REOPEN_NS (100 * RP_NS_PER_MS)
#define BASIC_RETRY_MS 1000
/* The `count` of a command that ends a job or settles a message. */
#define COUNT_END UINT64_MAX

struct worker {
	struct job_session session;
	struct rp_subscriber subscriber;
	struct rp_list commands;
	struct rp_bytebuf confirmations; /* The payload of the next event `confirmed`. */
	int64_t slots;			 /* 0 after a stop, or -1 for the queue's prefetch. */
	bool must_configure;		 /* The subscription does not have `slots` yet. */
	uint64_t last_deadline_ns;	 /* No delivered job has a later deadline. */
	char capabilities[RP_CAP_BYTES_MAX + 1];

	/* For a basic worker. */
	bool unsubscribed;
	uint64_t deliveries, deliveries_max;
	uint64_t unacked;	/* The plain messages without a reply on this shard. */
	struct rp_span address; /* "SUBJECT SID". */
	uint8_t token[JOB_TOKEN_BYTES];

	uint8_t text[]; /* The queue's name, and the address. */
};

/* Chunks, an ack or a retry that wait for their result. */
struct command {
	struct rp_operation op;
	struct rp_list link;
	struct worker *worker;
	uint64_t id;
	uint64_t count; /* The job's number of chunks after the command, or COUNT_END. */
	size_t bytes;
	bool is_sync, is_query;
};

static const struct rp_subscriber_ops subscriber_ops;

static struct worker *worker_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct worker, subscriber);
}

static struct rp_span span_between(const uint8_t *start, const uint8_t *end)
{
	return (struct rp_span){start, (size_t)(end - start)};
}

/* ---- Confirmations ---- */

static void confirmations_flush(struct worker *w)
{
	struct rp_span text = rp_bytebuf_span(&w->confirmations);

	if (text.length == 0)
		return;
	text.length--;
	job_event_send(&w->session, &(struct job_event){.verb = SPAN("confirmed")}, text);
	w->confirmations.length = 0;
}

static void confirm(struct worker *w, uint64_t id, uint64_t count)
{
	struct rp_bytebuf *b = &w->confirmations;
	uint8_t *p = nats_put_number(nats_buffer_reserve(w->session.conn, b, 48), id);

	*p++ = ' ';
	p = count == COUNT_END ? rp_span_write(p, SPAN("end")) : nats_put_number(p, count);
	*p++ = ' ';
	b->length = (size_t)(p - b->data);
	/* A worker waits for credit, and for the end of its last jobs when it stops. */
	if (count != COUNT_END || w->slots == 0 || b->length >= CONFIRMATIONS_BYTES_MAX)
		confirmations_flush(w);
	else
		job_session_tick_in(&w->session, JOB_LINGER_NS);
}

static void send_revoked(struct worker *w, uint64_t id, uint64_t event, const char *reason)
{
	confirmations_flush(w);
	job_event_send(&w->session,
		&(struct job_event){.verb = SPAN("revoked"), .count = 2, .numbers = {id, event}},
		nats_span(reason));
}

/* ---- Commands ---- */

static void command_free(struct command *c)
{
	rp_list_remove(&c->link);
	nats_charge(c->worker->session.conn, -(int64_t)c->bytes);
	free(c);
}

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	enum rp_qstatus status = result->status;
	struct worker *w = c->worker;

	if (job_session_is_basic(&w->session)) {
		if (w->unsubscribed)
			job_session_tick_in(&w->session, 0);
	} else if (status == RP_Q_OK || status == RP_Q_NOT_A_JOB) {
		/* A job without a reply queue has nobody to read its chunks. */
		if (c->is_sync || c->count == COUNT_END)
			confirm(w, c->id,
				c->is_query && status == RP_Q_OK ? result->count : c->count);
	} else if (status == RP_Q_NOT_LIVE || status == RP_Q_NOT_FOUND ||
		   status == RP_Q_NOT_HOLDER || status == RP_Q_TOO_LARGE ||
		   status == RP_Q_INVALID) {
		send_revoked(w, c->id, 0, rp_qstatus_text(status));
	} else {
		job_event_send(&w->session,
			&(struct job_event){.verb = SPAN("resend"), .count = 1, .numbers = {c->id}},
			nats_span(rp_qstatus_text(status)));
	}
	command_free(c);
}

static struct command *command_new(struct worker *w, uint64_t id, uint64_t count, size_t body_bytes)
{
	struct command *c = rp_malloc(sizeof(*c));

	*c = (struct command){.op.done = on_result,
		.worker = w,
		.id = id,
		.count = count,
		.bytes = sizeof(*c) + body_bytes};
	rp_list_push_back(&w->commands, &c->link);
	nats_charge(w->session.conn, (int64_t)c->bytes);
	w->session.conn->nats->budget -= JOB_COMMAND_COST;
	return c;
}

/* Returns 0 or -EAGAIN. The service has to look a job up that the worker got in another session. */
static int respond(struct command *c, const struct rp_response *response)
{
	struct rp_subscriber *sub = &c->worker->subscriber;
	int rc = sub->service ? rp_subscriber_respond(sub, &c->op, response) : -ENOENT;

	return rc != -ENOENT ? rc
			     : rp_service_respond(c->worker->session.conn->nats->config.service,
				       &c->op, sub->name, sub->uuid, response);
}

/* Submits RP_QUEUE_ACK, or RP_QUEUE_RETRY with `ref`. `op` may be NULL. Returns 0 or -EAGAIN. */
static int settle(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref, bool is_ack, struct rp_span reason)
{
	struct rp_queue_request request = {.type = is_ack ? RP_QUEUE_ACK : RP_QUEUE_RETRY,
		.name = queue,
		.hash = rp_queue_hash(queue.data, queue.length)};
	const struct rp_queue_range range = {ref->id, 1};
	struct rp_queue_ack ack = {0};

	memcpy(ack.consumer, ref->consumer, RP_UUID_BYTES);
	reason.length = RP_MIN(reason.length, RP_QUEUE_REASON_BYTES_MAX);
	return is_ack ? rp_service_submit(service, op, &request,
				(struct rp_span){(const uint8_t *)&ack, sizeof(ack)},
				(struct rp_span){(const uint8_t *)&range, sizeof(range)})
		      : rp_service_submit(service, op, &request,
				(struct rp_span){(const uint8_t *)ref, sizeof(*ref)}, reason);
}

static void chunk_append(
	struct rp_bytebuf *batch, struct rp_span key, struct rp_span body, uint8_t flags)
{
	const struct rp_message m = {.key = key, .value = body, .flags = flags | RP_MESSAGE_RAW};

	rp_message_write(nats_buffer_append(NULL, batch, rp_message_size(&m)), &m);
}

/*
 * Works as chunk_append(), and returns the batch. If the body lies in `*buffer`, the batch moves
 * there, in front of the body. Otherwise `*buffer` becomes NULL.
 */
static struct rp_span chunk_finish(
	struct rp_bytebuf *batch, struct rp_buffer **buffer, struct rp_span body, uint8_t flags)
{
	struct rp_message_header *h = nats_buffer_append(NULL, batch, sizeof(*h));

	*h = (struct rp_message_header){(uint32_t)body.length, .flags = flags | RP_MESSAGE_RAW};
	if (*buffer && rp_buffer_prepend(*buffer, rp_bytebuf_span(batch), &body))
		return body;
	*buffer = NULL;
	rp_span_write(nats_buffer_append(NULL, batch, body.length), body);
	return rp_bytebuf_span(batch);
}

static void failure_append(struct rp_bytebuf *batch, struct rp_span code, struct rp_span reason)
{
	code.length = RP_MIN(code.length, (size_t)UINT8_MAX);
	reason.length = RP_MIN(reason.length, (size_t)RP_CHUNK_REASON_BYTES_MAX);
	chunk_append(batch, code, reason, RP_MESSAGE_FINAL | RP_MESSAGE_FAILED);
}

/* ---- Deliveries ---- */

/* Returns the header block of a job for a basic worker, which begins with the time that is left. */
static struct rp_span with_time_left(struct rp_nats *nats, struct rp_span block, uint64_t left_ms)
{
	uint8_t *start, *p;

	nats->delivery_headers.length = 0;
	start = nats_buffer_reserve(NULL, &nats->delivery_headers, block.length + 64);
	p = rp_span_write(start, SPAN("NATS/1.0\r\n" JOB_TIMEOUT_HEADER ": "));
	p = rp_span_write(nats_put_number(p, left_ms), SPAN("\r\n"));
	if (!nats_skip(&block, SPAN("NATS/1.0\r\n")))
		block = SPAN("\r\n");
	return span_between(start, rp_span_write(p, block));
}

/* Returns a message that was on its way when a basic worker unsubscribed. */
static void give_back(struct worker *w, uint64_t id)
{
	struct rp_queue_message_ref ref = {.id = id, .flags = RP_QUEUE_UNSEEN};
	struct rp_nats *nats = w->session.conn->nats;
	bool was_in_callback = nats->in_callback;

	memcpy(ref.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	/* A job that the service remembered would keep the worker and a drain waiting. */
	w->subscriber.holds_jobs = false;
	nats->in_callback = true;
	nats_submit(w->session.conn, &(struct nats_command){.type = RP_QUEUE_RETRY,
					     .queue = w->subscriber.name,
					     .hash = w->subscriber.hash,
					     .head = {(const uint8_t *)&ref, sizeof(ref)}});
	nats->in_callback = was_in_callback;
}

/* The second bit keeps the key apart from that of the connection's basic requester. */
static uint64_t key_of(const struct rp_nats_conn *conn, struct rp_span sid)
{
	return rp_hash(&conn->nats->config.node->hash_key, sid.data, sid.length) | JOB_BASIC_KEY |
	       1;
}

static void unsubscribe(struct worker *w)
{
	struct rp_nats_conn *conn = w->session.conn;

	w->unsubscribed = true;
	job_worker_stop(&w->session);
	/* The client may use the sid again while this worker finishes its jobs. */
	rp_hmap_remove(&conn->jobs.by_key, &w->session.by_key);
	rp_hmap_add(&conn->jobs.by_key, &w->session.by_key,
		key_of(conn, (struct rp_span){w->token, sizeof(w->token)}));
}

/* `left_ms` is 0 for a plain message. */
static void send_basic(struct worker *w, uint64_t id, struct rp_span headers, uint64_t left_ms,
	struct rp_buffer *buffer, struct rp_span body)
{
	uint8_t address[LINE_BYTES_MAX + JOB_ESCAPED_BYTES_MAX + 128], *p;
	struct rp_nats_conn *conn = w->session.conn;

	p = rp_span_write(address, w->address);
	p = rp_span_write(p, left_ms ? SPAN(" " JOB_PREFIX "R.") : SPAN(" " JOB_PREFIX "A."));
	p = rp_span_write(p, (struct rp_span){w->token, sizeof(w->token)});
	*p++ = '.';
	p = nats_put_number(p, id);
	*p++ = '.';
	p = job_escape(p, w->subscriber.name);
	if (left_ms)
		headers = with_time_left(conn->nats, headers, left_ms);
	p = job_message_begin(conn, span_between(address, p), headers, body.length,
		nats_copied_bytes(buffer, body));
	job_message_end(conn, nats_output_put(conn, p, buffer, body));
	w->unacked += left_ms == 0;
	if (++w->deliveries == w->deliveries_max)
		unsubscribe(w);
}

/* Sends the message at position `index` of a delivery. */
static void deliver(struct worker *w, const struct rp_queue_delivery *d, uint32_t index,
	const struct rp_message *m)
{
	struct rp_nats *nats = w->session.conn->nats;
	struct job_event e = {.verb = SPAN("message"),
		.count = 3,
		.numbers = {d->first_id + index, d->first_event + RP_QUEUE_EVENT_STRIDE * index,
			d->deliveries},
		.key = m->key,
		.buffer = d->buffer};
	struct rp_fields f;

	if (m->fields.length > 0 && rp_fields_read(&f, m)) {
		if (f.headers.length > 0 || f.legacy_headers.length > 0)
			e.headers = nats_headers_format(&nats->delivery_block, m);
		if (f.job_id) {
			uint64_t left_us = rp_job_left_us(&f, d->age_ns);

			e.verb = SPAN("job");
			e.key.length = 0;
			e.numbers[e.count++] = (left_us + 999) / 1000;
			w->last_deadline_ns =
				RP_MAX(w->last_deadline_ns, nats->now_ns + left_us * RP_NS_PER_US);
		}
	}
	nats->counters.deliveries++;
	if (job_session_is_basic(&w->session))
		send_basic(w, e.numbers[0], e.headers, e.numbers[3], d->buffer, rp_message_body(m));
	else
		job_event_send(&w->session, &e, rp_message_body(m));
}

static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct worker *w = worker_of(sub);
	struct rp_span batch = d->batch;

	if (!job_session_has_space(&w->session))
		return 0;
	/* The confirmation of an earlier attempt must not seem to concern this one. */
	if (d->deliveries > 1)
		confirmations_flush(w);
	/* The chunks of other jobs are not for a worker, even if its queue is their reply queue. */
	for (uint32_t i = 0; i < d->count && !d->job_id; i++) {
		const struct rp_message m = rp_batch_take(&batch);

		if (w->unsubscribed)
			give_back(w, d->first_id + i);
		else
			deliver(w, d, i, &m);
	}
	rp_subscriber_written(sub, rp_queue_last_event(d));
	return d->count;
}

static bool on_revoke(struct rp_subscriber *sub, uint64_t event, uint64_t id, struct rp_span key)
{
	struct worker *w = worker_of(sub);

	if (!job_session_has_space(&w->session))
		return false;
	if (!job_session_is_basic(&w->session))
		send_revoked(w, id, event, NULL);
	else if (w->unsubscribed)
		job_session_tick_in(&w->session, 0);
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

static const struct rp_subscriber_ops subscriber_ops = {on_deliver, on_revoke, on_ended};

/* ---- Sessions ---- */

/* Opens or reconfigures the subscription. Returns as rp_subscriber_open() does. */
static int subscribe(struct worker *w)
{
	struct rp_nats_conn *conn = w->session.conn;
	struct rp_queue_subscription request = {.unrecorded = true,
		.client = rp_client_info_of(conn->address, rp_rights_user(conn->rights))};

	request.settings = (struct rp_consumer_settings){.cap = nats_span(w->capabilities),
		.prefetch = w->slots > 0 ? (uint32_t)w->slots : 0,
		.stopped = w->slots == 0,
		.fixed = true,
		.basic = job_session_is_basic(&w->session)};
	return w->subscriber.by_handle.key
		       ? rp_subscriber_configure(&w->subscriber, &request.settings)
		       : rp_subscriber_open(conn->nats->config.service, &w->subscriber, &request);
}

/* The service keeps a job whose reply went to another node, but no job outlives its deadline. */
static bool has_jobs(const struct job_session *s)
{
	const struct worker *w = (const struct worker *)s;

	return !rp_list_empty(&w->commands) ||
	       (w->subscriber.jobs.count > 0 && s->conn->nats->now_ns < w->last_deadline_ns);
}

static bool is_idle(const struct worker *w)
{
	return !has_jobs(&w->session) && w->unacked == 0;
}

static void on_tick(struct job_session *s)
{
	struct worker *w = (struct worker *)s;

	confirmations_flush(w);
	if (s->why)
		return;
	if (w->unsubscribed && is_idle(w)) {
		job_session_end(s, "left", "", RP_QUEUE_CLOSE_LEFT);
		return;
	}
	if (w->must_configure || !w->subscriber.by_handle.key) {
		/* A revision of 0 would take the worker's jobs away. */
		w->subscriber.next_event = RP_MAX(w->subscriber.next_event, w->deliveries > 0);
		w->must_configure = subscribe(w) != 0;
	}
	if (w->must_configure || w->unsubscribed)
		job_session_tick_in(s, w->must_configure ? REOPEN_NS : RP_NS_PER_S);
}

static void on_close(struct job_session *s, enum rp_queue_close how)
{
	struct worker *w = (struct worker *)s;

	/* The jobs that are on their way to an idle basic worker may go to another worker. */
	if (job_session_is_basic(s) && is_idle(w))
		how = RP_QUEUE_CLOSE_LEFT;
	while (!rp_list_empty(&w->commands)) {
		struct command *c = rp_list_entry(w->commands.next, struct command, link);

		rp_service_abandon(s->conn->nats->config.service, &c->op);
		command_free(c);
	}
	rp_subscriber_close(&w->subscriber, how);
	nats_buffer_free(s->conn, &w->confirmations);
}

static struct worker *worker_new(struct rp_nats_conn *conn, uint64_t key, struct rp_span queue,
	const uint8_t uuid[RP_UUID_BYTES], size_t address_bytes, struct job_error *error)
{
	static const struct job_role role = {on_tick, has_jobs, on_close, true};
	struct worker *w;

	if (!job_may_work(conn, queue, error) ||
		!(w = job_session_new(
			  conn, &role, key, sizeof(*w) + queue.length + address_bytes, error)))
		return NULL;
	w->session.subscriber = &w->subscriber;
	w->subscriber = (struct rp_subscriber){.ops = &subscriber_ops,
		.name = {w->text, queue.length},
		.holds_jobs = true,
		.resends = !(key & JOB_BASIC_KEY)};
	memcpy(w->subscriber.uuid, uuid, RP_UUID_BYTES);
	w->address = (struct rp_span){rp_span_write(w->text, queue), address_bytes};
	w->slots = -1;
	rp_list_init(&w->commands);
	return w;
}

void job_worker_stop(struct job_session *s)
{
	struct worker *w = (struct worker *)s;

	w->must_configure |= w->slots != 0;
	w->slots = 0;
	job_session_tick_in(s, 0);
}

/* Joins a list of capabilities with commas. Returns false if the list is malformed or too long. */
static bool capabilities_read(char out[RP_CAP_BYTES_MAX + 1], struct rp_span list)
{
	uint8_t text[RP_CAP_BYTES_MAX + 1];
	size_t length = 0;

	if (!rp_json_is(list, '['))
		return list.length == 0 || rp_json_is(list, 'n');
	for (struct rp_span item; (item = rp_json_next(&list)).length > 0;) {
		const struct rp_span name = job_string_read(text, sizeof(text), item);
		struct rp_meta one = {0};

		if (!rp_meta_add_needs(&one, name) || one.need_count != 1 ||
			memchr(name.data, ',', name.length) ||
			length + (length > 0) + name.length > RP_CAP_BYTES_MAX)
			return false;
		length +=
			(size_t)sprintf(out + length, "%s%.*s", length ? "," : "", SPAN_ARGS(name));
	}
	return true;
}

int job_worker_open(struct rp_nats_conn *conn, const struct job_open *open, struct job_error *error)
{
	uint8_t text[RP_NAME_BYTES_MAX + 1];
	const struct rp_span queue = job_string_read(text, sizeof(text), open->queue);
	uint64_t slots = 0;
	const char *why = job_queue_fault(conn, queue);
	struct worker *w;
	int rc = -EINVAL;

	if (why) {
		job_fail_with(
			error, "INVALID_ARGUMENT", "queue \"%.*s\": %s", SPAN_ARGS(queue), why);
		return rc;
	}
	if (!(w = worker_new(conn, open->session, queue, open->uuid, 0, error)))
		return rc;
	if (rp_json_unsigned(open->slots, &slots) && slots <= SLOTS_MAX)
		w->slots = (int64_t)slots;
	if ((open->slots.length == 0 || w->slots >= 0) &&
		(open->revision.length == 0 ||
			rp_json_unsigned(open->revision, &w->subscriber.next_event)) &&
		capabilities_read(w->capabilities, open->capabilities) &&
		(rc = subscribe(w)) == 0) {
		job_send_open(&w->session, SPAN(""));
		return 0;
	}
	job_session_free(&w->session, RP_QUEUE_CLOSE_LOST);
	job_fail_with(error, "INVALID_ARGUMENT",
		"open: revision must be a number, slots from 0 to %d, and capabilities a list of names without spaces, "
		"commas or semicolons, with %d bytes in total",
		SLOTS_MAX, RP_CAP_BYTES_MAX);
	return rc;
}

/* ---- The commands of the full protocol ---- */

static void refuse_for_now(struct command *c)
{
	on_result(&c->op, &(struct rp_queue_result){.status = RP_Q_LIMIT});
}

void job_chunks_flush(struct rp_nats *nats)
{
	struct nats_chunks *b = &nats->chunks;
	struct worker *w = (struct worker *)b->session;
	struct command *c;

	if (!w)
		return;
	b->session = NULL;
	if (!b->response.buffer)
		b->response.batch = rp_bytebuf_span(&b->batch);
	c = command_new(w, b->response.message_id,
		b->is_final ? COUNT_END : (uint64_t)b->response.number + b->response.count,
		b->response.batch.length);
	c->is_sync = b->is_sync;
	c->is_query = b->response.count == 0;
	if (respond(c, &b->response) != 0)
		refuse_for_now(c);
	b->batch.length = 0;
}

/* Makes the open batch one that `count` chunks from `number` on can join, and returns the batch. */
static struct nats_chunks *chunks_open(
	struct worker *w, uint64_t id, uint32_t number, uint32_t count)
{
	struct rp_nats *nats = w->session.conn->nats;
	struct nats_chunks *b = &nats->chunks;

	if (b->session != &w->session || b->response.message_id != id || count == 0 ||
		b->response.number + b->response.count != number ||
		b->response.count + count > RP_CHUNKS_MAX) {
		job_chunks_flush(nats);
		b->session = &w->session;
		b->response = (struct rp_response){.message_id = id, .number = number};
		b->is_sync = b->is_final = false;
	}
	return b;
}

/* Adds the chunks of a message to a batch. Returns false, without a change, for malformed chunks.
 */
static bool chunks_append(
	struct nats_chunks *b, const struct nats_message *m, uint32_t count, bool is_final)
{
	struct rp_bytebuf *batch = &b->batch;
	struct rp_span payload = m->payload;
	size_t before = batch->length;

	for (; count > 1; count--) {
		uint32_t length = 0;

		memcpy(&length, payload.data, RP_MIN(sizeof(length), payload.length));
		length = be32toh(length);
		if (payload.length < sizeof(length) + (size_t)length) {
			batch->length = before;
			return false;
		}
		chunk_append(batch, SPAN(""),
			(struct rp_span){payload.data + sizeof(length), length}, 0);
		payload.data += sizeof(length) + length;
		payload.length -= sizeof(length) + length;
	}
	if (count == 0)
		return payload.length == 0;
	b->response.buffer = m->buffer;
	b->response.batch =
		chunk_finish(batch, &b->response.buffer, payload, is_final ? RP_MESSAGE_FINAL : 0);
	return true;
}

static int execute_chunks(struct worker *w, uint64_t id, struct rp_span verb,
	struct rp_span arguments, const struct nats_message *m)
{
	struct rp_span payload = m->payload;
	bool is_error = rp_span_equal(verb, SPAN("error")),
	     is_sync = rp_span_equal(verb, SPAN("sync"));
	bool is_final = is_error || rp_span_equal(verb, SPAN("final"));
	struct rp_span code = is_error ? rp_subject_cut(&payload, '\n') : SPAN("");
	struct rp_nats *nats = w->session.conn->nats;
	uint64_t number, count = 1;
	struct nats_chunks *b;

	if ((!is_final && !is_sync && !rp_span_equal(verb, SPAN("chunks"))) ||
		!job_take_number(&arguments, &number) || number >= UINT32_MAX - RP_CHUNKS_MAX ||
		(is_error ? code.length == 0 : !job_take_number(&arguments, &count)) ||
		count > RP_CHUNKS_MAX || (count == 0 && !is_sync))
		return -EINVAL;
	nats->budget -= 8 * (int64_t)count;
	/* A buffer has no headroom for the chunks of earlier messages. */
	if (m->buffer)
		job_chunks_flush(nats);
	b = chunks_open(w, id, (uint32_t)number, (uint32_t)count);
	if (is_error) {
		failure_append(&b->batch, code, payload);
	} else if (!chunks_append(b, m, (uint32_t)count, is_final)) {
		job_chunks_flush(nats);
		return -EINVAL;
	}
	b->response.count += (uint32_t)count;
	b->is_sync |= is_sync;
	b->is_final = is_final;
	if (is_final || count == 0 || m->buffer || b->batch.length >= BATCH_BYTES_MAX)
		job_chunks_flush(nats);
	return 0;
}

int job_worker_execute(struct job_session *s, struct rp_span verb, struct rp_span arguments,
	const struct nats_message *m)
{
	bool is_ack = rp_span_equal(verb, SPAN("ack"));
	struct worker *w = (struct worker *)s;
	struct rp_queue_message_ref ref = {0};
	uint64_t id, delay_ms = 0;
	struct command *c;

	if (rp_span_equal(verb, SPAN("stop"))) {
		job_worker_stop(s);
		return 0;
	}
	if (!job_take_number(&arguments, &id))
		return -EINVAL;
	if (!is_ack && !rp_span_equal(verb, SPAN("retry")))
		return execute_chunks(w, id, verb, arguments, m);
	if (!is_ack && !job_take_number(&arguments, &delay_ms))
		return -EINVAL;
	job_chunks_flush(s->conn->nats);
	memcpy(ref.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	ref.id = id;
	ref.delay_ms = (uint32_t)RP_MIN(delay_ms, UINT32_MAX);
	rp_subscriber_release(&w->subscriber, id, 1);
	c = command_new(w, id, COUNT_END, 0);
	if (settle(s->conn->nats->config.service, &c->op, w->subscriber.name, &ref, is_ack,
		    m->payload) != 0)
		refuse_for_now(c);
	return 0;
}

/* ---- Basic workers ---- */

void job_worker_subscribe(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span queue, struct rp_span sid)
{
	uint8_t name[RP_NAME_BYTES_MAX], token[JOB_TOKEN_BYTES], uuid[RP_UUID_BYTES], *p;
	uint64_t key = key_of(conn, sid);
	struct job_error error;
	struct worker *w;

	if (job_session_find(conn, key) || conn->state != CONN_OPEN)
		return;
	job_token_new(conn->nats, token);
	job_uuid_of(conn, (struct rp_span){token, sizeof(token)}, uuid);
	if (!job_queue_read(conn, queue, name, &queue, &error) ||
		!(w = worker_new(
			  conn, key, queue, uuid, subject.length + 1 + sid.length, &error))) {
		nats_send_violation(conn, "Subscription", subject, error.text);
		return;
	}
	memcpy(w->token, token, sizeof(token));
	p = rp_span_write(w->text + queue.length, subject);
	*p++ = ' ';
	rp_span_write(p, sid);
	on_tick(&w->session);
}

bool job_worker_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	struct worker *w = (struct worker *)job_session_find(conn, key_of(conn, sid));

	if (!w)
		return false;
	w->deliveries_max = count;
	if (count > w->deliveries)
		return true;
	unsubscribe(w);
	on_tick(&w->session);
	return true;
}

/* Submits the reply of a basic worker. `w` is NULL if the worker is not on this shard. */
static int reply(struct rp_nats_conn *conn, struct worker *w, struct rp_span queue,
	const struct rp_queue_message_ref *ref, bool is_job, const struct nats_message *m)
{
	struct command *c = w ? command_new(w, ref->id, COUNT_END, m->payload.length) : NULL;
	struct rp_operation *op = c ? &c->op : nats_operation_new(conn, m->payload.length, NULL);
	struct rp_response response = {.message_id = ref->id, .count = 1};
	struct rp_nats *nats = conn->nats;
	struct rp_bytebuf *batch = &nats->chunks.batch;
	struct job_error error;
	bool failed = job_reply_has_error(nats, m->headers, &error);
	int rc;

	if (!is_job) {
		rc = settle(nats->config.service, op, queue, ref, !failed,
			failed ? error.reason : SPAN(""));
	} else {
		if (failed) {
			failure_append(batch, error.code, error.reason);
			response.batch = rp_bytebuf_span(batch);
		} else {
			response.buffer = m->buffer;
			response.batch =
				chunk_finish(batch, &response.buffer, m->payload, RP_MESSAGE_FINAL);
		}
		rc = c ? respond(c, &response)
		       : rp_service_respond(
				 nats->config.service, op, queue, ref->consumer, &response);
		batch->length = 0;
	}
	if (rc != 0 && c)
		command_free(c);
	else if (rc != 0)
		nats_operation_free(op);
	else if (w && !is_job)
		w->unacked -= w->unacked > 0;
	return rc;
}

bool job_worker_reply(struct rp_nats_conn *conn, struct rp_span address, bool is_job,
	const struct nats_message *m)
{
	struct rp_queue_message_ref ref = {.delay_ms = BASIC_RETRY_MS};
	struct rp_nats *nats = conn->nats;
	uint8_t name[RP_NAME_BYTES_MAX];
	struct rp_subscriber *sub;
	struct job_error error;
	struct rp_span queue;
	uint64_t id;

	nats->budget -= JOB_COMMAND_COST;
	if (!job_uuid_of(conn, rp_subject_cut(&address, '.'), ref.consumer) ||
		!job_take_number(&address, &id)) {
		nats_send_violation(
			conn, "Publish", m->subject, "this is no reply subject of a job");
		return true;
	}
	if (!job_queue_read(conn, address, name, &queue, &error) ||
		!job_may_work(conn, queue, &error)) {
		nats_send_violation(conn, "Publish", m->subject, error.text);
		return true;
	}
	ref.id = id;
	sub = rp_subscriber_find(nats->config.service, queue, ref.consumer);
	return reply(conn, sub && sub->ops == &subscriber_ops ? worker_of(sub) : NULL, queue, &ref,
		       is_job, m) == 0;
}
