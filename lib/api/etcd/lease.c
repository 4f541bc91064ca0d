/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The unary methods of the etcd Lease service. LeaseKeepAlive is in keepalive.c.
 *
 * LeaseGrant and LeaseRevoke are replicated writes, which any node accepts. Only one node, the
 * owner of a lease, tracks the remaining time. LeaseTimeToLive on another node therefore queries
 * the owner.
 */
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/fnv.h>

#include <etcdserverpb/lease.pb-c.h>
#include <kv/mvcc/lease.h>

#include "queue_user_priv.h"
#include "reply_priv.h"

/* Proposes one grant or revoke. `done` receives the call as its context. */
static void propose_system(struct rp_etcd_service *e, struct rp_call *c, struct rp_kv_system_op op,
	rp_api_done_fn done)
{
	struct rp_kv_system_op *ops = rp_arena_alloc(&c->arena, sizeof(*ops));
	struct rp_kv_txn *t = rp_arena_alloc(&c->arena, sizeof(*t));

	if (!etcd_queue_user_admit_write(e, c))
		return;
	*ops = op;
	t->system = ops;
	t->system_count = 1;
	c->rpc->backend->propose(c->rpc->backend->ctx, t, done, c);
}

/* Fails the call if its write has failed. Returns true in that case. */
static bool lease_write_failed(
	struct rp_call *c, int status, const char *message, const struct rp_kv_result *r)
{
	if (status != RP_GRPC_OK)
		rp_call_fail(c, status, message);
	else if (r->error)
		rp_call_fail(c, rp_rpc_kv_code(r->error), rp_kv_error_text(r->error));
	else
		return false;
	return true;
}

/* ---- LeaseGrant ---- */

uint64_t etcd_lease_user(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	const char *user = rp_auth_identify(e->auth, call).user;

	return user ? rp_fnv1a(RP_FNV1A_BASIS, user, strlen(user)) | 1 : 0;
}

static void grant_done(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct rp_call *c = done_ctx;
	const Etcdserverpb__LeaseGrantRequest *request = (const void *)c->request;
	Etcdserverpb__LeaseGrantResponse m = ETCDSERVERPB__LEASE_GRANT_RESPONSE__INIT;

	if (lease_write_failed(c, status, message, r))
		return;
	m.header = rp_rpc_header_new(&c->arena, c->rpc, r->revision);
	m.id = request->id;
	m.ttl = RP_MAX(request->ttl, (int64_t)RP_KV_LEASE_TTL_MIN_S);
	rp_call_reply(c, &m.base);
}

/* Returns why the caller gets no further lease, or NULL. A refused grant stays out of the log. */
static const char *grant_refusal(
	struct rp_etcd_service *e, struct rp_grpc_call *call, uint64_t user)
{
	bool has_many = rp_kv_lease_count_of(e->kv, user) >= ETCD_QUEUE_USER_LEASES_MAX;

	if (has_many && etcd_queue_user(e, call) != 0)
		return "ringpost: too many leases for a user who has permissions only for queues; reuse leases, or retry later";
	if (!rp_kv_lease_quota_allows(e->kv, user))
		return rp_kv_error_text(RP_KV_TOO_MANY_LEASES);
	return NULL;
}

static void on_grant(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__LeaseGrantRequest *m = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__lease_grant_request__descriptor, data, length);
	const char *refusal;
	struct rp_call *c;
	uint64_t user;

	if (!m)
		return;
	if (rp_rpc_refuse_if_stopped(e->rpc, call)) {
		rp_rpc_message_free(&m->base);
		return;
	}
	c = rp_call_new(e->rpc, call, &rp_call_plain, &m->base);
	if (!c)
		return;
	user = etcd_lease_user(e, call);
	refusal = grant_refusal(e, call, user);
	if (refusal) {
		rp_call_fail(c, RP_GRPC_RESOURCE_EXHAUSTED, refusal);
		return;
	}
	if (m->id == 0)
		m->id = rp_kv_lease_id_new(e->kv);
	propose_system(e, c,
		(struct rp_kv_system_op){
			.type = RP_KV_SYSTEM_GRANT, .lease = m->id, .ttl_s = m->ttl, .user = user},
		grant_done);
}

