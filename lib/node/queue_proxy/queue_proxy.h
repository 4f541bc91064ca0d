/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The queue proxy: the control thread's side of queues and jobs.
 *
 * The proxy connects the control thread to the shards, and:
 *
 * - owns the control thread's service (queue/service.h), and carries its requests to the shard of
 *   each queue;
 * - turns discarded messages into dead letters;
 * - hosts the broadcast store and its replication, because that store has the queue records, the
 *   consumer records and the peers, and keeps the shards' view of those up to date;
 * - relays configuration changes and administrative commands to the shards.
 *
 * The queue proxy is sans-I/O. The code reads no clock, socket or ring. The caller passes the time
 * as `now` and performs the I/O in the callbacks of struct rp_queue_proxy_ops. lib/node/control is
 * that caller in the daemon, and test/sim in the simulator. The caller creates the queue proxy,
 * adds the peers and calls rp_queue_proxy_start(). After that, the caller runs rp_queue_proxy_run()
 * after every batch of inputs.
 *
 * Call every function on the control thread. See docs/internals/life-of-a-message.md.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/hash.h>
#include <base/util/transport.h>
#include <base/util/units.h>
#include <cluster/broadcast/broadcast.h>
#include <cluster/membership/node_record.h>
#include <dataplane/ring/message.h>
#include <kv/mvcc/kv.h>
#include <model/key.h>
#include <model/record.h>
#include <node/queue_proxy/counters.h>
#include <queue/queue.h>

struct rp_queue_proxy;
struct rp_channel;
struct rp_policy;
struct rp_route_key;
struct rp_service;
struct rte_mempool;

/** The prefix of the keys that only nodes may write, and that of the node records among them. */
#define RP_QUEUE_PROXY_PREFIX RP_KV_NODES_PREFIX
#define RP_QUEUE_PROXY_NODE_PREFIX RP_QUEUE_PROXY_PREFIX "node/"

/** The I/O and the policy decisions that the queue proxy needs from the caller. */
struct rp_queue_proxy_ops {
	/* The rings to the shards. */

	/** Returns how many messages of this type post() would accept for the shard now. */
	uint32_t (*tokens)(void *ctx, unsigned shard, enum rp_ring_msg_type type);
	/**
	 * Sends a message. Returns 0 and takes the message's data, or -EAGAIN if the ring is full.
	 */
	int (*post)(void *ctx, unsigned shard, const struct rp_ring_msg *m);
	/** Reports that a shard has finished a phase of rp_queue_proxy_stop(). */
	void (*stopped)(void *ctx, unsigned shard, uint32_t phase);
	/** Takes ownership of a block of captured packets; see rp_queue_proxy_tap(). */
	void (*tapped)(void *ctx, unsigned shard, struct rte_mbuf *block);

	/* The gRPC channels to the peers. A callback must not report a result before returning. */

	/** Sends a replication call. The result goes to rp_queue_proxy_peer_result(). */
	int (*peer_call)(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind,
		struct rp_span bytes, uint64_t token);
	/** Serves `progress_ns` of struct rp_repl_ops. May be NULL if calls arrive at once. */
	uint64_t (*peer_progress_ns)(void *ctx, rp_repl_peer_id peer);
	/**
	 * Connects to a peer. rp_queue_proxy_peer_connected() or
	 * rp_queue_proxy_peer_failed() follows.
	 */
	void (*dial)(void *ctx, rp_repl_peer_id peer, const char *address);
	/** Closes the channel to a peer. */
	void (*hangup)(void *ctx, rp_repl_peer_id peer);
	/**
	 * Sends a frame over the gRPC fallback. After 0, rp_queue_proxy_fallback_result() follows.
	 */
	int (*fallback_call)(void *ctx, uint64_t node, struct rp_span frame, uint64_t token);
	/**
	 * Completes rp_queue_proxy_fallback_receive(). `failed` means that the shard refused
	 * the frame.
	 */
	void (*fallback_respond)(void *ctx, uint64_t token, bool failed);

	/* Policy. Each of these callbacks may be NULL. */

	/** Returns false if the prefix policy forbids writing the key. NULL allows every key. */
	bool (*writable)(void *ctx, struct rp_span key);
	/** Returns true if the key may be replicated to the node. NULL allows every key. */
	bool (*eligible)(void *ctx, uint64_t node, struct rp_span key);
	/** Returns true if the node is known to be in this node's zone. NULL means false. */
	bool (*same_zone)(void *ctx, uint64_t node);
	/** Returns the reply_to of a queue's definition, for the queue's record. May be NULL. */
	struct rp_span (*reply_to)(void *ctx, struct rp_span name);
	/**
	 * Returns the quota of a queue, or NULL; see rp_queue_proxy_charge_records(). May be NULL.
	 */
	const struct rp_quota *(*quota)(void *ctx, struct rp_span name);

