/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface from the gRPC services to the rest of the node.
 *
 * The services understand requests, responses and streams, and read the key-value store directly.
 * For everything else the services call a struct rp_api_backend, which the node implements:
 * replicating a write, reaching the queues, and listing the members. The unit tests supply a fake
 * backend instead.
 *
 * Every callback runs on the control thread. A callback may report its result before the callback
 * returns. Arguments are valid only during the callback, unless the comment says otherwise.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>
#include <kv/mvcc/kv.h>
#include <model/key.h>
#include <model/policy.h>

struct rp_api_survey;
struct rp_grpc_call;
struct rp_rpc;
struct rp_service;

/** The etcd version that the node reports. Clients choose their features by this version. */
#define RP_ETCD_VERSION "3.6.0"

/** The message of the UNAVAILABLE status that clients get before the node's first sync. */
#define RP_API_TEXT_NOT_READY "etcdserver: not ready: the first sync with the peers is not done"

/** The message of the UNAVAILABLE status that clients get from a member that is behind. */
#define RP_API_TEXT_BEHIND \
	"ringpost: this node is behind the Raft leader; use another node, and run `ringpostctl doctor` for the cause"

/** The identity of a caller, as far as access checks need the identity. */
struct rp_api_caller {
	bool loopback; /**< The connection comes from 127.0.0.0/8, ::1 or a unix socket. */
	bool peer;     /**< The call carries x-peer, and its connection has passed Peer.Prove. */
	/**
	 * The authenticated user, borrowed for the call. NULL if the caller is anonymous or
	 * authentication is disabled.
	 */
	const char *user;
	const char *address;	/**< The address of the connection, borrowed for the call. */
	int auth_code;		/**< 0, or a gRPC status if the caller sent an invalid token. */
	uint64_t auth_revision; /**< The auth revision for which the token is valid. */
};

/** The maximum length of a user name. */
#define RP_API_USER_BYTES_MAX 255

/**
 * The user that opened a stream. A stream can outlive its token, so later checks of the stream use
 * this record. The record becomes invalid when the user is deleted or gets another password. A
 * zeroed record names no user.
 */
struct rp_api_login {
	uint64_t password_id;
	char user[RP_API_USER_BYTES_MAX + 1];
};

/** The kind of access that a check is about. */
enum rp_api_access {
	RP_API_READ,
	RP_API_WRITE,
};

/**
 * Receives the result of a write.
 *
 * @param grpc_status 0 if the txn was evaluated, or else a gRPC status.
 * @param message The error text if `grpc_status` is not 0.
 * @param result The result if `grpc_status` is 0. The result may still contain an error of the
 *   store.
 */
typedef void (*rp_api_done_fn)(
	void *done_ctx, int grpc_status, const char *message, const struct rp_kv_result *result);

/**
 * The state of a lease, as reported by the node that was asked as the lease's owner. The first four
 * values match LeaseState in peer.proto.
 */
enum rp_api_lease_state {
	RP_API_LEASE_NONE,	  /**< The node does not know the lease. */
	RP_API_LEASE_LIVE,	  /**< The lease is live; `ttl_s` and `left_s` are set. */
	RP_API_LEASE_EXPIRED,	  /**< The lease has expired, but has not been revoked yet. */
	RP_API_LEASE_MOVED,	  /**< Another node owns the lease. */
	RP_API_LEASE_NO_RESPONSE, /**< The node is unreachable or did not respond in time. */
};

/** The response of a lease's owner. */
struct rp_api_lease_time {
	enum rp_api_lease_state state;
	int64_t ttl_s, left_s; /**< The granted TTL, and the whole seconds that remain. */
};

/** Receives the response of a lease's owner, which is valid only during the call. */
typedef void (*rp_api_lease_fn)(void *done_ctx, const struct rp_api_lease_time *time);

/** Receives a list as in model/omitted_queues.h, which is valid only during the call. */
typedef void (*rp_api_survey_fn)(void *done_ctx, struct rp_span omitted_queues);

