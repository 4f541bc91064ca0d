/* SPDX-License-Identifier: Apache-2.0 */

/* Splits a connection's input into operations, and passes each operation to its module. */

#include <api/nats/jetstream/api_queue_priv.h>
#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/core/inbox_priv.h>
#include <api/nats/jobs/job_priv.h>
#include <api/nats/conn/output_priv.h>
#include <api/nats/protocol/parser_priv.h>
#include <api/nats/jetstream/publish_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/jetstream/push_priv.h>
#include <api/nats/core/route_priv.h>
#include <api/nats/protocol/lifecycle_priv.h>

/* The parser pauses while a connection has this much in unsent responses, or in open commands. */
#define OUTPUT_BYTES_MAX (4u << 20)
#define REQUEST_BYTES_MAX (1u << 20)
#define WORDS_MAX 5

/* The first line of an operation. */
struct line {
	struct rp_span text; /* Without the line break. */
	size_t bytes;	     /* With the line break. */
	struct rp_span words[WORDS_MAX];
	unsigned count; /* WORDS_MAX + 1 stands for more words. */
};

static enum parse_result fail(struct rp_nats_conn *conn, const char *error)
{
	nats_batches_flush(conn);
	nats_session_fail(conn, &conn->nats->counters.protocol_errors, error);
	return PARSE_DONE;
}

static void split(struct line *l)
{
	const uint8_t *p = l->text.data, *end = p + l->text.length;

	for (l->count = 0; l->count <= WORDS_MAX; l->count++) {
		const uint8_t *start;

		while (p < end && *p <= ' ')
			p++;
		if (p == end)
			return;
		/* The line break stops this loop. */
		for (start = p; *p > ' '; p++)
			;
		if (l->count < WORDS_MAX)
			l->words[l->count] = (struct rp_span){start, (size_t)(p - start)};
	}
}

/* Compares a word with an upper-case verb, ignoring the case. */
static inline bool is_verb(struct rp_span word, struct rp_span verb)
{
	for (size_t i = 0; word.length == verb.length && i < verb.length; i++) {
		if ((word.data[i] & ~0x20) != verb.data[i])
			return false;
	}
	return word.length == verb.length;
}

/* A purge must not remove a message that the same connection has published afterwards. */
static bool would_overtake_purge(struct rp_nats_conn *conn, struct rp_span subject)
{
	return conn->api_queue.purges > 0 && nats_catalog_route(conn->nats, subject);
}

/* Executes a message. Returns false if the message has to wait for its turn. */
static bool dispatch(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct rp_span rest = m->subject;

	if (nats_is_job_subject(rest)) {
		nats_batches_flush(conn);
		return nats_job_publish(conn, m);
	}
	if (rp_span_has_prefix(rest, SPAN("$JS.ACK."))) {
		nats_ack(conn, m);
	} else if (nats_skip(&rest, SPAN(FLOW_PREFIX))) {
		nats_flow_confirm(conn, rest);
	} else if (!nats_skip(&rest, SPAN("$JS.API."))) {
		if (would_overtake_purge(conn, m->subject))
			return false;
		if (!nats_route_admit(conn, m->headers.length + m->payload.length))
			return false;
		nats_route_publish(conn, m, nats_publish(conn, m));
	} else if (nats_skip(&rest, SPAN("CONSUMER.MSG.NEXT."))) {
		nats_pull(conn, rest, m->reply, m->payload);
	} else {
		nats_batches_flush(conn);
		nats_api_queue_add(conn, rest, m);
	}
	return true;
}

/*
 * Starts to receive a large payload into a buffer of its own, and moves the payload's first bytes
 * from the end of the input. The stored form of the headers will precede the payload.
 */
static RP_NOINLINE void large_begin(
	struct rp_nats_conn *conn, struct rp_span first, size_t header_bytes, size_t bytes)
{
	size_t headroom = RP_BUFFER_HEADROOM_BYTES + RP_MIN(2 * header_bytes, RP_FIELDS_BYTES_MAX);
	struct rp_buffer *b =
		rp_buffer_new(rp_service_buffers(conn->nats->config.service), headroom + bytes);

