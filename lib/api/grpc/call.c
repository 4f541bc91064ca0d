/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The server side of a gRPC call, as specified in gRPC's PROTOCOL-HTTP2 document.
 *
 * The HTTP server reports the events of each stream through `grpc_protocol`. This file validates
 * the request, finds the method and calls the service. The second half implements the
 * rp_grpc_call_* functions with which the service responds. Error texts that grpc-go also sends are
 * kept verbatim, because clients match on them.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include "server_priv.h"

#define NV(n, v, l)                                                                    \
	(nghttp2_nv)                                                                   \
	{                                                                              \
		.name = (uint8_t *)(n), .namelen = strlen(n), .value = (uint8_t *)(v), \
		.valuelen = (l)                                                        \
	}

#define CALL_GZIP_BYTES_MIN 1024
/* The largest message that is compressed, or inflated, in one step on the loop's thread. */
#define CALL_GZIP_STEP_BYTES (32u << 10)
/* Estimates of the time for producing a message: for the message, and for each KiB by its form. */
#define CALL_MESSAGE_NS 2000u
#define CALL_PLAIN_KIB_NS 1000u
#define CALL_JSON_KIB_NS 2000u
#define CALL_GZIP_KIB_NS 30000u
#define CALL_TEXT_FULL \
	"grpc: too many bytes of responses are waiting on this connection; read the earlier responses, then retry"

static struct rp_grpc_call *call_of(struct http2_exchange *x)
{
	return RP_CONTAINER_OF(x, struct rp_grpc_call, exchange);
}

/* ---- responses ---- */

/* Storage for the values of the grpc-status and grpc-message fields. */
struct call_status {
	char code[4];
	char message[GRPC_MESSAGE_BYTES];
	size_t message_length;
};

/* Fills `nv` with the status fields, which point into `st`. Returns the number of fields. */
static size_t call_status_fill(
	struct call_status *st, nghttp2_nv *nv, enum rp_grpc_code code, const char *message)
{
	size_t n = 0;

	snprintf(st->code, sizeof(st->code), "%d", (int)code);
	nv[n++] = NV("grpc-status", st->code, strlen(st->code));
	if (message && message[0]) {
		st->message_length = rp_grpc_message_encode(
			st->message, sizeof(st->message), message, strlen(message));
		nv[n++] = NV("grpc-message", st->message, st->message_length);
	}
	return n;
}

/* Returns the response's Content-Type, which repeats the request's subtype such as "+proto". */
static nghttp2_nv call_content_type(const struct rp_grpc_call *call)
{
	static const char plain[] = "application/grpc";
	size_t length;
	const char *type = http_headers_get(&call->exchange.headers, "content-type", &length);

	if (!type || strncmp(type, plain, sizeof(plain) - 1) != 0)
		return NV("content-type", plain, sizeof(plain) - 1);
	return NV("content-type", type, length);
}

/* Queues the response's HEADERS frame, unless the frame has been queued already. */
static void call_submit_headers(struct http2_exchange *x)
{
	struct rp_grpc_call *call = call_of(x);
	struct rp_http_conn *conn = grpc_call_conn(call);
	nghttp2_data_provider source = {
		.source.ptr = &call->exchange.stream, .read_callback = h2_stream_read};
	nghttp2_nv nv[4] = {NV(":status", "200", 3), call_content_type(call)};
	size_t n = 2;

	if (call->exchange.responded || conn->io.dead)
		return;
	call->exchange.responded = true;
	rp_list_unlink(&call->exchange.due_node);
	if (call->server->accept_gzip)
		nv[n++] = NV("grpc-accept-encoding", "gzip", 4);
	if (call->gzip)
		nv[n++] = NV("grpc-encoding", "gzip", 4);
	(void)nghttp2_submit_response(conn->io.session, call->exchange.stream.id, nv, n, &source);
	http_io_post_flush(&conn->io);
}

/*
 * Sends a "Trailers-Only" response: one HEADERS frame that carries the status and ends the stream.
 */
static void call_trailers_only(
	struct rp_grpc_call *call, int http_status, enum rp_grpc_code code, const char *message)
{
	struct rp_http_conn *conn = grpc_call_conn(call);
	struct call_status st;
	char status[16];
	nghttp2_nv nv[4];
	size_t n = 2;

