/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The etcd Lock service. Lock acquires a mutex (mutex_priv.h) and returns the key that represents
 * ownership. Unlock deletes that key, which wakes the next waiter.
 */
#include <v3lockpb/v3lock.pb-c.h>

#include "mutex_priv.h"

static void lock_acquired(struct etcd_mutex *c)
{
	V3lockpb__LockResponse m = V3LOCKPB__LOCK_RESPONSE__INIT;

	m.header = rp_rpc_header_new(&c->arena, c->e->rpc, c->header_revision);
	m.key = rp_rpc_bytes(c->key);
	etcd_mutex_reply(c, &m.base);
}

static const struct etcd_mutex_ops lock_ops = {
	.acquired = lock_acquired, .lost_text = "mutex: session is expired"};

static void on_lock(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3lockpb__LockRequest *m =
		rp_rpc_unpack(e->rpc, call, &v3lockpb__lock_request__descriptor, data, length);

	if (!m)
		return;
	etcd_mutex_begin(e, call, &lock_ops, rp_rpc_span(m->name), (struct rp_span){0}, m->lease);
	rp_rpc_message_free(&m->base);
}

const struct rp_grpc_call_ops etcd_lock_ops = {
	.on_message = on_lock, .on_cancel = etcd_mutex_on_cancel};

static void unlock_done(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct rp_call *c = done_ctx;
	V3lockpb__UnlockResponse m = V3LOCKPB__UNLOCK_RESPONSE__INIT;

	if (status != RP_GRPC_OK || r->error) {
		rp_call_fail(c, RP_GRPC_UNKNOWN,
			status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
		return;
	}
	m.header = rp_rpc_header_new(&c->arena, c->rpc, r->revision);
	rp_call_reply(c, &m.base);
}

static void on_unlock(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3lockpb__UnlockRequest *m =
		rp_rpc_unpack(e->rpc, call, &v3lockpb__unlock_request__descriptor, data, length);
	struct rp_kv_txn *t;
	struct rp_kv_op *op;
	struct rp_call *c;

	if (!m)
		return;
	if (rp_rpc_refuse_if_stopped(e->rpc, call)) {
		rp_rpc_message_free(&m->base);
		return;
	}
	c = rp_call_new(e->rpc, call, &rp_call_plain, &m->base);
	if (!c)
		return;
	op = rp_arena_alloc(&c->arena, sizeof(*op));
	t = rp_arena_alloc(&c->arena, sizeof(*t));
	*op = (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {.key = rp_rpc_span(m->key)}};
	t->success = op;
	t->success_count = 1;
	t->client_call = call;
	if (etcd_mutex_write_refused(e, call, t))
		rp_call_free(c);
	else
		e->backend->propose(e->backend->ctx, t, unlock_done, c);
}

const struct rp_grpc_call_ops etcd_unlock_ops = {
	.on_message = on_unlock, .on_cancel = rp_call_on_cancel};
