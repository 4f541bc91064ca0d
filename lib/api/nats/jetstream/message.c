/* SPDX-License-Identifier: Apache-2.0 */

/* Reads and deletes single messages of a stream. See message_priv.h. */

#include <stdio.h>

#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/conn/headers_priv.h>
#include <api/nats/jetstream/message_priv.h>
#include <api/nats/conn/output_priv.h>
#include <api/nats/conn/request_priv.h>
#include <api/nats/definitions/schema_priv.h>
#include <base/util/alloc.h>
#include <base/util/base64.h>

#define REQUEST_BYTES_MAX 1024
/* How often a search starts again because a consumer has acked the message that was found. */
#define ATTEMPTS_MAX 16

enum verb { VERB_GET, VERB_DIRECT, VERB_DELETE, VERB_COUNT };

static const char *const prefixes[VERB_COUNT] = {
	"STREAM.MSG.GET.", "DIRECT.GET.", "STREAM.MSG.DELETE."};

/* A request in progress, which travels in the `data` of its present command. */
struct lookup {
	enum verb verb;
	struct nats_reply reply;
	struct rp_queue_search search;
	unsigned attempts;
	uint8_t filter_bytes;
	uint8_t filter[SUBJECT_BYTES_MAX];
};

/* ---- Responses ---- */

static void respond(struct rp_nats_conn *conn, const struct lookup *l, json_t *response)
{
	json_object_set_new(response, "type",
		json_sprintf("io.nats.jetstream.api.v1.stream_msg_%s_response",
			l->verb == VERB_GET ? "get" : "delete"));
	nats_send_json(conn, nats_reply_span(&l->reply), response);
}

/* A direct get reports an error as a status. */
static void refuse(
	struct rp_nats_conn *conn, const struct lookup *l, const struct nats_error *error)
{
	conn->looking_up = false;
	conn->nats->config.node->api_errors++;
	if (l->verb != VERB_DIRECT)
		respond(conn, l, nats_error_json(error));
	else
		nats_send_status(conn, nats_reply_span(&l->reply), "%d %s",
			error->code == 400 ? 408 : error->code, error->text);
}

static void refuse_status(
	const struct nats_request *r, const struct lookup *l, enum rp_qstatus status)
{
	struct nats_error error;

	if (status != RP_Q_OK && status != RP_Q_NOT_FOUND)
		nats_fail(&error, ERROR_UNAVAILABLE, "ringpost: queue %.*s: %s",
			SPAN_ARGS(r->command.queue), rp_qstatus_text(status));
	else if (l->verb == VERB_DELETE)
		nats_fail(&error, 400, 10043, "sequence %" PRIu64 " not found", l->search.sequence);
	else
		nats_fail(&error, 404, 10037,
			l->verb == VERB_GET ? "no message found" : "Message Not Found");
	refuse(r->conn, l, &error);
}

static json_t *base64_json(struct rp_span data)
{
	uint8_t *text = rp_malloc(rp_base64_size(data.length) + 1);
	json_t *json =
		json_stringn_nocheck((char *)text, (size_t)(rp_base64_encode(text, data) - text));

	free(text);
	return json;
}

/* Returns a message key as the subject that a consumer would see. */
static json_t *subject_json(struct rp_span key)
{
	char text[SUBJECT_BYTES_MAX + 1];
	json_t *json;

	for (size_t i = 0; i < key.length; i++)
		text[i] = key.data[i] > ' ' ? (char)key.data[i] : '_';
	if ((json = json_stringn(text, key.length)))
		return json;
	/* JSON cannot carry a key that is not UTF-8. */
	for (size_t i = 0; i < key.length; i++)
		text[i] = key.data[i] < 0x80 ? text[i] : '_';
	return json_stringn(text, key.length);
}

/* A direct get has the description of the message in further headers, and the value unencoded. */
static void send_direct(const struct nats_request *r, const struct lookup *l,
	const json_t *description, struct rp_span headers, struct rp_span value)
{
	char added[2 * SUBJECT_BYTES_MAX + 192], sizes[FRAMING_BYTES];
	struct rp_nats_conn *conn = r->conn;
	size_t header_bytes;

	if (l->reply.length == 0)
		return;
	if (!conn->wants_headers) {
		nats_send_reply(conn, nats_reply_span(&l->reply), value);
		return;
	}
	if (headers.length == 0)
		headers = SPAN("NATS/1.0\r\n\r\n");
	headers.length -= 2;
	snprintf(added, sizeof(added),
		"Nats-Stream: %.*s\r\nNats-Subject: %s\r\nNats-Sequence: %" PRIu64
		"\r\nNats-Time-Stamp: %s\r\n\r\n",
		SPAN_ARGS(r->command.queue), nats_string(description, "subject"),
		nats_positive(description, "seq"), nats_string(description, "time"));
	header_bytes = headers.length + strlen(added);
	snprintf(sizes, sizeof(sizes), " %zu %zu\r\n", header_bytes, header_bytes + value.length);
	nats_send(conn, SPAN("HMSG "));
	nats_send(conn, nats_reply_span(&l->reply));
	nats_send(conn, nats_span(sizes));
	nats_send(conn, headers);
	nats_send(conn, nats_span(added));
	nats_send(conn, value);
	nats_send(conn, SPAN("\r\n"));
}

