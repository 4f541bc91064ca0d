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
};

static const struct rp_call_type held_type = {.bytes = sizeof(struct held)};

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
		{"/v3electionpb.Election/", AUTH_WAIT_ALWAYS},
		{"/v3lockpb.Lock/", AUTH_WAIT_ALWAYS},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(rules); i++)
		if (strncmp(path, rules[i].prefix, strlen(rules[i].prefix)) == 0)
			return rules[i].rule;
	return AUTH_WAIT_NEVER;
}

/* Returns true if an encoded put, range or delete uses the second store. */
static bool uses_second(const struct rp_auth *auth, struct rp_span request, bool is_put)
{
	struct rp_reader r = rp_pb_reader(request);
	struct rp_span key = {0}, end = {0};
	struct rp_pb_field f;

	while (rp_pb_next(&r, &f)) {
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
	struct rp_pb_field f;

	do {
		if (!rp_pb_next(&r, &f))
			return false;
	} while (f.number == FIELD_COMPARE);
	r = rp_pb_reader(f.bytes);
	return rp_pb_next(&r, &f) && f.number != FIELD_OP_TXN &&
	       uses_second(auth, f.bytes, f.number == FIELD_OP_PUT);
}

/* Returns true if the numeric field `number` of a request is not 0. */
static bool field_is_set(struct rp_span request, uint32_t number)
{
	struct rp_reader r = rp_pb_reader(request);
	struct rp_pb_field f;
	bool set = false;

	while (rp_pb_next(&r, &f))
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
		return uses_second(auth, request, true) && !field_is_set(request, FIELD_PUT_LEASE);
	if (rule == AUTH_WAIT_RANGE || rule == AUTH_WAIT_DELETE)
		return uses_second(auth, request, false);
	return rule == AUTH_WAIT_TXN && txn_uses_second(auth, request);
}

static bool must_wait(const struct rp_auth *auth, enum auth_wait rule, struct rp_span request)
{
	switch (rule) {
	case AUTH_WAIT_NEVER:
		return false;
	case AUTH_WAIT_WITH_AUTH:
	case AUTH_WAIT_DELETE:
	case AUTH_WAIT_TXN:
		return auth->enabled && has_leader(auth->rpc->backend);
	case AUTH_WAIT_WITH_LEADER:
	case AUTH_WAIT_LOGIN:
		return has_leader(auth->rpc->backend);
	case AUTH_WAIT_RANGE:
		return !field_is_set(request, FIELD_SERIALIZABLE);
	case AUTH_WAIT_PUT:
		return auth->enabled ||
		       (field_is_set(request, FIELD_PUT_LEASE) && uses_second(auth, request, true));
	case AUTH_WAIT_ALWAYS:
		break;
	}
	return true;
}

static void on_current(
	void *ctx, int status, const char *message, const struct rp_kv_result *result)
{
	struct held *h = ctx;
	struct rp_grpc_call *call = h->base.call;

	if (call) {
		rp_hmap_remove(&h->auth->held, &h->by_call);
		rp_grpc_call_set_user(call, NULL);
	}
	if (call && status == RP_GRPC_OK) {
		h->resume(call, h->request.data, h->request.length, h->ctx);
		rp_call_free(&h->base);
	} else {
		rp_call_fail(&h->base, status, message);
	}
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
