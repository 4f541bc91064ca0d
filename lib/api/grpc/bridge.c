/* SPDX-License-Identifier: Apache-2.0 */

/*
 * gRPC calls that are made from plain HTTP requests; bridge.h describes the interface.
 *
 * A bridged call is a struct rp_grpc_call without an HTTP/2 stream. The functions in call.c check
 * `call->bridge` and send the output to the gateway's callbacks instead.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <api/grpc/bridge.h>
#include "server_priv.h"

#define BRIDGE_METADATA_PREFIX "grpc-metadata-"

static void bridge_free(struct rp_grpc_call *call)
{
	size_t *heap_bytes = &call->exchange.stream.io->heap_bytes;

	grpc_unpack_cancel(call);
	call->server->stats.calls_open--;
	rp_list_unlink(&call->exchange.stream.postponed_node);
	rp_loop_timer_cancel(&call->deadline);
	rp_loop_task_cancel(&call->exchange.stream.resume_task);
	http_headers_free(&call->exchange.headers);
	*heap_bytes -= call->charged_bytes;
	http_heap_free(heap_bytes, call);
}

/*
 * Ends a call on the server's initiative: cancels the service, then reports the status to the
 * gateway.
 */
static void bridge_abort(struct rp_grpc_call *call, enum rp_grpc_code code, const char *text,
	enum rp_grpc_cancel why)
{
	const struct rp_grpc_method *m = call->method;

	call->done = true;
	call->server->stats.calls_cancelled++;
	grpc_call_ended(call, code);
	if (m->ops->on_cancel)
		m->ops->on_cancel(call, why, m->ctx);
	call->bridge->finish(call->bridge_ctx, code, text);
	bridge_free(call);
}

static void bridge_on_deadline(void *ctx)
{
	struct rp_grpc_call *call = ctx;

	call->server->stats.calls_deadline++;
	bridge_abort(call, RP_GRPC_DEADLINE_EXCEEDED, "context deadline exceeded",
		RP_GRPC_CANCEL_DEADLINE);
}

static void bridge_on_resume(void *ctx)
{
	struct rp_grpc_call *call = ctx;

	call->bridge->resumed(call->bridge_ctx);
}

/*
 * Copies Authorization and the "grpc-metadata-*" headers into the call's metadata. Returns 0 or
 * -errno.
 */
static int bridge_headers(struct rp_grpc_call *call, const struct rp_http_request *r)
{
	const struct http_headers *from = r->headers;
	size_t skip = sizeof(BRIDGE_METADATA_PREFIX) - 1;

	for (uint32_t i = 0; i < from->count; i++) {
		const struct http_header_entry *e = &from->entries[i];
		const char *name = from->text + e->name;
		size_t length = e->name_length;
		int error;

		if (strncmp(name, BRIDGE_METADATA_PREFIX, skip) == 0 && length > skip) {
			name += skip;
			length -= skip;
		} else if (strcmp(name, "authorization") != 0) {
			continue;
		}
		error = http_headers_add(&call->exchange.headers, name, length,
			from->text + e->value, e->value_length,
			r->conn->server->config.limits.header_bytes);
		if (error < 0)
			return error;
	}
	return 0;
}

/* Starts the deadline timer from the grpc-timeout header, if present. Returns 0 or -EINVAL. */
static int bridge_deadline(struct rp_grpc_call *call, const struct rp_http_request *r)
{
	struct rp_loop *loop = r->conn->io.loop;
	uint64_t now = rp_loop_now_ns(loop), ns;
	size_t length;
	const char *text = http_headers_get(r->headers, "grpc-timeout", &length);

	if (!text)
		return 0;
	if (rp_grpc_timeout_parse(text, length, &ns) < 0)
		return -EINVAL;
	call->deadline_ns = ns < RP_NEVER - now ? now + ns : RP_NEVER;
	rp_loop_timer_at(loop, &call->deadline, call->deadline_ns);
	return 0;
}

/* Allocates a call on a connection, without metadata and deadline. Returns NULL with errno set. */
static struct rp_grpc_call *bridge_new(struct rp_http_conn *conn,
	const struct rp_grpc_method *method, const struct rp_grpc_bridge_ops *ops, void *ctx)
{
	struct rp_grpc_server *server = conn->server->protocol_ctx;
	struct rp_grpc_call *call = http_heap_zalloc(&conn->io.heap_bytes, sizeof(*call));

	if (!call) {
		errno = ENOMEM;
		return NULL;
	}
	call->server = server;
	server->stats.calls_open++;
	call->exchange.stream.io = &conn->io;
	call->exchange.stream.message_bytes_max =
		method->message_bytes_max > 0 ? method->message_bytes_max
					      : server->http->config.limits.message_bytes;
	call->exchange.headers.heap_bytes = &conn->io.heap_bytes;
	rp_grpc_call_charge(call, GRPC_SERVICE_BYTES);
	rp_list_init(&call->exchange.stream.out);
	rp_list_init(&call->exchange.stream.postponed_node);
	rp_loop_task_setup(&call->exchange.stream.resume_task, bridge_on_resume, call);
	rp_list_init(&call->exchange.due_node);
	rp_loop_timer_setup(&call->deadline, bridge_on_deadline, call);
	call->deadline_ns = RP_NEVER;
	call->method = method;
	call->counts = &grpc_server_method(server, method->path)->stats;
	call->bridge = ops;
	call->bridge_ctx = ctx;
	return call;
}