	/* Events. */

	/** Reports the end of a write for which rp_repl_propose() has returned RP_REPL_WAITING. */
	void (*write_done)(void *ctx, uint64_t token);
	/** Reports the end of the first sync. `alone` is true if no peer was reachable. */
	void (*ready)(void *ctx, bool alone);
	/** Reports a change of a node's membership state. May be NULL. */
	void (*node_state)(void *ctx, uint64_t node, enum rp_node_state state);
};

/** Parameters of rp_queue_proxy_create(). */
struct rp_queue_proxy_config {
	struct rp_node_record self; /**< The record in which this node announces itself. */
	uint8_t cluster_uuid[RP_UUID_BYTES];
	bool transport_tcp, transport_ktcp; /**< Links may use the userspace or the kernel stack. */
	uint32_t shards;
	struct rte_mempool *pool; /**< Supplies the mbufs of messages to the shards. */
	/** The queue proxy sets the node, the history options and the hash key. */
	struct rp_kv_config kv;
	struct rp_repl_config repl;  /**< The queue proxy sets the node, the cluster and the ops. */
	uint64_t auto_compaction_ns; /**< How much key history to keep; 0 keeps all. */
	/** The thread's time, for the service. NULL uses the latest `now` argument. */
	const uint64_t *now_ns;
	uint32_t message_bytes;	     /**< limits.message_bytes; 0 means 1572864. */
	struct rp_hash_key hash_key; /**< A random key for the tables that clients fill. */
};

/* ---- Life cycle (queue_proxy.c) ---- */

/**
 * Creates a queue proxy with an empty key-value store.
 *
 * @param config Copied. The pool must outlive the queue proxy.
 * @param ops Must outlive the queue proxy.
 * @param ctx Passed to the callbacks in `ops`.
 * @return The queue proxy, or NULL with errno EINVAL if the node id or the shard count is invalid,
 *   or with the errno of the store or the replication. Aborts if the queue proxy cannot
 *   be allocated.
 */
struct rp_queue_proxy *rp_queue_proxy_create(const struct rp_queue_proxy_config *config,
	const struct rp_queue_proxy_ops *ops, void *ctx);

/** Frees the queue proxy and all mbufs. Pending requests are not completed. `proxy` may be NULL. */
void rp_queue_proxy_destroy(struct rp_queue_proxy *proxy);

/** Writes the node's own record and starts to dial the peers. ops->ready() follows. */
void rp_queue_proxy_start(struct rp_queue_proxy *proxy, struct rp_repl_now now);

/**
 * Runs the timers, and the work that earlier calls have deferred: completing writes, publishing
 * records and retrying messages that did not fit into a ring.
 *
 * @return The monotonic time in nanoseconds at which to call again, or RP_NEVER.
 */
uint64_t rp_queue_proxy_run(struct rp_queue_proxy *proxy, struct rp_repl_now now);

/** Handles a message from a shard. The queue proxy takes ownership of the message's data. */
void rp_queue_proxy_on_message(struct rp_queue_proxy *proxy, unsigned shard,
	const struct rp_ring_msg *m, struct rp_repl_now now);

/** Sets the control thread's handler for a type of RP_RING_COMPONENT_MSG_TYPES. */
void rp_queue_proxy_set_handler(
	struct rp_queue_proxy *proxy, enum rp_ring_msg_type type, rp_ring_handler_fn fn, void *ctx);

/**
 * Sends a component's message to a shard. While the ring is full, the message waits in the outbox,
 * and rp_queue_proxy_run() retries. The function always takes the message's data.
 */
void rp_queue_proxy_send(struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m);

/**
 * Empties the outbox after the shards have stopped: sends the components' messages as far as the
 * rings have space, and frees the other messages.
 *
 * @return True if the outbox had messages. The caller then reads the rings and repeats the call.
 */
bool rp_queue_proxy_settle_outbox(struct rp_queue_proxy *proxy);

/** Returns the broadcast store for reading and watching. Writes use rp_repl_propose(). */
struct rp_kv *rp_queue_proxy_kv(struct rp_queue_proxy *proxy);

