/* SPDX-License-Identifier: Apache-2.0 */

/* Holds requests back until the store is current; see barrier_priv.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/protobuf.h>

#include "barrier_priv.h"

/* Field numbers of RangeRequest, PutRequest and DeleteRangeRequest. */
enum { FIELD_KEY = 1, FIELD_RANGE_END = 2, FIELD_PUT_LEASE = 3, FIELD_SERIALIZABLE = 7 };
/* Field numbers of TxnRequest and RequestOp. */
enum { FIELD_COMPARE = 1, FIELD_OP_PUT = 2, FIELD_OP_TXN = 4 };

struct held {
	struct rp_call base;
	struct rp_hmap_node by_call; /* in rp_auth.held while the client waits */
	struct rp_auth *auth;
	struct rp_span request;
	auth_resume_fn resume;
	void *ctx;
	struct rp_http_work resumption; /* Handles the request in the caller's turn. */
};

/* After the barrier, nothing else refers to a request that waits for the caller's turn. */
static bool held_withdraw(struct rp_call *c)
{
	return rp_http_work_is_queued(&RP_CONTAINER_OF(c, struct held, base)->resumption);
}

static void held_release(struct rp_call *c)
{
	rp_http_work_cancel(&RP_CONTAINER_OF(c, struct held, base)->resumption);
}

static const struct rp_call_type held_type = {
	.bytes = sizeof(struct held), .withdraw = held_withdraw, .release = held_release};

enum auth_wait auth_wait_of(const char *path)
{
	/* The first matching prefix applies. Txn and LeaseKeepAlive also wait in their handlers. */
	static const struct {
		const char *prefix;
		enum auth_wait rule;
	} rules[] = {
		{"/etcdserverpb.KV/Range", AUTH_WAIT_RANGE},
		{"/etcdserverpb.KV/Put", AUTH_WAIT_PUT},
		{"/etcdserverpb.KV/DeleteRange", AUTH_WAIT_DELETE},
		{"/etcdserverpb.KV/Txn", AUTH_WAIT_TXN},
		{"/etcdserverpb.KV/", AUTH_WAIT_WITH_AUTH},
		{"/etcdserverpb.Lease/LeaseGrant", AUTH_WAIT_WITH_AUTH},
		{"/etcdserverpb.Lease/LeaseKeepAlive", AUTH_WAIT_NEVER},
		{"/etcdserverpb.Lease/", AUTH_WAIT_ALWAYS},
		{"/etcdserverpb.Auth/Authenticate", AUTH_WAIT_LOGIN},
		{"/etcdserverpb.Auth/", AUTH_WAIT_ALWAYS},
		{"/etcdserverpb.Cluster/MemberList", AUTH_WAIT_WITH_LEADER},
		{"/etcdserverpb.Cluster/", AUTH_WAIT_ALWAYS},
		{"/etcdserverpb.Maintenance/Alarm", AUTH_WAIT_ALWAYS},
		{"/etcdserverpb.Maintenance/Snapshot", AUTH_WAIT_WITH_LEADER},
		{"/etcdserverpb.Maintenance/Hash", AUTH_WAIT_WITH_LEADER},
		{"/etcdserverpb.Maintenance/", AUTH_WAIT_LOCAL},
		{"/v3electionpb.Election/", AUTH_WAIT_ALWAYS},
		{"/v3lockpb.Lock/", AUTH_WAIT_ALWAYS},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(rules); i++)
		if (strncmp(path, rules[i].prefix, strlen(rules[i].prefix)) == 0)
			return rules[i].rule;
	return AUTH_WAIT_NEVER;
}

/* Reads the next field, unless `*left` is used up. The request then counts as malformed. */
static bool next_field(struct rp_reader *r, struct rp_pb_field *f, uint32_t *left)
{
	if (*left == 0) {
		r->bad = true;
		return false;
	}
	*left -= 1;
	return rp_pb_next(r, f);
}

/* Returns true if an encoded put, range or delete uses the second store. */
static bool uses_second(const struct rp_auth *auth, struct rp_span request, bool is_put)
{
	struct rp_reader r = rp_pb_reader(request);
	struct rp_span key = {0}, end = {0};
	uint32_t left = rp_rpc_fields_max(auth->rpc);
	struct rp_pb_field f;

	while (next_field(&r, &f, &left)) {
		if (f.number == FIELD_KEY)
			key = f.bytes;
		else if (f.number == FIELD_RANGE_END && !is_put)
			end = f.bytes;
	}
	return !r.bad && rp_api_is_second(auth->rpc->backend, key, end);
}

/* Returns true if the first operation of an encoded txn uses the second store. */
static bool txn_uses_second(const struct rp_auth *auth, struct rp_span request)
{
	struct rp_reader r = rp_pb_reader(request);
	uint32_t left = rp_rpc_fields_max(auth->rpc);
	struct rp_pb_field f;

	do {
		if (!next_field(&r, &f, &left))
			return false;
	} while (f.number == FIELD_COMPARE);
	r = rp_pb_reader(f.bytes);
	return rp_pb_next(&r, &f) && f.number != FIELD_OP_TXN &&
	       uses_second(auth, f.bytes, f.number == FIELD_OP_PUT);
}

