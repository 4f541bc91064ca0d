/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A simulated cluster of queue engines, driven by one seed and a virtual clock.
 *
 * The cluster stands in for everything around the engine: the streams between nodes, failure
 * detection, the replication of ownership records, and the rings between a node's shards. Tests
 * supply the clients through struct cluster_hooks.
 */

#include <base/util/list.h>
#include <base/util/rand.h>
#include <check/queue/pace.h>
#include <queue/fields.h>
#include <queue/queue.h>

#include "message_command.h"

#define CLUSTER_NODES_MAX 5
#define CLUSTER_SHARDS 2
#define CLUSTER_RECORDS_MAX 1024
#define MS RP_NS_PER_MS
#define SEC RP_NS_PER_S
#define DEAD_AFTER_NS (3 * SEC)
#define RESUME_NS (5 * SEC)

struct cluster;

/** Receives the result of a command that a test has submitted. */
typedef void cluster_done(void *ctx, const struct rp_queue_result *result);

/** The callbacks for the clients' subscriptions. These callbacks may call the cluster. */
struct cluster_hooks {
	/** Receives a delivery, or a revocation if `deliveries` is 0. */
	void (*event)(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
		const struct rp_message *m);
	void (*ended)(uint64_t handle, enum rp_queue_end reason);
	/** Returns true if the client does not read, so that its events stay unwritten. */
	bool (*stalled)(uint64_t handle);
};

/** One end of the stream between two shards. */
struct reply_end {
	uint64_t generation;
	struct rp_list inbound; /**< The chunks on their way to this end. */
	uint8_t *out;
	size_t out_bytes, out_capacity;
	size_t in_flight_bytes;
	bool announce; /**< The other end has to learn the generation. */
};

struct shard {
	struct node *node;
	unsigned index;
	struct rp_queues *qs;
	struct reply_end ends[CLUSTER_NODES_MAX];
	struct rp_list unwritten; /**< The events that wait for their clients. */
	uint64_t due_ns; /**< The time by which cluster.extension wants the shard to run. */
};

/** Lets a test add a module to the engine of each shard. */
struct cluster_extension {
	void (*started)(struct shard *s);
	/** Follows each run of the shard, and returns the next value of `due_ns`. */
	uint64_t (*polled)(struct shard *s);
	void (*crashing)(struct shard *s);
	/**
	 * Does the work outside the shards in each loop iteration, and returns when more is due.
	 */
	uint64_t (*run)(void);
	/** Checks the invariants of the extension; see check_layer_fn. */
	void (*check)(struct check *c);
};

struct ownership_record {
	char name[32];
	uint64_t node, stamp;
	uint32_t epoch;
	bool pinned, deleted;
};

struct node {
	struct cluster *cluster;
	unsigned index;
	uint64_t id; /**< Equals `index` modulo CLUSTER_NODES_MAX, or is 0 for a vacant place. */
	bool up, frozen;
	unsigned zone; /**< No queue and no record crosses from one zone to another. */
	uint64_t incarnation;
	struct rp_queue_budget budget;
	struct rp_queue_user_table users;
	struct rp_catalog *catalog; /**< Has the policies while the node is up. */
	struct shard shards[CLUSTER_SHARDS];
	struct ownership_record records[CLUSTER_RECORDS_MAX];
	uint64_t heard_ns[CLUSTER_NODES_MAX], known_incarnation[CLUSTER_NODES_MAX];
	bool reachable[CLUSTER_NODES_MAX];
	struct rp_list requests; /**< The commands that wait for their results. */
	struct rp_list deferred; /**< The work that waits because the node is frozen. */
};

struct cluster {
	uint64_t now_ns;
	struct rp_rand rand;
	unsigned node_count;
	struct node nodes[CLUSTER_NODES_MAX];
	bool cut[CLUSTER_NODES_MAX][CLUSTER_NODES_MAX];
	uint64_t latency_ns;	 /**< The longest delay of a chunk. */
	unsigned refuse_percent; /**< How often the owner answers -EAGAIN. */
	uint64_t memory_bytes;	 /**< The message budget of a node that starts. */
	uint32_t work_max;  /**< The work budget of a node that starts, or 0 for the default. */
	bool shares_frames; /**< A large frame arrives in a buffer, as from a real stream. */
	const struct rp_queue_policy *policies;
	uint32_t policy_count;
	const char *quota_prefix; /**< The prefix of a quota on each node that starts, or NULL. */
	uint64_t quota_bytes;	  /**< The `memory_bytes` of that quota. */
	const char *user;	  /**< The user of the next subscriptions, or NULL. */
	bool is_unawaited;	  /**< See rp_queue_request. Applies to the next commands. */
	const char *local_queue;  /**< A queue that the zone policy keeps on each node, or NULL. */
	unsigned edge_nodes;	  /**< A bit for each node that is an edge node. */
	unsigned zone_crossings;  /**< The frames with messages that were sent to another zone. */
	unsigned urgent_chunks;	  /**< The deliveries that have asked for a quick report. */
	struct cluster_hooks hooks;
	const struct cluster_extension *extension; /**< May be NULL. */
	struct check_pace check_pace;
	bool skips_checks; /**< A test that counts instructions turns the invariant checker off. */
	struct rp_list timers;
	uint64_t last_stamp;
	/** This function sees every frame, and may change the frame. May be NULL. */
	void (*tamper)(uint8_t *bytes, size_t length);
};

