/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The common path of the Auth handlers: creating the pending call, and turning a change into writes
 * of hidden keys.
 *
 * A handler validates a change against the current state and proposes the change in the same loop
 * iteration, so no other change on this node can come in between.
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <etcdserverpb/auth.pb-c.h>

#include "service_priv.h"

/* The approximate memory of a password check and of its task, without the password. */
#define HASHING_BYTES 1024

#define CHANGE_TEXT_BYTES 640

/*
 * Completes the call of a change. Every such response consists of only a header, so one message
 * type serves for all methods.
 */
static void change_done(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct auth_call *c = done_ctx;
	Etcdserverpb__AuthEnableResponse m = ETCDSERVERPB__AUTH_ENABLE_RESPONSE__INIT;

	if (status != RP_GRPC_OK) {
		rp_call_fail(&c->base, status, message);
	} else if (r->error) {
		rp_call_fail(&c->base, rp_rpc_kv_code(r->error), rp_kv_error_text(r->error));
	} else {
		if (c->change)
			RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "auth: %s %s", c->actor, c->change);
		m.header = rp_rpc_header_new(&c->base.arena, c->auth->rpc, r->revision);
		rp_call_reply(&c->base, &m.base);
	}
}

struct rp_kv_system_op *auth_change_add(
	struct auth_change *d, const char *kind, struct rp_span name)
{
	struct rp_arena *a = &d->c->base.arena;
	size_t kind_length = strlen(kind);
	uint8_t *key = rp_arena_alloc(a, AUTH_PREFIX_BYTES + kind_length + name.length);
	struct rp_kv_system_op *op = &d->ops[d->count++];

	RP_ASSERT(d->count <= d->size);
	memcpy(key, AUTH_PREFIX, AUTH_PREFIX_BYTES);
	memcpy(key + AUTH_PREFIX_BYTES, kind, kind_length);
	if (name.length > 0)
		memcpy(key + AUTH_PREFIX_BYTES + kind_length, name.data, name.length);
	op->key = (struct rp_span){
		.data = key, .length = AUTH_PREFIX_BYTES + kind_length + name.length};
	op->type = RP_KV_SYSTEM_DELETE;
	return op;
}

/* Turns `op` into a put whose value is the encoded message. */
static void change_value(
	struct auth_change *d, struct rp_kv_system_op *op, const ProtobufCMessage *m)
{
	size_t length = protobuf_c_message_get_packed_size(m);
	uint8_t *value = rp_arena_alloc(&d->c->base.arena, length + 1);

	protobuf_c_message_pack(m, value);
	op->type = RP_KV_SYSTEM_PUT;
	op->value = (struct rp_span){.data = value, .length = length};
}

struct auth_change auth_change_begin(struct auth_call *c, uint32_t size)
{
	struct auth_change d = {.c = c, .size = size};

	d.ops = rp_arena_alloc(&c->base.arena, size * sizeof(d.ops[0]));
	return d;
}

void auth_change_user(struct auth_change *d, const Authpb__User *m)
{
	change_value(d, auth_change_add(d, "user/", rp_rpc_span(m->name)), &m->base);
}

void auth_change_role(struct auth_change *d, const Authpb__Role *m)
{
	change_value(d, auth_change_add(d, "role/", rp_rpc_span(m->name)), &m->base);
}

void auth_change_propose(struct auth_change *d, bool new_revision, const char *format, ...)
{
	struct rp_auth *auth = d->c->auth;
	struct rp_kv_txn *t = rp_arena_alloc(&d->c->base.arena, sizeof(*t));
	char *change = rp_arena_alloc(&d->c->base.arena, CHANGE_TEXT_BYTES);
	va_list args;

	va_start(args, format);
	vsnprintf(change, CHANGE_TEXT_BYTES, format, args);
	va_end(args);
	d->c->change = change;
	if (new_revision) {
		struct rp_kv_system_op *op = auth_change_add(d, "revision", (struct rp_span){0});
		char *text = rp_arena_alloc(&d->c->base.arena, 24);

		op->type = RP_KV_SYSTEM_PUT;
		op->value.data = (uint8_t *)text;
		op->value.length = (size_t)snprintf(text, 24, "%" PRIu64, auth->revision + 1);
	}
	t->system = d->ops;
	t->system_count = d->count;
	auth->rpc->backend->propose(auth->rpc->backend->ctx, t, change_done, d->c);
}

void auth_change_none(struct auth_call *c)
{
	struct rp_kv_result r = {.revision = rp_kv_revision(c->auth->rpc->kv)};

	change_done(c, RP_GRPC_OK, NULL, &r);
}

void auth_refuse(struct auth_call *c, const char *text)
{
	bool argument = strcmp(text, AUTH_TEXT_USER_EMPTY) == 0 ||
			strcmp(text, AUTH_TEXT_ROLE_EMPTY) == 0 ||
			strcmp(text, AUTH_TEXT_PERMISSION_MISSING) == 0 ||
			strcmp(text, AUTH_TEXT_MANAGEMENT) == 0 ||
			strcmp(text, AUTH_TEXT_FAILED) == 0;

	rp_call_fail(
		&c->base, argument ? RP_GRPC_INVALID_ARGUMENT : RP_GRPC_FAILED_PRECONDITION, text);
}

/* Drops the queued password of a cancelled call, which saves the bcrypt work. */
static bool call_withdraw(struct rp_call *base)
{
	struct auth_call *c = RP_CONTAINER_OF(base, struct auth_call, base);

	if (c->hashing)
		auth_hasher_cancel(c->auth->hasher, c->hashing);
	else if (c->check)
		auth_password_cancel(c->check);
	else
		return false;
	return true;
}

struct auth_requester auth_call_requester(struct auth_call *c, const char *password)
{
	rp_grpc_call_charge(c->base.call, (ssize_t)(HASHING_BYTES + strlen(password)));
	return (struct auth_requester){
		.owner = (uintptr_t)c->base.hold.caller,
		.line = (uintptr_t)rp_grpc_call_conn(c->base.call),
		.ctx = c,
	};
}

static const struct rp_call_type call_type = {
	.bytes = sizeof(struct auth_call), .withdraw = call_withdraw};

struct auth_call *auth_call_new(struct rp_auth *auth, struct rp_grpc_call *call,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length, bool write)
{
	struct auth_call *c;
	ProtobufCMessage *m;

	if (write && rp_rpc_refuse_if_stopped(auth->rpc, call))
		return NULL;
	m = rp_rpc_unpack(auth->rpc, call, d, data, length);
	c = m ? rp_call_new(auth->rpc, call, &call_type, m) : NULL;
	if (!c)
		return NULL;
	c->auth = auth;
	/* Describe the caller now, because the client may have gone when the change is logged. */
	if (write)
		c->actor = auth_log_actor(&c->base.arena, call, rp_auth_identify(auth, call).user);
	return c;
}

char *auth_name_copy(struct rp_arena *a, ProtobufCBinaryData name)
{
	char *text = rp_arena_alloc(a, name.len + 1);

	if (name.len > 0)
		memcpy(text, name.data, name.len);
	return text;
}

Authpb__User auth_user_without(struct auth_call *c, const struct auth_user *u, const char *role)
{
	Authpb__User m = *u->m;

	m.roles = rp_arena_alloc(&c->base.arena, u->m->n_roles * sizeof(m.roles[0]));
	m.n_roles = 0;
	for (size_t i = 0; i < u->m->n_roles; i++)
		if (strcmp(u->m->roles[i], role) != 0)
			m.roles[m.n_roles++] = u->m->roles[i];
	return m;
}
