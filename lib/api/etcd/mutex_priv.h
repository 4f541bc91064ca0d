/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A distributed mutex, which implements both Lock.Lock and Election.Campaign with the algorithm of
 * etcd's concurrency package.
 *
 * Each contender puts the key NAME/LEASE_ID, attached to its lease. The key with the lowest create
 * revision owns the mutex. Every other contender watches only the key just before its own, so a
 * release wakes one waiter. The keys are ordinary keys.
 *
 * etcd implements these services as a client of its own store, and so reports every error of the
 * store as UNKNOWN with the store's text. This code does the same.
 *
 * All functions run on the control thread.
 */

#include "etcd_priv.h"

/** The TTL of the lease that the service grants to a caller who supplies no lease. */
#define ETCD_MUTEX_TTL_S 60

/**
 * The scan work that woken waiters may cause in one loop iteration, and likewise observers. The
 * scan that exceeds the budget is the last of its iteration.
 */
#define ETCD_MUTEX_SCAN_BUDGET (1 << 20)

/** The step that a contender has reached. In every state except WAIT, a write is in progress. */
enum etcd_mutex_state {
	/** Granting a lease, because the caller supplied none. */
	ETCD_MUTEX_GRANT,
	/** Putting the contender's key, unless the key already exists. */
	ETCD_MUTEX_ENTER,
	/** Replacing the value of an existing key, for a campaign. */
	ETCD_MUTEX_PROCLAIM,
	/** Watching the predecessor's key. */
	ETCD_MUTEX_WAIT,
	/** Deleting the contender's key, because the call has ended. */
	ETCD_MUTEX_LEAVE,
};

struct etcd_mutex;

/** The differences between Lock and Campaign. */
struct etcd_mutex_ops {
	/** Called when the contender owns the mutex. Must call etcd_mutex_reply(). */
	void (*acquired)(struct etcd_mutex *c);
	/** If true, an existing key that has another value gets the new value. */
	bool proclaims;
	/**
	 * If not NULL, the call fails with this text when the contender's key vanishes during the
	 * wait.
	 */
	const char *lost_text;
};

/** One contender, which is a Lock or Campaign call in progress. */
struct etcd_mutex {
	struct rp_list link; /**< In rp_etcd_service.mutexes. */
	/** In rp_etcd_service.mutexes_ready once the predecessor has gone. */
	struct rp_list ready_link;
	struct rp_etcd_service *e;
	struct rp_grpc_call *call; /**< NULL once the client has gone. */
	struct rp_grpc_hold hold;
	const struct etcd_mutex_ops *ops;
	enum etcd_mutex_state state;
	struct rp_arena arena;
	/**
	 * The name of the mutex, the prefix NAME/, the end of the prefix's range, and the
	 * contender's key and value. All are in the arena, which must not grow during the wait.
	 */
	struct rp_span name, prefix, end, key, value;
	struct rp_api_login login;
	int64_t lease;
	int64_t revision;	 /**< The create revision of the contender's key. */
	int64_t header_revision; /**< The revision for the header of the response. */
	/** Watches the predecessor's key; NULL in other states than WAIT. */
	struct rp_kv_watcher *watcher;
	/** This field and the following fields hold the txn that the backend is applying. */
	struct rp_kv_compare compare;
	struct rp_kv_op op, other;
	struct rp_kv_system_op system;
	struct rp_kv_txn txn;
};

/**
 * Starts to acquire a mutex. The call ends in ops->acquired() or with an error, at once or later.
 *
 * @param ops A static struct.
 * @param name,value The name of the mutex and the value for the contender's key. Both are copied.
 * @param lease The lease for the key, or 0 to grant a new lease.
 */
void etcd_mutex_begin(struct rp_etcd_service *e, struct rp_grpc_call *call,
	const struct etcd_mutex_ops *ops, struct rp_span name, struct rp_span value, int64_t lease);

/** Sends the response `m`, and frees the contender. The key stays in the store. */
void etcd_mutex_reply(struct etcd_mutex *c, const ProtobufCMessage *m);

/**
 * Handles the cancellation of a Lock or Campaign call, and deletes the key unless the node is
 * stopping.
 */
void etcd_mutex_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);

/** Returns the prefix NAME/ of a mutex's keys, in the arena `a`. */
struct rp_span etcd_mutex_prefix(struct rp_arena *a, struct rp_span name);

/**
 * Returns the end of the range of all keys below a prefix from etcd_mutex_prefix(), in the arena
 * `a`.
 */
struct rp_span etcd_mutex_range_end(struct rp_arena *a, struct rp_span prefix);

/**
 * Finds the key with the lowest create revision below a prefix.
 *
 * @param work The cost of the scan is added to `*work`; see ETCD_MUTEX_SCAN_BUDGET.
 * @return A reference that the caller releases with rp_kv_version_unref(), or NULL if no key
 *   exists.
 */
struct rp_kv_version *etcd_mutex_owner(
	struct rp_etcd_service *e, struct rp_span prefix, uint64_t *work);

/**
 * Checks that the caller may read the keys below `prefix`, and records the caller in `login` unless
 * that is NULL. Returns true if the call was refused, with UNKNOWN.
 */
bool etcd_mutex_read_refused(struct rp_etcd_service *e, struct rp_grpc_call *call,
	struct rp_span prefix, struct rp_api_login *login);
/**
 * Applies the checks of KV.Txn to a txn that a service makes from a client's request. The first
 * operation of `txn` is a put or a delete of one key, which must be an ordinary key.
 * Returns true if the call was refused, with UNKNOWN.
 */
bool etcd_mutex_write_refused(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_txn *txn);
