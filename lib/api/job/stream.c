/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The code that Run and Work streams share: an ordered output queue, the access check, and the gRPC
 * callbacks.
 *
 * An outgoing message waits in the backlog until the client's HTTP/2 window has space. The message
 * then stays on the `unwritten` list until the connection has written the message to the socket.
 * Both lists are charged to the caller's memory account.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/rpc/queue_status.h>
#include <base/util/assert.h>
#include <model/key.h>

#include "job_priv.h"

/* The memory cost of a struct job_message, including the allocator's headers for its two blocks. */
#define MESSAGE_STATE_BYTES (sizeof(struct job_message) + 32)

/* ---- output ---- */

uint8_t *job_copy_bytes(const void *data, size_t length)
{
	uint8_t *copy = malloc(length + 1);

	RP_ASSERT(copy != NULL);
	if (length > 0)
		memcpy(copy, data, length);
	return copy;
}

/* Encodes `m` into a new message that is on no list yet. */
static struct job_message *message_new(
	struct job_stream *s, const ProtobufCMessage *m, int64_t revision)
{
	struct job_message *x = calloc(1, sizeof(*x));

	RP_ASSERT(x != NULL);
	x->revision = revision;
	x->length = protobuf_c_message_get_packed_size(m);
	x->data = malloc(x->length + 1);
	RP_ASSERT(x->data != NULL);
	protobuf_c_message_pack(m, x->data);
	rp_grpc_call_charge(s->call, (ssize_t)(MESSAGE_STATE_BYTES + x->length));
	return x;
}

static void message_free(struct job_stream *s, struct job_message *x)
{
	rp_grpc_call_charge(s->call, -(ssize_t)(MESSAGE_STATE_BYTES + (x->data ? x->length : 0)));
	rp_list_unlink(&x->link);
	free(x->data);
	free(x);
}

/* Passes a message to the connection and moves the message to `unwritten`. Returns 0 or -EAGAIN. */
static int message_send(struct job_stream *s, struct job_message *x)
{
	if (!rp_grpc_call_fits(s->call, x->length))
		return -EAGAIN;
	/*
	 * The connection can refuse a message that fits the window, and does not report space
	 * afterwards.
	 */
	if (rp_grpc_call_send(s->call, x->data, x->length, (uint64_t)(uintptr_t)&x->link) != 0) {
		s->needs_retry = true;
		return -EAGAIN;
	}
	rp_grpc_call_charge(s->call, -(ssize_t)x->length);
	free(x->data);
	x->data = NULL;
	rp_list_unlink(&x->link);
	rp_list_push_back(&s->unwritten, &x->link);
	return 0;
}

void job_stream_flush(struct job_stream *s)
{
	while (!rp_list_empty(&s->backlog) &&
		message_send(s, rp_list_entry(s->backlog.next, struct job_message, link)) == 0)
		;
}

void job_stream_send(struct job_stream *s, const ProtobufCMessage *m)
{
	struct job_message *x = message_new(s, m, 0);

	rp_list_push_back(&s->backlog, &x->link);
	job_stream_flush(s);
}

int job_stream_try_send(struct job_stream *s, const ProtobufCMessage *m, int64_t revision)
{
	if (rp_list_empty(&s->backlog)) {
		struct job_message *x = message_new(s, m, revision);

		rp_list_init(&x->link);
		if (message_send(s, x) == 0)
			return 0;
		message_free(s, x);
	}
	s->p->rpc->stats.deliveries_no_space++;
	s->starved = true;
	return -EAGAIN;
}

static void report_written(struct job_stream *s, int64_t revision)
{
	const struct rp_api_backend *b = s->p->rpc->backend;

	if (revision != 0 && s->consumer != 0 && b->consumer_written)
		b->consumer_written(b->ctx, s->consumer, revision);
}

void job_stream_skip(struct job_stream *s, int64_t revision)
{
	if (rp_list_empty(&s->unwritten))
		report_written(s, revision);
	else
		rp_list_entry(s->unwritten.prev, struct job_message, link)->revision = revision;
}