static void send_found(
	const struct nats_request *r, const struct lookup *l, const struct rp_message *m)
{
	struct rp_nats *nats = r->conn->nats;
	struct rp_span headers = nats_headers_format(&nats->header_block, m);
	json_t *message = json_pack("{s:o,s:I,s:o}", "subject", subject_json(m->key), "seq",
		(json_int_t)rp_route_idx_sequence(l->search.found_id), "time",
		nats_time_json(nats, l->search.age_ns));

	if (l->verb == VERB_DIRECT) {
		send_direct(r, l, message, headers, m->value);
		json_decref(message);
		return;
	}
	if (headers.length > 0)
		json_object_set_new(message, "hdrs", base64_json(headers));
	if (m->value.length > 0)
		json_object_set_new(message, "data", base64_json(m->value));
	respond(r->conn, l, json_pack("{s:o}", "message", message));
}

/* ---- Commands ---- */

static void submit(struct rp_nats_conn *conn, struct rp_span queue, const struct lookup *l,
	enum rp_queue_command type, struct rp_span body, nats_done_fn *done)
{
	nats_submit(
		conn, &(struct nats_command){
			      .type = type,
			      .queue = queue,
			      .hash = rp_queue_hash(queue.data, queue.length),
			      .head = body,
			      .rest = {l->filter, type == RP_QUEUE_SEARCH ? l->filter_bytes : 0},
			      .done = done,
			      .data = {(const uint8_t *)l, sizeof(*l)},
		      });
}

static struct lookup lookup_of(const struct nats_request *r)
{
	struct lookup l;

	memcpy(&l, r->command.data.data, sizeof(l));
	return l;
}

static nats_done_fn on_searched;

static void search(struct rp_nats_conn *conn, struct rp_span queue, const struct lookup *l)
{
	submit(conn, queue, l, RP_QUEUE_SEARCH,
		(struct rp_span){(const uint8_t *)&l->search, sizeof(l->search)}, on_searched);
}

static void on_read(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct rp_span data = result->data;
	struct lookup l = lookup_of(r);
	struct rp_message m;

	if (result->status == RP_Q_OK && rp_result_next(&data, &m)) {
		r->conn->looking_up = false;
		send_found(r, &l, &m);
	} else if (result->status == RP_Q_NOT_FOUND && ++l.attempts < ATTEMPTS_MAX) {
		l.search.found_id = 0;
		search(r->conn, r->command.queue, &l);
	} else {
		refuse_status(r, &l, result->status);
	}
}

static void on_purged(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct lookup l = lookup_of(r);

	if (result->status != RP_Q_OK || result->count == 0) {
		refuse_status(r, &l, result->status);
		return;
	}
	r->conn->looking_up = false;
	respond(r->conn, &l, json_pack("{s:b}", "success", true));
}

static void on_searched(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct rp_queue_message_ref ref = {.flags = RP_QUEUE_ANY_STATE};
	struct lookup l = lookup_of(r);
	struct rp_queue_purge range;

	if (result->status != RP_Q_OK || result->data.length != sizeof(l.search) ||
		r->conn->state == CONN_CLOSED) {
		refuse_status(r, &l, result->status);
		return;
	}
	memcpy(&l.search, result->data.data, sizeof(l.search));
	ref.id = l.search.found_id;
	range = (struct rp_queue_purge){ref.id, ref.id + 1};
	if (l.search.next_id)
		search(r->conn, r->command.queue, &l);
	else if (!ref.id)
		refuse_status(r, &l, RP_Q_NOT_FOUND);
	else if (l.verb == VERB_DELETE)
		submit(r->conn, r->command.queue, &l, RP_QUEUE_PURGE,
			(struct rp_span){(const uint8_t *)&range, sizeof(range)}, on_purged);
	else
		submit(r->conn, r->command.queue, &l, RP_QUEUE_GET,
			(struct rp_span){(const uint8_t *)&ref, sizeof(ref)}, on_read);
}

/* ---- Requests ---- */

