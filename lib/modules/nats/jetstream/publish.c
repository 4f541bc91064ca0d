/* SPDX-License-Identifier: Apache-2.0 */

/* Collects publishes and acks into batches, and sends their replies. See publish_priv.h. */

#include <modules/nats/conn/headers_priv.h>
#include <modules/nats/conn/output_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/core/access_priv.h>
#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/presence_priv.h>
#include <modules/nats/jetstream/publish_priv.h>
#include <modules/nats/jetstream/pull_priv.h>

#define BATCH_COUNT_MAX 256
/* A queue takes a batch in one piece, and headers can make a message far more work to schedule. */
#define BATCH_WITH_HEADERS_COUNT_MAX 64
#define ACKS_COUNT_MAX 1024
#define BATCH_BYTES_MAX 32768
/* The queue copies a larger message straight from the input. */
#define COPY_BYTES_MAX 4096

#define NAK_ARGUMENT_BYTES_MAX 128
#define TERM_REASON_BYTES_MAX 256u

#define ERROR_FULL 503, 10077

/* The space for a PubAck without the stream's name. */
#define PUBACK_JSON_BYTES 96
/* The most bytes of a refusal, if every character of the description needs an escape. */
#define REFUSAL_JSON_BYTES (2 * sizeof(struct nats_error) + RP_NAME_BYTES_MAX + PUBACK_JSON_BYTES)

/* ---- Batches ---- */

/* Returns the size of a reply in a batch. An even size keeps the next reply aligned. */
static size_t reply_bytes(uint16_t length)
{
	return sizeof(length) + (length + 1u) / 2 * 2;
}

/* Adds the address of a message's reply, which may be empty, to a batch. */
static void batch_add_reply(struct rp_nats_conn *conn, struct nats_batch *b, struct rp_span subject)
{
	struct nats_reply *reply = (struct nats_reply *)nats_bytebuf_reserve(
		/* conn= */ NULL, &b->replies, sizeof(*reply));

	nats_inbox_reserve(conn, subject, reply);
	b->replies.length += reply_bytes(reply->length);
}

/* Removes the next address from the replies of a batch. */
static struct rp_span take_reply(struct rp_span *replies)
{
	const uint8_t *text = replies->data + offsetof(struct nats_reply, text);
	uint16_t length;

	memcpy(&length, replies->data, sizeof(length));
	*replies = nats_span_after(*replies, reply_bytes(length));
	return (struct rp_span){text, length};
}

/*
 * Submits a batch as one command whose body ends with `rest`. `done` gets the number of messages as
 * `argument`, and the reply addresses as `data`. The batch stays open for the same queue, and is
 * empty.
 */
