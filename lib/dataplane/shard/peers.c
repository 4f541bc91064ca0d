/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shard's table of peers.
 *
 * The streams to a peer use the bundle while the bundle is up or moves to another path. Otherwise
 * the streams use the gRPC fallback, if a connection is up and the configuration allows the
 * fallback.
 */

#include <dataplane/shard/datapath_priv.h>

/*
 * Takes over the entry of a peer without a path, or returns NULL. Node ids accumulate through
 * reloads and through restarts of nodes without a fixed id, so the table would otherwise fill up.
 */
static struct datapath_peer *reuse_unreachable_entry(struct rp_datapath *dp)
{
	for (uint32_t i = 0; i < dp->peer_count; i++) {
		struct datapath_peer *p = &dp->peer_entries[i];

		if (p->bundle != 0 || p->moving || p->unary)
			continue;
		rp_hmap_remove(&dp->peers, &p->by_node);
		return p;
	}
	return NULL;
}

struct datapath_peer *datapath_peer_get(struct rp_datapath *dp, uint64_t node)
{
	struct rp_hmap_node *n = rp_hmap_find(&dp->peers, node);
	struct datapath_peer *p;

	if (n)
		return RP_CONTAINER_OF(n, struct datapath_peer, by_node);
	if (dp->peer_count < RP_PEERS_MAX)
		p = &dp->peer_entries[dp->peer_count++];
	else
		p = reuse_unreachable_entry(dp);
	if (!p)
		return NULL;
	*p = (struct datapath_peer){0};
	rp_hmap_insert(&dp->peers, &p->by_node, node);
	return p;
}

static void update_path(struct rp_datapath *dp, const struct datapath_peer *p, uint64_t now_ns)
{
	enum rp_deliver_path path = RP_DELIVER_PATH_NONE;

	if (p->bundle != 0 || p->moving)
		path = RP_DELIVER_PATH_LINK;
	else if (p->unary && !dp->fallback_disabled)
		path = RP_DELIVER_PATH_FALLBACK;
	rp_deliver_set_path(dp->streams, p->by_node.key, path, now_ns);
}

void datapath_peer_set_bundle(
	struct rp_datapath *dp, uint64_t node, uint32_t bundle, uint64_t now_ns)
{
	struct datapath_peer *p = datapath_peer_get(dp, node);
	struct rp_link_info info;
	bool moved;

	if (!p)
		return;
	moved = p->moving;
	p->bundle = bundle;
	p->moving = false;
	update_path(dp, p, now_ns);
	if (bundle != 0 && dp->links && rp_links_info(dp->links, node, &info) == 0)
		rp_deliver_on_bundle(dp->streams, node, info.per_peer, moved);
}

void datapath_peer_set_moving(struct rp_datapath *dp, uint64_t node)
{
	struct datapath_peer *p = datapath_peer_get(dp, node);

	if (!p)
		return;
	p->bundle = 0;
	p->moving = true;
}

void datapath_peer_follow_fallback(struct rp_datapath *dp, uint64_t node, uint64_t now_ns)
{
	struct datapath_peer *p = datapath_peer_get(dp, node);

	if (!p || !p->moving || !p->unary || dp->fallback_disabled)
		return;
	p->moving = false;
	update_path(dp, p, now_ns);
}

void datapath_on_set_fallback(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct datapath_peer *p = datapath_peer_get(dp, m->set_fallback.node);

	if (!p)
		return;
	p->unary = m->set_fallback.up;
	update_path(dp, p, now_ns);
}

void datapath_on_fallback_loss(struct rp_datapath *dp, const struct rp_ring_msg *m)
{
	struct datapath_peer *p = datapath_peer_get(dp, m->fallback_loss.node);

	if (p)
		p->is_unary_lossy = m->fallback_loss.is_lossy;
}

void datapath_streams_set_limits(
	struct rp_datapath *dp, bool fallback_enabled, uint32_t value_bytes_max, uint64_t now_ns)
{
	rp_deliver_raise_limit(dp->streams, datapath_peer_buffer_bytes(value_bytes_max));
	dp->fallback_disabled = !fallback_enabled;
	for (uint32_t i = 0; i < dp->peer_count; i++)
		update_path(dp, &dp->peer_entries[i], now_ns);
}