	call->exchange.responded = true;
	rp_list_unlink(&call->exchange.due_node);
	if (conn->io.dead)
		return;
	snprintf(status, sizeof(status), "%d", http_status);
	nv[0] = NV(":status", status, strlen(status));
	nv[1] = call_content_type(call);
	n += call_status_fill(&st, nv + n, code, message);
	(void)nghttp2_submit_response(conn->io.session, call->exchange.stream.id, nv, n, NULL);
	http_io_post_flush(&conn->io);
}

static void call_submit_trailers(struct http2_exchange *x)
{
	struct h2_stream *s = &x->stream;
	struct rp_grpc_call *call = call_of(x);
	struct call_status st;
	nghttp2_nv nv[2];
	size_t n = call_status_fill(&st, nv, call->code, call->message);

	(void)nghttp2_submit_trailer(s->io->session, s->id, nv, n);
}

/* Ends the response with a status after the queued messages, and discards further input. */
static void call_end_output(struct rp_grpc_call *call, enum rp_grpc_code code, const char *message)
{
	struct h2_stream *s = &call->exchange.stream;

	rp_loop_timer_cancel(&call->deadline);
	rp_list_unlink(&s->space_node);
	h2_stream_discard_input(s);
	if (!call->exchange.responded && rp_list_empty(&s->out)) {
		call_trailers_only(call, 200, code, message);
		return;
	}
	call->code = code;
	/* If the copy fails, the code is sent without a message. */
	call->message = message && message[0] ? strdup(message) : NULL;
	s->io->heap_bytes += http_heap_size(call->message);
	call_submit_headers(&call->exchange);
	h2_stream_end_output(s);
}

/*
 * Ends a call on the server's initiative. The client receives the status, and the service receives
 * on_cancel().
 */
static void call_abort(struct rp_grpc_call *call, enum rp_grpc_code code, const char *message,
	enum rp_grpc_cancel why)
{
	if (call->done)
		return;
	call->done = true;
	h2_stream_drop_output(&call->exchange.stream);
	call_end_output(call, code, message);
	if (!call->dispatched)
		return;
	call->server->stats.calls_cancelled++;
	grpc_call_ended(call, code);
	if (call->method->ops->on_cancel)
		call->method->ops->on_cancel(call, why, call->method->ctx);
}

static void call_on_deadline(void *ctx)
{
	struct rp_grpc_call *call = ctx;

	call->server->stats.calls_deadline++;
	call->exchange.reset_code = NGHTTP2_CANCEL;
	call_abort(call, RP_GRPC_DEADLINE_EXCEEDED, "context deadline exceeded",
		RP_GRPC_CANCEL_DEADLINE);
}

static void call_on_open(struct http2_exchange *x)
{
	struct rp_grpc_call *call = call_of(x);

	call->server = grpc_call_conn(call)->server->protocol_ctx;
	call->charged_bytes = GRPC_SERVICE_BYTES;
	x->stream.io->heap_bytes += GRPC_SERVICE_BYTES;
	call->deadline_ns = RP_NEVER;
	rp_loop_timer_setup(&call->deadline, call_on_deadline, call);
}

/* Rejects a request before the service has seen the request. */
static void call_refuse(
	struct rp_grpc_call *call, int http_status, enum rp_grpc_code code, const char *message)
{
	call->done = true;
	h2_stream_discard_input(&call->exchange.stream);
	call_trailers_only(call, http_status, code, message);
}

static void call_on_abort(struct http2_exchange *x, enum http2_abort why)
{
	struct rp_grpc_call *call = call_of(x);

	switch (why) {
	case HTTP2_ABORT_HEADERS_TOO_LARGE:
		call_refuse(call, 200, RP_GRPC_RESOURCE_EXHAUSTED,
			"grpc: the request headers exceed the size limit; send less metadata");
		break;
	case HTTP2_ABORT_UNEXPECTED_HEADERS:
		call_abort(call, RP_GRPC_INTERNAL,
			"grpc: received a second HEADERS frame that does not end the stream",
			RP_GRPC_CANCEL_REFUSED);
		break;
	case HTTP2_ABORT_MALFORMED:
		call_abort(call, RP_GRPC_INTERNAL, "malformed request", RP_GRPC_CANCEL_REFUSED);
		break;
	case HTTP2_ABORT_STOPPED:
		call_abort(call, RP_GRPC_UNAVAILABLE, call->server->http->drain_text,
			RP_GRPC_CANCEL_STOPPED);
		break;
	}
}

