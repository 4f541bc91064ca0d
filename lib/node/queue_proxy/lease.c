/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Expires leases, and fails a lease over when the lease's node dies.
 *
 * The node that granted a lease owns the lease and counts down the TTL. When the time is up, the
 * owner revokes the lease, and the deletes replicate like any other write. If the owner stays
 * unreachable, the online node with the lowest id adopts the lease and restarts the lease with the
 * full TTL.
 */

#include <kv/mvcc/lease.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** The most leases to revoke or adopt in one loop iteration, so that other work is not delayed. */
#define LEASE_BURST 64
/* The interval between two scans for the leases of dead nodes. */
#define ORPHAN_SCAN_NS RP_NS_PER_S
/* The delay before a failed revocation is retried. */
#define REVOKE_RETRY_NS (500 * RP_NS_PER_MS)

/* Revokes or adopts a lease in the store. Returns false if the store refuses. */
static bool lease_apply(struct rp_queue_proxy *proxy, enum rp_kv_system_type type, int64_t id)
{
	struct rp_kv_system_op op = {.type = type, .lease = id};
	struct rp_kv_txn txn = {.system = &op, .system_count = 1};
	struct rp_kv_writer writer = {.wall_us = proxy->now.wall_us, .now_ns = proxy->now.ns};
	struct rp_kv_result result = {0};
	bool done = rp_kv_apply(proxy->kv, &txn, &writer, &result) == RP_KV_OK;

	rp_kv_result_clear(&result);
	return done;
}

/* Revokes this node's expired leases, and returns the time of the next expiry. */
static uint64_t expire(struct rp_queue_proxy *proxy)
{
	int64_t id;

	for (int i = 0; i < LEASE_BURST; i++) {
		if (!rp_kv_lease_expired(proxy->kv, proxy->now.ns, &id))
			return rp_kv_lease_next_ns(proxy->kv);
		/* A store with the CORRUPT alarm refuses deletes. */
		if (!lease_apply(proxy, RP_KV_SYSTEM_REVOKE, id)) {
			proxy->counters.lease_revoke_retries++;
			return proxy->now.ns + REVOKE_RETRY_NS;
		}
		proxy->counters.leases_expired++;
	}
	return proxy->now.ns;
}

static bool is_lowest_online(const struct rp_queue_proxy *proxy)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (rp_repl_peer_get(proxy->repl, i, &info) && !info.self &&
			info.state == RP_REPL_ONLINE && info.node < proxy->self.node)
			return false;
	}
	return true;
}

/*
 * Returns the time at which a scan first found the node unreachable, or 0 if the node is reachable.
 */
static uint64_t absent_since(struct rp_queue_proxy *proxy, uint64_t node)
{
	enum rp_repl_state state = rp_repl_state_of(proxy->repl, node);
	bool present = state == RP_REPL_ONLINE || state == RP_REPL_SYNCING;
	uint32_t i = 0;

	while (i < proxy->leases.absent_count && proxy->leases.absent[i].node != node)
		i++;
	if (present && i < proxy->leases.absent_count)
		proxy->leases.absent[i] = proxy->leases.absent[--proxy->leases.absent_count];
	if (present || i == RP_PEERS_MAX)
		return 0;
	if (i == proxy->leases.absent_count)
		proxy->leases.absent[proxy->leases.absent_count++] =
			(struct queue_proxy_absent_owner){
				.node = node, .since_ns = RP_MAX(proxy->now.ns, 1u)};
	return proxy->leases.absent[i].since_ns;
}

static bool orphaned(void *ctx, uint64_t owner)
{
	struct rp_queue_proxy *proxy = ctx;
	uint64_t since_ns = absent_since(proxy, owner);

	return since_ns != 0 && proxy->now.ns - since_ns >= proxy->leases.dead_after_ns;
}

/* Adopts the leases of dead nodes, and returns the time of the next scan. */
static uint64_t adopt(struct rp_queue_proxy *proxy)
{
	int64_t ids[LEASE_BURST];
	uint32_t n;

	if (rp_kv_lease_remote_count(proxy->kv) == 0) {
		/*
		 * No scan runs while no peer owns a lease, so the recorded times would become
		 * stale.
		 */
		proxy->leases.absent_count = 0;
		return RP_NEVER;
	}
	if (proxy->now.ns < proxy->leases.orphans_at_ns || !rp_repl_ready(proxy->repl))
		return RP_MAX(proxy->leases.orphans_at_ns, proxy->now.ns + RP_NS_PER_MS);
	n = rp_kv_lease_orphans(proxy->kv, orphaned, proxy, ids, LEASE_BURST);
	proxy->leases.orphans_at_ns = proxy->now.ns + ORPHAN_SCAN_NS;
	if (n == 0 || !is_lowest_online(proxy))
		return proxy->leases.orphans_at_ns;
	for (uint32_t i = 0; i < n; i++)
		proxy->counters.leases_adopted += lease_apply(proxy, RP_KV_SYSTEM_ADOPT, ids[i]);
	if (n < LEASE_BURST)
		return proxy->leases.orphans_at_ns;
	proxy->leases.orphans_at_ns = proxy->now.ns;
	return proxy->now.ns;
}

uint64_t queue_proxy_leases_run(struct rp_queue_proxy *proxy)
{
	uint64_t expire_ns, adopt_ns;

	rp_kv_set_now(proxy->kv, proxy->now.ns);
	expire_ns = expire(proxy);
	adopt_ns = adopt(proxy);
	return RP_MIN(expire_ns, adopt_ns);
}