/** Returns the replication state, for queries about the peers. The queue proxy keeps ownership. */
struct rp_repl *rp_queue_proxy_repl(struct rp_queue_proxy *proxy);

/** Returns the queue proxy's counters. The pointer is valid until the queue proxy is destroyed. */
const struct rp_queue_proxy_counters *rp_queue_proxy_counters(const struct rp_queue_proxy *proxy);

/* ---- Queues (channel.c) ---- */

/**
 * Returns the control thread's service, which the queue proxy owns. The queue proxy's caller runs
 * rp_service_flush() in every loop iteration. A subscription with default settings takes the
 * settings from its consumer's record.
 */
struct rp_service *rp_queue_proxy_service(struct rp_queue_proxy *proxy);

/* ---- Writes to the broadcast store (records.c) ---- */

/**
 * Sets the time of the changes that follow. Call this function before rp_repl_propose(), because
 * the queue proxy reacts to every change of a record.
 */
void rp_queue_proxy_set_time(struct rp_queue_proxy *proxy, struct rp_repl_now now);

/** A txn that writes one record. The txn points into the struct, which therefore must not move. */
struct rp_record_write {
	struct rp_kv_txn txn;
	struct rp_kv_op op;
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], value[RP_RECORD_BYTES_MAX];
};

/**
 * Turns a client's put or delete of a dispatcher record or a consumer record into a txn, which the
 * caller proposes at once. A put is merged with the stored record, because clients may change only
 * some fields (see model/record.h).
 *
 * @param value The fields to set. If `value.data` is NULL, the record is deleted.
 * @param lease A lease for a consumer record, or 0. The consumer leaves when the lease ends.
 * @param prev_kv True if the result should contain the previous record.
 * @param message Receives an error text, which is valid until the next call.
 * @return 0; -EPERM if the put changes a field that belongs to the node; -ENOSPC if the queue may
 *   have no further consumer record, or if its shard is far behind; -EINVAL if the put is
 *   malformed.
 */
int rp_queue_proxy_record_prepare(struct rp_queue_proxy *proxy, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, struct rp_record_write *out,
	const char **message);

/**
 * Sets those settings in a consumer's record that differ from their defaults, as a client's put
 * would. Nothing waits for the peers to confirm the write.
 *
 * @return As for rp_queue_proxy_record_prepare(), or -EAGAIN before the first sync.
 */
int rp_queue_proxy_record_settings(struct rp_queue_proxy *proxy, struct rp_span queue,
	const uint8_t uuid[RP_UUID_BYTES], const struct rp_consumer_settings *settings,
	struct rp_repl_now now);

/**
 * Charges the consumer records that a new quota covers. ops->quota() must already know the quota.
 */
void rp_queue_proxy_charge_records(struct rp_queue_proxy *proxy, const struct rp_quota *quota);

/**
 * Copies the reply_to of a queue's definition to the queue's record, unless that is the task of
 * another node because that node dispatches the queue. The function creates no record.
 */
void rp_queue_proxy_show_reply_to(struct rp_queue_proxy *proxy, struct rp_span name,
	struct rp_span reply_to, struct rp_repl_now now);

/**
 * Writes `reply` to the record of the queue `request`, and pins `reply` to this node. If another
 * node dispatches `reply`, that node transfers the queue.
 *
 * @return 0, or -EAGAIN before the first sync.
 */
int rp_queue_proxy_queue_link(struct rp_queue_proxy *proxy, struct rp_span request,
	struct rp_span reply, struct rp_repl_now now);

/**
 * Returns false if the zone policy keeps a record from the node that the record names. Such a
 * record dates from before the policy, and is no longer updated.
 */
bool rp_queue_proxy_record_is_current(
	struct rp_queue_proxy *proxy, struct rp_span key, uint64_t node);

/** Reads a node's record from the store into `out`. Returns false if there is no valid record. */
bool rp_queue_proxy_node_get(
	struct rp_queue_proxy *proxy, uint64_t node, struct rp_node_record *out);

/** Changes the name and the zone in this node's record. Both strings are copied. */
void rp_queue_proxy_set_names(
	struct rp_queue_proxy *proxy, const char *name, const char *zone, struct rp_repl_now now);

/** States whether a peer is an edge node; see rp_repl_peer_set_edge(). */
void rp_queue_proxy_peer_set_edge(struct rp_queue_proxy *proxy, rp_repl_peer_id peer, bool is_edge);

/** Sets the draining flag in this node's record, from which the peers display the state. */
void rp_queue_proxy_set_draining(
	struct rp_queue_proxy *proxy, bool draining, struct rp_repl_now now);

