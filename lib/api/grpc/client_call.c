/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The calls of a gRPC client channel: sending the request, receiving messages, and deriving the
 * final status.
 *
 * Finishing a call and freeing a call are separate steps. A call finishes when the caller is
 * notified. The memory is freed when nghttp2 closes the stream or, if there is no stream, in
 * grpc_client_fail_task().
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client_priv.h"
#include <base/util/assert.h>
#include <base/util/decimal.h>

#define CALL_FIXED_HEADERS 8
#define CALL_HEADERS_MAX 64

static struct rp_grpc_client_call *call_of(struct h2_stream *s)
{
	return RP_CONTAINER_OF(s, struct rp_grpc_client_call, stream);
}

static void call_free(struct rp_grpc_client_call *call)
{
	rp_loop_timer_cancel(&call->deadline);
	h2_stream_release(&call->stream);
	free(call->response);
	free(call);
}

/* Reports the final status to the caller, unless the call has already finished. */
static void call_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message)
{
	if (call->done)
		return;
	call->done = true;
	rp_loop_timer_cancel(&call->deadline);
	h2_stream_discard_input(&call->stream);
	if (call->unary && code == RP_GRPC_OK && !call->responded) {
		code = RP_GRPC_INTERNAL;
		message = "grpc: the server sent no message";
	}
	if (call->unary)
		call->unary(call->ctx, code, message, code == RP_GRPC_OK ? call->response : NULL,
			code == RP_GRPC_OK ? call->response_length : 0);
	else
		call->ops->on_finish(call, code, message, call->ctx);
}

/*
 * Resets the stream, which later frees the call. A call without a stream is freed by `fail_task`.
 */
static void call_reset(struct rp_grpc_client_call *call, uint32_t error_code)
{
	struct http_io *io = &call->channel->io;
	struct h2_stream *s = &call->stream;

	h2_stream_drop_output(s);
	if (s->id < 0 || call->detached)
		rp_loop_task_post(call->channel->loop, &call->channel->fail_task);
	else if (io->session && !io->dead)
		(void)nghttp2_submit_rst_stream(io->session, NGHTTP2_FLAG_NONE, s->id, error_code);
	http_io_post_flush(io);
}

/* Resets the stream and finishes the call with an error that the client detected. */
static void call_fail(struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message)
{
	if (call->done)
		return;
	call_reset(call, NGHTTP2_CANCEL);
	call_finish(call, code, message);
}

static void call_on_deadline(void *ctx)
{
	struct rp_grpc_client_call *call = ctx;
	struct http_io *io = &call->channel->io;

	http_io_enter(io);
	call_fail(call, RP_GRPC_DEADLINE_EXCEEDED, "context deadline exceeded");
	http_io_leave(io);
}

/*
 * Callbacks cannot free a call while the I/O engine is entered, so the iteration is safe. Calls
 * that a callback starts are appended after `last` and are not visited.
 */
void grpc_channel_end_calls(
	struct rp_grpc_channel *channel, enum rp_grpc_code code, const char *message)
{
	struct rp_list *head = &channel->io.streams, *last = head->prev, *n;

	RP_ASSERT(channel->io.depth > 0);
	for (n = head->next; n != head; n = n->next) {
		call_finish(call_of(rp_list_entry(n, struct h2_stream, node)), code, message);
		if (n == last)
			break;
	}
}

void grpc_client_fail_task(void *ctx)
{
	struct rp_grpc_channel *channel = ctx;
	struct rp_list *head = &channel->io.streams, *last = head->prev, *n, *next;
	bool more = !rp_list_empty(head);

	http_io_enter(&channel->io);
	for (n = head->next; more; n = next) {
		struct rp_grpc_client_call *call =
			call_of(rp_list_entry(n, struct h2_stream, node));

		if (call->stream.id < 0)
			call_finish(call, RP_GRPC_UNAVAILABLE,
				channel->reason[0] ? channel->reason : "grpc: not connected");
		more = n != last;
		next = n->next;
		if (call->stream.id < 0 || (call->detached && call->done))
			call_free(call);
	}
	http_io_leave(&channel->io);
}

/* ---- responses ---- */