/* ---- requests ---- */

static bool call_is_grpc(const char *type)
{
	static const char prefix[] = "application/grpc";
	size_t n = sizeof(prefix) - 1;

	return type && strncmp(type, prefix, n) == 0 &&
	       (type[n] == 0 || type[n] == '+' || type[n] == ';');
}

/* Starts the deadline timer from grpc-timeout. Returns false after rejecting a malformed value. */
static bool call_set_deadline(struct rp_grpc_call *call)
{
	size_t length;
	const char *text = http_headers_get(&call->exchange.headers, "grpc-timeout", &length);
	struct rp_loop *loop = call->exchange.stream.io->loop;
	char message[128];
	const char *why = "transport: timeout unit is not recognized";
	uint64_t ns, now = rp_loop_now_ns(loop);

	if (!text)
		return true;
	if (rp_grpc_timeout_parse(text, length, &ns) < 0) {
		if (length < 2)
			why = "transport: timeout string is too short";
		else if (length > 9)
			why = "transport: timeout string is too long";
		snprintf(message, sizeof(message), "malformed grpc-timeout: %s: \"%.32s\"", why,
			text);
		call_refuse(call, 400, RP_GRPC_INTERNAL, message);
		return false;
	}
	call->deadline_ns = ns < RP_NEVER - now ? now + ns : RP_NEVER;
	rp_loop_timer_at(loop, &call->deadline, call->deadline_ns);
	return true;
}

/* Rejects a call of an unknown method with UNIMPLEMENTED. */
static void call_refuse_path(struct rp_grpc_call *call, const char *path)
{
	struct rp_grpc_server *server = call->server;
	const char *slash = path[0] == '/' ? strrchr(path + 1, '/') : NULL;
	char message[512];

	server->stats.calls_refused_method++;
	if (!slash)
		snprintf(message, sizeof(message), "malformed method name: \"%.200s\"", path);
	else if (grpc_server_has_service(server, path, (size_t)(slash - path)))
		snprintf(message, sizeof(message), "unknown method %.200s for service %.*s",
			slash + 1, (int)RP_MIN(slash - path - 1, 200), path + 1);
	else
		snprintf(message, sizeof(message), "unknown service %.*s",
			(int)RP_MIN(slash - path - 1, 400), path + 1);
	call_refuse(call, 200, RP_GRPC_UNIMPLEMENTED, message);
}

/* Returns whether to compress responses. The client must both send and accept gzip. */
static bool call_wants_gzip(const struct rp_grpc_call *call)
{
	const char *sent = http_headers_get(&call->exchange.headers, "grpc-encoding", NULL);
	const char *taken = http_headers_get(&call->exchange.headers, "grpc-accept-encoding", NULL);

	return call->server->accept_gzip && sent && strcmp(sent, "gzip") == 0 && taken &&
	       strstr(taken, "gzip");
}

static void call_start(struct rp_grpc_call *call)
{
	struct rp_http_conn *conn = grpc_call_conn(call);
	const struct rp_grpc_method *m = call->method;

	if (m->message_bytes_max > 0)
		call->exchange.stream.message_bytes_max = m->message_bytes_max;
	call->gzip = call_wants_gzip(call);
	call->server->stats.calls_started++;
	grpc_call_started(call);
	call->dispatched = true;
	/*
	 * A streaming call sends HEADERS with the next flush, even if the service has sent no
	 * message yet.
	 */
	if (m->kind == RP_GRPC_SERVER_STREAM || m->kind == RP_GRPC_BIDI) {
		rp_list_push_back(&conn->headers_due, &call->exchange.due_node);
		http_io_post_flush(&conn->io);
	}
	if (m->ops->on_start)
		m->ops->on_start(call, m->ctx);
}

