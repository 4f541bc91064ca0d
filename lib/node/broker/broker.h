/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The control plane's machine: store, replication and registry of one node, and the control end of
 * every queue operation. It reads no clock and opens no socket; lib/node/control and test/sim feed
 * it and carry out what it asks through struct rp_broker_ops.
 *
 *   1. rp_broker_create(), rp_broker_peer_add() for each configured peer, rp_broker_start().
 *   2. Inputs: queue operations, consumers, writes (all with a token or handle of the caller's),
 *      messages of the shards (rp_broker_on_message), results of calls to peers and calls of peers.
 *   3. rp_broker_run() after a turn's inputs: it does what callbacks could not do at once,
 * publishes the registry to the shards, and says when it wants to run again.
 *
 * One thread, the control thread; it may take and free mbufs of config.pool.
 */

#include <stdbool.h>
#include <stdint.h>

#include <model/qmsg.h>
#include <base/util/transport.h>
#include <base/util/units.h>
#include <node/broker/counters.h>
#include <node/broker/job.h>
#include <cluster/membership/node_record.h>
#include <kv/mvcc/kv.h>
#include <queue/queue.h>
#include <cluster/broadcast/repl.h>
#include <model/record.h>
#include <node/ring/message.h>

struct rte_mempool;
struct rp_broker;
struct rp_policy;
struct rp_tls_config;

/** Keys that the node writes and clients may only read. */
#define RP_BROKER_PREFIX RP_KV_NODES_PREFIX
#define RP_BROKER_NODE_PREFIX RP_BROKER_PREFIX "node/"

/** Why a node that drains ends a consumer, or takes none. */
#define RP_BROKER_TEXT_DRAINING "queue consumer: the node is draining, watch at another endpoint"

/** Answer to a queue operation. */
struct rp_broker_answer {
	enum rp_qstatus status;
	uint32_t deleted;
	uint32_t kept;		 /**< of a replay: see struct rp_queue_answer */
	enum rp_qstatus refusal; /**< likewise */
	bool has_message;
	struct rp_span tail, value; /**< borrow for the call */
	uint64_t revision;
	uint32_t attempt;
	const char *message; /**< of a refusal: what the status does not say; NULL: nothing */
};

struct rp_broker_delivery {
	uint64_t idx;
	struct rp_span tail;
	const struct rp_span *value; /**< in pieces, borrowed */
	uint32_t value_count;
	int64_t revision;
	uint32_t attempt;
	uint64_t request; /**< of a process request; 0: it is none, and the rest is not set */
	uint64_t left_us; /**< of its time, now */
	uint8_t priority;
	uint32_t max_bytes;	 /**< of one output; 0 = no bound of its own */
	struct rp_span reply_to; /**< borrow; empty: nobody waits for an answer */
};

struct rp_broker_ops {
	/** Messages of that type that post() would take to the shard now. */
	uint32_t (*tokens)(void *ctx, unsigned shard, enum rp_ring_msg_type type);
	/** take on 0; -EAGAIN: out of tokens, not taken. */
	int (*post)(void *ctx, unsigned shard, const struct rp_ring_msg *m);

	/** As struct rp_repl_ops has them; they may answer later only. */
	int (*peer_call)(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind,
		struct rp_span bytes, uint64_t token);
	void (*dial)(void *ctx, rp_repl_peer_id peer, const char *address);
	void (*hangup)(void *ctx, rp_repl_peer_id peer);
	/** Returns false if the prefix policy forbids writing the key. NULL allows every key. */
	bool (*writable)(void *ctx, struct rp_span key);
	/** May the key leave for that node? NULL = yes. */
	bool (*eligible)(void *ctx, uint64_t node, struct rp_span key);
	/** Is the node known to be in this node's zone? NULL = none is. */
	bool (*same_zone)(void *ctx, uint64_t node);
	/** Is the queue none of the shards'? Its records are not told to them. NULL = none is. */
	bool (*rides)(void *ctx, struct rp_span name);
	/** DeliverOne at the node; ends in rp_broker_unary_result(). -errno: not begun. */
	int (*unary_call)(void *ctx, uint64_t node, struct rp_span frame, uint64_t token);
	/** Answer to rp_broker_unary_in(); `answer` is empty when the frame was malformed. */
	void (*unary_answer)(void *ctx, uint64_t token, struct rp_span answer);

	void (*queue_answer)(void *ctx, uint64_t token, const struct rp_broker_answer *answer);
	/** 0: it goes to the client; -EAGAIN: no room, rp_broker_consumer_room() follows; -ENOENT.
	 */
	int (*deliver)(void *ctx, uint64_t consumer, const struct rp_broker_delivery *delivery);
	/** A delivered message is taken back: DELETE event. */
	void (*withdraw)(
		void *ctx, uint64_t consumer, uint64_t idx, struct rp_span tail, int64_t revision);
	/**
	 * Reports that the consumer has ended and its handle is invalid. `reconnect` is true if
	 * the client should connect again, and false if the client must stop consuming.
	 */
	void (*consumer_end)(void *ctx, uint64_t consumer, const char *reason, bool reconnect);

	/** A run lives (OK), or it is over. NULL, with run_event: there are none. */
	void (*run_answer)(void *ctx, uint64_t run, enum rp_qstatus status, const char *message);
	/** In order. After FINAL or FAILED the run is over. */
	void (*run_event)(void *ctx, uint64_t run, const struct rp_broker_run_event *event);

	/** The end of rp_broker_propose(); `result` is borrowed. */
	void (*write_done)(void *ctx, uint64_t token, const struct rp_kv_result *result);
	/** Client writes are taken from now on. */
	void (*ready)(void *ctx, bool alone);
	void (*node_state)(void *ctx, uint64_t node, enum rp_node_state state);
	/** SNAPSHOT_DONE and STOPPED of a shard. */
	void (*snapshot_done)(void *ctx, unsigned shard, uint64_t token);
	void (*stopped)(void *ctx, unsigned shard, uint32_t phase);
	/** A block of a tap (net/port/tap.h); take. Only after rp_broker_tap(). */
	void (*tapped)(void *ctx, unsigned shard, struct rte_mbuf *block);
};

struct rp_broker_config {
	struct rp_node_record self; /**< copied */
	uint8_t cluster_uuid[RP_UUID_BYTES];
	bool transport_tcp, transport_ktcp; /**< links may use it */
	uint32_t shards;
	struct rte_mempool *pool;    /**< borrow: what is sent to the shards */
	struct rp_kv_config kv;	     /**< node, keep_tombstones are set here */
	struct rp_repl_config repl;  /**< node, cluster, ops, ctx are set here */
	uint64_t auto_compaction_ns; /**< 0 = never */
	uint64_t replay_bytes;	     /**< limits.replay_bytes; 0 = 32 MiB */
	uint32_t consumers_max;	     /**< 0 = 65536 */
	uint32_t message_bytes;	     /**< limits.message_bytes; 0 = 1572864 */
};

/** NULL and errno. borrow: pool, ops. */
struct rp_broker *rp_broker_create(
	const struct rp_broker_config *config, const struct rp_broker_ops *ops, void *ctx);
/** Frees what is held; no callback. NULL is fine. */
void rp_broker_destroy(struct rp_broker *c);

struct rp_kv *rp_broker_kv(struct rp_broker *c);
struct rp_repl *rp_broker_repl(struct rp_broker *c);
const struct rp_broker_counters *rp_broker_counters(const struct rp_broker *c);

/** The peer is one no more; see rp_repl_peer_remove(). */
void rp_broker_peer_remove(struct rp_broker *c, rp_repl_peer_id peer, struct rp_repl_now now);
/** A configured peer's URL; see rp_repl_peer_add(). */
rp_repl_peer_id rp_broker_peer_add(
	struct rp_broker *c, const char *address, struct rp_repl_now now);
/** Publishes the node's own record and begins to dial. */
void rp_broker_start(struct rp_broker *c, struct rp_repl_now now);
/** As rp_repl_peer_connected(); the unary path to the node is there from now on. */
int rp_broker_peer_connected(struct rp_broker *c, rp_repl_peer_id peer, uint64_t node,
	const uint8_t cluster_uuid[RP_UUID_BYTES], struct rp_repl_now now);
/** As rp_repl_peer_failed(); the unary path is gone. */
void rp_broker_peer_failed(
	struct rp_broker *c, rp_repl_peer_id peer, bool absent, struct rp_repl_now now);
/** What a node says of itself; false when it is not known (yet). */
bool rp_broker_node_get(struct rp_broker *c, uint64_t node, struct rp_node_record *out);

/** Background work and what inputs left to do. Returns when it wants to run again. */
uint64_t rp_broker_run(struct rp_broker *c, struct rp_repl_now now);

/** A client's write; ends in ops->write_done(). -EAGAIN: not ready, nothing was done. */
int rp_broker_propose(
	struct rp_broker *c, const struct rp_kv_txn *txn, uint64_t token, struct rp_repl_now now);

/**
 * One queue operation, of a type PUT, ACK, GET, REJECT, PURGE or CANCEL (tail; idx = the request,
 * or 0). The value of a PUT may be the envelope of a process request, or an output of one that a
 * consumer here holds. Spans are borrowed until it is answered.
 */
struct rp_broker_queue_op {
	enum rp_ring_msg_type type;
	uint32_t hash;
	struct rp_span name, tail, value; /**< ACKS: the numbers, 8 bytes each, are the value */
	uint64_t idx;
	uint8_t uuid[RP_UUID_BYTES];
	uint8_t flags; /**< RP_QMSG_NO_HOLDER, RP_QMSG_WANT_MESSAGE */
	uint64_t user; /**< who asks; 0: nobody is told apart. See rp_broker_consumer_user() */
};
/** 0: ops->queue_answer() follows, or was called already. -EAGAIN: no token or buffer now. */
int rp_broker_queue_op(struct rp_broker *c, const struct rp_broker_queue_op *op, uint64_t token,
	struct rp_repl_now now);

/**
 * A consumer arrives; `consumer` names it. 0: open, *revision is below every delivery to come.
 * -EAGAIN: not now; -EINVAL: its record does not parse; -ESTALE: it has missed outputs that are
 * kept no more, which is said once.
 */
int rp_broker_consumer_open(struct rp_broker *c, uint64_t consumer, struct rp_span name,
	uint32_t hash, const uint8_t uuid[RP_UUID_BYTES], int64_t start_revision, int64_t *revision,
	struct rp_repl_now now);
/**
 * It is that user's: here nobody else acknowledges or rejects with its uuid, or puts outputs of the
 * requests that it holds. An operation of user 0, or a consumer of user 0, is not told apart.
 */
void rp_broker_consumer_user(struct rp_broker *c, uint64_t consumer, uint64_t user);
void rp_broker_consumer_close(struct rp_broker *c, uint64_t consumer, enum rp_queue_close how);
void rp_broker_consumer_accepted(struct rp_broker *c, uint64_t consumer, uint64_t idx);
void rp_broker_consumer_room(struct rp_broker *c, uint64_t consumer);

/** Updates the record of a consumer that no shard hosts, as `presence` describes. */
void rp_broker_consumer_here(struct rp_broker *c, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], enum rp_queue_presence presence, struct rp_repl_now now);
/**
 * A client's put or delete (`value.data` NULL) on a record's key: merged by the rules of
 * spec/queues.md "Records", then proposed; ends in ops->write_done(). 0; -EAGAIN as propose;
 * -EPERM, -EINVAL with *message (constant text). With its lease a consumer's record goes, which is
 * an immediate leave.
 */
