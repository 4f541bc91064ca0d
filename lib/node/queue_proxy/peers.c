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
	bool is_edge;
};

/* ---- The callbacks of replication ---- */

static int repl_send(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind, struct rp_span bytes,
	uint64_t token)
{
	struct rp_queue_proxy *proxy = ctx;

	return proxy->ops->peer_call(proxy->ctx, peer, kind, bytes, token);
}

static uint64_t repl_progress_ns(void *ctx, rp_repl_peer_id peer)
{
	struct rp_queue_proxy *proxy = ctx;

	return proxy->ops->peer_progress_ns ? proxy->ops->peer_progress_ns(proxy->ctx, peer) : 0;
}

static void repl_dial(void *ctx, rp_repl_peer_id peer, const char *address)
{
	struct rp_queue_proxy *proxy = ctx;

	proxy->ops->dial(proxy->ctx, peer, address);
}

static void repl_hangup(void *ctx, rp_repl_peer_id peer)
{
	struct rp_queue_proxy *proxy = ctx;

	proxy->ops->hangup(proxy->ctx, peer);
}

static void repl_node_state(void *ctx, uint64_t node, enum rp_repl_state state)
{
	static const enum rp_node_state states[] = {
		[RP_REPL_GONE] = RP_NODE_GONE,
		[RP_REPL_DOWN] = RP_NODE_DOWN,
		[RP_REPL_SYNCING] = RP_NODE_SYNCING,
		[RP_REPL_ONLINE] = RP_NODE_ONLINE,
	};
	struct rp_queue_proxy *proxy = ctx;
	struct state_change *s = rp_zalloc(sizeof(*s));

	s->id = node;
	s->state = states[state];
	s->is_edge = rp_repl_is_edge(proxy->repl, node);
	rp_list_push_back(&proxy->peers.changes, &s->node);
}

static void repl_ready(void *ctx, bool alone)
{
	struct rp_queue_proxy *proxy = ctx;

	proxy->peers.ready_pending = true;
	proxy->peers.ready_alone = alone;
	proxy->peers.table_changed = true;
}

static bool repl_eligible(void *ctx, uint64_t node, struct rp_span key)
{
	struct rp_queue_proxy *proxy = ctx;

	return !proxy->ops->eligible || proxy->ops->eligible(proxy->ctx, node, key);
}

static void on_write_done(void *ctx, uint64_t token, bool confirmed)
{
	struct rp_queue_proxy *proxy = ctx;

	/* A write that no majority confirmed is already applied here, so it completes too. */
	proxy->ops->write_done(proxy->ctx, token);
}

const struct rp_repl_ops queue_proxy_repl_ops = {
	.send = repl_send,
	.progress_ns = repl_progress_ns,
	.dial = repl_dial,
	.hangup = repl_hangup,
	.node_state = repl_node_state,
	.write_done = on_write_done,
	.ready = repl_ready,
	.eligible = repl_eligible,
};

/* ---- Events of the channels to the peers ---- */

rp_repl_peer_id rp_queue_proxy_peer_add(
	struct rp_queue_proxy *proxy, const char *address, struct rp_repl_now now)
{
	proxy->now = now;
	proxy->peers.table_changed = true;
	return rp_repl_peer_add(proxy->repl, address, now);
}

void rp_queue_proxy_peer_set_edge(struct rp_queue_proxy *proxy, rp_repl_peer_id peer, bool is_edge)
{
	proxy->peers.table_changed = true;
	rp_repl_peer_set_edge(proxy->repl, peer, is_edge);
}

void rp_queue_proxy_peer_remove(
	struct rp_queue_proxy *proxy, rp_repl_peer_id peer, struct rp_repl_now now)
{
	proxy->now = now;
	proxy->peers.table_changed = true;
	rp_repl_peer_remove(proxy->repl, peer, now);
}

/* Informs all shards whether the gRPC fallback to a node is available. */
static void set_fallback(struct rp_queue_proxy *proxy, uint64_t node, bool up)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_FALLBACK,
		.set_fallback = {.node = node, .up = up},
	};

	for (uint32_t s = 0; s < proxy->shards; s++)
		queue_proxy_send(proxy, s, &m);
}

void rp_queue_proxy_set_fallback_lossy(struct rp_queue_proxy *proxy, uint64_t node, bool is_lossy)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_FALLBACK_LOSS,
		.fallback_loss = {.node = node, .is_lossy = is_lossy},
	};

	for (uint32_t s = 0; s < proxy->shards; s++)
		queue_proxy_send(proxy, s, &m);
}

