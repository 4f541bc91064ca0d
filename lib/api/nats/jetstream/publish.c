/* SPDX-License-Identifier: Apache-2.0 */

/* Collects publishes and acks into batches, and sends their replies. See publish_priv.h. */

#include <api/nats/core/access_priv.h>
#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/conn/headers_priv.h>
#include <api/nats/core/inbox_priv.h>
#include <api/nats/conn/output_priv.h>
#include <api/nats/definitions/presence_priv.h>
#include <api/nats/jetstream/publish_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/conn/request_priv.h>

#define BATCH_COUNT_MAX 256
#define BATCH_BYTES_MAX 32768
/* The queue copies a larger message straight from the input. */
#define COPY_BYTES_MAX 4096
/* The cost of a command, in the units of rp_nats.budget. */
#define COMMAND_COST 256

#define ACK_SUBJECT_TOKENS 9

#define ERROR_FULL 503, 10077

/* ---- Batches ---- */

static void batch_add_reply(struct rp_nats_conn *conn, struct nats_batch *b, struct rp_span subject)
{
	uint8_t *p = nats_buffer_reserve(NULL, &b->replies, sizeof(struct nats_reply));

	/* Each reply takes an even number of bytes, which keeps the next one aligned. */
	nats_inbox_reserve(conn, subject, (struct nats_reply *)p);
	b->replies.length += sizeof(uint16_t) + (((struct nats_reply *)p)->length + 1u) / 2 * 2;
}

/* Removes the next address from the replies of a batch. */
static struct rp_span next_reply(struct rp_span *replies)
{
	struct rp_span to = {replies->data + sizeof(uint16_t), 0};
	uint16_t length;
	size_t bytes;

	memcpy(&length, replies->data, sizeof(length));
	bytes = sizeof(length) + (length + 1u) / 2 * 2;
	*replies = (struct rp_span){replies->data + bytes, replies->length - bytes};
	to.length = length;
	return to;
}

static void batch_submit(struct rp_nats_conn *conn, struct nats_batch *b,
	enum rp_queue_command type, struct rp_span rest, nats_done_fn *done)
{
	conn->nats->budget -= COMMAND_COST;
	nats_submit(conn, &(struct nats_command){
				  .type = type,
				  .queue = b->definition->stream,
				  .hash = b->definition->hash,
				  .head = rp_bytebuf_span(&b->body),
				  .rest = rest,
				  .buffer = b->buffer,
				  .done = done,
				  .argument = b->count,
				  .data = rp_bytebuf_span(&b->replies),
			  });
	b->count = 0;
	b->buffer = NULL;
	b->body.length = b->replies.length = 0;
}

/* ---- The results of publishes ---- */

static json_t *publish_error_json(const struct nats_error *error, struct rp_span stream)
{
	json_t *json = nats_error_json(error);

	json_object_set_new(json, "stream", json_stringn((const char *)stream.data, stream.length));
	json_object_set_new(json, "seq", json_integer(0));
	return json;
}

static void describe_refusal(
	struct nats_error *error, const struct nats_request *r, enum rp_qstatus status)
{
	const struct rp_quota *quota = rp_catalog_quota(r->conn->nats->catalog, r->command.queue);

	if (quota && rp_qstatus_is_quota(status))
		nats_fail(error, 400, 10002,
			"resource limits exceeded for the prefix \"%.128s\": %s", quota->prefix,
			rp_qstatus_text(status));
	else if (status == RP_Q_QUEUE_DEPTH)
		nats_fail(error, ERROR_FULL, "maximum messages exceeded: %s",
			rp_qstatus_text(status));
	else if (status == RP_Q_QUEUE_BYTES || status == RP_Q_QUEUE_BUFFERS)
		nats_fail(error, ERROR_FULL, "maximum bytes exceeded: %s", rp_qstatus_text(status));
	else if (status == RP_Q_TOO_LARGE)
		nats_fail(error, 400, 10054, "message size exceeds maximum allowed");
	else if (status == RP_Q_UNREACHABLE)
		nats_fail(error, ERROR_UNAVAILABLE,
			"ringpost: the queue's dispatcher did not answer, so the message may or may not "
			"be stored; publish the message again with a Nats-Msg-Id");
	else
		nats_fail(error, ERROR_UNAVAILABLE, "ringpost: %s", rp_qstatus_text(status));
}

