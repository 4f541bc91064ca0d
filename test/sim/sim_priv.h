/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The internal state of the simulator.
 *
 * events.c has the clock and the event queue. node.c builds a node and implements the callbacks of
 * its queue proxy and datapaths, mostly by scheduling events. sim.c executes the events and
 * implements the functions of sim.h, except for those of the clients. client.c has the clients that
 * call a shard's service. The other clients (inbox.c) have sessions (session.c) with the NATS
 * listeners (listener.c).
 */

#include <base/util/list.h>
#include <net/ip/place.h>

#include "sim.h"

/** The wall-clock time at simulated time 0. */
#define WALL_US 1800000000000000ull
/** The latency of a ring between two threads. */
#define RING_NS 2000
/* A gRPC call over a cut path fails after this time. */
#define CALL_TIMEOUT_NS RP_NS_PER_S
/**
 * The header that carries a job's key, because an inbox chooses the message key. A job without
 * headers has the key in the first line of its payload.
 */
#define SIM_KEY_HEADER "key"
/** The largest header block of a job. */
#define SIM_HEADERS_BYTES 256

enum event_type {
	EVENT_WAKE_SHARD,
	EVENT_WAKE_CONTROL,
	EVENT_FRAME,
	EVENT_RING,
	EVENT_DIALED,
	EVENT_REQUEST,	/* A gRPC request arrives at the called node. */
	EVENT_RESPONSE, /* A gRPC response or failure arrives at the caller. */
	EVENT_STOP,	/* The stop phase in `token` has finished or timed out. */
	EVENT_WAKE_CLIENTS,
	EVENT_TIMER,
};

/**
 * Something that happens to node `node` at time `at_ns`. The type determines which other fields are
 * used.
 */
struct event {
	uint64_t at_ns;
	enum event_type type;
	unsigned node, shard, peer, port;
	struct rte_mbuf *frame;
	struct rp_ring_msg m;
	unsigned from;
	/* The target node's incarnation. The event is dropped if that incarnation has crashed. */
	uint32_t incarnation;
	uint64_t token;
	int kind; /* The gRPC method: an enum rp_repl_kind, or -1 for DeliverOne. */
	bool failed;
	uint8_t *bytes;
	size_t length;
	void (*fn)(void *ctx); /* The function of sim_after(), or NULL. */
	void *ctx;
	struct event *next_spare;
};

/* An entry of the event heap. `serial` keeps simultaneous events in the order of scheduling. */
struct heap_entry {
	uint64_t at_ns, serial;
	struct event *event;
};

/* A binary min-heap of events. */
struct heap {
	struct heap_entry *entries;
	size_t count, size;
};

/**
 * A shard's datapath, the time of its next iteration, and the cycles that the datapath has used.
 */
struct sim_shard {
	struct rp_datapath *datapath;
	struct sim_listener *listener; /* NULL until the first NATS connection. */
	uint64_t wake_ns;
	uint64_t cycles;
};

/** A DeliverOne call that awaits its response at the called node. */
struct fallback_call {
	struct rp_list node;
	uint64_t id, token;
	unsigned caller;
};

/** The connections of the clients to one node. client.c defines the items of the lists. */
struct sim_clients {
	struct rp_service *services[SIM_SHARDS_MAX];
	struct rp_list unsent, open, answered; /* The requests, in the order of their states. */
	struct rp_list consumers;
	uint64_t wake_ns;
};

/** A simulated node. The pools and the injected faults survive a crash. */
struct sim_node {
	struct sim *sim;
	unsigned index;
	uint64_t id;
	struct sim_options options; /* The cluster's options, with this node's number of shards. */
	bool down;
	uint64_t frozen_until_ns;
	enum rp_ring_stop_phase stop_phase;
	unsigned shards_stopped;
	struct rp_queue_budget budget;
	struct rp_queue_user_table users;
	uint32_t incarnation; /* The number of crashes so far. */
	int64_t skew_us;      /* The error of the wall clock. */
	uint64_t slow_ns;     /* Extra delay of every frame, call and iteration. */
	uint64_t bytes_per_s; /* See sim_set_rate(). */
	uint64_t frames_sent_ns, calls_sent_ns; /* The limited paths are busy until these times. */
	struct rp_queue_proxy *control;
	struct rp_catalog catalog;
	struct rp_catalog_feed feed;
	uint64_t control_wake_ns;
	struct sim_shard shards[SIM_SHARDS_MAX];
	struct rte_mempool *queue_pool, *frame_pool;
	/* The pools outlive a crash, because packets on the network may still refer to buffers. */
	struct rp_buffer_pool *buffers[SIM_SHARDS_MAX];
	uint8_t *regions[SIM_SHARDS_MAX];
	struct rp_impair impair;
	double loss_sent[SIM_PORTS_MAX], loss_received[SIM_PORTS_MAX]; /* See sim_port_loss(). */
	double damage[SIM_PORTS_MAX];				       /* See sim_port_damage(). */
	struct rp_place place;
	/* The number of messages in the rings from and to the control thread, for each shard. */
	uint32_t to_shard[SIM_SHARDS_MAX], to_control[SIM_SHARDS_MAX];
	uint32_t between_shards[SIM_SHARDS_MAX][SIM_SHARDS_MAX]; /* By sender and receiver. */
	rp_repl_peer_id peers[SIM_NODES_MAX];
	bool peer_open[SIM_NODES_MAX];
	bool isolated[SIM_NODES_MAX]; /* The nodes that the zone rules exclude. */
	struct rp_queue_proxy_limits limits;
	struct sim_clients clients;
	struct rp_nats_node *nats; /* What the listeners share, or NULL without any. */
	bool dismisses_clients;	   /* See sim_dismiss_clients(). */
	struct rp_list fallback_calls;
	uint64_t fallback_call_id_last;
};