void rp_grpc_call_repeat(struct rp_grpc_call *call, const uint8_t *data, size_t length)
{
	call->method->ops->on_message(call, data, length, call->method->ctx);
}

static bool is_for_peers(const char *path)
{
	return strncmp(path, "/ringpost.v1.Peer/", 18) == 0 ||
	       strncmp(path, "/ringpost.v1.PeerAdmin/", 23) == 0 ||
	       strncmp(path, "/ringpost.v1.Raft/", 18) == 0 ||
	       strcmp(path, "/etcdserverpb.Maintenance/Status") == 0;
}

static bool call_on_begin(struct http2_exchange *x, const char *method, const char *path)
{
	struct rp_grpc_call *call = call_of(x);
	struct rp_grpc_server *server = call->server;
	struct grpc_method_entry *entry;
	char text[160];

	if (!call_is_grpc(http_headers_get(&call->exchange.headers, "content-type", NULL)))
		return false;
	if (strcmp(method, "POST") != 0) {
		server->stats.calls_refused_header++;
		snprintf(text, sizeof(text),
			"Received a HEADERS frame with :method \"%.32s\" which should be POST",
			method);
		call_refuse(call, 405, RP_GRPC_INTERNAL, text);
		return true;
	}
	entry = grpc_server_method(server, path);
	if (rp_http_conn_is_on_peer_port(grpc_call_conn(call)) && !is_for_peers(path))
		entry = NULL;
	if (entry) {
		call->method = entry->method;
		call->counts = &entry->stats;
	}
	if (!entry)
		call_refuse_path(call, path);
	else if (server->http->stopped)
		call_refuse(call, 200, RP_GRPC_UNAVAILABLE, server->http->drain_text);
	else if (call_set_deadline(call))
		call_start(call);
	return true;
}

static bool call_serves_path(struct http2_exchange *x, const char *path)
{
	return grpc_server_method(call_of(x)->server, path) != NULL;
}

/*
 * Returns whether the connection's output is full. The state begins when a response is refused, and
 * ends when the queue has shrunk to half of the limit.
 */
static bool conn_output_full(struct rp_http_conn *conn)
{
	if (conn->output_full)
		conn->output_full = http_io_queued_bytes(&conn->io) >
				    conn->server->config.limits.conn_out_bytes / 2;
	return conn->output_full;
}

/* Passes one uncompressed request message to the service. */
static void call_message(struct rp_grpc_call *call, const uint8_t *data, size_t length)
{
	const struct rp_grpc_method *m = call->method;
	bool one = m->kind == RP_GRPC_UNARY || m->kind == RP_GRPC_SERVER_STREAM;

	/* A method that takes one message ignores any further messages. */
	if ((one && call->got_message) || call->exchange.stream.io->dead)
		return;
	call->got_message = true;
	call->counts->messages_in++;
	/* The client is not reading its responses, so the service is spared the work. */
	if (one && !call->bridge && conn_output_full(grpc_call_conn(call))) {
		call->server->stats.calls_refused_memory++;
		call_abort(
			call, RP_GRPC_RESOURCE_EXHAUSTED, CALL_TEXT_FULL, RP_GRPC_CANCEL_REFUSED);
		return;
	}
	if (m->ops->on_message)
		m->ops->on_message(call, data, length, m->ctx);
}

static void call_refuse_framing(
	struct rp_grpc_call *call, enum rp_grpc_code code, const char *message)
{
	call->server->stats.calls_refused_framing++;
	call_abort(call, code, message, RP_GRPC_CANCEL_REFUSED);
}

static void call_refuse_size(struct rp_grpc_call *call, size_t length, size_t max)
{
	char text[96];

	call->server->stats.calls_refused_size++;
	if (call->restricted_message) {
		call_abort(call, call->restricted_code, call->restricted_message,
			RP_GRPC_CANCEL_REFUSED);
		return;
	}
	snprintf(text, sizeof(text), "grpc: received message larger than max (%zu vs. %zu)", length,
		max);
	call_abort(call, RP_GRPC_RESOURCE_EXHAUSTED, text, RP_GRPC_CANCEL_REFUSED);
}