static void on_refused(const struct nats_request *r, enum rp_qstatus status)
{
	/* Clients publish again by themselves after "no responders". */
	bool transient = status == RP_Q_NO_DISPATCHER || status == RP_Q_STOPPING;
	struct rp_nats_conn *conn = r->conn;
	struct nats_error error;
	bool unreported = false;
	json_t *json;
	char *text;

	describe_refusal(&error, r, status);
	json = publish_error_json(&error, r->command.queue);
	text = json_dumps(json, JSON_COMPACT);
	for (struct rp_span replies = r->command.data; replies.length > 0;) {
		struct rp_span to = next_reply(&replies);

		unreported |= to.length == 0;
		if (transient && conn->wants_no_responders)
			nats_send_no_responders(conn, to);
		else
			nats_send_reply(conn, to, nats_span(text));
	}
	free(text);
	json_decref(json);
	if (unreported)
		NATS_WARN(conn->nats,
			"queue %.*s refused messages from %s, which does not ask for confirmations: %s",
			SPAN_ARGS(r->command.queue), conn->address, error.text);
	conn->nats->counters.publishes_refused += r->command.argument;
	/* A queue takes all of a batch or nothing, but may have room for single messages. */
	conn->single_until_ns = conn->nats->now_ns + RP_NS_PER_S;
}

static void on_published(const struct nats_request *r, const struct rp_queue_result *result)
{
	uint8_t text[RP_NAME_BYTES_MAX + 96], *number = text;
	const struct rp_queue_published *listed = (const void *)result->data.data;
	struct rp_queue_published m = {result->first_id, result->count >= r->command.argument};
	bool is_listed = result->data.length == r->command.argument * sizeof(*listed);

	if (result->status != RP_Q_OK) {
		on_refused(r, result->status);
		return;
	}
	r->conn->nats->counters.publishes += r->command.argument;
	number = rp_span_write(rp_span_write(number, SPAN("{\"stream\":\"")), r->command.queue);
	number = rp_span_write(number, SPAN("\",\"seq\":"));
	for (struct rp_span replies = r->command.data; replies.length > 0; m.id += m.id != 0) {
		uint8_t *end;

		if (is_listed)
			m = *listed++;
		end = nats_put_number(number, rp_route_idx_sequence(m.id));
		if (m.duplicate)
			end = rp_span_write(end, SPAN(",\"duplicate\":true"));
		*end++ = '}';
		nats_send_reply(r->conn, next_reply(&replies),
			(struct rp_span){text, (size_t)(end - text)});
	}
}

/* ---- Publishes ---- */

static void publishes_flush(struct rp_nats_conn *conn, struct rp_span rest)
{
	struct nats_batch *b = &conn->nats->publishes;

	if (b->count == 0)
		return;
	((struct rp_queue_publish *)b->body.data)->count = b->count;
	batch_submit(conn, b, RP_QUEUE_PUBLISH, rest, on_published);
}

static bool refuse(struct rp_nats_conn *conn, const struct nats_message *m,
	const struct nats_error *error, struct rp_span stream)
{
	struct nats_reply reply;

	conn->nats->counters.publishes_refused++;
	conn->nats->counters.denials += error->code == 403;
	conn->nats->budget -= COMMAND_COST;
	nats_inbox_reserve(conn, m->reply, &reply);
	if (reply.length == 0)
		nats_send_violation(conn, "Publish", m->subject, error->text);
	else if (error->code == 503 && conn->wants_no_responders)
		nats_send_no_responders(conn, nats_reply_span(&reply));
	else
		nats_send_json(conn, nats_reply_span(&reply), publish_error_json(error, stream));
	return false;
}

/* Returns the pattern of the stream that captures a subject, or NULL. */
static const struct nats_pattern *find_route(struct rp_nats_conn *conn, struct rp_span subject)
{
	const struct nats_batch *b = &conn->nats->publishes;

	/* Other users could read a private subject from a stream. */
	if (nats_is_private(subject) && rp_rights_user(conn->rights)[0])
		return NULL;
	if (b->definition && rp_subject_matches(b->route->text, subject))
		return b->route;
	return nats_catalog_route(conn->nats, subject);
}

