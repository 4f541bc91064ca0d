/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds the nodes that neither a link nor the gRPC fallback has reached for links.dead_after_ms,
 * and lists them in this node's record. model/broken_path.h explains the purpose.
 */

#include <cluster/raft/raft.h>
#include <dataplane/shard/snapshot.h>
#include <node/control/cluster/peers_priv.h>
#include <node/control/raft/raft.h>

/** One review of the nodes that should be within reach. */
struct reach_review {
	const struct control_peers *peers;
	const struct rp_datapath_snapshot *snapshot;
	struct control_contacts contacts;
};

static const struct control_contact *contact_find(const struct control_contacts *all, uint64_t node)
{
	for (uint32_t i = 0; i < all->count; i++)
		if (all->items[i].node == node)
			return &all->items[i];
	return NULL;
}

/* Notes whether a snapshot shows an open Deliver stream to a node, and when that last worked. */
static void contact_update(struct control_contact *contact, const struct rp_datapath_snapshot *s)
{
	for (uint32_t i = 0; i < s->link_count; i++) {
		const struct rp_datapath_peer_view *v = &s->links_known[i];

		if (v->node != contact->node || v->streams.open == 0)
			continue;
		contact->is_open = true;
		contact->worked_ns = s->now_ns;
		/* A link that has fallen silent stays up for links.dead_after_ms. */
		if (v->info.up && v->info.answered_ns != 0)
			contact->worked_ns = v->info.answered_ns;
	}
}

static void review_node(void *ctx, uint64_t node)
{
	struct reach_review *review = ctx;
	struct control_contacts *contacts = &review->contacts;
	const struct control_contact *old = contact_find(&review->peers->contacts, node);
	struct control_contact contact = {.node = node, .worked_ns = review->snapshot->now_ns};

	if (node == review->peers->env->config.self.node || contact_find(contacts, node))
		return;
	/* The time of a new node starts now. */
	if (old)
		contact.worked_ns = old->worked_ns;
	contact_update(&contact, review->snapshot);
	if (contacts->count < RP_PEERS_MAX)
		contacts->items[contacts->count++] = contact;
}

/* Reviews every peer. A dial that has never succeeded has not told this node the peer's id. */
static void review_peers(struct reach_review *review)
{
	const struct control_peers *peers = review->peers;
	struct rp_queue_proxy *proxy = control_queue_proxy(peers->env->host);
	struct rp_repl_peer_info info;
	struct rp_raft_server server;
	bool has_stranger = false;

	if (peers->env->raft->kv) {
		for (uint32_t i = 0; control_raft_server(peers->env->member, i, &server); i++)
			review_node(review, server.id);
		return;
	}
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		if (!rp_repl_peer_get(rp_queue_proxy_repl(proxy), i, &info) || info.self)
			continue;
		if (info.node != 0)
			review_node(review, info.node);
		else
			has_stranger = true;
	}
	/* The other peers pass on the stranger's record. */
	if (has_stranger)
		rp_queue_proxy_each_node(proxy, review_node, review);
}

void control_peers_review_reach(
	struct control_peers *peers, const struct rp_datapath_snapshot *snapshot)
{
	uint64_t dead_after_ns = peers->env->conf->links.dead_after_ms * RP_NS_PER_MS;
	struct reach_review review = {.peers = peers, .snapshot = snapshot};
	uint64_t unreached[RP_PEERS_MAX];
	uint32_t count = 0;

	review_peers(&review);
	peers->contacts = review.contacts;
	for (uint32_t i = 0; i < peers->contacts.count; i++) {
		const struct control_contact *contact = &peers->contacts.items[i];

		if (!contact->is_open && snapshot->now_ns >= contact->worked_ns + dead_after_ns)
			unreached[count++] = contact->node;
	}
	rp_queue_proxy_set_unreached(
		control_queue_proxy(peers->env->host), unreached, count, control_now(peers->env));
	control_kick(peers->env->host);
}