static void call_inflate(const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out)
{
	out->error = grpc_gzip_inflate(request->input.data, request->input.length, request->limit,
		&out->bytes.data, &out->bytes.length);
	out->bytes.capacity = out->bytes.length;
}

/* Passes an inflated message on or ends the call with an error, and frees the message. */
static void call_inflated(struct rp_grpc_call *call, struct rp_grpc_unpacked *message)
{
	size_t max = call->exchange.stream.message_bytes_max;

	if (message->error == -E2BIG)
		call_refuse_size(call, max + 1, max);
	else if (message->error < 0)
		call_refuse_framing(
			call, RP_GRPC_INTERNAL, "grpc: failed to decompress the received message");
	else
		call_message(call, message->bytes.data, message->bytes.length);
	rp_bytebuf_free(&message->bytes);
}

static void call_on_unpacked(void *ctx, struct rp_grpc_unpacked *message)
{
	struct rp_grpc_call *call = ctx;

	if (!call->service_paused || call->done)
		h2_stream_resume(&call->exchange.stream);
	if (call->done)
		rp_bytebuf_free(&message->bytes);
	else
		call_inflated(call, message);
}

/* Inflates a small message at once. The stream pauses while another thread inflates a large one. */
static void call_gzip_message(struct rp_grpc_call *call, struct rp_span input)
{
	size_t max = call->exchange.stream.message_bytes_max;
	struct rp_grpc_unpack_request request = {.run = call_inflate,
		.done = call_on_unpacked,
		.ctx = call,
		.input = input,
		.limit = RP_MIN(max, (size_t)CALL_GZIP_STEP_BYTES)};
	struct rp_grpc_unpacked message = {0};

	if (input.length <= RP_GRPC_UNPACK_INLINE_BYTES) {
		call_inflate(&request, &message);
		if (message.error != -E2BIG || request.limit == max) {
			call_inflated(call, &message);
			return;
		}
	}
	request.limit = max;
	message.error = rp_grpc_unpack(call, &request);
	if (message.error < 0)
		call_inflated(call, &message);
	else
		h2_stream_pause(&call->exchange.stream);
}

/* Decompresses a request message and passes it on, or ends the call with an error. */
static void call_compressed(struct rp_grpc_call *call, const uint8_t *data, size_t length)
{
	const char *encoding = http_headers_get(&call->exchange.headers, "grpc-encoding", NULL);
	char text[128];

	if (!encoding || !encoding[0] || strcmp(encoding, "identity") == 0) {
		call_refuse_framing(call, RP_GRPC_INTERNAL,
			"grpc: compressed flag set with identity or empty encoding");
		return;
	}
	if (strcmp(encoding, "gzip") != 0 || !call->server->accept_gzip) {
		snprintf(text, sizeof(text),
			"grpc: Decompressor is not installed for grpc-encoding \"%.32s\"",
			encoding);
		call_refuse_framing(call, RP_GRPC_UNIMPLEMENTED, text);
		return;
	}
	call_gzip_message(call, (struct rp_span){data, length});
}

static void call_on_message(
	struct http2_exchange *x, bool compressed, const uint8_t *data, size_t length)
{
	struct rp_grpc_call *call = call_of(x);

	if (call->done)
		return;
	if (compressed)
		call_compressed(call, data, length);
	else
		call_message(call, data, length);
}

static void call_on_half_closed(struct http2_exchange *x)
{
	struct rp_grpc_call *call = call_of(x);
	const struct rp_grpc_method *m = call->method;

	if (call->done)
		return;
	if (m->kind == RP_GRPC_UNARY || m->kind == RP_GRPC_SERVER_STREAM) {
		if (!call->got_message)
			call_refuse_framing(call, RP_GRPC_UNIMPLEMENTED,
				"grpc: the method takes one request message, got none");
	} else if (m->ops->on_half_close) {
		m->ops->on_half_close(call, m->ctx);
	}
}

