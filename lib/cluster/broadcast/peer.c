/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The state of a replication peer, and the start of calls to a peer.
 *
 * A peer is DOWN while disconnected and SYNCING after a connect. The peer becomes ONLINE when an
 * anti-entropy round has completed and the peer reports that it is ready.
 */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <cluster/broadcast/broadcast_priv.h>

const char *rp_repl_state_name(enum rp_repl_state state)
{
	static const char *const names[] = {"gone", "down", "syncing", "online"};

	RP_ASSERT(state <= RP_REPL_ONLINE);
	return names[state];
}

struct repl_peer *repl_peer_by_node(struct rp_repl *r, uint64_t node)
{
	for (struct repl_peer *p = r->peers; node != 0 && p < r->peers + r->peers_end; p++)
		if (p->used && !p->self && p->node == node)
			return p;
	return NULL;
}

void rp_repl_peer_set_edge(struct rp_repl *r, rp_repl_peer_id peer, bool is_edge)
{
	RP_ASSERT(peer < RP_PEERS_MAX);
	if (!r->peers[peer].connected)
		r->peers[peer].is_edge = is_edge;
}

bool rp_repl_is_edge(struct rp_repl *r, uint64_t node)
{
	const struct repl_peer *p = repl_peer_by_node(r, node);

	if (node == r->config.node)
		return r->config.is_edge;
	return p && p->is_edge;
}

void repl_set_state(struct rp_repl *r, struct repl_peer *p, enum rp_repl_state state)
{
	if (p->state == state)
		return;
	p->state = state;
	if (p->node == 0)
		return;
	RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "node %s at %s is %s", RP_NODE_TEXT(p->node), p->address,
		rp_repl_state_name(state));
	r->config.ops->node_state(r->config.ctx, p->node, state);
}

void repl_state_update(struct rp_repl *r, struct repl_peer *p)
{
	if (!p->used || p->self)
		return;
	if (!p->connected || p->isolated)
		repl_set_state(r, p, RP_REPL_DOWN);
	else if (p->synced && p->ready)
		repl_set_state(r, p, RP_REPL_ONLINE);
	else
		repl_set_state(r, p, RP_REPL_SYNCING);
}

void repl_synced(struct rp_repl *r, struct repl_peer *p)
{
	p->synced = true;
	p->blocks_ready = false;
	p->sync_at_ns = r->now.ns + r->config.sync_s * RP_NS_PER_S +
			rp_rand_below(&r->rand, r->config.sync_s * RP_NS_PER_S / 8 + 1);
	if (p->sync_again)
		p->sync_at_ns = r->now.ns;
	p->sync_again = false;
	r->last_sync_wall_us = r->now.wall_us;
	r->resyncing = false;
	repl_state_update(r, p);
}

void rp_repl_sync_now(struct rp_repl *r)
{
	for (struct repl_peer *p = r->peers; p < r->peers + r->peers_end; p++) {
		p->sync_at_ns = 0;
		p->sync_again = p->round.active;
	}
}

bool repl_call(struct rp_repl *r, struct repl_peer *p, enum repl_purpose purpose,
	struct rp_span bytes, struct rp_list *items)
{
	enum rp_repl_kind kind = purpose == REPL_FOR_APPLY ? RP_REPL_APPLY : RP_REPL_SYNC;
	struct repl_call *c = calloc(1, sizeof(*c));
	uint64_t token = r->token_next++ << 8 | repl_peer_id(r, p);

	RP_ASSERT(c && p->fault == REPL_FAULT_NONE);
	c->token = token;
	c->purpose = purpose;
	c->deadline_ns = r->now.ns + r->config.timeout_ms * RP_NS_PER_MS;
	rp_list_init(&c->items);
	if (items) {
		rp_list_splice_back(&c->items, items);
		rp_list_init(items);
	}
	rp_list_push_back(&p->calls, &c->node);
	if (kind == RP_REPL_APPLY) {
		p->apply_calls++;
	} else {
		p->sync_call = true;
		REPL_COUNT(r, syncs_sent, 1);
	}
	p->hello_at_ns = r->now.ns + r->config.hello_ms * RP_NS_PER_MS;
	if (r->config.ops->send(r->config.ctx, repl_peer_id(r, p), kind, bytes, token) == 0)
		return true;
	/* repl_disconnect() will free the call and its items. */
	p->fault = REPL_FAULT_CONNECTION;
	return false;
}
