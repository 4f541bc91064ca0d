/* SPDX-License-Identifier: Apache-2.0 */
#include "etcd_priv.h"

int etcd_policy_check(struct rp_etcd *e, enum rp_etcd_access access, struct rp_span key,
	struct rp_span end, const struct rp_etcd_caller *caller, const char **message)
{
	enum rp_policy_verdict v = RP_POLICY_ALLOWED;

	if (e->policy)
		v = rp_policy_check(e->policy, access == RP_ETCD_WRITE, key, end, caller->loopback);
	if (v == RP_POLICY_ALLOWED)
		return RP_GRPC_OK;
	e->stats.policy_refused++;
	*message = rp_policy_text(v);
	return RP_GRPC_PERMISSION_DENIED;
}

void rp_etcd_set_policy(struct rp_etcd *e, const struct rp_policy *policy)
{
	e->policy = policy;
	etcd_recheck(e);
}

void etcd_recheck(struct rp_etcd *e)
{
	if (!rp_etcd_auth_is_on(e) && !etcd_policy_limits(e))
		return;
	etcd_streams_recheck(e);
	etcd_observers_recheck(e);
	etcd_contests_recheck(e);
	etcd_process_recheck(e);
}

int etcd_check(struct rp_etcd *e, enum rp_etcd_access access, struct rp_span key,
	struct rp_span end, const struct rp_etcd_caller *caller, const char **message)
{
	int code = etcd_auth_check(e, access, key, end, caller, message);

	if (code == RP_GRPC_OK)
		code = etcd_policy_check(e, access, key, end, caller, message);
	if (code != RP_GRPC_OK || !e->backend->check)
		return code;
	return e->backend->check(e->backend->ctx, access, key, end, caller, message);
}

int etcd_check_consumer(struct rp_etcd *e, struct rp_span key, const struct rp_etcd_caller *caller,
	const char **message)
{
	struct rp_span none = {0};
	int code = etcd_check(e, RP_ETCD_READ, key, none, caller, message);

	return code != RP_GRPC_OK ? code : etcd_check(e, RP_ETCD_WRITE, key, none, caller, message);
}

/* The leases whose keys a txn has checked. A lease can have many keys, so it is checked once. */
struct checked_leases {
	struct rp_hmap ids;
	struct etcd_arena arena;
};

static int check_lease(struct rp_etcd *e, int64_t lease, struct checked_leases *leases,
	const struct rp_etcd_caller *caller, const char **message)
{
	if (lease == 0 || rp_hmap_find(&leases->ids, (uint64_t)lease))
		return RP_GRPC_OK;
	rp_hmap_add(&leases->ids, etcd_arena_get(&leases->arena, sizeof(struct rp_hmap_node)),
		(uint64_t)lease);
	return etcd_auth_check_lease(e, RP_ETCD_WRITE, lease, caller, message);
}

static int check_txn(struct rp_etcd *e, const struct rp_kv_txn *t, struct checked_leases *leases,
	const struct rp_etcd_caller *caller, const char **message);

static int check_op(struct rp_etcd *e, const struct rp_kv_op *op, struct checked_leases *leases,
	const struct rp_etcd_caller *caller, const char **message)
{
	struct rp_span none = {0};
	int code;

	switch (op->type) {
	case RP_KV_OP_NONE:
		break;
	case RP_KV_OP_RANGE:
		return etcd_check(e, RP_ETCD_READ, op->range.key, op->range.end, caller, message);
	case RP_KV_OP_PUT:
		code = etcd_check(e, RP_ETCD_WRITE, op->put.key, none, caller, message);
		if (code == RP_GRPC_OK)
			code = check_lease(e, op->put.lease, leases, caller, message);
		if (code == RP_GRPC_OK && op->put.prev_kv)
			code = etcd_check(e, RP_ETCD_READ, op->put.key, none, caller, message);
		return code;
	case RP_KV_OP_DELETE:
		code = etcd_check(e, RP_ETCD_WRITE, op->del.key, op->del.end, caller, message);
		if (code == RP_GRPC_OK && op->del.prev_kv)
			code = etcd_check(
				e, RP_ETCD_READ, op->del.key, op->del.end, caller, message);
		return code;
	case RP_KV_OP_TXN:
		return check_txn(e, op->txn, leases, caller, message);
	}
	return RP_GRPC_OK;
}

static int check_txn(struct rp_etcd *e, const struct rp_kv_txn *t, struct checked_leases *leases,
	const struct rp_etcd_caller *caller, const char **message)
{
	int code = caller->auth_code;

	/* A txn of nothing needs no user, but no wrong one either. */
	if (code != RP_GRPC_OK)
		*message = "etcdserver: invalid auth token";
	for (uint32_t i = 0; code == RP_GRPC_OK && i < t->compare_count; i++)
		code = etcd_check(
			e, RP_ETCD_READ, t->compares[i].key, t->compares[i].end, caller, message);
	for (uint32_t i = 0; code == RP_GRPC_OK && i < t->success_count; i++)
		code = check_op(e, &t->success[i], leases, caller, message);
	for (uint32_t i = 0; code == RP_GRPC_OK && i < t->failure_count; i++)
		code = check_op(e, &t->failure[i], leases, caller, message);
	return code;
}

int etcd_check_txn(struct rp_etcd *e, const struct rp_kv_txn *t,
	const struct rp_etcd_caller *caller, const char **message)
{
	struct checked_leases leases = {0};
	int code = check_txn(e, t, &leases, caller, message);

	/* The table's nodes are in the arena. */
	leases.ids.count = 0;
	rp_hmap_free(&leases.ids);
	etcd_arena_free(&leases.arena);
	return code;
}