static void call_on_bad_input(struct http2_exchange *x, enum h2_input_error why, size_t length)
{
	struct h2_stream *s = &x->stream;
	struct rp_grpc_call *call = call_of(x);
	char text[96];

	switch (why) {
	case H2_INPUT_BAD_FLAG:
		snprintf(text, sizeof(text), "grpc: received unexpected payload format %u",
			(unsigned)s->prefix[0]);
		call_refuse_framing(call, RP_GRPC_INTERNAL, text);
		break;
	case H2_INPUT_TOO_LARGE:
		call_refuse_size(call, length, s->message_bytes_max);
		break;
	case H2_INPUT_TRUNCATED:
		call_refuse_framing(call, RP_GRPC_INTERNAL, "unexpected EOF");
		break;
	case H2_INPUT_NO_MEMORY:
		call->server->stats.calls_refused_memory++;
		call_abort(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"grpc: too many bytes of unfinished requests", RP_GRPC_CANCEL_REFUSED);
		break;
	}
}

static void call_on_space(struct http2_exchange *x)
{
	struct rp_grpc_call *call = call_of(x);

	if (!call->done && call->dispatched && call->method->ops->on_space)
		call->method->ops->on_space(call, call->method->ctx);
}

static void call_on_written(struct http2_exchange *x, uint64_t cookie)
{
	struct rp_grpc_call *call = call_of(x);

	if (!call->done && call->dispatched && call->method->ops->on_written)
		call->method->ops->on_written(call, cookie, call->method->ctx);
}

/* Releases the call when its stream has closed, and cancels a service that has not finished. */
static void call_on_close(struct http2_exchange *x)
{
	struct rp_grpc_call *call = call_of(x);
	size_t *heap_bytes = &x->stream.io->heap_bytes;

	if (!call->done) {
		call->done = true;
		if (call->dispatched) {
			call->server->stats.calls_cancelled++;
			grpc_call_ended(call, RP_GRPC_CANCELLED);
			if (call->method->ops->on_cancel)
				call->method->ops->on_cancel(
					call, grpc_call_cancel_reason(call), call->method->ctx);
		}
	}
	grpc_unpack_cancel(call);
	rp_loop_timer_cancel(&call->deadline);
	*heap_bytes -= call->charged_bytes;
	http_heap_free(heap_bytes, call->message);
}

const struct http_protocol grpc_protocol = {
	.exchange_bytes = sizeof(struct rp_grpc_call),
	.open = call_on_open,
	.begin = call_on_begin,
	.serves_path = call_serves_path,
	.message = call_on_message,
	.half_closed = call_on_half_closed,
	.bad_input = call_on_bad_input,
	.abort = call_on_abort,
	.submit_headers = call_submit_headers,
	.submit_trailers = call_submit_trailers,
	.space = call_on_space,
	.written = call_on_written,
	.close = call_on_close,
};

/* ---- the interface for services ---- */

int rp_grpc_call_convert(struct rp_grpc_call *call, struct rp_grpc_response *r, int64_t *work)
{
	if (r->form != RP_GRPC_UNCONVERTED)
		return 0;
	if (call->bridge)
		return call->bridge->convert(call->bridge_ctx, r, work);
	if (call->gzip && r->length >= CALL_GZIP_BYTES_MIN)
		return grpc_gzip_deflate(r, work);
	r->form = RP_GRPC_PLAIN;
	return 0;
}

/* Converts a message and queues it on the call's HTTP/2 stream. */
static int call_push(struct rp_grpc_call *call, struct rp_grpc_response *r, uint64_t cookie)
{
	struct h2_stream *s = &call->exchange.stream;
	int error;

	/* Only a service that converts in slices gets a large message compressed. */
	if (r->length <= CALL_GZIP_STEP_BYTES)
		(void)rp_grpc_call_convert(call, r, &(int64_t){INT64_MAX});
	s->compressed = r->form == RP_GRPC_GZIP;
	error = h2_stream_push(s, r->data, r->length, !r->borrowed, cookie);
	s->compressed = false;
	r->data = NULL;
	return error;
}

