/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds the store of a key, and writes to it; see stores.h.
 *
 * In Raft mode, leases live in the Raft store. When a key of the second store takes a lease, that
 * store gets a lease with the same id that never expires, called a shadow. Each member revokes the
 * shadow when the member applies the end of the real lease.
 */

#include <errno.h>
#include <string.h>

#include <api/grpc/status.h>
#include <api/rpc/consensus.h>
#include <kv/mvcc/lease.h>
#include <model/key.h>
#include <node/control/server/stores.h>
#include <node/control/raft/raft.h>

#define SHADOW_CHECK_NS (200 * RP_NS_PER_MS)

struct control_stores {
	struct control_env *env;

	struct rp_policy *policy;
	struct rp_hmap writes;	 /**< struct broadcast_write, by token */
	struct rp_list finished; /**< the writes that wait only for their callback */
	uint64_t token_last;
	struct rp_kv_hook lease_hook;
	struct rp_loop_timer lease_timer;
};

/** A client's write to the broadcast store, from its application until its callback. */
struct broadcast_write {
	struct rp_hmap_node by_token;
	struct rp_list link; /**< in control_stores.finished */
	struct rp_kv_result result;
	rp_api_done_fn done;
	void *done_ctx;
};

/* ---- The store of a key ---- */

static struct rp_kv *broadcast_store(const struct control_stores *stores)
{
	return rp_queue_proxy_kv(control_queue_proxy(stores->env->host));
}

struct rp_kv *control_keys(const struct control_stores *stores)
{
	return stores->env->raft->kv ? stores->env->raft->kv : broadcast_store(stores);
}

bool control_key_is_second(
	const struct control_stores *stores, struct rp_span key, struct rp_span end)
{
	bool ends_in_nodes = end.length == 0 || rp_kv_is_node_record(end) ||
			     (end.length == RP_KV_NODES_PREFIX_BYTES &&
				     memcmp(end.data, RP_KV_NODES_END, end.length) == 0);

	return control_key_is_for_queues(key, end) ||
	       (rp_kv_is_node_record(key) && ends_in_nodes) ||
	       (stores->policy && rp_policy_limits_leaving(stores->policy) &&
		       rp_policy_is_confined(stores->policy, key, end));
}

const char *control_dividing_prefix(
	const struct control_stores *stores, struct rp_span key, struct rp_span end)
{
	return stores->env->raft->kv && end.length > 0 && !control_key_is_second(stores, key, end)
		       ? rp_policy_dividing_prefix(stores->policy, key, end)
		       : NULL;
}

struct rp_kv *control_store(
	const struct control_stores *stores, struct rp_span key, struct rp_span end)
{
	return stores->env->raft->kv && !control_key_is_second(stores, key, end)
		       ? stores->env->raft->kv
		       : broadcast_store(stores);
}

struct rp_policy *control_prefix_policy(const struct control_stores *stores)
{
	return stores->policy;
}

struct rp_policy *control_stores_swap_policy(
	struct control_stores *stores, struct rp_policy *policy)
{
	struct rp_policy *old = stores->policy;

	stores->policy = policy;
	return old;
}

/* ---- Writes to the broadcast store ---- */

/* Applies a txn at once and broadcasts its changes, as rp_repl_propose() describes. */
static enum rp_repl_outcome broadcast(struct control_stores *stores, const struct rp_kv_txn *txn,
	uint64_t token, struct rp_kv_result *result)
{
	struct rp_queue_proxy *proxy = control_queue_proxy(stores->env->host);
	const struct rp_repl_now now = control_now(stores->env);

	rp_queue_proxy_set_time(proxy, now);
	control_kick(stores->env->host);
	return rp_repl_propose(rp_queue_proxy_repl(proxy), txn, token, result, now);
}

static void write_free(struct broadcast_write *w)
{
	rp_kv_result_clear(&w->result);
	free(w);
}

