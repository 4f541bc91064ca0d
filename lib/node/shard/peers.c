/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shard's table of peers.
 *
 * A peer is reachable while its bundle is up or its gRPC fallback is available. The streams need to
 * know about each of the two paths. The queues only need to know when the last path disappears and
 * when a path returns.
 */

#include <node/shard/engine_priv.h>

/*
 * Takes over the slot of an unreachable peer, or returns NULL. Node ids accumulate through reloads
 * and through restarts of nodes without a fixed id, so the table would otherwise fill up.
 */
static struct engine_peer *reuse_unreachable_slot(struct rp_engine *e)
{
	for (uint32_t i = 0; i < e->peer_count; i++) {
		struct engine_peer *p = &e->peer_slots[i];

		if (!p->unreachable)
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
		p = &e->peer_slots[e->peer_count++];
	else
		p = reuse_unreachable_slot(e);
	if (!p)
		return NULL;
	*p = (struct engine_peer){.unreachable = true};
	rp_hmap_insert(&e->peers, &p->by_node, node);
	return p;
}

/* Notifies the queues if the peer has lost its last path or gained its first path. */
static void update_reachability(struct rp_engine *e, struct engine_peer *p, uint64_t now_ns)
{
	bool unreachable = p->bundle == 0 && !p->unary;

	if (unreachable == p->unreachable)
		return;
	p->unreachable = unreachable;
	if (unreachable)
		rp_queue_peer_lost(
			e->queues, p->by_node.key, p->ping_sent_ns, p->ping_answered_ns, now_ns);
	else
		rp_queue_peer_back(e->queues, p->by_node.key, now_ns);
}

void engine_peer_set_bundle(struct rp_engine *e, uint64_t node, uint32_t bundle, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, node);

	if (!p || p->bundle == bundle)
		return;
	if (p->bundle != 0)
		rp_deliver_peer_down(e->deliver, node, now_ns);
	p->bundle = bundle;
	p->broken = 0;
	if (bundle != 0 && rp_deliver_peer_up(e->deliver, node, bundle, now_ns) != 0)
		p->bundle = 0;
	update_reachability(e, p, now_ns);
}

void engine_peer_set_fallback(struct rp_engine *e, uint64_t node, bool available, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, node);

	if (!p || p->unary == available)
		return;
	p->unary =
		rp_deliver_peer_set_fallback(e->deliver, node, available, now_ns) == 0 && available;
	update_reachability(e, p, now_ns);
}
