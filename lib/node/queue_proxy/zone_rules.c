/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Shares the zone rules with the shards.
 *
 * The shards read one shared, immutable copy. Each change creates a new version and sends the
 * address to every shard. When all shards have confirmed a version, no shard can still read an
 * older one, and the older versions are freed.
 */

#include <base/util/alloc.h>
#include <model/zone_rules.h>
#include <node/queue_proxy/queue_proxy_priv.h>

struct rules_version {
	struct rp_list link;	    /**< In rp_queue_proxy.rules_versions. */
	uint32_t unconfirmed;	    /**< The shards that have not sent ZONE_RULES_APPLIED. */
	struct rp_zone_rules rules; /**< Without a policy, every key may reach every node. */
};

static void free_oldest_version(struct rp_queue_proxy *proxy)
{
	struct rules_version *oldest =
		rp_list_entry(proxy->rules_versions.next, struct rules_version, link);

	rp_list_unlink(&oldest->link);
	rp_policy_destroy(oldest->rules.policy);
	free(oldest);
}

/* Fills zeroed rules from the zone policy and the current peers. */
static void rules_fill(struct rp_queue_proxy *proxy, struct rp_zone_rules *rules)
{
	rules->policy = rp_policy_ref(proxy->zone_policy);
	for (rp_repl_peer_id i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info peer;

		if (rp_repl_peer_get(proxy->repl, i, &peer) && peer.node && !peer.self)
			rules->nodes[rules->count++] = (struct rp_peer_zone){.node = peer.node,
				.same = proxy->ops->same_zone &&
					proxy->ops->same_zone(proxy->ctx, peer.node)};
	}
}

void queue_proxy_zone_rules_send(struct rp_queue_proxy *proxy)
{
	struct rules_version *version = rp_zalloc(sizeof(*version));
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_ZONE_RULES, .zone_rules = &version->rules};

	if (proxy->zone_policy)
		rules_fill(proxy, &version->rules);
	version->unconfirmed = proxy->shards;
	rp_list_push_back(&proxy->rules_versions, &version->link);
	for (uint32_t shard = 0; shard < proxy->shards; shard++)
		queue_proxy_send(proxy, shard, &m);
}

void rp_queue_proxy_policy_changed(struct rp_queue_proxy *proxy, struct rp_policy *policy)
{
	bool had_or_has_policy = policy || proxy->zone_policy;

	rp_policy_destroy(proxy->zone_policy);
	proxy->zone_policy = policy;
	if (!had_or_has_policy)
		return;
	/* Send the rules first, so that the shards evaluate each record under the new rules. */
	queue_proxy_zone_rules_send(proxy);
	queue_proxy_publish_registry(proxy);
	/* Zones that were isolated each have their own dispatcher until they exchange records. */
	rp_repl_sync_now(proxy->repl);
}

void queue_proxy_on_zone_rules_applied(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m)
{
	struct rules_version *version =
		RP_CONTAINER_OF((void *)m->zone_rules, struct rules_version, rules);

	RP_ASSERT(version->unconfirmed > 0);
	version->unconfirmed--;
	if (version->unconfirmed > 0)
		return;
	while (proxy->rules_versions.next != &version->link)
		free_oldest_version(proxy);
}

void queue_proxy_zone_rules_free(struct rp_queue_proxy *proxy)
{
	while (!rp_list_empty(&proxy->rules_versions))
		free_oldest_version(proxy);
	rp_policy_destroy(proxy->zone_policy);
}