struct rp_route_key;
int rp_broker_record_write(struct rp_broker *c, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, uint64_t token, const char **message,
	struct rp_repl_now now);

/**
 * reply_to of `request` is `reply`, and the dispatcher of `reply` is pinned to this node: claimed
 * when nobody dispatches it, and taken over from a node that does and hosts no consumer of it; see
 * rp_queue_pin(). 0; -EAGAIN: not ready, or no buffer.
 */
int rp_broker_queue_link(
	struct rp_broker *c, struct rp_span request, struct rp_span reply, struct rp_repl_now now);

/** Around a burst of rp_broker_on_message(): deliveries accepted in a row take one message back. */
void rp_broker_burst(struct rp_broker *c, bool begins);
/** take: what `m` holds. */
void rp_broker_on_message(
	struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m, struct rp_repl_now now);

/** Result of ops->unary_call(). `answer` is what the peer's unary_answer() said. */
void rp_broker_unary_result(
	struct rp_broker *c, uint64_t token, bool failed, struct rp_span answer);
/** A frame by DeliverOne of `node`. 0: ops->unary_answer() follows; -EINVAL, -EAGAIN. */
int rp_broker_unary_in(struct rp_broker *c, uint64_t node, struct rp_span frame, uint64_t token);

/** Results and calls of replication, as repl.h has them. */
void rp_broker_peer_result(struct rp_broker *c, uint64_t token, bool failed, struct rp_span answer,
	struct rp_repl_now now);