/* Makes the open batch one for the stream of the pattern `p`, or returns false. */
static bool route(struct rp_nats_conn *conn, const struct nats_pattern *p, struct rp_span subject,
	struct nats_error *error)
{
	struct nats_batch *b = &conn->nats->publishes;
	const char *why = NULL;

	if (subject.length > SUBJECT_BYTES_MAX || !rp_subject_is_valid(subject, false) ||
		memchr(subject.data, '/', subject.length))
		return nats_fail(error, ERROR_BAD_REQUEST,
			"ringpost: a subject must have at most 255 bytes, and no wildcard, empty token or "
			"slash");
	if (p->owner != b->definition) {
		const struct nats_definition *d = p->owner;

		if ((why = rp_rights_check_queue(conn->rights, d->stream)))
			return nats_fail(error, ERROR_DENIED, "%s", why);
		if (d->is_being_removed)
			return nats_fail(error, ERROR_UNAVAILABLE,
				"ringpost: the stream is being deleted; if that has failed, delete the stream again");
		publishes_flush(conn, (struct rp_span){0});
		b->definition = d;
		b->permitted =
			!rp_rights_check_publish(conn->rights, d->stream, (struct rp_span){0});
	}
	b->route = p;
	if (!b->permitted)
		why = rp_rights_check_publish(conn->rights, b->definition->stream, subject);
	b->subject = why ? (struct rp_span){0} : subject;
	return !why || nats_fail(error, ERROR_DENIED, "%s", why);
}

static struct rp_span trim(struct rp_span s)
{
	while (nats_skip(&s, SPAN(" ")) || nats_skip(&s, SPAN("\t")))
		;
	while (s.length > 0 && s.data[s.length - 1] <= ' ')
		s.length--;
	return s;
}

/* Applies a header of a message if the header is an attribute. Otherwise the header is kept. */
static bool header_sort(struct rp_fields *f, const struct rp_header *h, struct nats_error *error)
{
	enum rp_attribute which = nats_attribute_of(h->name);
	const char *why;

	if (which == RP_ATTRIBUTE_COUNT) {
		rp_header_write((uint8_t *)f->headers.data + f->headers.length, h);
		f->headers.length += rp_header_size(h);
		return true;
	}
	why = rp_attribute_set(&f->attributes, which, trim(h->value));
	return !why || nats_fail(error, ERROR_BAD_REQUEST, "ringpost: the header %.*s %s",
			       SPAN_ARGS(h->name), why);
}

/*
 * Converts a header block into fields that point into rp_nats.header_list, finds the header
 * Nats-Msg-Id, and refuses the headers that ask for a missing feature.
 */
static bool check_headers(struct rp_nats *nats, struct rp_span block, struct rp_span stream,
	struct rp_span *id, struct rp_fields *f, struct nats_error *error)
{
	static const char *const unsupported[] = {
		"Expected-Last-", "Rollup", "TTL", "Batch-", "Schedule", "Incr"};
	struct rp_header h;

	nats->budget -= 2 * (int64_t)block.length;
	if (!nats_headers_parse(&nats->header_list, block, error))
		return false;
	memset(f, 0, offsetof(struct rp_fields, meta));
	f->headers.data = nats_buffer_reserve(NULL, &nats->header_list, nats->header_list.length);
	for (struct rp_span list = rp_bytebuf_span(&nats->header_list);
		rp_headers_next(&list, &h);) {
		if (!header_sort(f, &h, error))
			return false;
		if (!nats_skip(&h.name, SPAN("Nats-")))
			continue;
		if (rp_span_equal(h.name, SPAN("Msg-Id")))
			*id = trim(h.value);
		if (rp_span_equal(h.name, SPAN("Expected-Stream")) &&
			!rp_span_equal(trim(h.value), stream))
			return nats_fail(error, 400, 10060, "expected stream does not match");
		for (size_t i = 0; i < RP_ARRAY_SIZE(unsupported); i++) {
			if (rp_span_has_prefix(h.name, nats_span(unsupported[i])))
				return nats_fail(error, ERROR_BAD_REQUEST,
					"ringpost: the header Nats-%.*s is not supported",
					SPAN_ARGS(h.name));
		}
	}
	return id->length <= RP_QUEUE_ONCE_BYTES_MAX ||
	       nats_fail(error, ERROR_BAD_REQUEST,
		       "ringpost: Nats-Msg-Id must have at most %d bytes", RP_QUEUE_ONCE_BYTES_MAX);
}