/** Sets the flag log_full in this node's record, which reaches the peers without Raft. */
void rp_queue_proxy_set_log_full(
	struct rp_queue_proxy *proxy, bool is_full, struct rp_repl_now now);

/** Sets the flag behind in this node's record, which reaches the peers without Raft. */
void rp_queue_proxy_set_behind(
	struct rp_queue_proxy *proxy, bool is_behind, struct rp_repl_now now);

/**
 * Sets the list of unreached nodes in this node's record, unless the list is unchanged.
 *
 * @param nodes The `count` ids are copied, as far as the record has space.
 */
void rp_queue_proxy_set_unreached(struct rp_queue_proxy *proxy, const uint64_t *nodes,
	uint32_t count, struct rp_repl_now now);

/**
 * Returns the table of broken paths (model/broken_path.h), which is valid until the caller returns
 * to the event loop. `count` receives the number of entries.
 */
const struct rp_broken_path *rp_queue_proxy_broken_paths(
	const struct rp_queue_proxy *proxy, uint32_t *count);

/** Calls `visit` with the id of each node that has a record. `visit` must not change the store. */
void rp_queue_proxy_each_node(
	struct rp_queue_proxy *proxy, void (*visit)(void *ctx, uint64_t node), void *ctx);

/** Returns true if a node's record says that the node is behind, or cannot store the Raft log. */
bool rp_queue_proxy_node_lags(struct rp_queue_proxy *proxy, uint64_t node);

/** Writes this node's record again, in case another node with the same id has replaced it. */
void rp_queue_proxy_restore_self(struct rp_queue_proxy *proxy, struct rp_repl_now now);

/**
 * Deletes the records of the nodes for which `is_member` returns false. The deletions reach the
 * peers, whose shards then stop dialing those nodes.
 *
 * @return true if a record was deleted.
 */
bool rp_queue_proxy_prune_nodes(struct rp_queue_proxy *proxy,
	bool (*is_member)(void *ctx, uint64_t node), void *ctx, struct rp_repl_now now);

/* ---- Peers (peers.c, fallback.c) ---- */

/**
 * Adds a peer for replication to dial.
 *
 * @param address The peer's URL, which is copied.
 * @return The peer's id, which is the existing id for a known address, or RP_REPL_NO_PEER if
 *   there are already RP_PEERS_MAX peers.
 */
rp_repl_peer_id rp_queue_proxy_peer_add(
	struct rp_queue_proxy *proxy, const char *address, struct rp_repl_now now);

/** Removes a peer from the cluster as this node sees it; see rp_repl_peer_remove(). */
void rp_queue_proxy_peer_remove(
	struct rp_queue_proxy *proxy, rp_repl_peer_id peer, struct rp_repl_now now);

/**
 * Reports that a dial has reached `node`. On success, the shards may use the gRPC fallback to that
 * node.
 *
 * @return 0, or the error of rp_repl_peer_connected().
 */
int rp_queue_proxy_peer_connected(struct rp_queue_proxy *proxy, rp_repl_peer_id peer, uint64_t node,
	const uint8_t cluster_uuid[RP_UUID_BYTES], struct rp_repl_now now);

/**
 * Reports the IP address at which a successful dial has reached `node`. The links use that address
 * if the node's record has a wildcard. The port is ignored.
 */
void rp_queue_proxy_peer_reached(struct rp_queue_proxy *proxy, rp_repl_peer_id peer, uint64_t node,
	struct rp_endpoint address);

/**
 * Reports that a dial or an established channel has failed, which also ends the gRPC fallback.
 *
 * @param absent See rp_repl_peer_failed().
 */
void rp_queue_proxy_peer_failed(
	struct rp_queue_proxy *proxy, rp_repl_peer_id peer, bool absent, struct rp_repl_now now);

/**
 * Reports whether the channel to a node loses so many packets that no link should give way to it.
 */
void rp_queue_proxy_set_fallback_lossy(struct rp_queue_proxy *proxy, uint64_t node, bool is_lossy);

/** Completes the ops->peer_call() with this token. `answer` is borrowed for the call. */
void rp_queue_proxy_peer_result(struct rp_queue_proxy *proxy, uint64_t token, bool failed,
	struct rp_span answer, struct rp_repl_now now);