/** The context of a datapath's callbacks. */
struct shard_ctx {
	struct sim_node *node;
	unsigned shard;
};

struct sim {
	uint64_t shard_messages; /**< The ring messages between the shards of all nodes. */
	struct sim_options options;
	struct sim_hooks hooks;
	uint64_t now_ns, serial;
	struct rp_rand rand;
	struct heap near, far; /* The events that were scheduled for soon, and all others. */
	struct event *spare;   /* A list of executed events, whose memory is reused. */
	struct sim_node nodes[SIM_NODES_MAX];
	struct shard_ctx shard_ctx[SIM_NODES_MAX][SIM_SHARDS_MAX];
	/* The paths that are cut, indexed by source and destination. */
	bool frames_cut[SIM_NODES_MAX][SIM_NODES_MAX], calls_cut_from[SIM_NODES_MAX][SIM_NODES_MAX];
	struct rp_list connections; /* Those of the sessions with all nodes. */
	char fault[256];
	struct check_pace check_pace;
	bool has_violated_invariant;
	/** The number of events so far, and a hash of their times, types, places and sizes. */
	uint64_t event_count, event_digest;
};

/* Returns the node's monotonic time and its wall-clock time, including skew. */

struct rp_repl_now sim_now_of(const struct sim_node *n);

/** Adds an event to the queue. The event takes over its frame, message and bytes. */
void sim_schedule(struct sim *s, struct event e);

/** Removes and returns the earliest event. Returns NULL if no event is due by `until_ns`. */
struct event *sim_next_event(struct sim *s, uint64_t until_ns);

/** Takes back an event from sim_next_event(), whose frame, message and bytes have been released. */
void sim_event_done(struct sim *s, struct event *e);

/** Frees the queue with all remaining events. */
void sim_events_free(struct sim *s);

/** Schedules an iteration of a shard, unless an iteration is already due by `at_ns`. */
void sim_wake_shard(struct sim_node *n, unsigned shard, uint64_t at_ns);

/** Schedules a run of the node's queue proxy, unless a run is already due by `at_ns`. */
void sim_wake_control(struct sim_node *n, uint64_t at_ns);

/* Returns the index of the shard that leads a node's bundles. */
unsigned sim_link_shard(const struct sim_options *o);

/** Creates the queue proxy and the datapaths of a node, for the first start or after a crash. */
void sim_node_new(struct sim *s, unsigned index);

/** Adds another node as a configured peer, which the queue proxy then dials. */
void sim_peer_add(struct sim_node *n, unsigned other);

/** Adds all other nodes as peers and starts the queue proxy. */
void sim_node_start(struct sim_node *n);

/** Passes the queue proxy the zone rules that correspond to n->isolated. */
void sim_apply_zone_rules(struct sim_node *n);

/**
 * Destroys the node's queue proxy and datapaths, and fails the gRPC calls that wait at the node.
 */
void sim_node_free(struct sim_node *n);

/** Schedules the response to a gRPC call that node `caller` made to `n`. The bytes are copied. */
void sim_call_respond(struct sim_node *n, unsigned caller, int kind, struct rp_span bytes,
	uint64_t token, bool failed);

/** Adds bytes to a path of a node, which is busy until `*sent_ns`, and returns their delay. */
uint64_t sim_serialize(const struct sim_node *n, uint64_t *sent_ns, size_t bytes);

/** Returns the index of the node that has or had an id. */
static inline unsigned sim_index_of(uint64_t id)
{
	return (unsigned)(id % 10);
}

/** Adds the cycles since `begin`, which is a result of sim_cycles_now(), to a total. */
void sim_add_cycles(uint64_t *cycles, uint64_t begin);

/** Returns the cycle counter, or 0 if the scenario does not count cycles. */
uint64_t sim_cycles_now(const struct sim_node *n);

/** Fills `out` from the simulator's random generator. */
void sim_random_bytes(struct sim *s, void *out, size_t length);

/** Returns the shard to which the clients of a queue connect. */
unsigned sim_client_shard(const struct sim_node *n, const char *queue);

/** Frees the connections of all sessions, after the nodes have exited. */
void sim_sessions_free(struct sim *s);

/** Connects the client protocol to the new datapaths of a node. */
void sim_clients_start(struct sim_node *n);

/** Passes the clients' requests to the shards, and the results and events to the scenario. */
void sim_clients_run(struct sim_node *n);

/** Evicts the consumers of a node that begins to stop. */
void sim_clients_evict(struct sim_node *n);

/** Frees the requests and consumers of a node that exits, and tells the scenario if `notify`. */
void sim_clients_drop(struct sim_node *n, bool notify);