/* Returns true if the numeric field `number` of a request is not 0. */
static bool field_is_set(const struct rp_auth *auth, struct rp_span request, uint32_t number)
{
	struct rp_reader r = rp_pb_reader(request);
	struct rp_pb_field f;
	uint32_t left = rp_rpc_fields_max(auth->rpc);
	bool set = false;

	while (next_field(&r, &f, &left))
		if (f.number == number)
			set = f.value != 0;
	return set && !r.bad;
}

static bool has_leader(const struct rp_api_backend *b)
{
	struct rp_api_status status = {0};

	b->status(b->ctx, &status);
	return status.leader != 0;
}

/*
 * Returns true for a request to the second store, such as the put or the ack of a message. Such a
 * request needs no leader, even if auth is on or the client requires a leader.
 */
static bool is_exempt(const struct rp_auth *auth, enum auth_wait rule, struct rp_span request)
{
	if (rule == AUTH_WAIT_PUT)
		return uses_second(auth, request, true) &&
		       !field_is_set(auth, request, FIELD_PUT_LEASE);
	if (rule == AUTH_WAIT_RANGE || rule == AUTH_WAIT_DELETE)
		return uses_second(auth, request, false);
	return rule == AUTH_WAIT_TXN && txn_uses_second(auth, request);
}

static bool must_wait(const struct rp_auth *auth, enum auth_wait rule, struct rp_span request)
{
	switch (rule) {
	case AUTH_WAIT_NEVER:
	case AUTH_WAIT_LOCAL:
		return false;
	case AUTH_WAIT_WITH_AUTH:
	case AUTH_WAIT_DELETE:
	case AUTH_WAIT_TXN:
		return auth->enabled && has_leader(auth->rpc->backend);
	case AUTH_WAIT_WITH_LEADER:
	case AUTH_WAIT_LOGIN:
		return has_leader(auth->rpc->backend);
	case AUTH_WAIT_RANGE:
		return !field_is_set(auth, request, FIELD_SERIALIZABLE);
	case AUTH_WAIT_PUT:
		return auth->enabled || (field_is_set(auth, request, FIELD_PUT_LEASE) &&
						uses_second(auth, request, true));
	case AUTH_WAIT_ALWAYS:
		break;
	}
	return true;
}

static void held_detach(struct held *h)
{
	rp_hmap_remove(&h->auth->held, &h->by_call);
	rp_grpc_call_set_user(h->base.call, NULL);
}

static void held_resume(void *ctx)
{
	struct held *h = ctx;

	held_detach(h);
	h->resume(h->base.call, h->request.data, h->request.length, h->ctx);
	rp_call_free(&h->base);
}

static void on_current(
	void *ctx, int status, const char *message, const struct rp_kv_result *result)
{
	struct held *h = ctx;
	struct rp_grpc_call *call = h->base.call;

	/* A single barrier can release any number of requests. */
	if (call && status == RP_GRPC_OK) {
		rp_http_work_run(&h->resumption, rp_grpc_call_conn(call), held_resume, h);
		return;
	}
	if (call)
		held_detach(h);
	rp_call_fail(&h->base, status, message);
}

bool auth_barrier_holds(struct rp_auth *auth, enum auth_wait rule, struct rp_grpc_call *call,
	struct rp_span request, auth_resume_fn resume, void *ctx)
{
	const struct rp_api_backend *b = auth->rpc->backend;
	struct held *h;

	if (!b->consensus || rule == AUTH_WAIT_NEVER || is_exempt(auth, rule, request))
		return false;
	/* The Go client logs in with the metadata of the watch that it is about to open. */
	if (rule != AUTH_WAIT_LOGIN && rp_rpc_leader_missing(auth->rpc, call)) {
		rp_rpc_refuse(call, RP_GRPC_UNAVAILABLE, RP_API_TEXT_NO_LEADER);
		return true;
	}
	if (!must_wait(auth, rule, request))
		return false;
	h = rp_call_new(auth->rpc, call, &held_type, NULL);
	if (!h)
		return true;
	if (b->consensus->barrier(b->consensus->ctx, on_current, h)) {
		rp_grpc_call_set_user(call, NULL);
		rp_call_free(&h->base);
		return false;
	}
	h->auth = auth;
	h->resume = resume;
	h->ctx = ctx;
	h->request = (struct rp_span){
		rp_arena_alloc(&h->base.arena, request.length + 1), request.length};
	if (request.length > 0)
		memcpy((void *)h->request.data, request.data, request.length);
	rp_grpc_call_charge(call, (ssize_t)request.length);
	rp_hmap_add(&auth->held, &h->by_call, (uintptr_t)call);
	return true;
}

bool auth_barrier_cancel(struct rp_auth *auth, struct rp_grpc_call *call)
{
	struct rp_hmap_node *n = rp_hmap_find(&auth->held, (uintptr_t)call);

	if (!n)
		return false;
	rp_hmap_remove(&auth->held, n);
	rp_call_on_cancel(call, RP_GRPC_CANCEL_RESET, NULL);
	return true;
}
