/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects replication (cluster/broadcast) to the caller's gRPC channels and to the shards.
 *
 * Replication decides when to dial a peer and which state each node is in. The callbacks run inside
 * replication's functions, so a callback may only record a change. queue_proxy_peers_flush() later
 * sends the changes to the shards and notifies the caller.
 */

#include <base/util/alloc.h>
#include <base/util/bytes.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** A change of a node's state that replication has reported. */
struct state_change {
	struct rp_list node;
	uint64_t id;
	enum rp_node_state state;
};

/* ---- The callbacks of replication ---- */

static int repl_send(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind, struct rp_span bytes,
	uint64_t token)
{
	struct rp_queue_proxy *b = ctx;

	return b->ops->peer_call(b->ctx, peer, kind, bytes, token);
}

static uint64_t repl_progress_ns(void *ctx, rp_repl_peer_id peer)
{
	struct rp_queue_proxy *b = ctx;

	return b->ops->peer_progress_ns ? b->ops->peer_progress_ns(b->ctx, peer) : 0;
}

static void repl_dial(void *ctx, rp_repl_peer_id peer, const char *address)
{
	struct rp_queue_proxy *b = ctx;

	b->ops->dial(b->ctx, peer, address);
}

static void repl_hangup(void *ctx, rp_repl_peer_id peer)
{
	struct rp_queue_proxy *b = ctx;

	b->ops->hangup(b->ctx, peer);
}

static void repl_node_state(void *ctx, uint64_t node, enum rp_repl_state state)
{
	static const enum rp_node_state states[] = {
		[RP_REPL_GONE] = RP_NODE_GONE,
		[RP_REPL_DOWN] = RP_NODE_DOWN,
		[RP_REPL_SYNCING] = RP_NODE_SYNCING,
		[RP_REPL_ONLINE] = RP_NODE_ONLINE,
	};
	struct rp_queue_proxy *b = ctx;
	struct state_change *s = rp_zalloc(sizeof(*s));

	s->id = node;
	s->state = states[state];
	rp_list_push_back(&b->peers.changes, &s->node);
}

static void repl_ready(void *ctx, bool alone)
{
	struct rp_queue_proxy *b = ctx;

	b->peers.ready_pending = true;
	b->peers.ready_alone = alone;
	b->peers.table_changed = true;
}

static bool repl_eligible(void *ctx, uint64_t node, struct rp_span key)
{
	struct rp_queue_proxy *b = ctx;

	return !b->ops->eligible || b->ops->eligible(b->ctx, node, key);
}

const struct rp_repl_ops queue_proxy_repl_ops = {
	.send = repl_send,
	.progress_ns = repl_progress_ns,
	.dial = repl_dial,
	.hangup = repl_hangup,
	.node_state = repl_node_state,
	.write_done = queue_proxy_write_replicated,
	.ready = repl_ready,
	.eligible = repl_eligible,
};

/* ---- Events of the channels to the peers ---- */

rp_repl_peer_id rp_queue_proxy_peer_add(
	struct rp_queue_proxy *b, const char *address, struct rp_repl_now now)
{
	b->now = now;
	b->peers.table_changed = true;
	return rp_repl_peer_add(b->repl, address, now);
}

void rp_queue_proxy_peer_remove(
	struct rp_queue_proxy *b, rp_repl_peer_id peer, struct rp_repl_now now)
{
	b->now = now;
	b->peers.table_changed = true;
	rp_repl_peer_remove(b->repl, peer, now);
}

/* Informs all shards whether the gRPC fallback to a node is available. */
static void set_fallback(struct rp_queue_proxy *b, uint64_t node, bool up)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_FALLBACK,
		.set_fallback = {.node = node, .up = up},
	};

	for (uint32_t s = 0; s < b->shards; s++)
		queue_proxy_send(b, s, &m);
}