static void broadcast_propose(struct control_stores *stores, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx)
{
	struct broadcast_write *w = rp_zalloc(sizeof(*w));

	w->done = done;
	w->done_ctx = done_ctx;
	rp_list_init(&w->link);
	rp_hmap_add(&stores->writes, &w->by_token, ++stores->token_last);
	switch (broadcast(stores, txn, w->by_token.key, &w->result)) {
	case RP_REPL_REFUSED:
		rp_hmap_remove(&stores->writes, &w->by_token);
		free(w);
		done(done_ctx, RP_GRPC_UNAVAILABLE, RP_API_TEXT_NOT_READY, NULL);
		break;
	case RP_REPL_DONE:
		rp_list_push_back(&stores->finished, &w->link);
		break;
	case RP_REPL_WAITING:
		break;
	}
}

void control_stores_on_replicated(struct control_stores *stores, uint64_t token)
{
	struct rp_hmap_node *n = rp_hmap_find(&stores->writes, token);
	struct broadcast_write *w;

	/* Nobody waits for the node's own writes. */
	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct broadcast_write, by_token);
	rp_list_unlink(&w->link);
	rp_list_push_back(&stores->finished, &w->link);
	control_kick(stores->env->host);
}

void control_stores_complete_writes(struct control_stores *stores)
{
	struct rp_list batch, *link;

	/* The writes that these callbacks start complete after the next run. */
	rp_list_init(&batch);
	rp_list_splice_back(&batch, &stores->finished);
	while ((link = rp_list_pop_front(&batch))) {
		struct broadcast_write *w = rp_list_entry(link, struct broadcast_write, link);

		rp_hmap_remove(&stores->writes, &w->by_token);
		w->done(w->done_ctx, RP_GRPC_OK, "", &w->result);
		write_free(w);
	}
}

uint64_t control_stores_pending_writes(const struct control_stores *stores)
{
	return stores->writes.count;
}

/* ---- The shadows of leases ---- */

/* Grants or revokes a lease in the second store, without waiting for the peers. */
static void shadow_change(struct control_stores *stores, enum rp_kv_system_type type, int64_t id)
{
	struct rp_kv_system_op op = {.type = type,
		.lease = id,
		.ttl_s = RP_KV_LEASE_TTL_MAX_S,
		.user = rp_kv_lease_user(stores->env->raft->kv, id)};
	const struct rp_kv_txn txn = {.system = &op, .system_count = 1};
	struct rp_kv_result result;

	if (broadcast(stores, &txn, 0, &result) != RP_REPL_REFUSED)
		rp_kv_result_clear(&result);
}

static void shadow_grant(struct control_stores *stores, int64_t id)
{
	struct rp_kv_lease lease;

	if (id != 0 && rp_kv_lease_get(stores->env->raft->kv, id, 0, &lease) &&
		!rp_kv_lease_get(broadcast_store(stores), id, 0, &lease))
		shadow_change(stores, RP_KV_SYSTEM_GRANT, id);
}

static void shadows_grant(struct control_stores *stores, const struct rp_kv_txn *t)
{
	for (uint32_t i = 0; i < t->success_count + t->failure_count; i++) {
		const struct rp_kv_op *op =
			i < t->success_count ? &t->success[i] : &t->failure[i - t->success_count];

		if (op->type == RP_KV_OP_PUT)
			shadow_grant(stores, op->put.lease);
		else if (op->type == RP_KV_OP_TXN)
			shadows_grant(stores, op->txn);
	}
}

/*
 * Revokes the shadow of each lease that has ended. A member that replays its log does not, because
 * a client may have granted the same id again since.
 */
static void on_raft_commit(void *ctx, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, uint64_t origin)
{
	struct control_stores *stores = ctx;

	for (uint32_t i = 0; stores->env->raft->ready && i < count; i++) {
		int64_t id = events[i].kv->deleted
				     ? rp_kv_lease_of_record(rp_kv_version_key(events[i].kv))
				     : 0;

		if (id != 0 && rp_kv_lease_is_in_use(broadcast_store(stores), id))
			shadow_change(stores, RP_KV_SYSTEM_REVOKE, id);
	}
}