	conn->large.buffer = b;
	conn->large.bytes = (struct rp_bytebuf){
		.data = b->data + headroom, .length = first.length, .capacity = bytes};
	nats_charge(conn, (int64_t)bytes);
	rp_span_write(conn->large.bytes.data, first);
	conn->input.length -= first.length;
}

/* Parses "PUB SUBJECT [REPLY] BYTES" or "HPUB SUBJECT [REPLY] HEADER_BYTES BYTES", and the data. */
static enum parse_result parse_message(
	struct rp_nats_conn *conn, struct rp_span input, struct line *l, bool has_headers)
{
	unsigned plain = 3 + has_headers;
	uint64_t bytes, header_bytes = 0;
	const uint8_t *data = input.data + l->bytes;
	struct nats_message m;

	if ((l->count != plain && l->count != plain + 1) ||
		!nats_number(l->words[l->count - 1], &bytes) ||
		(has_headers && !nats_number(l->words[l->count - 2], &header_bytes)) ||
		header_bytes > bytes)
		return fail(conn, "Parser Error: PUB or HPUB has invalid arguments");
	/* The size limit of a job counts only its body. */
	if (bytes > conn->nats->settings.payload_bytes_max &&
		(!nats_is_job_subject(l->words[1]) || header_bytes > RP_FIELDS_BYTES_MAX ||
			bytes - header_bytes > conn->nats->settings.payload_bytes_max))
		return fail(conn, "Maximum Payload Violation");
	if (!conn->large.buffer && input.length < l->bytes + bytes + 2) {
		if (bytes - header_bytes <= RP_BUFFER_COPY_BYTES_MAX)
			conn->needed_bytes = l->bytes + bytes + 2;
		else if (input.length >= l->bytes + header_bytes)
			large_begin(conn,
				(struct rp_span){data + header_bytes,
					input.length - l->bytes - header_bytes},
				header_bytes, bytes - header_bytes + 2);
		return PARSE_STARVED;
	}
	m = (struct nats_message){
		.subject = l->words[1],
		.reply = l->count > plain ? l->words[2] : (struct rp_span){0},
		.headers = {data, header_bytes},
		.payload = {conn->large.buffer ? conn->large.bytes.data : data + header_bytes,
			bytes - header_bytes},
		.buffer = conn->large.buffer,
	};
	if (memcmp(m.payload.data + m.payload.length, "\r\n", 2) != 0)
		return fail(conn, "Parser Error: the payload does not have the announced size");
	if (m.reply.length > SUBJECT_BYTES_MAX)
		return fail(conn, "Parser Error: a reply subject has at most 255 bytes");
	l->bytes += m.buffer ? header_bytes : bytes + 2;
	if (!dispatch(conn, &m))
		return PARSE_PAUSED;
	if (m.buffer)
		nats_large_free(conn);
	return PARSE_DONE;
}

static enum parse_result parse_other(struct rp_nats_conn *conn, const struct line *l)
{
	struct rp_span verb = l->words[0];
	uint64_t count = 0;

	conn->nats->budget -= 64;
	if (is_verb(verb, SPAN("SUB"))) {
		if (l->count < 3 || l->count > 4 || l->words[l->count - 1].length > SID_BYTES_MAX)
			return fail(conn, "Parser Error: SUB has invalid arguments");
		if (nats_is_job_subject(l->words[1])) {
			nats_job_subscribe(conn, l->words[1],
				l->count == 4 ? l->words[2] : SPAN(""), l->words[l->count - 1]);
			return PARSE_DONE;
		}
		if (!nats_route_admit(conn, 0))
			return PARSE_PAUSED;
		conn->refused = !nats_subscribe(conn, l->words[1],
			l->count == 4 ? l->words[2] : (struct rp_span){0}, l->words[l->count - 1]);
		if (!conn->refused)
			nats_push_subscribed(conn);
		nats_route_account(conn);
	} else if (is_verb(verb, SPAN("UNSUB"))) {
		if (l->count != 2 && (l->count != 3 || !nats_number(l->words[2], &count)))
			return fail(conn, "Parser Error: UNSUB has invalid arguments");
		if (!nats_job_unsubscribe(conn, l->words[1], count))
			nats_unsubscribe(conn, l->words[1], count);
	} else {
		return fail(conn, "Unknown Protocol Operation");
	}
	return PARSE_DONE;
}