int rp_queue_proxy_peer_connected(struct rp_queue_proxy *b, rp_repl_peer_id peer, uint64_t node,
	const uint8_t cluster_uuid[RP_UUID_BYTES], struct rp_repl_now now)
{
	struct rp_reader r = rp_reader_of(cluster_uuid, RP_UUID_BYTES);
	uint64_t high = rp_read_be64(&r), low = rp_read_be64(&r);
	int rc;

	b->now = now;
	b->peers.table_changed = true;
	rc = rp_repl_peer_connected(b->repl, peer, node, high, low, now);
	if (rc == 0)
		set_fallback(b, node, true);
	return rc;
}

void rp_queue_proxy_peer_failed(
	struct rp_queue_proxy *b, rp_repl_peer_id peer, bool absent, struct rp_repl_now now)
{
	struct rp_repl_peer_info info;

	b->now = now;
	if (rp_repl_peer_get(b->repl, peer, &info) && info.connected && info.node != 0)
		set_fallback(b, info.node, false);
	rp_repl_peer_failed(b->repl, peer, absent, now);
}

void rp_queue_proxy_peer_result(struct rp_queue_proxy *b, uint64_t token, bool failed,
	struct rp_span answer, struct rp_repl_now now)
{
	b->now = now;
	rp_kv_set_now(b->kv, now.ns);
	rp_repl_result(b->repl, token, failed, answer, now);
}

int rp_queue_proxy_on_request(struct rp_queue_proxy *b, uint64_t from, enum rp_repl_kind kind,
	struct rp_span bytes, struct rp_span *answer, struct rp_repl_now now)
{
	b->now = now;
	rp_kv_set_now(b->kv, now.ns);
	return rp_repl_on_request(b->repl, from, kind, bytes, answer, now);
}

static void publish_changes(struct rp_queue_proxy *b)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&b->peers.changes))) {
		struct state_change *s = rp_list_entry(n, struct state_change, node);
		struct rp_ring_msg m = {
			.type = RP_RING_MSG_SET_NODE,
			.set_node = {.node = s->id, .state = s->state},
		};

		for (uint32_t i = 0; i < b->shards; i++)
			queue_proxy_send(b, i, &m);
		/*
		 * The shards forget a node that has gone, so send the node's link addresses again.
		 */
		if (s->id != b->self.node && s->state == RP_NODE_SYNCING)
			queue_proxy_publish_node(b, s->id);
		/* The node's zone is known now that the node has been dialed. */
		if (b->zone_policy && s->state == RP_NODE_SYNCING) {
			queue_proxy_zone_rules_send(b);
			queue_proxy_publish_registry(b);
		}
		/* A node that is down has no gRPC channel, or cannot send its own frames. */
		if (s->id != b->self.node)
			set_fallback(b, s->id, s->state >= RP_NODE_SYNCING);
		if (b->ops->node_state)
			b->ops->node_state(b->ctx, s->id, s->state);
		free(s);
	}
}

/*
 * Informs the shards whether this node serves although a configured peer has never answered. Such a
 * peer has no known id, but may be dispatching on the other side of a partition.
 */
static void publish_unidentified(struct rp_queue_proxy *b)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_NODE};
	struct rp_repl_peer_info info;
	bool any = false;

	b->peers.table_changed = false;
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		any |= rp_repl_peer_get(b->repl, i, &info) && info.node == 0;
	if (any == b->peers.unidentified || (any && !rp_repl_ready(b->repl)))
		return;
	b->peers.unidentified = any;
	m.set_node.state = any ? RP_NODE_DOWN : RP_NODE_GONE;
	for (uint32_t i = 0; i < b->shards; i++)
		queue_proxy_send(b, i, &m);
}

void queue_proxy_peers_flush(struct rp_queue_proxy *b)
{
	publish_changes(b);
	if (b->peers.table_changed)
		publish_unidentified(b);
	if (b->peers.ready_pending) {
		b->peers.ready_pending = false;
		b->ops->ready(b->ctx, b->peers.ready_alone);
	}
}

void queue_proxy_peers_free(struct rp_queue_proxy *b)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&b->peers.changes)))
		free(rp_list_entry(n, struct state_change, node));
}