/* `p` is NULL if the message has the subject of the open batch. */
static bool check_message(struct rp_nats_conn *conn, const struct nats_message *m,
	const struct nats_pattern *p, struct rp_span *id, struct rp_fields *f)
{
	const struct nats_definition *d;
	struct nats_error error;
	const char *why;

	if (conn->state >= CONN_REFUSING && m->reply.length > 0) {
		nats_fail(&error, ERROR_UNAVAILABLE, "ringpost: the node is draining; reconnect");
		return refuse(conn, m, &error, SPAN(""));
	}
	if (p && !route(conn, p, m->subject, &error))
		return refuse(conn, m, &error, SPAN(""));
	d = conn->nats->publishes.definition;
	if (d->message_bytes_max && m->headers.length + m->payload.length > d->message_bytes_max)
		nats_fail(&error, 400, 10054, "message size exceeds maximum allowed");
	else if ((why = rp_rights_check_value(conn->rights, m->subject, m->payload)))
		nats_fail(&error, ERROR_DENIED, "%s", why);
	else if (m->headers.length == 0 ||
		 check_headers(conn->nats, m->headers, d->stream, id, f, &error))
		return true;
	return refuse(conn, m, &error, d->stream);
}

bool nats_publish(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct rp_span id = {0};
	struct nats_batch *b = &conn->nats->publishes;
	const struct nats_pattern *p = NULL;
	struct rp_message_header *header;
	struct rp_fields f;

	conn->published_ns = conn->nats->now_ns;
	if ((!b->definition || !rp_span_equal(m->subject, b->subject)) &&
		!(p = find_route(conn, m->subject)))
		return false;
	if (!check_message(conn, m, p, &id, &f))
		return true;
	if (id.length > 0 || m->buffer) {
		publishes_flush(conn, (struct rp_span){0});
		b->buffer = m->buffer;
	}
	if (id.length > 0) {
		struct rp_queue_once *once;

		once = nats_buffer_append(NULL, &b->body, sizeof(*once) + id.length);
		*once = (struct rp_queue_once){b->definition->window_ms, (uint8_t)id.length};
		rp_span_write((uint8_t *)(once + 1), id);
	}
	if (b->count++ == 0)
		*(struct rp_queue_publish *)nats_buffer_append(NULL, &b->body,
			sizeof(struct rp_queue_publish)) = (struct rp_queue_publish){
			1, RP_QUEUE_PUBLISH_WANT_IDS | RP_QUEUE_PUBLISH_STREAM};
	header = nats_buffer_append(NULL, &b->body, sizeof(*header) + m->subject.length);
	*header = (struct rp_message_header){
		.value_bytes = (uint32_t)m->payload.length,
		.key_bytes = (uint8_t)m->subject.length,
	};
	rp_span_write((uint8_t *)(header + 1), m->subject);
	if (m->headers.length > 0) {
		size_t at = (size_t)((uint8_t *)header - b->body.data), bytes = rp_fields_size(&f);
		uint8_t flags = rp_fields_write(nats_buffer_append(NULL, &b->body, bytes), &f);

		/* The buffer may have moved. */
		header = (struct rp_message_header *)(b->body.data + at);
		header->fields_bytes = (uint16_t)bytes;
		header->flags = flags;
	}
	batch_add_reply(conn, b, m->reply);
	if (id.length > 0)
		batch_submit(conn, b, RP_QUEUE_PUBLISH_ONCE, m->payload, on_published);
	else if (m->payload.length > COPY_BYTES_MAX || b->count == BATCH_COUNT_MAX ||
		 b->body.length >= BATCH_BYTES_MAX || conn->published_ns < conn->single_until_ns)
		publishes_flush(conn, m->payload);
	else
		rp_span_write(nats_buffer_append(NULL, &b->body, m->payload.length), m->payload);
	return true;
}

/* ---- Acks ---- */

static void on_acked(const struct nats_request *r, const struct rp_queue_result *result)
{
	bool done = result->status == RP_Q_OK || result->status == RP_Q_NOT_FOUND;

	/* A client does not repeat a failed ack, so the message would stay assigned for good. */
	if (!done && r->command.type != RP_QUEUE_EXTEND)
		nats_groups_restart(r->conn, r->command.queue);
	for (struct rp_span replies = r->command.data; replies.length > 0;) {
		if (done)
			nats_send_reply(r->conn, next_reply(&replies), SPAN(""));
		else
			nats_send_no_responders(r->conn, next_reply(&replies));
	}
}