static void batch_submit(struct rp_nats_conn *conn, struct nats_batch *b,
	enum rp_queue_command type, struct rp_span rest, nats_done_fn *done)
{
	nats_submit(conn, &(struct nats_command){
				  .type = type,
				  .is_unawaited = type == RP_QUEUE_ACK && b->replies.length == 0,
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
	b->body.length = 0;
	b->replies.length = 0;
}

/* ---- The results of publishes ---- */

static json_t *publish_error_json(const struct nats_error *error, struct rp_span stream)
{
	json_t *json = nats_error_json(error);

	json_object_set_new(json, "stream", json_stringn((const char *)stream.data, stream.length));
	json_object_set_new(json, "seq", json_integer(0));
	return json;
}

/*
 * Writes the same JSON for a queue's refusal, and returns the end of the text. A full queue refuses
 * thousands of publishes in an iteration, for which the JSON library is too slow.
 *
 * @param p Has REFUSAL_JSON_BYTES bytes.
 * @param stream A valid name of a stream, which needs no escapes.
 */
static uint8_t *put_refusal(uint8_t *p, const struct nats_error *error, struct rp_span stream)
{
	p = rp_span_write(p, SPAN("{\"error\":{\"code\":"));
	p = nats_put_number(p, (uint64_t)error->code);
	p = rp_span_write(p, SPAN(",\"err_code\":"));
	p = nats_put_number(p, (uint64_t)error->err_code);
	p = rp_span_write(p, SPAN(",\"description\":\""));
	/* nats_fail() has left only printable ASCII. */
	for (const char *c = error->text; *c; c++) {
		if (*c == '"' || *c == '\\')
			*p++ = '\\';
		*p++ = (uint8_t)*c;
	}
	p = rp_span_write(p, SPAN("\"},\"stream\":\""));
	p = rp_span_write(p, stream);
	return rp_span_write(p, SPAN("\",\"seq\":0}"));
}

/* Translates the status of a refused publish into the error that nats-server would send. */
static void describe_refusal(
	struct nats_error *error, const struct nats_request *r, enum rp_qstatus status)
{
	const struct rp_quota *quota =
		rp_catalog_quota(r->conn->nats->definitions.catalog, r->command.queue);

	if (quota && rp_qstatus_is_quota(status))
		nats_fail(error, 400, 10002,
			"resource limits exceeded for the prefix \"%.128s\": %s", quota->prefix,
			rp_qstatus_text(status));
	else if (status == RP_Q_QUEUE_DEPTH || status == RP_Q_GROUP_DEPTH)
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

/* Answers every publish of a batch that the queue has refused. */
static void on_refused(const struct nats_request *r, enum rp_qstatus status)
{
	/* Clients publish again by themselves after "no responders". */
	bool transient = status == RP_Q_NO_DISPATCHER || status == RP_Q_STOPPING;
	struct rp_nats_conn *conn = r->conn;
	struct nats_error error;
	bool unreported = false;
	uint8_t text[REFUSAL_JSON_BYTES];
	uint8_t *text_end;

	describe_refusal(&error, r, status);
	text_end = put_refusal(text, &error, r->command.queue);
	for (struct rp_span replies = r->command.data; replies.length > 0;) {
		struct rp_span to = take_reply(&replies);

		if (to.length == 0)
			unreported = true;
		if (transient && conn->client.wants_no_responders)
			nats_send_no_responders(conn, to);
		else
			nats_send_reply(conn, to, nats_span_between(text, text_end));
	}
	if (unreported)
		NATS_WARN(conn->nats,
			"queue %.*s refused messages from %s, which does not ask for confirmations: %s",
			SPAN_ARGS(r->command.queue), conn->client.address, error.text);
	/* batch_submit() has put the number of messages into `argument`. */
	conn->nats->counters.publishes_refused += r->command.argument;
	/* A queue takes all of a batch or nothing, but may have room for single messages. */
	conn->jetstream.single_until_ns = conn->nats->now_ns + RP_NS_PER_S;
}

/* Sends a PubAck. `text` already has the part before the sequence number, which starts at `p`. */
static void send_puback(struct rp_nats_conn *conn, struct rp_span to, const uint8_t *text,
	uint8_t *p, struct rp_queue_published outcome)
{
	p = nats_put_number(p, rp_route_idx_sequence(outcome.id));
	if (outcome.duplicate)
		p = rp_span_write(p, SPAN(",\"duplicate\":true"));
	*p++ = '}';
	nats_send_reply(conn, to, nats_span_between(text, p));
}

/*
 * Sends a PubAck for every publish of a batch. The command's `argument` is the number of messages,
 * and its `data` has the addresses of the replies.
 */
static void on_published(const struct nats_request *r, const struct rp_queue_result *result)
{
	uint64_t batch_count = r->command.argument;
	/* The result either lists each message, or the messages have consecutive ids. */
	const struct rp_queue_published *listed = (const void *)result->data.data;
	bool is_listed = result->data.length == batch_count * sizeof(*listed);
	/* The result counts the duplicates. Without a list, all messages share one verdict. */
	struct rp_queue_published outcome = {
		.id = result->first_id, .duplicate = result->duplicates >= batch_count};
	struct rp_span replies = r->command.data;
	uint8_t text[RP_NAME_BYTES_MAX + PUBACK_JSON_BYTES];
	uint8_t *number;

	if (result->status != RP_Q_OK) {
		on_refused(r, result->status);
		return;
	}
	r->conn->nats->counters.publishes += batch_count;
	number = rp_span_write(text, SPAN("{\"stream\":\""));
	number = rp_span_write(number, r->command.queue);
	number = rp_span_write(number, SPAN("\",\"seq\":"));
	for (size_t i = 0; replies.length > 0; i++) {
		struct rp_span to = take_reply(&replies);

		if (is_listed)
			outcome = listed[i];
		send_puback(r->conn, to, text, number, outcome);
		/* An id of 0 means that the ids are not known. */
		if (outcome.id != 0)
			outcome.id++;
	}
}

/* ---- Publishes ---- */

/*
 * Submits the collected publishes. `rest` is the payload of the last one, unless that was copied.
 */
static void publishes_flush(struct rp_nats_conn *conn, struct rp_span rest)
{
	struct nats_batch *b = &conn->nats->jetstream.publishes;

	if (b->count == 0)
		return;
	((struct rp_queue_publish *)b->body.data)->count = b->count;
	batch_submit(conn, b, RP_QUEUE_PUBLISH, rest, on_published);
}

/* Answers a publish with an error in the form that the client understands. Returns false. */
static bool refuse(struct rp_nats_conn *conn, const struct nats_message *m,
	const struct nats_error *error, struct rp_span stream)
{
	struct nats_reply reply;

	conn->nats->counters.publishes_refused++;
	if (error->code == CODE_DENIED)
		conn->nats->counters.denials++;
	nats_inbox_reserve(conn, m->reply, &reply);
	if (reply.length == 0)
		nats_send_violation(conn, "Publish", m->subject, error->text);
	else if (error->code == CODE_UNAVAILABLE && conn->client.wants_no_responders)
		nats_send_no_responders(conn, nats_reply_span(&reply));
	else
		nats_send_json(conn, nats_reply_span(&reply), publish_error_json(error, stream));
	return false;
}

/* Returns the pattern of the stream that captures a subject, or NULL. */
static const struct nats_pattern *find_route(struct rp_nats_conn *conn, struct rp_span subject)
{
	const struct nats_batch *b = &conn->nats->jetstream.publishes;

	/* Other users could read a private subject from a stream. */
	if (nats_is_private(subject) && rp_rights_user(conn->client.rights)[0])
		return NULL;
	/* Consecutive messages usually match the same pattern, which saves the search. */
	if (b->definition && rp_subject_matches(b->route->text, subject))
		return b->route;
	return nats_catalog_route(conn->nats, subject);
}

/* Returns true if a subject can be a message key. */
static bool is_storable(struct rp_span subject)
{
	if (subject.length > SUBJECT_BYTES_MAX ||
		!rp_subject_is_valid(subject, /* wildcards= */ false))
		return false;
	return !memchr(subject.data, '/', subject.length);
}

/*
 * Submits the open batch, and opens one for another stream. Otherwise returns false with an error.
 */
static bool publishes_open(
	struct rp_nats_conn *conn, struct nats_definition *stream, struct nats_error *error)
{
	struct nats_batch *b = &conn->nats->jetstream.publishes;
	const char *why = rp_rights_check_queue(conn->client.rights, stream->stream);

	if (why)
		return nats_fail(error, ERROR_DENIED, "%s", why);
	if (stream->is_being_removed)
		return nats_fail(error, ERROR_UNAVAILABLE,
			"ringpost: the stream is being deleted; if that has failed, delete the stream again");
	publishes_flush(conn, (struct rp_span){0});
	b->definition = stream;
	/* With permission for every key of the queue, the single subjects need no check. */
	b->permitted = rp_rights_check_publish(
			       conn->client.rights, stream->stream, (struct rp_span){0}) == NULL;
	return true;
}

/* Makes the open batch one for a subject that matches `route`, or returns false with an error. */
static bool publishes_set_subject(struct rp_nats_conn *conn, const struct nats_pattern *route,
	struct rp_span subject, struct nats_error *error)
{
	struct nats_batch *b = &conn->nats->jetstream.publishes;
	const char *why = NULL;

	if (!is_storable(subject))
		return nats_fail(error, ERROR_BAD_REQUEST,
			"ringpost: a subject must have at most 255 bytes, and no wildcard, empty token or "
			"slash");
	if (route->owner != b->definition) {
		if (!publishes_open(conn, route->owner, error))
			return false;
	}
	b->route = route;
	if (!b->permitted)
		why = rp_rights_check_publish(conn->client.rights, b->definition->stream, subject);
	if (why) {
		/* The next message with this subject must not skip the check. */
		b->subject = (struct rp_span){0};
		return nats_fail(error, ERROR_DENIED, "%s", why);
	}
	b->subject = subject;
	return true;
}

static struct rp_span trim(struct rp_span s)
{
	s = nats_after_blanks(s);
	while (s.length > 0 && s.data[s.length - 1] <= ' ')
		s.length--;
	return s;
}

/*
 * Puts a header into the fields of a message: as an attribute, such as Ringpost-Priority, or else
 * at the end of `f->headers`, which must have space. Returns false for an invalid attribute.
 */
static bool apply_or_keep_header(
	struct rp_fields *f, const struct rp_header *h, struct nats_error *error)
{
	enum rp_attribute which = nats_attribute_of(h->name);
	const char *why;

	if (which == RP_ATTRIBUTE_COUNT) {
		rp_header_write((uint8_t *)f->headers.data + f->headers.length, h);
		f->headers.length += rp_header_size(h);
		return true;
	}
	why = rp_attribute_set(&f->attributes, which, trim(h->value));
	if (why)
		return nats_fail(error, ERROR_BAD_REQUEST, "ringpost: the header %.*s %s",
			SPAN_ARGS(h->name), why);
	return true;
}

/* What the headers of a publish say. */
struct publish_headers {
	struct rp_span id;	 /* The value of Nats-Msg-Id, or empty. */
	struct rp_fields fields; /* Points into nats_shard_jetstream.header_list. */
};

/* Applies the header "Nats-`name`", and refuses a header that asks for a missing feature. */
static bool read_nats_header(struct rp_span name, struct rp_span value, struct rp_span stream,
	struct publish_headers *out, struct nats_error *error)
{
	static const char *const unsupported[] = {
		"Expected-Last-", "Rollup", "TTL", "Batch-", "Schedule", "Incr"};

	if (rp_span_equal(name, SPAN("Msg-Id")))
		out->id = trim(value);
	if (rp_span_equal(name, SPAN("Expected-Stream")) && !rp_span_equal(trim(value), stream))
		return nats_fail(error, 400, 10060, "expected stream does not match");
	for (size_t i = 0; i < RP_ARRAY_SIZE(unsupported); i++) {
		if (rp_span_starts_with(name, unsupported[i]))
			return nats_fail(error, ERROR_BAD_REQUEST,
				"ringpost: the header Nats-%.*s is not supported", SPAN_ARGS(name));
	}
	return true;
}

/* Converts the header block of a publish to `stream`, or returns false with an error. */
static bool read_headers(struct rp_nats *nats, struct rp_span block, struct rp_span stream,
	struct publish_headers *out, struct nats_error *error)
{
	struct rp_bytebuf *parsed = &nats->jetstream.header_list;
	struct rp_span list;
	struct rp_header h;

	nats->budget -= rp_cost_parse(block.length);
	if (!nats_headers_parse(parsed, block, error))
		return false;
	/* `meta` is large, and only jobs use it. */
	memset(&out->fields, 0, offsetof(struct rp_fields, meta));
	/* The headers that are kept form a second list behind the first. */
	out->fields.headers.data = nats_bytebuf_reserve(/* conn= */ NULL, parsed, parsed->length);
	list = rp_bytebuf_span(parsed);
	while (rp_headers_next(&list, &h)) {
		if (!apply_or_keep_header(&out->fields, &h, error))
			return false;
		if (!nats_skip(&h.name, SPAN("Nats-")))
			continue;
		if (!read_nats_header(h.name, h.value, stream, out, error))
			return false;
	}
	if (out->id.length > RP_QUEUE_ONCE_BYTES_MAX)
		return nats_fail(error, ERROR_BAD_REQUEST,
			"ringpost: Nats-Msg-Id must have at most %d bytes",
			RP_QUEUE_ONCE_BYTES_MAX);
	return true;
}

/* Checks the size, the value and the headers of a message for the stream of the open batch. */
static bool check_contents(struct rp_nats_conn *conn, const struct nats_message *m,
	struct publish_headers *headers, struct nats_error *error)
{
	const struct nats_definition *d = conn->nats->jetstream.publishes.definition;
	const char *why;

	if (d->message_bytes_max && m->headers.length + m->payload.length > d->message_bytes_max)
		return nats_fail(error, 400, 10054, "message size exceeds maximum allowed");
	why = rp_rights_check_value(conn->client.rights, m->subject, m->payload);
	if (why)
		return nats_fail(error, ERROR_DENIED, "%s", why);
	if (m->headers.length == 0)
		return true;
	return read_headers(conn->nats, m->headers, d->stream, headers, error);
}

/*
 * Returns true if a message may join the batch that is then open. Otherwise answers the client.
 * `route` is NULL if the message has the subject of the open batch.
 */
static bool admit_message(struct rp_nats_conn *conn, const struct nats_message *m,
	const struct nats_pattern *route, struct publish_headers *headers)
{
	struct nats_error error;

	/* A publisher that waits for no reply could not notice a refusal. */
	if (conn->state >= CONN_REFUSING && m->reply.length > 0) {
		nats_fail(&error, ERROR_UNAVAILABLE, "ringpost: the node is draining; reconnect");
		return refuse(conn, m, &error, SPAN(""));
	}
	if (route) {
		if (!publishes_set_subject(conn, route, m->subject, &error))
			return refuse(conn, m, &error, SPAN(""));
	}
	if (!check_contents(conn, m, headers, &error))
		return refuse(conn, m, &error, conn->nats->jetstream.publishes.definition->stream);
	return true;
}

/* Starts the body of RP_QUEUE_PUBLISH, or of RP_QUEUE_PUBLISH_ONCE for a message with an id. */
static void start_body(struct nats_batch *b, struct rp_span id)
{
	const uint8_t flags = RP_QUEUE_PUBLISH_WANT_IDS | RP_QUEUE_PUBLISH_STREAM;

	if (id.length > 0) {
		const struct rp_queue_publish_once once = {
			b->definition->window_ms, (uint8_t)id.length, flags};

		nats_bytebuf_write(/* conn= */ NULL, &b->body, SPAN_OF(once));
		nats_bytebuf_write(/* conn= */ NULL, &b->body, id);
	} else {
		/* publishes_flush() sets the count when the batch is complete. */
		const struct rp_queue_publish publish = {.flags = flags};

		nats_bytebuf_write(/* conn= */ NULL, &b->body, SPAN_OF(publish));
	}
}

/* Adds a message without its payload to a batch. `fields` is valid if the message has headers. */
static void append_message(
	struct nats_batch *b, const struct nats_message *m, const struct rp_fields *fields)
{
	size_t fields_bytes = m->headers.length > 0 ? rp_fields_size(fields) : 0;
	struct rp_message_header *header;
	uint8_t *p;

	b->count++;
	header = nats_bytebuf_append(
		/* conn= */ NULL, &b->body, sizeof(*header) + m->subject.length + fields_bytes);
	*header = (struct rp_message_header){
		.value_bytes = (uint32_t)m->payload.length,
		.fields_bytes = (uint16_t)fields_bytes,
		.key_bytes = (uint8_t)m->subject.length,
	};
	p = rp_span_write((uint8_t *)(header + 1), m->subject);
	if (m->headers.length > 0)
		header->flags = rp_fields_write(p, fields);
}

/* Returns true if the message that has just been added must be the last of its batch. */
static bool ends_batch(
	const struct rp_nats_conn *conn, const struct nats_batch *b, const struct nats_message *m)
{
	if (m->payload.length > COPY_BYTES_MAX)
		return true;
	if (b->count == BATCH_COUNT_MAX || b->body.length >= BATCH_BYTES_MAX)
		return true;
	if (m->headers.length > 0 && b->count >= BATCH_WITH_HEADERS_COUNT_MAX)
		return true;
	return conn->nats->now_ns < conn->jetstream.single_until_ns;
}

bool nats_publish(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct nats_batch *b = &conn->nats->jetstream.publishes;
	bool repeats_subject = b->definition && rp_span_equal(m->subject, b->subject);
	const struct nats_pattern *route = NULL;
	struct publish_headers headers;
	bool has_id;

	nats_note_publish(conn);
	if (!repeats_subject) {
		route = find_route(conn, m->subject);
		if (!route)
			return false;
	}
	headers.id = (struct rp_span){0};
	/* A refused message has been answered, and still counts as captured by the stream. */
	if (!admit_message(conn, m, route, &headers))
		return true;
	has_id = headers.id.length > 0;
	/* A message with an id, or in a buffer of its own, is alone in its command. */
	if (has_id || m->buffer) {
		publishes_flush(conn, (struct rp_span){0});
		b->buffer = m->buffer;
	}
	/*
	 * With Nats-Msg-Id, the queue drops the message if it has seen that id within the window.
	 */
	if (b->count == 0)
		start_body(b, headers.id);
	append_message(b, m, &headers.fields);
	/*
	 * The payload then follows as the rest of the command, or is copied if the batch stays
	 * open.
	 */
	batch_add_reply(conn, b, m->reply);
	if (has_id)
		batch_submit(conn, b, RP_QUEUE_PUBLISH_ONCE, m->payload, on_published);
	else if (ends_batch(conn, b, m))
		publishes_flush(conn, m->payload);
	else
		nats_bytebuf_write(/* conn= */ NULL, &b->body, m->payload);
	return true;
}

/* ---- Acks ---- */

/*
 * Receives the result of acks, or of -NAK, +WPI or +TERM, and answers those that have a reply
 * subject. A message that has gone already counts as done.
 */
static void on_acked(const struct nats_request *r, const struct rp_queue_result *result)
{
	bool done = result->status == RP_Q_OK || result->status == RP_Q_NOT_FOUND;

	/* A client does not repeat a failed ack, so the message would stay assigned for good. */
	if (!done && r->command.type != RP_QUEUE_EXTEND)
		nats_pullers_restart(r->conn, r->command.queue);
	for (struct rp_span replies = r->command.data; replies.length > 0;) {
		struct rp_span to = take_reply(&replies);

		if (done)
			nats_send_reply(r->conn, to, SPAN(""));
		else
			nats_send_no_responders(r->conn, to);
	}
}

static void acks_flush(struct rp_nats_conn *conn)
{
	struct nats_batch *b = &conn->nats->jetstream.acks;

	/* A worker publishes a result before acking the input, and expects that order. */
	publishes_flush(conn, (struct rp_span){0});
	if (b->count == 0)
		return;
	nats_presence_count_settled(b->definition, b->count);
	batch_submit(conn, b, RP_QUEUE_ACK, (struct rp_span){0}, on_acked);
}

/*
 * Makes the open batch one for the consumer of an ack subject. Returns NULL, or the refusal. If the
 * consumer does not exist, the result is NULL and no batch is open.
 */
static const char *acks_open(struct rp_nats_conn *conn, struct rp_span subject)
{
	struct rp_span rest = subject;
	struct nats_batch *b = &conn->nats->jetstream.acks;
	struct rp_span stream, consumer, key;
	struct nats_definition *d;
	const char *why;

	if (b->count > 0)
		acks_flush(conn);
	b->definition = NULL;
	nats_skip(&rest, SPAN("$JS.ACK."));
	stream = rp_subject_cut(&rest, '.');
	consumer = rp_subject_cut(&rest, '.');
	if (!rest.data)
		return "ringpost: the ack subject names no consumer";
	key = nats_span_between(stream.data, consumer.data + consumer.length);
	why = nats_check_consume(conn, stream);
	if (why) {
		conn->nats->counters.denials++;
		return why;
	}
	d = nats_catalog_consumer(conn->nats, key);
	if (!d)
		return NULL;
	/* An ack counts as activity, which keeps the consumer from expiring. */
	nats_presence_touch(conn->nats, d);
	/* id_of_sequence() finds the epochs of the acked messages in these ranges. */
	nats_delivered_ids(conn, d, b->known);
	b->definition = d;
	/* Further acks with this prefix, which ends after the consumer, join the batch. */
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
		uint64_t epoch_bits = range->first & ~RP_SEQUENCE_MAX;
		uint64_t id = epoch_bits | sequence;

		if (id >= range->first && id <= range->last)
			return id;
	}
	return sequence;
}

/* Returns the last range of ids in a batch of acks that is not empty. */
static struct rp_queue_range *last_range(const struct nats_batch *b)
{
	return (struct rp_queue_range *)(b->body.data + b->body.length) - 1;
}

/* Adds an ack to the open batch, in which consecutive ids form one range. */
static void acks_add(struct rp_nats_conn *conn, uint64_t id, struct rp_span reply)
{
	struct nats_batch *b = &conn->nats->jetstream.acks;
	bool extends_range = false;

	if (b->count == 0) {
		struct rp_queue_ack *start =
			nats_bytebuf_append(/* conn= */ NULL, &b->body, sizeof(*start));

		/*
		 * An ack counts from any connection and also after a redelivery, as in JetStream.
		 */
		*start = (struct rp_queue_ack){.flags = RP_QUEUE_ANY_CONSUMER | RP_QUEUE_ANY_EPOCH};
	} else {
		extends_range = last_range(b)->first_id + last_range(b)->count == id;
	}
	if (extends_range) {
		last_range(b)->count++;
	} else {
		struct rp_queue_range *range =
			nats_bytebuf_append(/* conn= */ NULL, &b->body, sizeof(*range));

		*range = (struct rp_queue_range){.first_id = id, .count = 1};
	}
	b->count++;
	if (reply.length > 0)
		batch_add_reply(conn, b, reply);
	if (b->count == ACKS_COUNT_MAX)
		acks_flush(conn);
}

/* Reads the argument of -NAK, which is empty or {"delay": NANOSECONDS}. */
static uint32_t nak_delay_ms(struct rp_span argument)
{
	uint64_t delay_ms;
	json_t *json;

	if (argument.length == 0)
		return 0;
	json = nats_json_parse(argument, NAK_ARGUMENT_BYTES_MAX);
	delay_ms = (nats_positive(json, "delay") + RP_NS_PER_MS - 1) / RP_NS_PER_MS;
	json_decref(json);
	return (uint32_t)RP_MIN(delay_ms, RP_QUEUE_RETRY_MS_MAX);
}

/*
 * Executes -NAK (redeliver, perhaps after a delay), +WPI (work in progress: extend the ack timeout)
 * or +TERM (discard) for the message `id` of the open batch's consumer. Returns false for any other
 * payload.
 */
static bool settle(struct rp_nats_conn *conn, uint64_t id, const struct nats_message *m)
{
	/*
	 * As in JetStream, the command counts from any connection, and also after the ack timeout.
	 */
	struct rp_queue_message_ref ref = {
		.id = id, .flags = RP_QUEUE_ANY_CONSUMER | RP_QUEUE_ANY_EPOCH | RP_QUEUE_LATE};
	struct rp_queue_retry retry = {ref};
	struct rp_queue_discard discard = {ref};
	struct rp_queue_extend extend = {ref};
	struct rp_span argument = m->payload, head, reason = {0};
	struct nats_batch *b = &conn->nats->jetstream.acks;
	enum rp_queue_command type;

	if (nats_skip(&argument, SPAN("-NAK"))) {
		type = RP_QUEUE_RETRY;
		head = SPAN_OF(retry);
		retry.delay_ms = nak_delay_ms(argument);
	} else if (nats_skip(&argument, SPAN("+TERM"))) {
		type = RP_QUEUE_DISCARD;
		head = SPAN_OF(discard);
		reason = trim(argument);
		reason.length = RP_MIN(reason.length, TERM_REASON_BYTES_MAX);
	} else if (rp_span_equal(argument, SPAN("+WPI"))) {
		type = RP_QUEUE_EXTEND;
		head = SPAN_OF(extend);
		/* A new dispatcher knows the consumer's settings only after a pull request. */
		extend.ack_timeout_ms = b->definition->settings.ack_timeout_ms;
	} else {
		return false;
	}
	if (type != RP_QUEUE_EXTEND) {
		nats_count_settled(conn);
		nats_presence_count_settled(b->definition, 1);
	}
	/* The command follows the earlier acks, and then uses their empty batch. */
	acks_flush(conn);
	nats_bytebuf_write(/* conn= */ NULL, &b->body, head);
	batch_add_reply(conn, b, m->reply);
	batch_submit(conn, b, type, reason, on_acked);
	return true;
}

/* Sends "no responders" to the sender of an ack. Returns false if nobody waits for a reply. */
static bool answer_unapplied(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct nats_reply reply;

	nats_inbox_reserve(conn, m->reply, &reply);
	nats_send_no_responders(conn, nats_reply_span(&reply));
	return reply.length > 0;
}

/* Reads the sequence from "DELIVERIES.SEQUENCE...", the end of an ack subject. */
static bool read_sequence(struct rp_span tokens, uint64_t *sequence)
{
	struct rp_span token;

	rp_subject_cut(&tokens, '.');
	token = rp_subject_cut(&tokens, '.');
	if (!nats_number(token, sequence))
		return false;
	return *sequence <= RP_SEQUENCE_MAX;
}

static bool is_plain_ack(struct rp_span payload)
{
	return payload.length == 0 || rp_span_equal(payload, SPAN("+ACK")) ||
	       rp_span_equal(payload, SPAN("+OK"));
}

/* Executes a message to an ack subject. Returns NULL, or the reason for which it is refused. */
static const char *ack(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct nats_batch *b = &conn->nats->jetstream.acks;
	bool repeats_consumer = b->definition && rp_span_has_prefix(m->subject, b->subject);
	struct rp_span payload = m->payload;
	uint64_t sequence, id;

	if (!repeats_consumer) {
		const char *why = acks_open(conn, m->subject);

		if (why)
			return why;
		/* A worker cannot know that its consumer was deleted, so the ack is no error. */
		if (!b->definition) {
			answer_unapplied(conn, m);
			return NULL;
		}
	}
	if (!read_sequence(nats_span_after(m->subject, b->subject.length), &sequence))
		return "ringpost: the ack subject has no valid sequence number";
	id = id_of_sequence(b, sequence);
	if (is_plain_ack(payload)) {
		acks_add(conn, id, m->reply);
		nats_count_settled(conn);
		return NULL;
	}
	/* An ack that is also a pull request, to which the reply subject belongs. */
	if (nats_skip(&payload, SPAN("+NXT"))) {
		acks_add(conn, id, (struct rp_span){0});
		nats_pull(conn, nats_span(b->definition->key), m->reply, trim(payload));
		nats_count_settled(conn);
		return NULL;
	}
	if (!settle(conn, id, m))
		return "ringpost: an ack must be +ACK, -NAK, +WPI, +TERM or +NXT";
	return NULL;
}

void nats_ack(struct rp_nats_conn *conn, const struct nats_message *m)
{
	const char *why = ack(conn, m);
	bool answered;

	conn->nats->counters.acks++;
	if (!why)
		return;
	/* A refusal goes to the reply subject if there is one, and is otherwise a -ERR line. */
	answered = answer_unapplied(conn, m);
	if (!answered)
		nats_send_violation(conn, "Publish", m->subject, why);
}

void nats_batches_flush(struct rp_nats_conn *conn)
{
	acks_flush(conn);
	conn->nats->jetstream.publishes.definition = NULL;
	conn->nats->jetstream.acks.definition = NULL;
}