/* Revokes the shadows that have reached this node after the end of their leases. */
static void on_lease_timer(void *ctx)
{
	struct control_stores *stores = ctx;
	const struct control_raft_view *raft = stores->env->raft;
	struct rp_kv *second = broadcast_store(stores);
	struct rp_kv_lease lease;
	uint32_t count;
	int64_t *ids = rp_kv_lease_list(second, &count);

	for (uint32_t i = 0; raft->ready && raft->status->leader != 0 && i < count; i++)
		if (rp_kv_lease_get(second, ids[i], 0, &lease) && lease.expiry_ns != RP_NEVER &&
			!rp_kv_lease_get(raft->kv, ids[i], 0, &lease))
			shadow_change(stores, RP_KV_SYSTEM_REVOKE, ids[i]);
	free(ids);
	rp_loop_timer_in(stores->env->loop, &stores->lease_timer, SHADOW_CHECK_NS);
}

/* ---- The choice between Raft and broadcast ---- */

static bool is_second(void *stores, struct rp_span key, struct rp_span end)
{
	return control_key_is_second(stores, key, end);
}

void control_stores_propose(struct control_stores *stores, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx)
{
	struct rp_api_txn_use use;

	if (!stores->env->raft->kv) {
		broadcast_propose(stores, txn, done, done_ctx);
		return;
	}
	use = rp_api_txn_use_of(is_second, stores, txn);
	if (use.second && !use.raft) {
		shadows_grant(stores, txn);
		broadcast_propose(stores, txn, done, done_ctx);
		return;
	}
	control_raft_propose(stores->env->member, txn, done, done_ctx);
}

void control_stores_write_record(struct control_stores *stores, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, rp_api_done_fn done, void *done_ctx)
{
	struct rp_record_write write;
	const char *message;
	int rc;

	if (stores->env->raft->kv)
		shadow_grant(stores, lease);
	rc = rp_queue_proxy_record_prepare(control_queue_proxy(stores->env->host), key, value,
		lease, prev_kv, &write, &message);
	if (rc == 0)
		broadcast_propose(stores, &write.txn, done, done_ctx);
	else if (rc == -EPERM)
		done(done_ctx, RP_GRPC_PERMISSION_DENIED, message, NULL);
	else if (rc == -ENOSPC)
		done(done_ctx, RP_GRPC_RESOURCE_EXHAUSTED, message, NULL);
	else
		done(done_ctx, RP_GRPC_INVALID_ARGUMENT, message, NULL);
}

/* ---- The component ---- */

static int leases_init(void *ctx, struct control_error *error)
{
	struct control_stores *stores = ctx;

	if (!stores->env->raft->kv)
		return 0;
	stores->lease_hook = (struct rp_kv_hook){.on_commit = on_raft_commit, .ctx = stores};
	rp_kv_hook_add(stores->env->raft->kv, &stores->lease_hook);
	rp_loop_timer_setup(&stores->lease_timer, on_lease_timer, stores);
	rp_loop_timer_in(stores->env->loop, &stores->lease_timer, SHADOW_CHECK_NS);
	return 0;
}

static void leases_fini(void *ctx)
{
	struct control_stores *stores = ctx;

	if (stores->lease_hook.on_commit)
		rp_kv_hook_remove(stores->env->raft->kv, &stores->lease_hook);
	rp_loop_timer_cancel(&stores->lease_timer);
}

static void write_drop(struct rp_hmap_node *n, void *ctx)
{
	struct control_stores *stores = ctx;

	rp_hmap_remove(&stores->writes, n);
	write_free(RP_CONTAINER_OF(n, struct broadcast_write, by_token));
}

static void stores_fini(void *ctx)
{
	struct control_stores *stores = ctx;

	rp_hmap_each(&stores->writes, write_drop, stores);
	rp_hmap_free(&stores->writes);
	rp_policy_destroy(stores->policy);
}

struct control_stores *control_stores_create(struct control_env *env)
{
	struct control_stores *stores = CONTROL_NEW(struct control_stores, env);

	rp_list_init(&stores->finished);
	return stores;
}

const struct control_component control_stores_component = {
	.name = "stores",
	.fini = stores_fini,
};

const struct control_component control_stores_leases_component = {
	.name = "leases of the second store",
	.shares_struct = true,
	.init = leases_init,
	.fini = leases_fini,
};