static void acks_flush(struct rp_nats_conn *conn)
{
	struct nats_batch *b = &conn->nats->acks;

	/* A worker publishes a result before acking the input, and expects that order. */
	publishes_flush(conn, (struct rp_span){0});
	if (b->count == 0)
		return;
	b->presence->unacked -= RP_MIN(b->presence->unacked, b->count);
	batch_submit(conn, b, RP_QUEUE_ACK, (struct rp_span){0}, on_acked);
}

/*
 * Returns the part of an ack subject that starts with the stream. A client that comes from a node
 * of version 0.3.0 has subjects with two more tokens, "_" and an epoch, before the stream.
 */
static struct rp_span ack_subject_tail(struct rp_span subject)
{
	struct rp_span rest = subject;
	unsigned tokens = 0;

	nats_skip(&rest, SPAN("$JS.ACK."));
	if (!rp_span_has_prefix(rest, SPAN("_.")))
		return rest;
	for (; subject.data; rp_subject_cut(&subject, '.'))
		tokens++;
	if (tokens > ACK_SUBJECT_TOKENS) {
		rp_subject_cut(&rest, '.');
		rp_subject_cut(&rest, '.');
	}
	return rest;
}

/*
 * Makes the open batch one for the consumer of an ack subject. Returns NULL, or the refusal. If the
 * consumer does not exist, the result is NULL and no batch is open.
 */
static const char *acks_open(struct rp_nats_conn *conn, struct rp_span subject)
{
	struct rp_span rest = ack_subject_tail(subject);
	struct nats_batch *b = &conn->nats->acks;
	struct rp_span key, stream;
	struct nats_definition *d;
	const char *why;

	if (b->count > 0)
		acks_flush(conn);
	b->definition = NULL;
	key = stream = rp_subject_cut(&rest, '.');
	key.length += 1 + rp_subject_cut(&rest, '.').length;
	if (!rest.data)
		return "ringpost: the ack subject names no consumer";
	why = nats_check_consume(conn, stream);
	if (why) {
		conn->nats->counters.denials++;
		return why;
	}
	d = nats_catalog_consumer(conn->nats, key);
	if (!d)
		return NULL;
	nats_presence_touch(conn->nats, d);
	nats_delivered_ids(conn, d, b->known);
	b->definition = d;
	b->presence = &d->presence;
	b->subject = (struct rp_span){subject.data, subject.length - rest.length};
	return NULL;
}

/*
 * Completes a sequence number to a message id. If another connection has got the message, the epoch
 * stays 0, and the dispatcher has to search the epochs.
 */
static uint64_t id_of_sequence(const struct nats_batch *b, uint64_t sequence)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(b->known); i++) {
		const struct nats_id_range *range = &b->known[i];
		uint64_t id = (range->first & ~RP_SEQUENCE_MAX) | sequence;

		if (id >= range->first && id <= range->last)
			return id;
	}
	return sequence;
}

static void acks_add(struct rp_nats_conn *conn, uint64_t id, struct rp_span reply)
{
	struct nats_batch *b = &conn->nats->acks;
	struct rp_queue_range *range;

	/* An ack counts from any connection and also after a redelivery, as in JetStream. */
	if (b->count == 0)
		*(struct rp_queue_ack *)nats_buffer_append(
			NULL, &b->body, sizeof(struct rp_queue_ack)) =
			(struct rp_queue_ack){.flags = RP_QUEUE_ANY_CONSUMER | RP_QUEUE_ANY_EPOCH};
	range = (struct rp_queue_range *)(b->body.data + b->body.length) - 1;
	if (b->count++ == 0 || range->first_id + range->count != id) {
		range = nats_buffer_append(NULL, &b->body, sizeof(*range));
		*range = (struct rp_queue_range){.first_id = id};
	}
	range->count++;
	if (reply.length > 0)
		batch_add_reply(conn, b, reply);
	if (b->count == 4 * BATCH_COUNT_MAX)
		acks_flush(conn);
}

