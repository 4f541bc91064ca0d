/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A simulated cluster for the replication tests. Each node has a real store and replication state.
 * The clock is virtual, and the network can lose, duplicate, delay and block messages. A seed
 * determines the whole run. Nodes are identified by their index, from 0.
 */

#include <base/util/rand.h>
#include <cluster/broadcast/broadcast.h>

#define CLUSTER_NODES_MAX 8
#define CLUSTER_WALL_US 1790000000000000ull

struct cluster;

struct cluster_node {
	struct cluster *c;
	unsigned index;
	uint64_t id;
	bool up;
	unsigned incarnation;
	int64_t skew_us;
	struct rp_kv *kv;
	struct rp_repl *repl;
	unsigned connection[CLUSTER_NODES_MAX]; /**< id of the connection to each peer, or 0 */
	/** The results of the callbacks. */
	enum rp_repl_state seen[CLUSTER_NODES_MAX];
	unsigned ready_calls;
	bool ready_alone;
	unsigned hangups, writes_waiting, writes_done, writes_confirmed;
	uint64_t done_ns; /**< time of the latest write_done() */
};

struct cluster_event;

struct cluster {
	unsigned count;
	uint64_t now_ns;
	struct rp_rand rand;
	struct rp_repl_config config; /**< template for each node */
	double loss, duplicate;
	uint64_t delay_ns_max;
	bool cut[CLUSTER_NODES_MAX][CLUSTER_NODES_MAX]; /**< [from][to] */
	bool hung[CLUSTER_NODES_MAX];			/**< the node ignores calls */
	/** dials to the node fail although the node is up */
	bool busy[CLUSTER_NODES_MAX];
	bool dials_time_out[CLUSTER_NODES_MAX]; /**< the node's own dials time out */
	bool (*eligible)(void *ctx, uint64_t node, struct rp_span key);
	struct cluster_node nodes[CLUSTER_NODES_MAX];
	struct cluster_event *events;
	size_t event_count, event_size;
	unsigned generations;
	struct rp_repl_stats total; /**< summed over all stopped nodes */
};

/** Initializes a cluster of `count` stopped nodes, with the ids 101, 102 and so on. */
void cluster_init(struct cluster *c, unsigned count, uint64_t seed);

/** Stops all nodes, adds their counters to `total`, and frees the pending events. */
void cluster_free(struct cluster *c);

/**
 * Starts a node with an empty store. Every node, including the node itself, is a configured peer.
 */
void cluster_up(struct cluster *c, unsigned node);

/** Crashes a node. The node loses its store, and its peers lose their connections. */
void cluster_down(struct cluster *c, unsigned node);

/** Advances the virtual clock by `for_ms`, and processes all events and timers that are due. */
void cluster_run(struct cluster *c, uint64_t for_ms);

/** Blocks or unblocks the traffic between two nodes, in both directions. */
void cluster_cut(struct cluster *c, unsigned a, unsigned b, bool cut);

/** Returns a node's current time. The wall clock includes the node's skew. */
struct rp_repl_now cluster_now(const struct cluster *c, unsigned node);

/** Proposes a put on a node, and returns the outcome of rp_repl_propose(). */
enum rp_repl_outcome cluster_put(
	struct cluster *c, unsigned node, const char *key, const char *value);

/** Proposes a delete on a node, and returns the outcome of rp_repl_propose(). */
enum rp_repl_outcome cluster_delete(struct cluster *c, unsigned node, const char *key);

/** Proposes to grant, revoke or adopt a lease on a node. */
enum rp_repl_outcome cluster_lease(
	struct cluster *c, unsigned node, enum rp_kv_system_type type, int64_t lease);

/** Proposes a put of the value "leased" that attaches the key to a lease. */
enum rp_repl_outcome cluster_put_leased(
	struct cluster *c, unsigned node, const char *key, int64_t lease);

/** Returns a key's value on a node in a static buffer, or NULL if the key does not exist. */
const char *cluster_get(struct cluster *c, unsigned node, const char *key);

/** Returns a span that borrows a string, without the NUL. */
struct rp_span cluster_span(const char *text);

/** Returns true if two nodes have the same records. Otherwise prints the first difference. */
bool cluster_equal(struct cluster *c, unsigned a, unsigned b);

/** Returns true if every node sees all nodes as online. */
bool cluster_all_online(struct cluster *c);