int rp_queue_proxy_peer_connected(struct rp_queue_proxy *proxy, rp_repl_peer_id peer, uint64_t node,
	const uint8_t cluster_uuid[RP_UUID_BYTES], struct rp_repl_now now)
{
	struct rp_reader r = rp_reader_of(cluster_uuid, RP_UUID_BYTES);
	uint64_t high = rp_read_be64(&r), low = rp_read_be64(&r);
	int rc;

	proxy->now = now;
	proxy->peers.table_changed = true;
	rc = rp_repl_peer_connected(proxy->repl, peer, node, high, low, now);
	if (rc == 0)
		set_fallback(proxy, node, true);
	return rc;
}

void rp_queue_proxy_peer_failed(
	struct rp_queue_proxy *proxy, rp_repl_peer_id peer, bool absent, struct rp_repl_now now)
{
	struct rp_repl_peer_info info;

	proxy->now = now;
	if (rp_repl_peer_get(proxy->repl, peer, &info) && info.connected && info.node != 0)
		set_fallback(proxy, info.node, false);
	rp_repl_peer_failed(proxy->repl, peer, absent, now);
}

void rp_queue_proxy_peer_result(struct rp_queue_proxy *proxy, uint64_t token, bool failed,
	struct rp_span answer, struct rp_repl_now now)
{
	proxy->now = now;
	rp_kv_set_now(proxy->kv, now.ns);
	rp_repl_result(proxy->repl, token, failed, answer, now);
}

int rp_queue_proxy_on_request(struct rp_queue_proxy *proxy, uint64_t from, enum rp_repl_kind kind,
	struct rp_span bytes, struct rp_span *answer, struct rp_repl_now now)
{
	proxy->now = now;
	rp_kv_set_now(proxy->kv, now.ns);
	return rp_repl_on_request(proxy->repl, from, kind, bytes, answer, now);
}

static void publish_changes(struct rp_queue_proxy *proxy)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&proxy->peers.changes))) {
		struct state_change *s = rp_list_entry(n, struct state_change, node);
		struct rp_ring_msg m = {
			.type = RP_RING_MSG_SET_NODE,
			.set_node = {.node = s->id, .state = s->state, .is_edge = s->is_edge},
		};

		for (uint32_t i = 0; i < proxy->shards; i++)
			queue_proxy_send(proxy, i, &m);
		/*
		 * The shards forget a node that has gone, so send the node's link addresses again.
		 */
		if (s->id != proxy->self.node && s->state == RP_NODE_SYNCING)
			queue_proxy_publish_node(proxy, s->id);
		/* The node's zone is known now that the node has been dialed. */
		if (proxy->zone_policy && s->state == RP_NODE_SYNCING) {
			queue_proxy_zone_rules_send(proxy);
			queue_proxy_publish_registry(proxy);
		}
		/* A node that is down has no gRPC channel, or cannot send its own frames. */
		if (s->id != proxy->self.node)
			set_fallback(proxy, s->id, s->state >= RP_NODE_SYNCING);
		if (proxy->ops->node_state)
			proxy->ops->node_state(proxy->ctx, s->id, s->state);
		free(s);
	}
}

/*
 * Informs the shards whether this node serves although a configured peer has never answered. Such a
 * peer has no known id, but may be dispatching on the other side of a partition.
 */
static void publish_unidentified(struct rp_queue_proxy *proxy)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_NODE};
	struct rp_repl_peer_info info;
	bool any = false;

	proxy->peers.table_changed = false;
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		any |= rp_repl_peer_get(proxy->repl, i, &info) && info.node == 0 && !info.is_edge;
	if (any == proxy->peers.unidentified || (any && !rp_repl_ready(proxy->repl)))
		return;
	proxy->peers.unidentified = any;
	m.set_node.state = any ? RP_NODE_DOWN : RP_NODE_GONE;
	for (uint32_t i = 0; i < proxy->shards; i++)
		queue_proxy_send(proxy, i, &m);
}

void queue_proxy_peers_flush(struct rp_queue_proxy *proxy)
{
	publish_changes(proxy);
	if (proxy->peers.table_changed)
		publish_unidentified(proxy);
	if (proxy->peers.ready_pending) {
		proxy->peers.ready_pending = false;
		proxy->ops->ready(proxy->ctx, proxy->peers.ready_alone);
	}
}

void queue_proxy_peers_free(struct rp_queue_proxy *proxy)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&proxy->peers.changes)))
		free(rp_list_entry(n, struct state_change, node));
}