/** One node of the cluster, as Cluster.MemberList shows the node. */
struct rp_api_member {
	uint64_t id;
	const char *name; /**< "" if the member has not started yet. */
	const char *const *peer_urls, *const *client_urls;
	uint32_t peer_url_count, client_url_count;
	bool is_learner;
	bool is_edge; /**< The member is an edge node, which is a learner for good. */
};

/** An active health condition. The strings are plain text that needs no escaping in JSON. */
struct rp_api_condition {
	const char *name, *description;
	bool fails_readiness; /**< If false, the node is only degraded. */
};

/** The state of the node, for Maintenance.Status and the health endpoints. */
struct rp_api_status {
	uint64_t leader; /**< A member id. 0 means no leader, which clients treat as an outage. */
	bool starting;	 /**< The node has not finished its first sync. */
	bool is_learner;
	/** If these fields are 0, Status reports the store's revision instead. */
	uint64_t raft_index, raft_applied_index;
	/** Lines for StatusResponse.errors. The service adds the alarms itself. */
	const char *const *errors;
	uint32_t error_count;
	const char *unhealthy; /**< NULL, or the reason why /health must report a failure. */
	bool draining;	       /**< /readyz fails, so that load balancers send no new clients. */
	bool refilling;	    /**< /readyz fails, so that an orchestrator restarts no other node. */
	bool needs_restart; /**< /livez fails, because a message log has failed. */
	const struct rp_api_condition *conditions;
	uint32_t condition_count;
};

/**
 * The operations that the services need from the node. A callback is required unless its comment
 * allows NULL. A callback with a `message` parameter returns 0, or a gRPC status with a text in
 * `*message`.
 */
struct rp_api_backend {
	void *ctx;

	/**
	 * Applies a txn on this node and replicates the txn. In the daemon, the txn continues with
	 * control_writer_propose() and control_stores_propose().
	 *
	 * @param txn Stays valid, with everything that the txn points to, until `done` runs.
	 * @param done Called exactly once with `done_ctx`.
	 */
	void (*propose)(
		void *ctx, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx);

	/**
	 * Applies a further access check, after the roles and the prefix policy have passed. NULL
	 * allows everything.
	 *
	 * @param key,end One key or range of the request, as the client spelled the key
	 *   (model/key.h).
	 */
	int (*check)(void *ctx, enum rp_api_access access, struct rp_span key, struct rp_span end,
		const struct rp_api_caller *caller, const char **message);

	/**
	 * Offers the node a Range or a Put that starts under /_ringpost/, before any access check.
	 * NULL leaves all requests to the store.
	 *
	 * @return True if the node has taken the call. The node then checks the caller, and
	 *   finishes the call at once or as a pending call (call.h).
	 */
	bool (*serve_own_key)(void *ctx, struct rp_rpc *rpc, struct rp_grpc_call *call,
		const struct rp_kv_op *op);

	/** The control thread's interface to the queues (queue/service.h). */
	struct rp_service *service;
	/** Returns limits.message_bytes. */
	uint32_t (*message_bytes)(void *ctx);
	/** Returns true if the queue's `envelope` policy makes an envelope a job. */
	bool (*is_job)(void *ctx, struct rp_span queue, bool has_reply_queue);
	/** Returns the reply_to that is in force for a queue. Valid until the next write. */
	struct rp_span (*reply_to)(void *ctx, struct rp_span queue);
	/**
	 * Returns the prefix of a queue's quota, or NULL. Valid until the next write. May be NULL.
	 */
	const char *(*quota_prefix)(void *ctx, struct rp_span queue);
	/** Returns true while a drain keeps new consumers away. NULL means false. */
	bool (*draining)(void *ctx);

	/**
	 * Writes or deletes the record of a queue or a consumer (docs/reference/keys.md). The
	 * backend merges the fields into the existing record and acts on the change, for example by
	 * electing another dispatcher. If this callback is NULL, records are written as ordinary
	 * keys.
	 *
	 * @param value The value of the put. A span whose `data` is NULL means a delete.
	 * @param lease The lease of a consumer's record, or 0. The record is deleted when the lease
	 *   ends.
	 * @param done Called exactly once, as for propose(), with the result of one put or delete.
	 *   The write of a consumer's record is refused, or is in this node's store, by the time
	 *   that the function returns.
	 */
	void (*record_write)(void *ctx, const struct rp_route_key *key, struct rp_span value,
		int64_t lease, bool prev_kv, const struct rp_api_caller *caller,
		rp_api_done_fn done, void *done_ctx);