int rp_broker_on_request(struct rp_broker *c, uint64_t from, enum rp_repl_kind kind,
	struct rp_span bytes, struct rp_span *answer, struct rp_repl_now now);

/** What a new configuration changes in a running node; all of it is set. */
struct rp_broker_limits {
	uint32_t message_bytes, queue_depth;
	uint64_t queue_bytes;
	uint64_t resume_ns, idle_ns; /**< of consumers and queues */
	uint64_t spin_ns;	     /**< of a shard, before it sleeps */
	bool unary_fallback;
	bool draining;		     /**< see rp_queue_drain() */
	uint64_t auto_compaction_ns; /**< 0 = never */
};
/** Tells every shard, likewise; all of it is copied. */
void rp_broker_set_policies(
	struct rp_broker *c, const struct rp_queue_policy *policies, uint32_t count);
/** Tells every shard, behind all that was sent to it before. */
void rp_broker_set_limits(struct rp_broker *c, const struct rp_broker_limits *limits);
/**
 * Likewise: what links prove from now on; those that stand stay. 0; -ENOBUFS: no buffers, nobody
 * was told.
 */
int rp_broker_set_secrets(struct rp_broker *c, const struct rp_ring_secrets *secrets);
/** take: what the links of the shard show and ask for from now on, as rp_links_set_tls(). */
void rp_broker_set_link_tls(struct rp_broker *c, uint32_t shard, struct rp_tls_config *client,
	struct rp_tls_config *server);