static enum parse_result parse_operation(
	struct rp_nats_conn *conn, struct rp_span input, struct line *l)
{
	struct rp_span verb = l->words[0];
	enum parse_result result;

	/* This rule also stops a web page that makes a browser send an HTTP request to the port. */
	if (conn->state == CONN_GREETED) {
		const uint8_t *options = verb.data + verb.length;

		if (!is_verb(verb, SPAN("CONNECT")))
			return fail(conn,
				"Unknown Protocol Operation: the first operation must be CONNECT");
		nats_session_connect(
			conn, (struct rp_span){
				      options, (size_t)(l->text.data + l->text.length - options)});
		return PARSE_DONE;
	}
	conn->refused = false;
	if (is_verb(verb, SPAN("PUB")) || is_verb(verb, SPAN("HPUB"))) {
		result = parse_message(conn, input, l, verb.length == 4);
	} else if (is_verb(verb, SPAN("PING"))) {
		if (!nats_route_is_settled(conn))
			return PARSE_PAUSED;
		nats_session_ping(conn);
		return PARSE_DONE;
	} else if (is_verb(verb, SPAN("PONG"))) {
		return PARSE_DONE;
	} else {
		result = parse_other(conn, l);
	}
	if (conn->verbose && !conn->refused && result == PARSE_DONE && conn->state < CONN_FAILING)
		nats_send(conn, SPAN("+OK\r\n"));
	return result;
}

static bool has_too_many_responses(const struct rp_nats_conn *conn)
{
	return nats_output_bytes(conn) > conn->routed_bytes + OUTPUT_BYTES_MAX;
}

static enum parse_result parse_next(struct rp_nats_conn *conn)
{
	struct rp_span input = rp_bytebuf_span(&conn->input);
	enum parse_result result;
	const uint8_t *end;
	struct line l;

	if (conn->state >= CONN_FAILING) {
		rp_bytebuf_consume(&conn->input, input.length);
		nats_large_free(conn);
		conn->needed_bytes = 0;
		return PARSE_STARVED;
	}
	if (conn->state == CONN_LOGGING_IN || conn->request_bytes > REQUEST_BYTES_MAX ||
		has_too_many_responses(conn))
		return PARSE_PAUSED;
	if (input.length == 0 || input.length < conn->needed_bytes ||
		conn->large.bytes.length < conn->large.bytes.capacity)
		return PARSE_STARVED;
	if (conn->nats->budget <= 0)
		return PARSE_YIELDED;
	conn->needed_bytes = 0;
	end = memchr(input.data, '\n', RP_MIN(input.length, LINE_BYTES_MAX));
	if (!end)
		return input.length < LINE_BYTES_MAX ? PARSE_STARVED
						     : fail(conn, "maximum control line exceeded");
	l.text = (struct rp_span){input.data, (size_t)(end - input.data)};
	l.bytes = l.text.length + 1;
	split(&l);
	result = l.count > 0 ? parse_operation(conn, input, &l) : PARSE_DONE;
	if (result == PARSE_DONE) {
		conn->nats->budget -= (int64_t)l.bytes + 16;
		rp_bytebuf_consume(&conn->input, l.bytes);
	}
	return result;
}

enum parse_result nats_parse(struct rp_nats_conn *conn)
{
	enum parse_result result;

	if (conn->api_queue.count > 0 && !has_too_many_responses(conn))
		nats_api_queue_step(conn);
	while ((result = parse_next(conn)) == PARSE_DONE)
		;
	nats_batches_flush(conn);
	job_chunks_flush(conn->nats);
	return result;
}