static bool check_options(json_t *request, enum verb verb, struct nats_error *error)
{
	const char *name;
	json_t *value;

	json_object_foreach(request, name, value)
	{
		bool known = verb == VERB_DELETE ? !strcmp(name, "no_erase")
						 : !strcmp(name, "last_by_subj") ||
							   !strcmp(name, "next_by_subj");

		if (!known && strcmp(name, "seq") != 0 && !nats_is_unset(value))
			return nats_fail(error, ERROR_BAD_REQUEST,
				"ringpost: %.64s is not supported; leave the option unset", name);
	}
	return true;
}

/* Reads which message a request asks for. A direct get may have `last` in its subject instead. */
static bool parse_search(
	struct lookup *l, json_t *request, struct rp_span last, struct nats_error *error)
{
	struct rp_span next = nats_span(nats_string(request, "next_by_subj")), filter;

	if (!check_options(request, l->verb, error))
		return false;
	if (last.length == 0)
		last = nats_span(nats_string(request, "last_by_subj"));
	filter = last.length > 0 ? last : next;
	l->search.sequence = nats_positive(request, "seq");
	l->search.mode = last.length > 0   ? RP_QUEUE_SEARCH_LAST
			 : next.length > 0 ? RP_QUEUE_SEARCH_NEXT
					   : RP_QUEUE_SEARCH_EXACT;
	if ((last.length > 0 && (l->search.sequence || next.length > 0)) ||
		(filter.length == 0 && !l->search.sequence))
		return nats_fail(error, ERROR_BAD_REQUEST,
			"bad request: set seq, last_by_subj, or next_by_subj with an optional seq");
	if (filter.length > SUBJECT_BYTES_MAX ||
		(filter.length && !rp_subject_is_valid(filter, true)))
		return nats_fail(error, ERROR_BAD_REQUEST, "bad request: invalid subject");
	l->filter_bytes = (uint8_t)filter.length;
	rp_span_write(l->filter, filter);
	return true;
}

static bool parse_request(
	struct lookup *l, struct rp_span body, struct rp_span last, struct nats_error *error)
{
	json_t *request = body.length == 0 ? json_object()
			  : body.length <= REQUEST_BYTES_MAX
				  ? json_loadb((const char *)body.data, body.length, 0, NULL)
				  : NULL;
	bool valid =
		json_is_object(request)
			? parse_search(l, request, last, error)
			: nats_fail(error, 400, 10025,
				  "invalid JSON: the request must be an object of at most %d bytes",
				  REQUEST_BYTES_MAX);

	json_decref(request);
	return valid;
}

/* Whoever may consume can already read and ack every message of the queue. */
static bool check_stream(struct rp_nats_conn *conn, enum verb verb, const struct nats_definition *d,
	struct rp_span name, struct nats_error *error)
{
	const char *why = nats_name_is_valid(name) ? nats_check_consume(conn, name) : NULL;

	if (why) {
		conn->nats->counters.denials++;
		return nats_fail(error, ERROR_DENIED, "stream %.*s: %s", SPAN_ARGS(name), why);
	}
	if (!d)
		return nats_fail(error, 404, 10059, "stream not found");
	if (verb == VERB_DELETE && json_is_true(json_object_get(d->config, "deny_delete")))
		return nats_fail(error, 500, 10057, "message delete not permitted");
	return true;
}

/* Removes the verb from a subject. Returns VERB_COUNT if the subject has none. */
static enum verb take_verb(struct rp_span *subject)
{
	enum verb verb = 0;

	while (verb < VERB_COUNT && !nats_skip(subject, nats_span(prefixes[verb])))
		verb++;
	return verb;
}

bool nats_is_message_request(struct rp_span subject)
{
	return take_verb(&subject) != VERB_COUNT;
}

void nats_message_request(struct rp_nats_conn *conn, const struct nats_api_request *request)
{
	struct rp_span subject = request->subject;
	struct lookup l = {.verb = take_verb(&subject), .reply = request->reply};
	struct rp_span last = l.verb == VERB_DIRECT ? subject : (struct rp_span){0};
	struct rp_span name = l.verb == VERB_DIRECT ? rp_subject_cut(&last, '.') : subject;
	struct nats_definition *d =
		nats_name_is_valid(name) ? nats_catalog_stream(conn->nats, name) : NULL;
	struct nats_error error;

	conn->nats->budget -= 32768;
	if (l.verb == VERB_DIRECT &&
		!(d && json_is_true(json_object_get(d->config, "allow_direct")))) {
		nats_send_no_responders(conn, nats_reply_span(&l.reply));
	} else if (check_stream(conn, l.verb, d, name, &error) &&
		   parse_request(&l, request->body, last, &error)) {
		conn->looking_up = true;
		search(conn, name, &l);
	} else {
		refuse(conn, &l, &error);
	}
	nats_definition_free(conn->nats, d);
}
