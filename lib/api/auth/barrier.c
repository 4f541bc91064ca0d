/* SPDX-License-Identifier: Apache-2.0 */

/* Holds requests back until the store is current; see barrier_priv.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/protobuf.h>

#include "barrier_priv.h"

/* Field numbers of RangeRequest and PutRequest. */
enum { FIELD_KEY = 1, FIELD_RANGE_END = 2, FIELD_PUT_LEASE = 3, FIELD_SERIALIZABLE = 7 };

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
	/* The first matching prefix applies. Txn and LeaseKeepAlive wait in their handlers. */
	static const struct {
		const char *prefix;
		enum auth_wait rule;
	} rules[] = {
		{"/etcdserverpb.KV/Range", AUTH_WAIT_RANGE},
		{"/etcdserverpb.KV/Put", AUTH_WAIT_PUT},
		{"/etcdserverpb.KV/", AUTH_WAIT_WITH_AUTH},
		{"/etcdserverpb.Lease/LeaseGrant", AUTH_WAIT_WITH_AUTH},
		{"/etcdserverpb.Lease/LeaseKeepAlive", AUTH_WAIT_NEVER},
		{"/etcdserverpb.Lease/", AUTH_WAIT_ALWAYS},
		{"/etcdserverpb.Auth/Authenticate", AUTH_WAIT_WITH_LEADER},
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

/* Applies the rules for Range and Put. A request that cannot be read here waits. */
static bool key_must_wait(const struct rp_auth *auth, enum auth_wait rule, struct rp_span request)
{
	struct rp_reader r = rp_pb_reader(request);
	struct rp_span key = {0}, end = {0};
	bool flag = false;
	struct rp_pb_field f;

	while (rp_pb_next(&r, &f)) {
		if (f.number == FIELD_KEY)
			key = f.bytes;
		else if (f.number == FIELD_RANGE_END && rule == AUTH_WAIT_RANGE)
			end = f.bytes;
		else if (f.number ==
			 (rule == AUTH_WAIT_RANGE ? FIELD_SERIALIZABLE : FIELD_PUT_LEASE))
			flag = f.value != 0;
	}
	if (r.bad)
		return true;
	if (rp_api_is_second(auth->rpc->backend, key, end))
		return rule == AUTH_WAIT_PUT && flag;
	return rule == AUTH_WAIT_RANGE ? !flag : auth->enabled;
}

static bool has_leader(const struct rp_api_backend *b)
{
	struct rp_api_status status = {0};

	b->status(b->ctx, &status);
	return status.leader != 0;
}

static bool must_wait(const struct rp_auth *auth, enum auth_wait rule, struct rp_span request)
{
	switch (rule) {
	case AUTH_WAIT_NEVER:
		return false;
	case AUTH_WAIT_WITH_AUTH:
		/* Acks of messages must not depend on a quorum. */
		return auth->enabled && has_leader(auth->rpc->backend);
	case AUTH_WAIT_WITH_LEADER:
		return has_leader(auth->rpc->backend);
	case AUTH_WAIT_RANGE:
	case AUTH_WAIT_PUT:
		return key_must_wait(auth, rule, request);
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

	if (!b->consensus || rule == AUTH_WAIT_NEVER)
		return false;
	if (rp_rpc_leader_missing(auth->rpc, call)) {
		rp_rpc_refuse(call, RP_GRPC_UNAVAILABLE, RP_API_TEXT_NO_LEADER);
		return true;
	}
	if (!must_wait(auth, rule, request))
		return false;
	h = rp_call_new(auth->rpc, call, &held_type, NULL);
	if (!h)
		return true;
	if (b->consensus->barrier(b->ctx, on_current, h)) {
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