void job_stream_init(struct job_stream *s, struct rp_job_service *p, struct rp_grpc_call *call,
	const struct job_stream_ops *ops)
{
	s->p = p;
	s->call = call;
	s->ops = ops;
	rp_list_init(&s->backlog);
	rp_list_init(&s->unwritten);
	rp_list_push_back(&p->streams, &s->link);
	rp_grpc_call_set_user(call, s);
}

void job_stream_fini(struct job_stream *s)
{
	struct rp_list *lists[2] = {&s->backlog, &s->unwritten};

	for (unsigned i = 0; i < 2; i++)
		while (!rp_list_empty(lists[i]))
			message_free(s, rp_list_entry(lists[i]->next, struct job_message, link));
	rp_list_unlink(&s->link);
}

/* ---- validation and access ---- */

const char *job_queue_name_error(struct rp_span queue)
{
	if (queue.length == 0)
		return "job: the queue name is missing";
	if (queue.length > RP_NAME_BYTES_MAX)
		return "job: the queue name is longer than 255 bytes";
	if (memchr(queue.data, '/', queue.length))
		return "job: the queue name must not contain '/'";
	if (!rp_queue_name_is_valid(queue))
		return "job: the queue name contains a zero byte or an invalid ClickHouse table";
	return NULL;
}

int job_stream_check_access(struct job_stream *s, const struct rp_api_caller *caller,
	struct rp_span queue, const uint8_t *worker, const char **message)
{
	static const struct rp_span run = {(const uint8_t *)"run", 3};
	uint8_t bytes[RP_CANONICAL_BYTES_MAX];
	struct rp_span key = {bytes, 0};
	int code;

	if (worker) {
		key.length = (size_t)rp_route_key_consumer(queue, worker, bytes, sizeof(bytes));
		code = rp_auth_check_consumer(s->p->auth, key, caller, message);
	} else {
		key.length = (size_t)rp_route_key_produce(queue, run, bytes, sizeof(bytes));
		code = rp_auth_check(
			s->p->auth, RP_API_WRITE, key, (struct rp_span){0}, caller, message);
	}
	if (code == RP_GRPC_OK)
		rp_auth_login_save(s->p->auth, caller, &s->login);
	return code;
}

/* ---- gRPC callbacks ---- */

void job_stream_on_space(struct rp_grpc_call *call, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);

	if (!s)
		return;
	s->needs_retry = false;
	job_stream_flush(s);
	if (s->consumer != 0 && s->starved && rp_list_empty(&s->backlog)) {
		s->starved = false;
		s->p->rpc->backend->consumer_writable(s->p->rpc->backend->ctx, s->consumer);
	}
	s->ops->on_space(s);
}

void job_stream_on_written(struct rp_grpc_call *call, uint64_t cookie, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);
	bool last = false;

	/* Messages are written in order, so every message before this one has been written too. */
	while (s && !last && !rp_list_empty(&s->unwritten)) {
		struct job_message *x = rp_list_entry(s->unwritten.next, struct job_message, link);

		last = (uint64_t)(uintptr_t)&x->link == cookie;
		report_written(s, x->revision);
		message_free(s, x);
	}
}

static void stream_malformed(struct job_stream *s, const char *name)
{
	char text[128];

	s->p->rpc->stats.malformed++;
	snprintf(text, sizeof(text), "grpc: error unmarshalling request: %s does not decode", name);
	s->ops->refuse(s, RP_GRPC_INTERNAL, text);
}

void job_stream_on_message(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);
	ProtobufCMessage *m;

	if (!s)
		return;
	m = rp_rpc_decode(s->p->rpc, s->ops->request, data, length, NULL);
	if (!m)
		stream_malformed(s, s->ops->request->short_name);
	else
		s->ops->on_message(s, m);
	rp_rpc_message_free(m);
}

void job_stream_on_half_close(struct rp_grpc_call *call, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);

	if (!s)
		return;
	s->half_closed = true;
	s->ops->on_half_close(s);
}