/* Estimates the time for encoding and converting a message that is about to be sent. */
static uint64_t call_estimate_ns(const struct rp_grpc_call *call, const struct rp_grpc_response *r)
{
	uint64_t kib_ns = CALL_PLAIN_KIB_NS;

	/* The service has produced a converted message in slices. */
	if (r->form != RP_GRPC_UNCONVERTED)
		return CALL_MESSAGE_NS;
	if (call->bridge)
		kib_ns = CALL_JSON_KIB_NS;
	else if (call->gzip && r->length <= CALL_GZIP_STEP_BYTES)
		kib_ns = CALL_GZIP_KIB_NS;
	return CALL_MESSAGE_NS + r->length / 1024 * kib_ns;
}

int rp_grpc_call_send_response(
	struct rp_grpc_call *call, struct rp_grpc_response *r, uint64_t cookie)
{
	struct rp_http_conn *conn = grpc_call_conn(call);
	const struct rp_http_limits *limits = &conn->server->config.limits;
	struct h2_stream *s = &call->exchange.stream;
	bool streaming =
		call->method->kind == RP_GRPC_SERVER_STREAM || call->method->kind == RP_GRPC_BIDI;
	size_t queued = http_io_queued_bytes(&conn->io), length = r->length;
	int error;

	RP_ASSERT(!call->done);
	if (streaming)
		http_turn_produced(conn, call_estimate_ns(call, r));
	if (call->bridge) {
		error = rp_grpc_call_convert(call, r, &(int64_t){INT64_MAX});
		if (error == 0)
			error = call->bridge->message(call->bridge_ctx, r, cookie);
		call->counts->messages_out += error == 0;
		return error;
	}
	/* A connection that is about to be destroyed keeps no output. */
	if (conn->io.dead)
		return 0;
	if ((streaming && s->out_bytes > 0 && s->out_bytes + length > limits->call_out_bytes) ||
		(queued > 0 && queued + length > limits->conn_out_bytes)) {
		conn->output_full |= queued + length > limits->conn_out_bytes;
		return -ENOBUFS;
	}
	error = call_push(call, r, cookie);
	if (error == 0) {
		call->counts->messages_out++;
		call_submit_headers(&call->exchange);
		http_account_update(conn);
	}
	return error;
}

/* Sends a message once, and clears `r` whatever the result is. */
static int call_send(struct rp_grpc_call *call, struct rp_grpc_response *r, uint64_t cookie)
{
	int error = rp_grpc_call_send_response(call, r, cookie);

	rp_grpc_response_clear(r);
	return error;
}

int rp_grpc_call_send(struct rp_grpc_call *call, const void *data, size_t length, uint64_t cookie)
{
	struct rp_grpc_response r = {.data = (void *)data, .length = length, .borrowed = true};

	return call_send(call, &r, cookie);
}

int rp_grpc_call_send_take(struct rp_grpc_call *call, void *data, size_t length, uint64_t cookie)
{
	return call_send(call, &(struct rp_grpc_response){.data = data, .length = length}, cookie);
}

void rp_grpc_call_finish(struct rp_grpc_call *call, enum rp_grpc_code code, const char *message)
{
	RP_ASSERT(!call->done);
	if (call->bridge) {
		grpc_bridge_finish(call, code, message);
		return;
	}
	call->done = true;
	call->server->stats.calls_finished++;
	grpc_call_ended(call, code);
	call_end_output(call, code, message);
}

/* Ends a unary call whose response was queued with the result `error`. */
static void call_finish_reply(struct rp_grpc_call *call, int error)
{
	if (error < 0)
		rp_grpc_call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED,
			error == -E2BIG ? RP_GRPC_TEXT_RESPONSE_TOO_LARGE : CALL_TEXT_FULL);
	else
		rp_grpc_call_finish(call, RP_GRPC_OK, NULL);
}

void rp_grpc_call_reply(struct rp_grpc_call *call, const void *data, size_t length)
{
	call_finish_reply(call, rp_grpc_call_send(call, data, length, 0));
}

void rp_grpc_call_reply_take(struct rp_grpc_call *call, void *data, size_t length)
{
	call_finish_reply(call, rp_grpc_call_send_take(call, data, length, 0));
}

void rp_grpc_call_reply_response(struct rp_grpc_call *call, struct rp_grpc_response *response)
{
	call_finish_reply(call, call_send(call, response, 0));
}

