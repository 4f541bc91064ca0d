/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shard's table of peers.
 *
 * The streams to a peer use the bundle while the bundle is up or moves to another path. Otherwise
 * the streams use the gRPC fallback, if a connection is up and the configuration allows the
 * fallback.
 */

#include <node/shard/engine_priv.h>

/*
 * Takes over the entry of a peer without a path, or returns NULL. Node ids accumulate through
 * reloads and through restarts of nodes without a fixed id, so the table would otherwise fill up.
 */
static struct engine_peer *reuse_unreachable_entry(struct rp_engine *e)
{
	for (uint32_t i = 0; i < e->peer_count; i++) {
		struct engine_peer *p = &e->peer_entries[i];

		if (p->bundle != 0 || p->moving || p->unary)
			continue;
		rp_hmap_remove(&e->peers, &p->by_node);
		return p;
	}
	return NULL;
}

struct engine_peer *engine_peer_get(struct rp_engine *e, uint64_t node)
{
	struct rp_hmap_node *n = rp_hmap_find(&e->peers, node);
	struct engine_peer *p;

	if (n)
		return RP_CONTAINER_OF(n, struct engine_peer, by_node);
	if (e->peer_count < RP_PEERS_MAX)
		p = &e->peer_entries[e->peer_count++];
	else
		p = reuse_unreachable_entry(e);
	if (!p)
		return NULL;
	*p = (struct engine_peer){0};
	rp_hmap_insert(&e->peers, &p->by_node, node);
	return p;
}

static void update_path(struct rp_engine *e, const struct engine_peer *p, uint64_t now_ns)
{
	enum rp_stream_path path = RP_STREAM_PATH_NONE;

	if (p->bundle != 0 || p->moving)
		path = RP_STREAM_PATH_LINK;
	else if (p->unary && !e->fallback_disabled)
		path = RP_STREAM_PATH_FALLBACK;
	rp_streams_set_path(e->streams, p->by_node.key, path, now_ns);
}

void engine_peer_set_bundle(struct rp_engine *e, uint64_t node, uint32_t bundle, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, node);
	struct rp_link_info info;
	bool moved;

	if (!p)
		return;
	moved = p->moving;
	p->bundle = bundle;
	p->moving = false;
	update_path(e, p, now_ns);
	if (bundle != 0 && e->links && rp_links_info(e->links, node, &info) == 0)
		rp_streams_on_bundle(e->streams, node, info.per_peer, moved);
}

void engine_peer_set_moving(struct rp_engine *e, uint64_t node)
{
	struct engine_peer *p = engine_peer_get(e, node);

	if (!p)
		return;
	p->bundle = 0;
	p->moving = true;
}

void engine_on_set_fallback(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, m->set_fallback.node);

	if (!p)
		return;
	p->unary = m->set_fallback.up;
	update_path(e, p, now_ns);
}

void engine_streams_set_limits(
	struct rp_engine *e, bool fallback_enabled, uint32_t value_bytes_max, uint64_t now_ns)
{
	rp_streams_raise_limit(e->streams, engine_peer_buffer_bytes(value_bytes_max));
	e->fallback_disabled = !fallback_enabled;
	for (uint32_t i = 0; i < e->peer_count; i++)
		update_path(e, &e->peer_entries[i], now_ns);
}