/*
 * Passes a new call to its service, unless `error` is negative. Returns as rp_grpc_bridge_open().
 */
static struct rp_grpc_call *bridge_start(struct rp_grpc_call *call, int error)
{
	const struct rp_grpc_method *method = call->method;
	bool gone = false;

	if (error < 0) {
		bridge_free(call);
		errno = -error;
		return NULL;
	}
	call->bridge_gone = &gone;
	call->server->stats.calls_started++;
	grpc_call_started(call);
	call->dispatched = true;
	if (method->ops->on_start)
		method->ops->on_start(call, method->ctx);
	if (gone) {
		errno = 0;
		return NULL;
	}
	call->bridge_gone = NULL;
	return call;
}

struct rp_grpc_call *rp_grpc_bridge_open(struct rp_http_request *r,
	const struct rp_grpc_method *method, const struct rp_grpc_bridge_ops *ops, void *ctx)
{
	struct rp_grpc_call *call = bridge_new(r->conn, method, ops, ctx);
	int error;

	if (!call)
		return NULL;
	call->bridge_request = r;
	error = bridge_headers(call, r);
	if (error == 0)
		error = bridge_deadline(call, r);
	return bridge_start(call, error);
}

struct rp_grpc_call *rp_grpc_bridge_open_inner(const struct rp_grpc_call *parent,
	const struct rp_grpc_method *method, const char *name, const char *value,
	const struct rp_grpc_bridge_ops *ops, void *ctx)
{
	struct rp_grpc_call *call = bridge_new(grpc_call_conn(parent), method, ops, ctx);
	int error;

	RP_ASSERT(method->kind == RP_GRPC_UNARY);
	if (!call)
		return NULL;
	call->parent = parent;
	/* The parent's timer ends both calls. */
	call->deadline_ns = parent->deadline_ns;
	error = http_headers_add(
		&call->exchange.headers, name, strlen(name), value, strlen(value), UINT32_MAX);
	return bridge_start(call, error);
}

bool rp_grpc_bridge_admit(struct rp_grpc_call *call, size_t body_bytes)
{
	if (!call->restricted_message || body_bytes <= call->exchange.stream.message_bytes_max)
		return true;
	call->server->stats.calls_refused_size++;
	bridge_abort(call, call->restricted_code, call->restricted_message, RP_GRPC_CANCEL_REFUSED);
	return false;
}

void rp_grpc_bridge_message(struct rp_grpc_call *call, const uint8_t *data, size_t length)
{
	const struct rp_grpc_method *m = call->method;
	struct rp_grpc_server *server = call->server;
	struct http_io *io = call->exchange.stream.io;
	size_t max = call->exchange.stream.message_bytes_max;
	char text[96];

	if (length > max) {
		server->stats.calls_refused_size++;
		snprintf(text, sizeof(text), "grpc: received message larger than max (%zu vs. %zu)",
			length, max);
		bridge_abort(call, RP_GRPC_RESOURCE_EXHAUSTED, text, RP_GRPC_CANCEL_REFUSED);
		return;
	}
	server->stats.messages_in++;
	call->counts->messages_in++;
	if (m->ops->on_message && !io->dead)
		m->ops->on_message(call, data, length, m->ctx);
	http_io_check_time(io);
}

void rp_grpc_bridge_half_close(struct rp_grpc_call *call)
{
	const struct rp_grpc_method *m = call->method;

	if (m->kind != RP_GRPC_UNARY && m->kind != RP_GRPC_SERVER_STREAM && m->ops->on_half_close)
		m->ops->on_half_close(call, m->ctx);
}

bool rp_grpc_bridge_paused(struct rp_grpc_call *call)
{
	struct h2_stream *s = &call->exchange.stream;

	if (!s->paused && s->io->out_of_time)
		h2_stream_postpone(s);
	return s->paused || s->io->out_of_time;
}

void rp_grpc_bridge_space(struct rp_grpc_call *call)
{
	if (call->method->ops->on_space)
		call->method->ops->on_space(call, call->method->ctx);
}

void rp_grpc_bridge_written(struct rp_grpc_call *call, uint64_t cookie)
{
	if (call->method->ops->on_written)
		call->method->ops->on_written(call, cookie, call->method->ctx);
}

void rp_grpc_bridge_cancel(struct rp_grpc_call *call)
{
	const struct rp_grpc_method *m = call->method;

	call->done = true;
	call->server->stats.calls_cancelled++;
	grpc_call_ended(call, RP_GRPC_CANCELLED);
	if (m->ops->on_cancel)
		m->ops->on_cancel(call, grpc_call_cancel_reason(call), m->ctx);
	bridge_free(call);
}

void grpc_bridge_finish(struct rp_grpc_call *call, enum rp_grpc_code code, const char *text)
{
	call->done = true;
	call->server->stats.calls_finished++;
	grpc_call_ended(call, code);
	if (call->bridge_gone)
		*call->bridge_gone = true;
	call->bridge->finish(call->bridge_ctx, code, text ? text : "");
	bridge_free(call);
}