const struct rp_grpc_call_ops etcd_lease_grant_ops = {
	.on_message = on_grant, .on_cancel = rp_call_on_cancel};

/* Checks the caller's access to all keys of a lease. Returns 0 or a gRPC status. */
static int lease_access(struct rp_etcd_service *e, struct rp_grpc_call *call,
	enum rp_api_access access, int64_t id, const char **message)
{
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);

	return rp_auth_check_lease(e->auth, access, id, &caller, message);
}

/* ---- LeaseRevoke ---- */

static void revoke_done(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct rp_call *c = done_ctx;
	Etcdserverpb__LeaseRevokeResponse m = ETCDSERVERPB__LEASE_REVOKE_RESPONSE__INIT;

	if (lease_write_failed(c, status, message, r))
		return;
	m.header = rp_rpc_header_new(&c->arena, c->rpc, r->revision);
	rp_call_reply(c, &m.base);
}

static void on_lease_revoke(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__LeaseRevokeRequest *m = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__lease_revoke_request__descriptor, data, length);
	const char *message = NULL;
	struct rp_kv_lease lease;
	struct rp_call *c;
	int code;

	if (!m)
		return;
	if (rp_rpc_refuse_if_stopped(e->rpc, call)) {
		rp_rpc_message_free(&m->base);
		return;
	}
	c = rp_call_new(e->rpc, call, &rp_call_plain, &m->base);
	if (!c)
		return;
	code = lease_access(e, call, RP_API_WRITE, m->id, &message);
	if (code != RP_GRPC_OK) {
		rp_call_fail(c, code, message);
		return;
	}
	/*
	 * Keys can name a lease that has no record on this node. A client cannot revoke such a
	 * lease.
	 */
	if (!rp_kv_lease_get(e->kv, m->id, 0, &lease)) {
		rp_call_fail(c, rp_rpc_kv_code(RP_KV_LEASE_NOT_FOUND),
			rp_kv_error_text(RP_KV_LEASE_NOT_FOUND));
		return;
	}
	propose_system(e, c, (struct rp_kv_system_op){.type = RP_KV_SYSTEM_REVOKE, .lease = m->id},
		revoke_done);
}

const struct rp_grpc_call_ops etcd_lease_revoke_ops = {
	.on_message = on_lease_revoke, .on_cancel = rp_call_on_cancel};

/* ---- LeaseTimeToLive, LeaseLeases ---- */

void etcd_lease_query_owner(struct rp_etcd_service *e, const struct rp_kv_lease *lease, bool renew,
	rp_api_lease_fn done, void *done_ctx)
{
	static const struct rp_api_lease_time no_response = {.state = RP_API_LEASE_NO_RESPONSE};

	if (e->backend->lease_query)
		e->backend->lease_query(
			e->backend->ctx, lease->owner, lease->id, renew, done, done_ctx);
	else
		done(done_ctx, &no_response);
}

struct time_call {
	struct rp_call base;
	struct rp_etcd_service *e;
};

/*
 * Completes LeaseTimeToLive. `there` is false if the lease does not exist, which etcd reports as
 * the TTL -1.
 */
static void time_reply(struct time_call *c, bool there, int64_t ttl_s, int64_t left_s)
{
	const Etcdserverpb__LeaseTimeToLiveRequest *request = (const void *)c->base.request;
	Etcdserverpb__LeaseTimeToLiveResponse m = ETCDSERVERPB__LEASE_TIME_TO_LIVE_RESPONSE__INIT;
	struct rp_etcd_service *e = c->e;
	struct etcd_reply *r = etcd_reply_of_call(e, &c->base);

	if (!r)
		return;
	m.id = request->id;
	m.ttl = there ? left_s : -1;
	m.grantedttl = there ? ttl_s : 0;
	etcd_reply_header(r, rp_kv_revision(e->kv));
	etcd_fields_merge(&r->outline.fields, &m.base);
	if (there && request->keys) {
		rp_kv_lease_read(e->kv, request->id, &r->result);
		if (e->backend->consensus)
			rp_kv_lease_read(rp_rpc_queue_store(e->rpc), request->id, &r->result);
		etcd_outline_lease_keys(&r->outline, &r->result.txn.ops[0].range);
	}
	etcd_reply_send(r);
}

