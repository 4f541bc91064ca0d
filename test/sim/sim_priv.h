/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state behind sim.h: sim.c has the clock, the network and what tests call; sim_node.c a node,
 * from its creation to its crash, and what its engines ask for.
 */

#include <base/util/list.h>
#include <net/ip/place.h>

#include "sim.h"

#define WALL_US 1800000000000000ull
#define RING_NS 2000
/* A call whose way there or back is cut fails after so long. */
#define CALL_TIMEOUT_NS RP_NS_PER_S

enum event_type {
	EVENT_WAKE_SHARD,
	EVENT_WAKE_CONTROL,
	EVENT_FRAME,
	EVENT_RING,
	EVENT_DIALED,
	EVENT_REQUEST,	/* at the called node */
	EVENT_RESPONSE, /* at the caller */
	EVENT_TIMER,
};

struct event {
	uint64_t at_ns;
	enum event_type type;
	unsigned node, shard, peer;
	struct rte_mbuf *frame;
	struct rp_ring_msg m;
	unsigned from;
	uint32_t incarnation; /* of the node that it is for: one that died since gets nothing */
	uint64_t token;
	int kind; /* rp_repl_kind, or -1: DeliverOne */
	bool failed;
	uint8_t *bytes;
	size_t length;
};

/* What the heap moves about of an event. */
struct heap_entry {
	uint64_t at_ns, serial;
	struct event *event;
};

struct sim_shard {
	struct rp_engine *engine;
	uint64_t wake_ns;
	uint64_t cycles;
};

/** A DeliverOne call that waits at the called node. */
struct fallback_call {
	struct rp_list node;
	uint64_t id, token;
	unsigned caller;
};

/* A request or a consumer of a scenario, as the context of the broker's callbacks. */
struct sim_client {
	struct rp_list link; /* in sim_node.requests or sim_node.consumers */
	struct sim_node *node;
	uint64_t handle;   /* the scenario's token or consumer handle */
	uint64_t consumer; /* the broker's id of a consumer */
};

struct sim_node {
	struct sim *sim;
	unsigned index;
	uint64_t id;
	bool down;
	uint32_t incarnation; /* how often it has started */
	int64_t skew_us;      /* of its wall clock */
	uint64_t slow_ns;     /* what each of its frames, calls and turns takes more */
	struct rp_broker *control;
	uint64_t control_wake_ns, control_cycles;
	struct sim_shard shards[SIM_SHARDS_MAX];
	struct rte_mempool *queue_pool, *frame_pool;
	struct rp_impair impair;
	struct rp_place place;
	/* Messages on the rings, per shard: to it, and from it. */
	uint32_t to_shard[SIM_SHARDS_MAX], to_control[SIM_SHARDS_MAX];
	rp_repl_peer_id peers[SIM_NODES_MAX];
	bool peer_open[SIM_NODES_MAX];
	bool isolated[SIM_NODES_MAX]; /* queues' keys do not leave for it */
	struct rp_broker_limits limits;
	struct rp_list requests, consumers; /* struct sim_client */
	struct rp_list fallback_calls;
	uint64_t fallback_call_id_last;
};

struct shard_ctx {
	struct sim_node *node;
	unsigned shard;
};

struct sim {
	struct sim_options options;
	struct sim_hooks hooks;
	uint64_t now_ns, serial;
	struct rp_rand rand;
	struct heap_entry *heap;
	size_t count, size;
	struct sim_node nodes[SIM_NODES_MAX];
	struct shard_ctx shard_ctx[SIM_NODES_MAX][SIM_SHARDS_MAX];
	bool calls_cut;
	/* One way each, from the first to the second. */
	bool frames_cut[SIM_NODES_MAX][SIM_NODES_MAX], calls_cut_from[SIM_NODES_MAX][SIM_NODES_MAX];
	char fault[256];
	/** The number of events so far, and a hash of their times, types, places and sizes. */
	uint64_t event_count, event_digest;
};

/* sim.c */

struct rp_repl_now sim_now_of(const struct sim_node *n);
void sim_schedule(struct sim *s, struct event e);
struct event sim_next_event(struct sim *s);
void sim_wake_shard(struct sim_node *n, unsigned shard, uint64_t at_ns);
void sim_wake_control(struct sim_node *n, uint64_t at_ns);

/* sim_node.c */
unsigned sim_link_shard(const struct sim_options *o);
void sim_node_new(struct sim *s, unsigned index);
/** Dials the other one from now on. */
void sim_peer_add(struct sim_node *n, unsigned other);
/** Adds the peers and begins. */
void sim_node_start(struct sim_node *n);
void sim_apply_zone_rules(struct sim_node *n);
void sim_node_free(struct sim_node *n);
void sim_response(struct sim_node *n, unsigned caller, int kind, struct rp_span bytes,
	uint64_t token, bool failed);

/* Adds a client to one of a node's lists. sim_node_free() frees the clients that remain. */
struct sim_client *sim_client_new(struct sim_node *n, struct rp_list *list, uint64_t handle);
/* Removes a client from its list and frees it. */
void sim_client_free(struct sim_client *client);
/* Passes the result of a request to the scenario, and frees the struct sim_client `ctx`. */
void sim_request_done(void *ctx, const struct rp_result *result);
/* Passes a consumer's events to the scenario. The context is a struct sim_client. */
extern const struct rp_consumer_ops sim_consumer_ops;