/** Handles a replication call from the node `from`, exactly as rp_repl_on_request() does. */
int rp_queue_proxy_on_request(struct rp_queue_proxy *proxy, uint64_t from, enum rp_repl_kind kind,
	struct rp_span bytes, struct rp_span *answer, struct rp_repl_now now);

/** Completes the ops->fallback_call() with this token. An unknown token is ignored. */
void rp_queue_proxy_fallback_result(struct rp_queue_proxy *proxy, uint64_t token, bool failed);

/**
 * Passes a frame that `node` sent over the gRPC fallback to the shard of the frame's stream.
 *
 * @param frame Copied.
 * @param token Passed to ops->fallback_respond().
 * @return 0; -EINVAL if the frame is malformed; -EAGAIN if too many frames are waiting.
 */
int rp_queue_proxy_fallback_receive(
	struct rp_queue_proxy *proxy, uint64_t node, struct rp_span frame, uint64_t token);

/* ---- Configuration and commands for the shards (commands.c, zone_rules.c) ---- */

/*
 * Unless a function says otherwise, the message waits in the queue proxy while a ring is full. Each
 * shard receives the messages in the order of the calls.
 */

/** The options that a reload or a drain can change. */
struct rp_queue_proxy_limits {
	uint32_t message_bytes, queue_depth;
	uint64_t queue_bytes;
	uint64_t replay_bytes; /**< The size of the resendable outputs, on all shards together. */
	uint64_t resume_ns;    /**< How long a disconnected consumer keeps its messages. */
	uint64_t idle_ns;      /**< How long an unused queue continues to exist. */
	uint64_t spin_ns;      /**< How long an idle shard polls before it sleeps. */
	bool grpc_fallback;    /**< Frames may use the gRPC fallback. */
	bool draining;	       /**< See RP_QUEUES_DRAINING. */
	uint64_t auto_compaction_ns; /**< How much key history to keep; 0 keeps all. */
};

/** Applies every field of `limits` to the queue proxy and to all shards. */
void rp_queue_proxy_set_limits(
	struct rp_queue_proxy *proxy, const struct rp_queue_proxy_limits *limits);

/**
 * Replaces the zone policy. The shards then ignore the dispatchers and the consumers on nodes that
 * a queue's keys must not reach. ops->eligible() and ops->same_zone() must already use the policy.
 *
 * @param policy The queue proxy takes over this reference. NULL lets every key reach every node.
 */
void rp_queue_proxy_policy_changed(struct rp_queue_proxy *proxy, struct rp_policy *policy);

/**
 * Replaces the secrets that authenticate new links. Established links stay up.
 *
 * @return 0, or -ENOBUFS if the mbuf pool is empty, in which case no shard has changed.
 */
int rp_queue_proxy_set_secrets(struct rp_queue_proxy *proxy, const struct rp_ring_secrets *secrets);

/** Replaces the TLS configuration of a shard's new links. The shard takes over both references. */
void rp_queue_proxy_set_link_tls(struct rp_queue_proxy *proxy, uint32_t shard,
	struct rp_tls_config *client, struct rp_tls_config *server);

/** Starts a phase (enum rp_ring_stop_phase) on every shard. ops->stopped() follows for each. */
void rp_queue_proxy_stop(struct rp_queue_proxy *proxy, uint32_t phase);

/** Reports that a shard has carried out a command. */
typedef void (*rp_queue_proxy_command_fn)(void *ctx);

/**
 * Asks a shard for statistics.
 *
 * @param out The shard's snapshot struct, which the shard borrows until `done` runs.
 * @return 0, or -EAGAIN if the ring is full.
 */
int rp_queue_proxy_snapshot(struct rp_queue_proxy *proxy, unsigned shard, void *out,
	rp_queue_proxy_command_fn done, void *ctx);

/**
 * Changes the fault injection that a shard applies to a port.
 *
 * @param spec A struct rp_impair_spec, which the shard borrows until `done` runs.
 * @return 0, or -EAGAIN if the ring is full.
 */
int rp_queue_proxy_impair(struct rp_queue_proxy *proxy, unsigned shard, uint32_t port, void *spec,
	rp_queue_proxy_command_fn done, void *ctx);

/**
 * Starts or stops the packet capture on a shard. The packets arrive through ops->tapped().
 *
 * @param config A struct rp_tap_config that the shard borrows until the capture has stopped, or
 *   NULL to stop the capture. After a stop, `done` follows the last ops->tapped().
 */
void rp_queue_proxy_tap(struct rp_queue_proxy *proxy, unsigned shard, void *config,
	rp_queue_proxy_command_fn done, void *ctx);
