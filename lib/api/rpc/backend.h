/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The etcd v3 services (KV, Watch, Lease, Lock, Election, Auth, Maintenance, Cluster)
 * and
 * ringpost.v1.Peer on one gRPC server (spec/etcd-semantics.md; spec/queues.md "What a stock client
 * sees"). This folder knows requests, answers and watch streams. What a write means to the cluster,
 * what a queue is and who the members are, it asks `struct rp_etcd_backend`.
 *
 *   1. rp_etcd_create() registers the services at the server, before it serves.
 *   2. Reads go straight to the store. A write becomes a `struct rp_kv_txn` for backend.propose().
 *   3. Keys that are queue traffic (model/key.h) become a struct rp_request for backend.submit().
 *   4. A watch on one consumer key is a consumer: consumer_open(), then struct rp_consumer_ops.
 *   5. rp_etcd_run() once a turn of the loop: progress, waiting calls.
 *   6. rp_etcd_stop() when the node stops: puts are refused, watch streams end with UNAVAILABLE.
 *
 * Everything is on the control thread. Callbacks may answer before they return. Spans given to a
 * callback live for the call only, unless it says otherwise.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <model/qmsg.h>
#include <base/util/units.h>
#include <kv/mvcc/kv.h>
#include <model/key.h>
#include <model/policy.h>
#include <model/request.h>

struct rp_etcd;
struct rp_grpc_call;
struct rp_grpc_server;

/** The version that clients are told: it decides which features they use. */
#define RP_ETCD_VERSION "3.6.0"

/** The text of UNAVAILABLE before the node's first sync. */
#define RP_ETCD_TEXT_NOT_READY "etcdserver: not ready: the first sync with the peers is not done"

/** What a caller is, as far as policy must know. */
struct rp_etcd_caller {
	bool loopback; /**< the connection comes from 127.0.0.0/8, ::1 or a unix socket */
	bool peer;     /**< the connection has proved to be a node of this cluster, and says so */
	/** Who has authenticated; NULL: nobody, or auth is off. Borrowed for the call. */
	const char *user;
	int auth_code;		/**< gRPC status: a token came, and is none */
	uint64_t auth_revision; /**< of the auth store when the token was made */
};

/** The longest name of a user. */
#define RP_ETCD_USER_BYTES_MAX 255

/**
 * The user that opened a stream. A stream can outlive its token, so later checks of the stream use
 * this record. The record becomes invalid when the user is deleted or gets another password.
 * A zeroed record names no user.
 */
struct rp_etcd_login {
	uint64_t password_id;
	char user[RP_ETCD_USER_BYTES_MAX + 1];
};

/** What Authenticate hands out. */
enum rp_etcd_token {
	RP_ETCD_TOKEN_SIMPLE, /**< random; known to this node, lives on by being used */
	RP_ETCD_TOKEN_JWT_HS256,
	RP_ETCD_TOKEN_JWT_RS256,
};

enum rp_etcd_access {
	RP_ETCD_READ,
	RP_ETCD_WRITE,
};

/** grpc_status is 0 when it was done; then `result` is set (borrow), else `message`. */
typedef void (*rp_etcd_done_fn)(
	void *done_ctx, int grpc_status, const char *message, const struct rp_kv_result *result);

/** Why a consumer watch is over. */
enum rp_etcd_consumer_end {
	RP_ETCD_CONSUMER_CANCELLED, /**< its client cancelled the watch */
	RP_ETCD_CONSUMER_LOST,	    /**< stream or connection ended: resume_ms begins */
	RP_ETCD_CONSUMER_REPLACED,  /**< a second watch of the same uuid, here */
	RP_ETCD_CONSUMER_STOPPED,   /**< by this server; never a death of the consumer */
};

/** What the node that counts a lease says of it. */
enum rp_etcd_lease_state {
	RP_ETCD_LEASE_NONE,	 /**< it knows of none */
	RP_ETCD_LEASE_COUNTED,	 /**< ttl_s and left_s are set */
	RP_ETCD_LEASE_OVER,	 /**< its time is over, and it is not revoked yet */
	RP_ETCD_LEASE_MOVED,	 /**< another node counts it */
	RP_ETCD_LEASE_NO_ANSWER, /**< the node is not there, or does not answer in time */
};

struct rp_etcd_lease_time {
	enum rp_etcd_lease_state state;
	int64_t ttl_s, left_s; /**< as granted, and whole seconds left */
};

typedef void (*rp_etcd_lease_fn)(void *done_ctx, const struct rp_etcd_lease_time *time);

struct rp_etcd_member {
	uint64_t id;
	const char *name; /**< "" = not started */
	const char *const *peer_urls, *const *client_urls;
	uint32_t peer_url_count, client_url_count;
	bool is_learner;
};

/** An active health condition. The strings are plain text that needs no escaping in JSON. */
struct rp_etcd_condition {
	const char *name, *description;
	bool fails_readiness; /**< if false, the node is only degraded */
};

struct rp_etcd_status {
	uint64_t leader; /**< a member id; 0 = none, which clients take as an outage */
	bool starting;	 /**< the node has not finished its first sync */
	uint64_t raft_index, raft_applied_index;
	const char *const *errors; /**< extra lines for Status.errors; alarms are added here */
	uint32_t error_count;
	const char *unhealthy; /**< NULL, or why /health must say false */
	bool draining;	       /**< /readyz fails, so that load balancers send no new clients */
	const struct rp_etcd_condition *conditions;
	uint32_t condition_count;
};

/**
 * What the services need of the node. A callback that may be NULL says so. Those that return int
 * give 0 or a gRPC status (3, 7, 8, 9, 14 ...) with a text in *message.
 */
struct rp_etcd_backend {
	void *ctx;

	/**
	 * Applies the txn here and spreads it; `done` exactly once, also before it returns. The
	 * txn and all it points to stay until then.
	 */
	void (*propose)(
		void *ctx, const struct rp_kv_txn *txn, rp_etcd_done_fn done, void *done_ctx);

	/**
	 * May the caller do that to [key, end)? NULL = yes. Called for each part of a txn, with
	 * keys as the client spelled them: /queue/... and /q/... are one (model/key.h).
	 */
	int (*check)(void *ctx, enum rp_etcd_access access, struct rp_span key, struct rp_span end,
		const struct rp_etcd_caller *caller, const char **message);

	/**
	 * Submits a request to a queue.
	 *
	 * @return 0 if request->done() will run, possibly before this callback returns. -EAGAIN if
	 * the node has no space now, in which case rp_etcd_run() submits the request again.
	 */
	int (*submit)(void *ctx, const struct rp_request *request);

	/**
	 * A client's write to a record key: value = its put, or data NULL = a delete. A consumer's
	 * record may carry a lease (it exists, or the answer says so), and goes with it. The
	 * backend merges fields, re-elects, takes a consumer out (spec/queues.md, Records), and
	 * calls `done` as propose does, with a result of one put or delete. NULL: records are
	 * written as ordinary keys.
	 */
	void (*record_write)(void *ctx, const struct rp_route_key *key, struct rp_span value,
		int64_t lease, bool prev_kv, const struct rp_etcd_caller *caller,
		rp_etcd_done_fn done, void *done_ctx);

	/**
	 * Opens a consumer. Its messages arrive through params->ops after this callback returns.
	 *
	 * @param consumer Receives the consumer's id, which the next three callbacks take.
	 * @param revision Receives a revision that is lower than that of every coming delivery.
	 * @param reason Receives a static error text for the client.
	 * @return 0 or a negative errno. -EAGAIN means that the refusal is temporary, so the stream
	 * ends with UNAVAILABLE and the client tries again.
	 */
	int (*consumer_open)(void *ctx, const struct rp_consumer_params *params, uint64_t *consumer,
		int64_t *revision, const char **reason);
	void (*consumer_close)(void *ctx, uint64_t consumer, enum rp_etcd_consumer_end why);
	/** The last byte of that delivery's event is in the client's socket: ACCEPTED. */
	void (*consumer_written)(void *ctx, uint64_t consumer, uint64_t idx, int64_t mod_revision);
	/** A delivery that was refused with -EAGAIN would be taken now. */
	void (*consumer_writable)(void *ctx, uint64_t consumer);

	/**
	 * Asks the node that counts a lease for its time, and has it counted anew with `renew`
	 * (peer.h: Lease); `done` exactly once, also before it returns. NULL: no node can be asked.
	 */
	void (*lease_ask)(void *ctx, uint64_t node, int64_t lease, bool renew,
		rp_etcd_lease_fn done, void *done_ctx);

	/** The members, this node included; borrow until the next call. Returns their count. */
	uint32_t (*members)(void *ctx, const struct rp_etcd_member **members);
	/** Announces a member by its peer URLs; NULL = refused as not supported. */
	int (*member_add)(void *ctx, const char *const *peer_urls, uint32_t count, bool is_learner,
		const struct rp_etcd_caller *caller, struct rp_etcd_member *member,
		const char **message);
	/** Takes a member out: this node peers with it no more. NULL as member_add. */
	int (*member_remove)(
		void *ctx, uint64_t id, const struct rp_etcd_caller *caller, const char **message);
	/** Its peer URLs are others from now on, checked by form. NULL as member_add. */
	int (*member_update)(void *ctx, uint64_t id, const char *const *peer_urls, uint32_t count,
		const struct rp_etcd_caller *caller, const char **message);
	void (*status)(void *ctx, struct rp_etcd_status *status);
	/** Returns true if the node has peers. NULL means that the node is standalone. */
	bool (*has_peers)(void *ctx);
	/**
	 * Returns true once the node has its peers' users and roles, or has started alone. Until
	 * then, clients get UNAVAILABLE. NULL means that the store is complete from the start.
	 */
	bool (*synced)(void *ctx);
	/**
	 * Returns true if clients must not coordinate through the revisions of [key, end), because
	 * another node could give another client the same answer. An empty key stands for the Lock
	 * and Election services. NULL = false.
	 */
	bool (*coordination_unsafe)(void *ctx, struct rp_span key, struct rp_span end);
	/** Monotonic time of this turn; NULL = that of the last rp_etcd_run(). */
	uint64_t (*now_ns)(void *ctx);

	/** ringpost.v1.Peer, server side (peer.h); NULL = UNIMPLEMENTED. */
	const struct rp_etcd_peer_backend *peer;
	/** ringpost.v1.Process (process.h); NULL = UNIMPLEMENTED. */
	const struct rp_etcd_process_backend *process;
};

struct rp_etcd_config {
	struct rp_kv *kv;		       /**< borrow */
	struct rp_grpc_server *server;	       /**< borrow; not serving yet */
	const struct rp_etcd_backend *backend; /**< borrow; outlives the services */
	uint64_t cluster_id, member_id;	       /**< non-zero, the same after a restart */
	uint64_t raft_term;		       /**< non-zero; rp_etcd_set_term() changes it */
	uint32_t request_bytes_max;	       /**< 0 = 1572864 */
	uint32_t watches_per_stream_max;       /**< 0 = 65536 */
	uint32_t waiting_calls_max;    /**< calls that wait for a ring or a write; 0 = 65536 */
	uint64_t progress_interval_ns; /**< 0 = 10 minutes */

	enum rp_etcd_token token;
	uint64_t token_ttl_ns; /**< 0 = 300 s */
	uint32_t bcrypt_cost;  /**< 4 to 31; 0 = 10 */
	bool client_cert_auth; /**< without a token the CN of a verified certificate is the user */
	/** Files: PEM for RS256, bytes for HS256 (private). Without a private key none are signed.
	 */
	const char *jwt_private_key, *jwt_public_key;
};

struct rp_etcd_stats {
	uint64_t watch_streams, watches, consumers;
	uint64_t calls_waiting; /**< for the backend */
	uint64_t ranges, puts, deletes, txns, compactions, watch_creates, watch_refusals;
	uint64_t lease_grants, lease_revokes, lease_keepalives, lease_streams;
	uint64_t auth_tokens; /**< that are good now */
	uint64_t authenticated, auth_failed, auth_denied, auth_bad_tokens;
	uint64_t locks, campaigns, contests; /**< `contests`: locks and campaigns open now */
	uint64_t queue_puts, queue_acks, queue_gets, queue_rejects, queue_cancels;
	uint64_t queue_refused;	  /**< answers with another status than OK */
	uint64_t deliveries_sent; /**< events written to consumer watches */
	uint64_t deliveries_no_room;
	uint64_t withdrawals_sent;
	uint64_t runs, runs_refused, runs_failed, run_outputs;
	uint64_t workers;	  /**< of Work, now */
	uint64_t answers_dropped; /**< answers whose call had gone */
	uint64_t policy_refused;  /**< calls, and watches that were ended */
	uint64_t malformed;	  /**< messages that did not decode */
	uint64_t peer_unproved;	  /**< x-peer on a connection that has not proved itself */
};

/** NULL and errno. */
struct rp_etcd *rp_etcd_create(const struct rp_etcd_config *config);
/**
 * Frees what is left. The server has been destroyed before, and the backend answers nothing any
 * more: what it still held of requests is gone. NULL is fine.
 */
void rp_etcd_destroy(struct rp_etcd *e);
void rp_etcd_set_term(struct rp_etcd *e, uint64_t raft_term);
/** Member and cluster id may change only before the first call. */
void rp_etcd_set_limits(struct rp_etcd *e, uint32_t request_bytes_max);
/**
 * borrow, until the next one: asked for each key and range of a call (spec/cluster.md, Policy).
 * Watches that are open and would be refused now end with what a new one would be told. NULL: all
 * is allowed, which is how it begins.
 */
void rp_etcd_set_policy(struct rp_etcd *e, const struct rp_policy *policy);
/**
 * Turns auth on for good, and gives the user root this password and the role root. No call and no
 * peer can change these three things afterwards. Call it again to change the password.
 * Control thread; blocks for up to two bcrypt hashes.
 *
 * @return 1 if the password is new, 0 if it is unchanged, -EIO if it cannot be hashed.
 */
int rp_etcd_auth_require(struct rp_etcd *e, const char *root_password);
/** Returns true if auth is on. Control thread. */
bool rp_etcd_auth_is_on(const struct rp_etcd *e);
/**
 * Checks that the caller has the role root, and logs a refusal. Every caller passes while auth is
 * off. Control thread.
 *
 * @param login NULL for a unary call. A stream passes the same record to every check, zeroed at
 *              first.
 * @return 0, or a gRPC status with a static text in *message.
 */
int rp_etcd_auth_check_root(struct rp_etcd *e, struct rp_grpc_call *call,
	struct rp_etcd_login *login, const char **message);
/** Of tokens that are made, or of simple ones used, from now on. 0 = 300 s. */
void rp_etcd_set_token_ttl(struct rp_etcd *e, uint64_t token_ttl_ns);

/**
 * Timers, waiting calls, compactions that are waited for. Returns when it wants to be called again
 * at the latest (RP_NEVER = no wish); the store's own rp_kv_step() is the caller's matter.
 */
uint64_t rp_etcd_run(struct rp_etcd *e, uint64_t now_ns);
/** Refuses new writes and ends watch streams, UNAVAILABLE "etcdserver: server stopped". */
void rp_etcd_stop(struct rp_etcd *e);

void rp_etcd_stats_get(const struct rp_etcd *e, struct rp_etcd_stats *stats);
/**
 * Calls of clients by the version that they say (metadata client-api-version): "unknown" without
 * one, "other" beyond the first few versions. A version is letters, digits and "._-+" only.
 */
void rp_etcd_each_client(const struct rp_etcd *e,
	void (*fn)(void *ctx, const char *version, bool stream, uint64_t requests), void *ctx);

/** The gRPC status that a client is told. */
int rp_etcd_qstatus_code(enum rp_qstatus status);