void grpc_client_on_header(struct rp_grpc_client_call *call, const uint8_t *name,
	size_t name_length, const uint8_t *value, size_t value_length)
{
	static const char type[] = "application/grpc";
	const char *v = (const char *)value;
	size_t n;

#define IS(text) (name_length == sizeof(text) - 1 && memcmp(name, text, sizeof(text) - 1) == 0)
	if (IS(":status")) {
		const struct rp_span text = {value, RP_MIN(value_length, (size_t)3)};
		uint64_t status = 0;

		rp_decimal_parse(rp_decimal_prefix(text), UINT64_MAX, &status);
		call->http_status = (int)status;
	} else if (IS("content-type")) {
		call->grpc_type =
			value_length >= sizeof(type) - 1 && memcmp(v, type, sizeof(type) - 1) == 0;
	} else if (IS("grpc-status")) {
		call->code = (int)rp_grpc_code_parse(v, value_length);
	} else if (IS("grpc-message")) {
		n = rp_grpc_message_decode(
			call->message, sizeof(call->message) - 1, v, value_length);
		call->message[n] = 0;
	}
#undef IS
}

/*
 * Finishes the call with the server's grpc-status. Without that field, the status is derived from
 * the HTTP status or from the HTTP/2 `error_code`, as the gRPC specification defines.
 */
static void call_conclude(struct rp_grpc_client_call *call, uint32_t error_code)
{
	char text[160];

	if (call->done)
		return;
	if (call->code >= 0) {
		call_finish(call, (enum rp_grpc_code)call->code, call->message);
		return;
	}
	if (call->http_status != 0 && (call->http_status != 200 || !call->grpc_type)) {
		snprintf(text, sizeof(text), "unexpected HTTP status code received from server: %d",
			call->http_status);
		call_finish(call,
			call->http_status == 200 ? RP_GRPC_UNKNOWN
						 : rp_grpc_code_from_http(call->http_status),
			text);
		return;
	}
	snprintf(text, sizeof(text), "stream terminated by RST_STREAM with error code: %s",
		nghttp2_http2_strerror(error_code));
	switch (error_code) {
	case NGHTTP2_NO_ERROR:
		call_finish(call, RP_GRPC_INTERNAL,
			"server closed the stream without sending trailers");
		break;
	case NGHTTP2_REFUSED_STREAM:
		call_finish(call, RP_GRPC_UNAVAILABLE, text);
		break;
	case NGHTTP2_CANCEL:
		call_finish(call, RP_GRPC_CANCELLED, text);
		break;
	case NGHTTP2_ENHANCE_YOUR_CALM:
		call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED, text);
		break;
	case NGHTTP2_INADEQUATE_SECURITY:
		call_finish(call, RP_GRPC_PERMISSION_DENIED, text);
		break;
	default:
		call_finish(call, RP_GRPC_INTERNAL, text);
	}
}

void grpc_client_on_message(
	struct h2_stream *s, bool compressed, const uint8_t *data, size_t length)
{
	struct rp_grpc_client_call *call = call_of(s);

	if (call->done)
		return;
	if (compressed) {
		call_fail(call, RP_GRPC_INTERNAL,
			"grpc: the server sent a compressed message, but the client does not accept compression");
		return;
	}
	if (!call->unary) {
		if (call->ops->on_message)
			call->ops->on_message(call, data, length, call->ctx);
		return;
	}
	if (call->responded) {
		call_fail(call, RP_GRPC_INTERNAL,
			"grpc: the server sent more than one response to a unary call");
		return;
	}
	call->response = malloc(length + 1);
	if (!call->response) {
		call_fail(call, RP_GRPC_RESOURCE_EXHAUSTED, "grpc: out of memory for the response");
		return;
	}
	memcpy(call->response, data, length);
	call->response_length = length;
	call->responded = true;
}

void grpc_client_on_half_closed(struct h2_stream *s)
{
	struct rp_grpc_client_call *call = call_of(s);
	nghttp2_session *session = s->io->session;
	bool detached = call->detached;
	/* If the client's side of the stream is still open, the stream must be reset. */
	bool open = nghttp2_session_get_stream_local_close(session, s->id) == 0;

	call_conclude(call, NGHTTP2_NO_ERROR);
	if (detached)
		call_free(call);
	else if (open)
		call_reset(call, NGHTTP2_CANCEL);
}

