/* SPDX-License-Identifier: Apache-2.0 */

/* Pending unary calls: creation, lookup by token, completion and cancellation. See call.h. */

#include <stdlib.h>
#include <string.h>

#include <api/rpc/call.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>

/* A caller with less than this fraction of a pool is admitted even when the pool is full. */
#define POOL_SHARES 64

const struct rp_call_type rp_call_plain = {.bytes = sizeof(struct rp_call)};

bool rp_call_refuse_if_full(struct rp_rpc *rpc, struct rp_grpc_call *call, uint64_t used)
{
	uint32_t size = rpc->config.waiting_calls_max;

	if (used < size || rp_grpc_call_caller_holds(call) <= size / POOL_SHARES)
		return false;
	rp_rpc_refuse(call, RP_GRPC_RESOURCE_EXHAUSTED, "etcdserver: too many requests");
	return true;
}

void *rp_call_new(struct rp_rpc *rpc, struct rp_grpc_call *call, const struct rp_call_type *type,
	ProtobufCMessage *request)
{
	struct rp_call *c;

	if (rp_call_refuse_if_full(rpc, call, rpc->calls.count)) {
		rp_rpc_message_free(request);
		return NULL;
	}
	c = rp_zalloc(type->bytes);
	c->rpc = rpc;
	c->type = type;
	c->call = call;
	c->request = request;
	rp_grpc_hold_begin(&c->hold, call);
	rp_grpc_call_charge(call, RP_ARENA_BLOCK_BYTES);
	rp_grpc_call_set_user(call, c);
	rp_hmap_add(&rpc->calls, &c->node, ++rpc->token_last);
	return c;
}

void rp_call_free(struct rp_call *c)
{
	rp_hmap_remove(&c->rpc->calls, &c->node);
	if (c->type->release)
		c->type->release(c);
	rp_tally_remove(&c->rpc->writes, c->writer);
	rp_rpc_message_free(c->request);
	rp_arena_free(&c->arena);
	rp_grpc_hold_end(&c->hold);
	free(c);
}

void rp_call_free_all(struct rp_rpc *rpc)
{
	struct rp_hmap_node *n;

	while ((n = rp_hmap_any(&rpc->calls)))
		rp_call_free(RP_CONTAINER_OF(n, struct rp_call, node));
	rp_hmap_free(&rpc->calls);
}

void *rp_call_find(struct rp_rpc *rpc, uint64_t token, const struct rp_call_type *type)
{
	struct rp_hmap_node *n = rp_hmap_find(&rpc->calls, token);
	struct rp_call *c;

	if (!n) {
		rpc->stats.results_dropped++;
		return NULL;
	}
	c = RP_CONTAINER_OF(n, struct rp_call, node);
	RP_ASSERT(!type || c->type == type);
	return c;
}

void rp_call_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct rp_call *c = rp_grpc_call_user(call);

	if (!c)
		return;
	c->call = NULL;
	/* If a result is still to come, the memory of the call stays on the caller's account. */
	if (c->type->withdraw && c->type->withdraw(c))
		rp_call_free(c);
	else
		rp_grpc_hold_inherit(&c->hold, call);
}

/* Frees a pending call, and handles its request again with the current users and roles. */
static void call_repeat(struct rp_call *c)
{
	struct rp_grpc_call *call = c->call;
	size_t length = protobuf_c_message_get_packed_size(c->request);
	uint8_t *data = malloc(length + 1);

	RP_ASSERT(data != NULL);
	protobuf_c_message_pack(c->request, data);
	rp_grpc_call_set_user(call, NULL);
	rp_call_free(c);
	rp_grpc_call_repeat(call, data, length);
	free(data);
}

void rp_call_fail(struct rp_call *c, int code, const char *message)
{
	if (code == RP_GRPC_ABORTED && c->call && c->request &&
		strcmp(message, RP_API_TEXT_AUTH_CHANGED) == 0) {
		call_repeat(c);
		return;
	}
	if (c->call)
		rp_rpc_refuse(c->call, code, message);
	else
		c->rpc->stats.results_dropped++;
	rp_call_free(c);
}

void rp_call_reply(struct rp_call *c, const ProtobufCMessage *m)
{
	if (c->call)
		rp_rpc_reply(c->call, m);
	else
		c->rpc->stats.results_dropped++;
	rp_call_free(c);
}
