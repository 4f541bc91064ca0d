/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <base/util/hmap.h>
#include <node/shard/engine.h>

#include <model/zone_rules.h>

#define ENGINE_PEER_BITS 9

/** What a shard knows of another node. */
struct engine_peer {
	struct rp_hmap_node by_node;
	uint32_t bundle;  /**< 0 = no link */
	uint32_t broken;  /**< the bundle of which no more frames are taken */
	bool unary;	  /**< the gRPC path is found */
	bool unreachable; /**< the queues were told that no way is left */
	uint64_t ping_sent_ns,
		ping_answered_ns; /**< of the last PING answered, see rp_queue_peer_lost() */
};

/** News of a bundle that found a ring full. */
#define ENGINE_OUTBOX 1024
struct engine_outbox {
	uint8_t to;
	struct rp_ring_msg m;
};

/** Acknowledges that came together, until the last of them is answered. */
struct engine_ack_batch {
	uint64_t token;
	uint32_t open; /**< not answered; 0 = the slot is free */
	uint32_t deleted;
	enum rp_qstatus status; /**< of one that failed; OK */
};

/** Frames of other shards that wait for the queue of this one; a power of 2. */
#define ENGINE_FORWARD_MAX 1024

/** A port, as this shard sees it: what a stack's callbacks need, and what waits. */
struct engine_port {
	struct rp_engine *engine;
	uint32_t port;
	unsigned queue_shard;
	/** To that shard: count is 0 where nothing waits. */
	struct rp_ring_msg out;
	/** From other shards, where the queue is ours; NULL: found are none. */
	struct rte_mbuf **forward;
	uint32_t forward_head, forward_tail;
};

struct rp_engine {
	uint32_t shard, shards, link_shard, link_shards, port_count;
	const struct rp_engine_ops *ops;
	void *ctx;
	struct rte_mempool *pool; /**< for texts to control */
	struct rp_tcp_stack *tcp[RP_ENGINE_PORTS_MAX];
	struct engine_port port[RP_ENGINE_PORTS_MAX];
	uint64_t stack_shards;
	/** Packets of one burst for each other shard; count is 0 between bursts. */
	struct rp_ring_msg packets_in[RP_SHARDS_MAX];
	struct rp_transport *ktcp;
	struct rp_links *links; /**< NULL: the node has none */
	struct rp_deliver *deliver;
	struct rp_queues *queues;
	const struct engine_rules *rules; /**< control's; NULL: every key may go everywhere */
	struct rp_hmap peers;
	struct rp_hmap_node *peer_chains[1u << ENGINE_PEER_BITS];
	struct engine_peer peer_slots[RP_PEERS_MAX];
	struct rp_place *peer_places; /**< RP_PEERS_MAX of them, by slot; NULL without stacks */
	uint32_t peer_count;
	bool out_blocked;		    /**< a frame for the link shard found no space */
	enum rp_ring_stop_phase stop_phase; /**< asked for and not answered yet; 0 = none */
	struct rp_engine_counters counters;
	struct engine_ack_batch acks[RP_RING_ACK_BATCHES_PENDING_MAX];
	/* News of bundles that found a ring full, oldest first. */
	struct engine_outbox outbox[ENGINE_OUTBOX];
	uint32_t outbox_head, outbox_tail, outbox_pending[RP_SHARDS_MAX];
	uint64_t now_ns; /**< of the call that is running, for callbacks without one */
};

/* ---- outbox.c ---- */

void engine_send_control(struct rp_engine *e, const struct rp_ring_msg *m);

int engine_send_shard(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m);

void engine_send_shard_reliably(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m);

void engine_outbox_flush(struct rp_engine *e);

/* ---- peers.c ---- */

struct engine_peer *engine_peer_get(struct rp_engine *e, uint64_t node);

void engine_peer_set_bundle(struct rp_engine *e, uint64_t node, uint32_t bundle, uint64_t now_ns);

void engine_peer_set_fallback(struct rp_engine *e, uint64_t node, bool available, uint64_t now_ns);

/* ---- ports.c ---- */

int engine_ports_create(struct rp_engine *e, const struct rp_engine_config *c, uint64_t now_ns);

void engine_ports_destroy(struct rp_engine *e);

void engine_ports_message(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns);

bool engine_ports_send(struct rp_engine *e);

bool engine_ports_waiting(const struct rp_engine *e);

/* ---- links.c ---- */

extern const struct rp_links_ops engine_links_ops;

void engine_on_link(
	struct rp_engine *e, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);

int engine_frame_out(
	void *ctx, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame);

uint8_t *engine_frame_append(
	void *ctx, uint64_t node, uint32_t bundle, uint32_t hash, uint32_t bytes);

void engine_on_frame_out(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns);

void engine_on_frame_in(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns);

void engine_violation(void *ctx, uint64_t node, enum rp_deliver_violation why);

/* ---- ack_batch.c ---- */

void engine_on_ack_batch(
	struct rp_engine *e, const struct rp_ring_msg *m, struct rp_span name, uint64_t now_ns);

bool engine_ack_batch_complete(
	struct rp_engine *e, uint64_t token, const struct rp_queue_answer *a);

/* ---- stream_ops.c ---- */

extern const struct rp_deliver_ops engine_stream_ops;

/* ---- queue_ops.c ---- */

extern const struct rp_queue_ops engine_queue_ops;

bool engine_is_zone_isolated(void *ctx, struct rp_span name, uint64_t node);

/* ---- view.c ---- */

void engine_view_fill(struct rp_engine *e, struct rp_engine_view *v, uint64_t now_ns);