void grpc_client_on_bad_input(struct h2_stream *s, enum h2_input_error why, size_t length)
{
	struct rp_grpc_client_call *call = call_of(s);
	char text[96];

	switch (why) {
	case H2_INPUT_BAD_FLAG:
		snprintf(text, sizeof(text), "grpc: received unexpected payload format %u",
			(unsigned)s->prefix[0]);
		call_fail(call, RP_GRPC_INTERNAL, text);
		break;
	case H2_INPUT_TOO_LARGE:
		snprintf(text, sizeof(text), "grpc: received message larger than max (%zu vs. %zu)",
			length, s->message_bytes_max);
		call_fail(call, RP_GRPC_RESOURCE_EXHAUSTED, text);
		break;
	case H2_INPUT_TRUNCATED:
		/*
		 * An error status from the server explains the truncation better than "unexpected
		 * EOF".
		 */
		if (call->code > 0)
			call_conclude(call, NGHTTP2_NO_ERROR);
		call_fail(call, RP_GRPC_INTERNAL, "unexpected EOF");
		break;
	case H2_INPUT_NO_MEMORY:
		call_fail(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"grpc: incomplete responses exceed the memory limit of the channel");
		break;
	}
}

void grpc_client_on_written(struct h2_stream *s, uint64_t cookie)
{
}

void grpc_client_on_closed(struct h2_stream *s, uint32_t error_code)
{
	struct rp_grpc_client_call *call = call_of(s);

	/*
	 * The caller has paused reading. The call finishes after the buffered messages have been
	 * delivered.
	 */
	if (!call->done && s->in_eof && !s->in_done && !s->in_discard && !s->io->dead) {
		call->detached = true;
		return;
	}
	call_conclude(call, error_code);
	call_free(call);
}

void grpc_client_input_end(struct rp_grpc_client_call *call)
{
	h2_stream_input_end(&call->stream);
}

/* ---- requests ---- */

static nghttp2_nv call_nv(const char *name, const char *value)
{
	return (nghttp2_nv){.name = (uint8_t *)name,
		.namelen = strlen(name),
		.value = (uint8_t *)value,
		.valuelen = strlen(value)};
}

/* Queues the request's HEADERS and assigns the stream. Returns 0, -E2BIG or -EPIPE. */
static int call_submit(struct rp_grpc_client_call *call, const char *path,
	const struct rp_grpc_header *headers, size_t header_count, uint64_t deadline_ns)
{
	struct rp_grpc_channel *channel = call->channel;
	nghttp2_data_provider source = {
		.source.ptr = &call->stream, .read_callback = h2_stream_read};
	nghttp2_nv nv[CALL_HEADERS_MAX];
	uint64_t now = rp_loop_now_ns(channel->loop);
	char timeout[16];
	int32_t id;
	size_t n = 0;

	if (header_count > CALL_HEADERS_MAX - CALL_FIXED_HEADERS)
		return -E2BIG;
	nv[n++] = call_nv(":method", "POST");
	nv[n++] = call_nv(":scheme", channel->config.tls ? "https" : "http");
	nv[n++] = call_nv(":path", path);
	nv[n++] = call_nv(":authority", channel->authority);
	nv[n++] = call_nv("content-type", "application/grpc");
	nv[n++] = call_nv("te", "trailers");
	nv[n++] = call_nv("user-agent", channel->user_agent);
	if (deadline_ns != RP_NEVER) {
		rp_grpc_timeout_format(timeout, deadline_ns > now ? deadline_ns - now : 1);
		nv[n++] = call_nv("grpc-timeout", timeout);
	}
	for (size_t i = 0; i < header_count; i++)
		nv[n++] = call_nv(headers[i].name, headers[i].value);
	id = nghttp2_submit_request(channel->io.session, NULL, nv, n, &source, &call->stream);
	if (id == NGHTTP2_ERR_STREAM_ID_NOT_AVAILABLE)
		http_io_lost(&channel->io, 0, "the connection has run out of HTTP/2 stream ids");
	if (id < 0)
		return -EPIPE;
	call->stream.id = id;
	http_io_post_flush(&channel->io);
	return 0;
}