/** Returns the span of a string. */
static inline struct rp_span text(const char *s)
{
	return (struct rp_span){(const uint8_t *)s, strlen(s)};
}

/** Returns the id with which node `index` begins. */
static inline uint64_t node_id(unsigned index)
{
	return 100 + index;
}

/** Returns a random number below `n`. */
static inline uint64_t cluster_random(struct cluster *c, uint64_t n)
{
	return rp_rand_below(&c->rand, n);
}

/** Prepares a cluster whose nodes are all down. The caller may then change the settings. */
void cluster_init(struct cluster *c, uint64_t seed, unsigned node_count);

/** Crashes all nodes, and frees the cluster's timers without running them. */
void cluster_fini(struct cluster *c);

/** Starts a node that is down. */
void cluster_start(struct cluster *c, unsigned node);

/** Crashes a node. Open commands fail with RP_Q_UNREACHABLE, and subscriptions vanish. */
void cluster_crash(struct cluster *c, unsigned node);

/** Moves a node to a zone, and tells all nodes. */
void cluster_set_zone(struct cluster *c, unsigned node, unsigned zone);

/** Sets the mode of all shards of a node. */
void cluster_set_mode(struct cluster *c, unsigned node, enum rp_queues_mode mode);

/** Loses the frames that are on their way between two nodes, and resets their streams. */
void cluster_reset(struct cluster *c, unsigned a, unsigned b);

/** Runs the cluster for `for_ns` of virtual time. */
void cluster_run(struct cluster *c, uint64_t for_ns);

/** Calls fn(ctx) after `delay_ns`. */
void cluster_after(struct cluster *c, uint64_t delay_ns, void (*fn)(void *ctx), void *ctx);

/** Returns the engine that has a queue on a node, which must be up. */
struct rp_queues *cluster_engine(struct cluster *c, unsigned node, const char *queue);

/** Submits a command whose body consists of two parts. `done` runs later and may be NULL. */
void cluster_submit(struct cluster *c, unsigned node, const char *queue, enum rp_queue_command type,
	struct rp_span fixed, struct rp_span rest, cluster_done *done, void *ctx);

/** Publishes one message. A job is accepted even if no worker has its capabilities. */
void cluster_publish(struct cluster *c, unsigned node, const char *queue,
	const struct rp_message *m, cluster_done *done, void *ctx);

/** Works as cluster_publish(), with further flags for struct rp_queue_publish. */
void cluster_publish_with(struct cluster *c, unsigned node, const char *queue,
	const struct rp_message *m, uint8_t flags, cluster_done *done, void *ctx);

/** Opens the reply stream of a job and then publishes the job, as a node's queue proxy does. */
void cluster_submit_job(struct cluster *c, unsigned node, const char *queue, const char *reply,
	uint64_t job_id, const char *key, uint64_t ttl_ns, cluster_done *done, void *ctx);

/** Acks `count` messages as the consumer whose uuid starts with `consumer`, low byte first. */
void cluster_ack(struct cluster *c, unsigned node, const char *queue, uint16_t consumer,
	uint64_t id, uint32_t count, cluster_done *done, void *ctx);

/** Purges or replays a queue. */
void cluster_clear(struct cluster *c, unsigned node, const char *queue,
	enum rp_queue_outcome outcome, cluster_done *done, void *ctx);

/** Opens a subscription for the consumer whose uuid starts with `consumer`, low byte first. */
void cluster_subscribe(struct cluster *c, unsigned node, const char *queue, uint16_t consumer,
	uint64_t handle, uint64_t start_revision, const char *settings);

/** Closes a subscription. Events that were not written yet are lost. */
void cluster_unsubscribe(struct cluster *c, unsigned node, const char *queue, uint64_t handle,
	enum rp_queue_close how);

/** Returns the sum of the totals of a node's shards, and checks that the counters add up. */
struct rp_queues_totals cluster_totals(struct cluster *c, unsigned node);

/** Replaces the policies of a running node with copies of `policies`, as a reload does. */
void cluster_set_policies(
	struct cluster *c, unsigned node, const struct rp_queue_policy *policies, uint32_t count);