static void on_owner_response(void *done_ctx, const struct rp_api_lease_time *t)
{
	struct time_call *c = done_ctx;

	switch (t->state) {
	case RP_API_LEASE_LIVE:
		time_reply(c, true, t->ttl_s, t->left_s);
		break;
	case RP_API_LEASE_NONE:
	case RP_API_LEASE_EXPIRED:
		time_reply(c, false, 0, 0);
		break;
	case RP_API_LEASE_MOVED:
	case RP_API_LEASE_NO_RESPONSE:
		rp_call_fail(&c->base, RP_GRPC_UNAVAILABLE, RP_RPC_TEXT_TIMED_OUT);
		break;
	}
}

static void on_time_to_live(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	static const struct rp_call_type type = {.bytes = sizeof(struct time_call)};
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__LeaseTimeToLiveRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__lease_time_to_live_request__descriptor, data, length);
	const char *message = NULL;
	struct rp_kv_lease lease;
	struct time_call *c;
	int code;

	if (!request)
		return;
	c = rp_call_new(e->rpc, call, &type, &request->base);
	if (!c)
		return;
	c->e = e;
	code = request->keys ? lease_access(e, call, RP_API_READ, request->id, &message) : 0;
	if (code != RP_GRPC_OK)
		rp_call_fail(&c->base, code, message);
	else if (!rp_kv_lease_get(e->kv, request->id, rp_rpc_now_ns(e->rpc), &lease))
		time_reply(c, false, 0, 0);
	else if (lease.expiry_ns == RP_NEVER)
		etcd_lease_query_owner(e, &lease, false, on_owner_response, c);
	else
		time_reply(c, true, lease.ttl_s, lease.left_s);
}

const struct rp_grpc_call_ops etcd_lease_time_to_live_ops = {
	.on_message = on_time_to_live, .on_cancel = rp_call_on_cancel};

static bool are_too_many_to_list(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	struct rp_kv_stats stats;

	rp_kv_stats_get(e->kv, &stats);
	return stats.leases > ETCD_QUEUE_USER_LISTED_MAX && etcd_queue_user(e, call) != 0;
}

static void on_leases(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__LeaseLeasesRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__lease_leases_request__descriptor, data, length);
	Etcdserverpb__LeaseStatus status = ETCDSERVERPB__LEASE_STATUS__INIT;
	const char *message = NULL;
	struct rp_api_caller caller;
	struct etcd_reply *r;
	int code = RP_GRPC_OK;
	uint32_t count;
	int64_t *ids;

	if (!request)
		return;
	if (are_too_many_to_list(e, call)) {
		rp_rpc_refuse(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"ringpost: too many leases to list for a user who has permissions only for queues; use another user");
		rp_rpc_message_free(&request->base);
		return;
	}
	ids = rp_kv_lease_list(e->kv, &count);
	caller = rp_auth_identify(e->auth, call);
	for (uint32_t i = 0; code == RP_GRPC_OK && i < count; i++)
		code = rp_auth_check_lease(e->auth, RP_API_READ, ids[i], &caller, &message);
	if (code != RP_GRPC_OK) {
		rp_rpc_refuse(call, code, message);
		free(ids);
		rp_rpc_message_free(&request->base);
		return;
	}
	r = etcd_reply_new(e, call, &request->base);
	etcd_reply_header(r, rp_kv_revision(e->kv));
	for (uint32_t i = 0; i < count; i++) {
		status.id = ids[i];
		etcd_fields_message(&r->outline.fields, ETCD_FIELD_LEASES, &status.base);
	}
	free(ids);
	etcd_reply_send(r);
}

const struct rp_grpc_call_ops etcd_lease_leases_ops = {
	.on_message = on_leases, .on_cancel = rp_call_on_cancel};