/* Reads the argument of -NAK, which is empty or {"delay": NANOSECONDS}. */
static uint32_t nak_delay_ms(struct rp_span argument)
{
	json_t *json = argument.length > 0 && argument.length <= 128
			       ? json_loadb((const char *)argument.data, argument.length, 0, NULL)
			       : NULL;
	uint64_t delay_ms = (nats_positive(json, "delay") + RP_NS_PER_MS - 1) / RP_NS_PER_MS;

	json_decref(json);
	return (uint32_t)RP_MIN(delay_ms, UINT32_MAX);
}

/* Executes -NAK, +WPI or +TERM. Returns false for any other payload. */
static bool settle(struct rp_nats_conn *conn, uint64_t id, const struct nats_message *m)
{
	struct rp_queue_message_ref ref = {
		.id = id, .flags = RP_QUEUE_ANY_CONSUMER | RP_QUEUE_ANY_EPOCH | RP_QUEUE_LATE};
	struct rp_span argument = m->payload, reason = {0};
	struct nats_batch *b = &conn->nats->acks;
	enum rp_queue_command type;

	if (nats_skip(&argument, SPAN("-NAK"))) {
		type = RP_QUEUE_RETRY;
		ref.delay_ms = nak_delay_ms(argument);
	} else if (nats_skip(&argument, SPAN("+TERM"))) {
		type = RP_QUEUE_DISCARD;
		reason = trim(argument);
		reason.length = RP_MIN(reason.length, 256u);
	} else if (rp_span_equal(argument, SPAN("+WPI"))) {
		type = RP_QUEUE_EXTEND;
	} else {
		return false;
	}
	conn->unacked -= conn->unacked > 0 && type != RP_QUEUE_EXTEND;
	b->presence->unacked -= b->presence->unacked > 0 && type != RP_QUEUE_EXTEND;
	acks_flush(conn);
	memcpy(nats_buffer_append(NULL, &b->body, sizeof(ref)), &ref, sizeof(ref));
	batch_add_reply(conn, b, m->reply);
	batch_submit(conn, b, type, reason, on_acked);
	return true;
}

/* Sends "no responders" to the sender of an ack. Returns false if nobody waits for a reply. */
static bool answer_unapplied(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct nats_reply reply;

	conn->nats->budget -= COMMAND_COST;
	nats_inbox_reserve(conn, m->reply, &reply);
	nats_send_no_responders(conn, nats_reply_span(&reply));
	return reply.length > 0;
}

/* Returns NULL, or the reason for which the ack is refused. */
static const char *ack(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct nats_batch *b = &conn->nats->acks;
	struct rp_span rest = m->subject, next = m->payload;
	const char *why;
	uint64_t id;

	if (!b->definition || !rp_span_has_prefix(rest, b->subject)) {
		why = acks_open(conn, rest);
		if (why)
			return why;
		/* A worker cannot know that its consumer was deleted, so the ack is no error. */
		if (!b->definition) {
			answer_unapplied(conn, m);
			return NULL;
		}
	}
	nats_skip(&rest, b->subject);
	rp_subject_cut(&rest, '.');
	if (!nats_number(rp_subject_cut(&rest, '.'), &id) || id > RP_SEQUENCE_MAX)
		return "ringpost: the ack subject has no valid sequence number";
	id = id_of_sequence(b, id);
	if (next.length == 0 || rp_span_equal(next, SPAN("+ACK")) ||
		rp_span_equal(next, SPAN("+OK"))) {
		acks_add(conn, id, m->reply);
	} else if (nats_skip(&next, SPAN("+NXT"))) {
		acks_add(conn, id, (struct rp_span){0});
		nats_pull(conn, nats_span(b->definition->key), m->reply, trim(next));
	} else {
		return settle(conn, id, m)
			       ? NULL
			       : "ringpost: an ack must be +ACK, -NAK, +WPI, +TERM or +NXT";
	}
	conn->unacked -= conn->unacked > 0;
	return NULL;
}

void nats_ack(struct rp_nats_conn *conn, const struct nats_message *m)
{
	const char *why = ack(conn, m);
	bool answered;

	conn->nats->counters.acks++;
	if (!why)
		return;
	answered = answer_unapplied(conn, m);
	if (!answered)
		nats_send_violation(conn, "Publish", m->subject, why);
}

void nats_batches_flush(struct rp_nats_conn *conn)
{
	acks_flush(conn);
	conn->nats->publishes.definition = conn->nats->acks.definition = NULL;
}
