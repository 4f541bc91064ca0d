/* SPDX-License-Identifier: Apache-2.0 */

/* Finds the store of a key; see stores.h. */

#include <string.h>

#include <model/key.h>
#include <node/control/core/stores.h>

struct control_stores {
	struct control_queue_proxy_host *host;
	const struct control_raft_view *raft;

	struct rp_policy *policy;
};

/*
 * Only the first key of a range is checked. A wider range delete may remove node records, but each
 * node then writes its record again.
 */
bool control_key_is_reserved(struct rp_span key)
{
	size_t n = strlen(RP_QUEUE_PROXY_PREFIX);

	return key.length >= n && memcmp(key.data, RP_QUEUE_PROXY_PREFIX, n) == 0;
}

struct rp_kv *control_keys(const struct control_stores *stores)
{
	return stores->raft->kv ? stores->raft->kv
				: rp_queue_proxy_kv(control_queue_proxy(stores->host));
}

bool control_key_is_for_queues(struct rp_span key, struct rp_span end)
{
	if (end.length > 0)
		return rp_route_range_classify(key.data, key.length, end.data, end.length) ==
		       RP_RANGE_INSIDE;
	return (key.length >= 3 && memcmp(key.data, "/q/", 3) == 0) ||
	       (key.length >= 7 && memcmp(key.data, "/queue/", 7) == 0);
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
	return stores->raft->kv && end.length > 0 && !control_key_is_second(stores, key, end)
		       ? rp_policy_dividing_prefix(stores->policy, key, end)
		       : NULL;
}

struct rp_kv *control_store(
	const struct control_stores *stores, struct rp_span key, struct rp_span end)
{
	return stores->raft->kv && !control_key_is_second(stores, key, end)
		       ? stores->raft->kv
		       : rp_queue_proxy_kv(control_queue_proxy(stores->host));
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

static void stores_fini(void *ctx)
{
	struct control_stores *stores = ctx;

	rp_policy_destroy(stores->policy);
}

struct control_stores *control_stores_create(
	struct control_queue_proxy_host *host, const struct control_raft_view *raft)
{
	return CONTROL_NEW(struct control_stores, host, raft);
}

const struct control_component control_stores_component = {
	.name = "stores",
	.fini = stores_fini,
};