/*
 * Creates a call. If no stream can be opened, `fail_task` later finishes the call with UNAVAILABLE.
 */
static struct rp_grpc_client_call *call_start(struct rp_grpc_channel *channel, const char *path,
	const struct rp_grpc_header *headers, size_t header_count, uint64_t deadline_ns)
{
	struct rp_grpc_client_call *call = channel->destroyed ? NULL : calloc(1, sizeof(*call));

	if (!call) {
		errno = channel->destroyed ? ESHUTDOWN : ENOMEM;
		return NULL;
	}
	call->channel = channel;
	call->code = -1;
	h2_stream_init(&call->stream, &channel->io, -1);
	call->stream.message_bytes_max = channel->config.message_bytes_max;
	rp_loop_timer_setup(&call->deadline, call_on_deadline, call);
	if (channel->state != RP_GRPC_CHANNEL_READY || channel->going_away || channel->io.dead ||
		call_submit(call, path, headers, header_count, deadline_ns) < 0) {
		rp_loop_task_post(channel->loop, &channel->fail_task);
		return call;
	}
	rp_loop_timer_at(channel->loop, &call->deadline, deadline_ns);
	return call;
}

struct rp_grpc_client_call *rp_grpc_channel_call(struct rp_grpc_channel *channel, const char *path,
	const struct rp_grpc_header *headers, size_t header_count, uint64_t deadline_ns,
	const struct rp_grpc_client_ops *ops, void *ctx)
{
	struct rp_grpc_client_call *call =
		call_start(channel, path, headers, header_count, deadline_ns);

	if (call) {
		call->ops = ops;
		call->ctx = ctx;
	}
	return call;
}

struct rp_grpc_client_call *rp_grpc_channel_unary(struct rp_grpc_channel *channel, const char *path,
	const struct rp_grpc_header *headers, size_t header_count, uint64_t deadline_ns,
	const void *data, size_t length, rp_grpc_unary_fn done, void *ctx)
{
	struct rp_grpc_client_call *call =
		call_start(channel, path, headers, header_count, deadline_ns);
	int error;

	if (!call)
		return NULL;
	call->unary = done;
	call->ctx = ctx;
	error = call->stream.id < 0 ? 0 : rp_grpc_client_call_send(call, data, length);
	if (error == 0) {
		rp_grpc_client_call_half_close(call);
		return call;
	}
	/*
	 * `done` must not run inside this function. The stored status is reported when the reset
	 * closes the stream.
	 */
	call->code = RP_GRPC_RESOURCE_EXHAUSTED;
	snprintf(call->message, sizeof(call->message), "grpc: too many bytes queued");
	call_reset(call, NGHTTP2_CANCEL);
	return call;
}

int rp_grpc_client_call_send(struct rp_grpc_client_call *call, const void *data, size_t length)
{
	struct rp_grpc_channel *channel = call->channel;
	size_t queued = http_io_queued_bytes(&channel->io);

	if (call->ended || call->done || call->stream.id < 0 || channel->io.dead)
		return -EPIPE;
	if (queued > 0 && queued + length > channel->config.out_bytes_max)
		return -ENOBUFS;
	return h2_stream_push(&call->stream, data, length, false, 0);
}

void rp_grpc_client_call_half_close(struct rp_grpc_client_call *call)
{
	if (call->ended || call->done)
		return;
	call->ended = true;
	if (call->stream.id >= 0)
		h2_stream_end_output(&call->stream);
}

void rp_grpc_client_call_cancel(struct rp_grpc_client_call *call)
{
	if (call->done)
		return;
	call->done = true;
	rp_loop_timer_cancel(&call->deadline);
	h2_stream_discard_input(&call->stream);
	call_reset(call, NGHTTP2_CANCEL);
}

void rp_grpc_client_call_pause_reading(struct rp_grpc_client_call *call)
{
	h2_stream_pause(&call->stream);
}

void rp_grpc_client_call_resume_reading(struct rp_grpc_client_call *call)
{
	h2_stream_resume(&call->stream);
}
