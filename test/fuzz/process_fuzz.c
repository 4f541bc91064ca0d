/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Fuzzes the job API with client messages on a Run stream and a Work stream, interleaved with
 * events from a fake backend. The backend asserts that the service follows its contract. Each step
 * of the input has an action byte, a 16-bit length or argument, and the bytes of a message if any.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <api/services/services.h>

#include "fake_grpc.h"
#include "fake_node.h"

#define STEPS_MAX 128
#define PENDING_MAX 256

enum act {
	RUN_MESSAGE,
	WORK_MESSAGE,
	RUN_ANSWER,
	RUN_EVENT,
	SAY_ANSWER,
	ASSIGN,
	WITHDRAW,
	END_WORK,
	TURN,
	WINDOW,
	HALF_CLOSE,
	CANCEL,
	FULL,
	ACT_COUNT,
};

static const char *const paths[2] = {"/ringpost.v1.Process/Run", "/ringpost.v1.Process/Work"};

struct rig {
	struct fake_node node;
	struct rp_job_backend process;
	struct rp_grpc_server *server;
	struct rp_grpc_call *streams[2];
	uint64_t now_ns, idx_last;
	struct rp_request pending[PENDING_MAX]; /* `done` is NULL in a free slot. */
	char keys[8][64];			/* The keys of the latest jobs. */
	unsigned jobs;
	bool full;
};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* ---- the node ---- */

static int submit(void *ctx, const struct rp_request *o)
{
	struct rig *r = RP_CONTAINER_OF(ctx, struct rig, node);

	RP_ASSERT(o->name.length > 0 && o->done);
	RP_ASSERT(o->type != RP_REQUEST_JOB_OUTPUT || (o->key.length > 0 && o->value.length > 0));
	for (unsigned i = 0; i < PENDING_MAX && !r->full; i++) {
		if (r->pending[i].done)
			continue;
		r->pending[i] = *o;
		if (o->type == RP_REQUEST_JOB)
			snprintf(r->keys[r->jobs++ % 8], sizeof(r->keys[0]), "%.*s",
				(int)o->key.length, o->key.data);
		return 0;
	}
	return -EAGAIN;
}

static void work_leave(void *ctx, uint64_t consumer)
{
	struct rig *r = ctx;

	r->node.backend.consumer_close(&r->node, consumer, RP_API_CONSUMER_CANCELLED);
}

/* Returns the oldest or the newest consumer, which can belong to either stream. */
static struct fake_consumer *consumer(struct rig *r, bool newest)
{
	return rp_list_empty(&r->node.consumers)
		       ? NULL
		       : rp_list_entry(newest ? r->node.consumers.prev : r->node.consumers.next,
				 struct fake_consumer, link);
}

/* ---- steps ---- */

static void message(struct rig *r, unsigned which, const uint8_t *data, size_t length)
{
	struct rp_grpc_call *c = r->streams[which];

	if (c->over || c->answer_count > FAKE_ANSWERS / 2) {
		fake_call_free(c);
		c = r->streams[which] = fake_call_new(r->server, paths[which], NULL);
	}
	/* The server would not read from a paused stream. */
	if (!c->over && !c->paused)
		fake_call_send(c, data, length);
}

static void run_event(struct rig *r, uint16_t argument)
{
	const struct fake_consumer *c = consumer(r, argument & 256);
	const char *key = r->keys[argument % 8];
	const struct rp_delivery d = {
		.key = {(const uint8_t *)key, strlen(key)},
		.value = {(const uint8_t *)"{\"v\":1,\"data\":\"x\"}", argument & 1 ? 18 : 5},
		.revision = 2 + argument,
		.is_output = true,
		.is_final = argument / 8 % 3 != 0,
	};

	if (c)
		c->ops->deliver(c->ctx, c->handle, &d, 1);
}

static void say_answer(struct rig *r, uint16_t argument)
{
	const struct rp_result a = {.status = (enum rp_qstatus)(argument / 8 % RP_QSTATUS_COUNT)};
	struct rp_request *slot = &r->pending[argument % 8], request = *slot;

	slot->done = NULL;
	if (request.done)
		request.done(request.ctx, &a);
}