	/**
	 * Asks the owner of a lease for the remaining time, through Peer.Lease. May be NULL if no
	 * other node can be asked.
	 *
	 * @param node The id of the owner.
	 * @param renew If true, the owner also renews the lease.
	 * @param done Called exactly once with `done_ctx`.
	 */
	void (*lease_query)(void *ctx, uint64_t node, int64_t lease, bool renew,
		rp_api_lease_fn done, void *done_ctx);

	/**
	 * Lists the members, including this node, and returns their number. The list is valid until
	 * the next call.
	 */
	uint32_t (*members)(void *ctx, const struct rp_api_member **members);
	/**
	 * Adds a member with the given peer URLs, and describes the new member in `*member`. If
	 * this callback is NULL, the request fails with UNIMPLEMENTED.
	 */
	int (*member_add)(void *ctx, const char *const *peer_urls, uint32_t count, bool is_learner,
		const struct rp_api_caller *caller, struct rp_api_member *member,
		const char **message);
	/**
	 * Removes a member, so that this node stops peering with the member. May be NULL, like
	 * member_add.
	 */
	int (*member_remove)(
		void *ctx, uint64_t id, const struct rp_api_caller *caller, const char **message);
	/**
	 * Replaces the peer URLs of a member with URLs that the service has validated. May be NULL,
	 * like member_add.
	 */
	int (*member_update)(void *ctx, uint64_t id, const char *const *peer_urls, uint32_t count,
		const struct rp_api_caller *caller, const char **message);
	/** Fills in a zeroed status. The strings must stay valid until the next call. */
	void (*status)(void *ctx, struct rp_api_status *status);

	/** Returns the cluster version that a snapshot records. May be NULL. */
	uint8_t (*cluster_version)(void *ctx);
	/**
	 * Finds the durable queues whose items a snapshot omits. NULL if the node has no such
	 * queues, and the next two callbacks are then unused.
	 *
	 * @param done Called once with `done_ctx`, but never before the function has returned.
	 * @return A handle, which is valid until `done` runs.
	 */
	struct rp_api_survey *(*survey_queues)(void *ctx, rp_api_survey_fn done, void *done_ctx);
	/** Ends a survey without a call of its `done`. */
	void (*cancel_survey)(struct rp_api_survey *survey);
	/** Reports a snapshot that is part of a backup, and therefore omits nothing. */
	void (*on_backup)(void *ctx);
	/** Returns true if the node has peers. NULL means that the node is standalone. */
	bool (*has_peers)(void *ctx);
	/**
	 * Returns true once the node has its peers' users and roles, or has started alone. Until
	 * then, clients get UNAVAILABLE. NULL means that the store is complete from the start.
	 */
	bool (*synced)(void *ctx);
	/**
	 * Returns true while the node cannot keep up with the Raft leader. The services then refuse
	 * clients, and end their streams. May be NULL; use rp_api_is_behind().
	 */
	bool (*behind)(void *ctx);
	/**
	 * Returns true if clients must not coordinate through the revisions of [key, end), because
	 * two nodes could each let a different client win. An empty key stands for the Lock and
	 * Election services. NULL means false.
	 */
	bool (*coordination_unsafe)(void *ctx, struct rp_span key, struct rp_span end);
	/**
	 * Returns the monotonic time of this loop iteration. If NULL, the time of the last
	 * rp_api_run() is used.
	 */
	uint64_t (*now_ns)(void *ctx);

	/**
	 * The callbacks for ringpost.v1.Peer (api/peer/peer.h). If NULL, the service is not
	 * offered.
	 */
	const struct rp_peer_backend *peer;

	/** The callbacks of Raft mode (api/rpc/consensus.h). NULL in broadcast mode. */
	const struct rp_api_consensus *consensus;
};

/** Returns true while the node must leave its clients to other nodes; see rp_api_backend.behind. */
static inline bool rp_api_is_behind(const struct rp_api_backend *b)
{
	return b->behind && b->behind(b->ctx);
}
