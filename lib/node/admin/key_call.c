/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the steps and the inner calls that key_call.h describes. */

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include <api/grpc/bridge.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <node/admin/admin_priv.h>
#include <node/admin/key_call.h>

static void key_call_on_turn(void *ctx)
{
	struct admin_key_call *c = ctx;

	c->step(c);
}

static void key_call_on_timer(void *ctx)
{
	struct admin_key_call *c = ctx;

	rp_http_work_run(&c->turn, rp_grpc_call_conn(c->base.call), key_call_on_turn, c);
}

void *admin_key_call_new(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_call_type *type, void (*step)(struct admin_key_call *c))
{
	struct admin_key_call *c = rp_call_new(rpc, call, type, NULL);

	if (!c)
		return NULL;
	c->admin = admin;
	c->step = step;
	rp_list_init(&c->inner_calls);
	rp_loop_timer_setup(&c->timer, key_call_on_timer, c);
	admin_key_call_resume(c, 0);
	return c;
}

void admin_key_call_resume(struct admin_key_call *c, uint64_t delay_ns)
{
	rp_loop_timer_in(c->admin->loop, &c->timer, delay_ns);
}

bool admin_key_call_withdraw(struct rp_call *base)
{
	struct admin_key_call *c = RP_CONTAINER_OF(base, struct admin_key_call, base);
	struct rp_list *n;

	while ((n = rp_list_pop_front(&c->inner_calls))) {
		struct admin_inner_call *inner = rp_list_entry(n, struct admin_inner_call, link);

		rp_grpc_bridge_cancel(inner->call);
		inner->call = NULL;
	}
	rp_loop_timer_cancel(&c->timer);
	rp_http_work_cancel(&c->turn);
	return true;
}

void admin_key_call_reply(struct admin_key_call *c, const ProtobufCMessage *response)
{
	admin_key_call_withdraw(&c->base);
	rp_call_reply(&c->base, response);
}

void admin_key_call_fail(struct admin_key_call *c, enum rp_grpc_code code, const char *format, ...)
{
	char text[1536], escaped[2 * sizeof(text)];
	va_list args;

	va_start(args, format);
	vsnprintf(text, sizeof(text), format, args);
	va_end(args);
	admin_key_call_withdraw(&c->base);
	rp_call_fail(&c->base, code, rp_escape(escaped, sizeof(escaped), text, strlen(text)));
}

/* ---- inner calls ---- */

static int inner_convert(void *ctx, struct rp_grpc_response *response, int64_t *work)
{
	response->form = RP_GRPC_PLAIN;
	return 0;
}

static int inner_on_message(void *ctx, struct rp_grpc_response *response, uint64_t cookie)
{
	struct admin_inner_call *inner = ctx;

	inner->reply =
		protobuf_c_message_unpack(inner->type, NULL, response->length, response->data);
	return 0;
}

static void inner_on_finish(void *ctx, enum rp_grpc_code code, const char *text)
{
	struct admin_inner_call *inner = ctx;

	if (code == RP_GRPC_OK && !inner->reply) {
		code = RP_GRPC_INTERNAL;
		text = "ringpost: the response of a node is malformed";
	}
	rp_list_unlink(&inner->link);
	inner->call = NULL;
	inner->code = code;
	snprintf(inner->error, sizeof(inner->error), "%s", text);
	admin_key_call_resume(inner->owner, 0);
}

static const struct rp_grpc_bridge_ops inner_ops = {
	.convert = inner_convert, .message = inner_on_message, .finish = inner_on_finish};

void admin_inner_call_path(struct admin_inner_call *inner, struct admin_key_call *owner,
	uint64_t node, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *type)
{
	const struct rp_grpc_method *method =
		rp_grpc_server_find(owner->admin->config.server, path);
	uint8_t *data = rp_malloc(protobuf_c_message_get_packed_size(request) + 1);
	size_t length = protobuf_c_message_pack(request, data);
	char id[24];

	RP_ASSERT(method != NULL && inner->call == NULL);
	admin_inner_call_clear(inner);
	inner->owner = owner;
	inner->type = type;
	rp_list_push_back(&owner->inner_calls, &inner->link);
	snprintf(id, sizeof(id), "%" RP_PRI_NODE, node);
	inner->call = rp_grpc_bridge_open_inner(
		owner->base.call, method, "ringpost-node", id, &inner_ops, inner);
	if (inner->call)
		rp_grpc_bridge_message(inner->call, data, length);
	else if (errno != 0)
		inner_on_finish(
			inner, RP_GRPC_RESOURCE_EXHAUSTED, "ringpost: the node is out of memory");
	free(data);
}

void admin_inner_call(struct admin_inner_call *inner, struct admin_key_call *owner, uint64_t node,
	const char *method, const ProtobufCMessage *request)
{
	const ProtobufCMethodDescriptor *d = protobuf_c_service_descriptor_get_method_by_name(
		&ringpost__v1__admin__descriptor, method);
	char path[64];

	snprintf(path, sizeof(path), "/ringpost.v1.Admin/%s", method);
	admin_inner_call_path(inner, owner, node, path, request, d->output);
}

void admin_inner_call_clear(struct admin_inner_call *inner)
{
	protobuf_c_message_free_unpacked(inner->reply, NULL);
	inner->reply = NULL;
}