bool rp_grpc_call_refuse_if_unread(struct rp_grpc_call *call)
{
	if (call->bridge || !conn_output_full(grpc_call_conn(call)))
		return false;
	call->server->stats.calls_refused_memory++;
	call_finish_reply(call, -ENOBUFS);
	return true;
}

bool rp_grpc_call_fits(struct rp_grpc_call *call, size_t length)
{
	/* JSON needs about twice the space, because of base64 and the field names. */
	if (call->bridge)
		return rp_http_fits(call->bridge_request, length * 2);
	return http2_exchange_fits(&call->exchange, length);
}

bool rp_grpc_call_has_turn(struct rp_grpc_call *call)
{
	if (call->bridge)
		return rp_http_has_turn(call->bridge_request);
	return http2_exchange_has_turn(&call->exchange);
}

void rp_grpc_call_charge(struct rp_grpc_call *call, ssize_t bytes)
{
	grpc_call_charge(call, bytes);
}

size_t rp_grpc_call_response_bytes_max(const struct rp_grpc_call *call)
{
	return grpc_call_conn(call)->server->config.limits.conn_out_bytes;
}

void rp_grpc_call_restrict(
	struct rp_grpc_call *call, size_t bytes_max, enum rp_grpc_code code, const char *message)
{
	if (bytes_max >= call->exchange.stream.message_bytes_max)
		return;
	call->exchange.stream.message_bytes_max = bytes_max;
	call->restricted_code = code;
	call->restricted_message = message;
}

void rp_grpc_hold_begin(struct rp_grpc_hold *hold, struct rp_grpc_call *call)
{
	*hold = (struct rp_grpc_hold){.caller = http_caller_hold(grpc_call_conn(call))};
}

void rp_grpc_hold_inherit(struct rp_grpc_hold *hold, struct rp_grpc_call *call)
{
	if (!hold->caller)
		return;
	http_caller_charge(hold->caller, call->charged_bytes);
	hold->bytes += call->charged_bytes;
	call->exchange.stream.io->heap_bytes -= call->charged_bytes;
	call->charged_bytes = 0;
}

void rp_grpc_hold_end(struct rp_grpc_hold *hold)
{
	if (!hold->caller)
		return;
	http_caller_release(hold->caller, hold->bytes);
	*hold = (struct rp_grpc_hold){0};
}

uint32_t rp_grpc_call_caller_holds(const struct rp_grpc_call *call)
{
	return http_account_holds(grpc_call_conn(call));
}

size_t rp_grpc_call_queued_bytes(const struct rp_grpc_call *call)
{
	if (call->bridge)
		return rp_http_queued_bytes(call->bridge_request);
	return call->exchange.stream.out_bytes;
}

void rp_grpc_call_pause_reading(struct rp_grpc_call *call)
{
	call->service_paused = true;
	h2_stream_pause(&call->exchange.stream);
}

void rp_grpc_call_resume_reading(struct rp_grpc_call *call)
{
	call->service_paused = false;
	if (!call->unpack_job)
		h2_stream_resume(&call->exchange.stream);
}

void rp_grpc_call_set_user(struct rp_grpc_call *call, void *user)
{
	call->user = user;
}

void *rp_grpc_call_user(const struct rp_grpc_call *call)
{
	return call->user;
}

struct rp_http_conn *rp_grpc_call_conn(const struct rp_grpc_call *call)
{
	return grpc_call_conn(call);
}

const char *rp_grpc_call_peer_cn(const struct rp_grpc_call *call)
{
	if (call->parent)
		return rp_grpc_call_peer_cn(call->parent);
	return call->bridge ? NULL : rp_http_conn_peer_cn(grpc_call_conn(call));
}

uint64_t rp_grpc_call_deadline_ns(const struct rp_grpc_call *call)
{
	return call->deadline_ns;
}

const char *rp_grpc_call_metadata(const struct rp_grpc_call *call, const char *name, size_t *length)
{
	const char *value = http_headers_get(&call->exchange.headers, name, length);

	return value || !call->parent ? value : rp_grpc_call_metadata(call->parent, name, length);
}