/**
 * take: the policy; NULL: every key may leave for every node. ops->eligible and ops->same_zone
 * answer by it from now on. To the shards, a queue's dispatcher at a node for which the queue's
 * keys may not leave is none, and its consumers there are offered nothing: see rp_queue_ops.apart.
 */
void rp_broker_policy_changed(struct rp_broker *c, struct rp_policy *policy);
/** The node's name and zone in its record, from which the others have them. borrow. */
void rp_broker_set_names(
	struct rp_broker *c, const char *name, const char *zone, struct rp_repl_now now);

/** In the node's record, which the others show. */
void rp_broker_set_draining(struct rp_broker *c, bool draining, struct rp_repl_now now);

/** Asks every shard to refuse new puts (1), then to close its links (2). */
void rp_broker_stop(struct rp_broker *c, uint32_t phase);
/** Asks a shard to fill `buffer`; ops->snapshot_done() follows. 0 or -EAGAIN. */
int rp_broker_snapshot(struct rp_broker *c, unsigned shard, void *buffer, uint64_t token);
/** Changes the impairment of port `port` on its shard; `spec` lives until snapshot_done(). */
int rp_broker_impair(
	struct rp_broker *c, unsigned shard, uint32_t port, void *spec, uint64_t token);
/**
 * A shard's tap on, by a struct rp_tap_config which lives until snapshot_done(), or off with NULL.
 * It is sent when there is room; snapshot_done() follows, after off behind the last ops->tapped().
 */
void rp_broker_tap(struct rp_broker *c, unsigned shard, void *config, uint64_t token);