static void assign(struct rig *r, uint16_t argument)
{
	static const uint8_t text[] = "{\"v\":1,\"ttl_ms\":5,\"data\":\"do it\"}";
	const struct fake_consumer *c = consumer(r, argument & 256);
	const struct rp_span value = {text, argument & 1 ? sizeof(text) - 1 : 7};
	const struct rp_delivery d = {
		.message_id = argument & 2 ? r->idx_last : ++r->idx_last,
		.key = {text, 3},
		.value = value,
		.reply_to = {text, argument & 4},
		.revision = 1000 + (int64_t)r->idx_last,
		.attempt = 1,
		.job_id = argument & 4 ? r->idx_last : 0,
		.left_us = argument,
	};

	if (c)
		c->ops->deliver(c->ctx, c->handle, &d, 1);
}

static void turn(struct rig *r)
{
	r->now_ns += RP_NS_PER_MS;
	fake_node_clock(&r->node, r->now_ns);
	fake_call_written(r->streams[0]);
	fake_call_written(r->streams[1]);
	rp_api_run(r->node.api, r->now_ns);
}

static void step(struct rig *r, enum act act, uint16_t argument)
{
	struct rp_grpc_call *c = r->streams[argument & 1];
	const struct fake_consumer *k = consumer(r, argument & 256);

	switch (act) {
	case RUN_ANSWER:
		say_answer(r, argument % 8);
		break;
	case RUN_EVENT:
		run_event(r, argument);
		break;
	case SAY_ANSWER:
		say_answer(r, argument);
		break;
	case ASSIGN:
		assign(r, argument);
		break;
	case WITHDRAW:
		if (k)
			k->ops->withdraw(k->ctx, k->handle, argument % 8 + 1, (struct rp_span){0},
				5000 + argument);
		break;
	case END_WORK:
		if (k) {
			const struct fake_consumer closed = *k;

			r->node.backend.consumer_close(
				&r->node, closed.handle, RP_API_CONSUMER_CANCELLED);
			closed.ops->end(closed.ctx, closed.handle,
				argument & 1 ? "queue consumer: replaced" : NULL, false);
		}
		break;
	case TURN:
		turn(r);
		break;
	case WINDOW:
		c->refuse_sends = argument & 2;
		fake_call_window(c, argument & 4 ? SIZE_MAX : argument);
		break;
	case HALF_CLOSE:
		if (!c->over)
			fake_call_half_close(c);
		break;
	case CANCEL:
		fake_call_cancel(c, (enum rp_grpc_cancel)(argument / 2 % 5));
		break;
	case FULL:
		r->full = argument & 1;
		break;
	case RUN_MESSAGE:
	case WORK_MESSAGE:
	case ACT_COUNT:
		break;
	}
}

/* ---- setup and teardown ---- */

static void rig_new(struct rig *r)
{
	struct rp_api_config config = {
		.cluster_id = 1, .member_id = 200, .raft_term = 2, .request_bytes_max = 4096};

	fake_node_init(&r->node, 1);
	r->process = (struct rp_job_backend){.ctx = r, .reply_to = "runs", .leave = work_leave};
	r->node.backend.submit = submit;
	r->node.backend.process = &r->process;
	r->server = fake_server_new();
	config.kv = r->node.kv;
	config.server = r->server;
	config.backend = &r->node.backend;
	config.bcrypt_cost = 4;
	r->node.api = rp_api_create(&config);
	if (!r->node.api)
		abort();
	for (unsigned i = 0; i < 2; i++)
		r->streams[i] = fake_call_new(r->server, paths[i], NULL);
}

static void rig_free(struct rig *r)
{
	for (unsigned i = 0; i < 2; i++)
		fake_call_free(r->streams[i]);
	rp_api_destroy(r->node.api);
	fake_node_free(&r->node);
	fake_server_free(r->server);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_reader in = rp_reader_of(data, size);
	struct rig *r = calloc(1, sizeof(*r));

	if (!r)
		abort();
	rig_new(r);
	for (int i = 0; i < STEPS_MAX && rp_reader_left(&in) > 0; i++) {
		enum act act = (enum act)(rp_read_u8(&in) % ACT_COUNT);
		uint16_t length = rp_read_le16(&in);
		const uint8_t *bytes;

		if (act != RUN_MESSAGE && act != WORK_MESSAGE) {
			step(r, act, length);
			continue;
		}
		bytes = rp_read_bytes(&in, RP_MIN((size_t)length, rp_reader_left(&in)));
		if (in.bad)
			break;
		message(r, act == WORK_MESSAGE, bytes, (size_t)(in.pos - bytes));
	}
	rig_free(r);
	free(r);
	return 0;
}
