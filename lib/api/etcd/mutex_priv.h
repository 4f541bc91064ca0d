/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What Lock and Campaign have in common (spec/etcd-semantics.md section 8): a key under a prefix,
 * bound to a lease; the lowest create_revision wins, the others wait, each for the one before it.
 *
 *   GRANT    a lease of 60 s, when the caller brought none
 *   ENTER    the txn that puts the key, or finds it there already
 *   PROCLAIM a campaign with another value than the key has
 *   WAIT     a watch on the one key before ours; no polling
 *   LEAVE    the call is gone: our key is deleted
 *
 * Its keys are ordinary keys. Errors of the store come out as UNKNOWN with the store's text, since
 * etcd's own services reach the store as a client.
 */

#include "etcd_priv.h"

#define ETCD_MUTEX_TTL_S 60

enum etcd_mutex_state {
	ETCD_MUTEX_GRANT,
	ETCD_MUTEX_ENTER,
	ETCD_MUTEX_PROCLAIM,
	ETCD_MUTEX_WAIT,
	ETCD_MUTEX_LEAVE,
};

struct etcd_mutex;

struct etcd_mutex_ops {
	/** Won: answer the call. */
	void (*acquired)(struct etcd_mutex *c);
	/** Set for a campaign: another value in a key that is there is replaced. */
	bool proclaims;
	/** Set for a lock: our key must still be there when we have waited. */
	const char *lost_text;
};

struct etcd_mutex {
	struct rp_list link;	   /**< on e->mutexes */
	struct rp_list ready_link; /**< on e->mutexes_ready: the key before ours has gone */
	struct rp_etcd_service *e;
	struct rp_grpc_call *call; /**< NULL: gone */
	struct rp_grpc_hold hold;
	const struct etcd_mutex_ops *ops;
	enum etcd_mutex_state state;
	struct rp_arena arena;
	struct rp_span name, prefix, key, value; /**< in the arena */
	struct rp_etcd_login login;
	int64_t lease;
	int64_t revision;	 /**< create_revision of our key */
	int64_t header_revision; /**< of the answer */
	struct rp_kv_watcher *watcher;
	struct rp_kv_compare compare; /**< of the txn that is out */
	struct rp_kv_op op, other;
	struct rp_kv_system_op system;
	struct rp_kv_txn txn;
};

/** Begins; the call is answered by ops->acquired() or an error. Spans are copied. */
void etcd_mutex_begin(struct rp_etcd_service *e, struct rp_grpc_call *call,
	const struct etcd_mutex_ops *ops, struct rp_span name, struct rp_span value, int64_t lease);
/** Answers with `m` and ends. */
void etcd_mutex_reply(struct etcd_mutex *c, const ProtobufCMessage *m);
void etcd_mutex_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);

/** name + "/", in the arena. */
struct rp_span etcd_mutex_prefix(struct rp_arena *a, struct rp_span name);
/** The end of the range of a prefix, in the arena. */
struct rp_span etcd_mutex_range_end(struct rp_arena *a, struct rp_span prefix);
/** The key with the lowest create_revision under the prefix: a reference, or NULL. */
struct rp_kv_version *etcd_mutex_owner(struct rp_etcd_service *e, struct rp_span prefix);
/**
 * Checks that the caller may read the keys below `prefix`, and records the caller in `login` unless
 * that is NULL. Returns true if the call was refused, with UNKNOWN.
 */
bool etcd_mutex_read_refused(struct rp_etcd_service *e, struct rp_grpc_call *call,
	struct rp_span prefix, struct rp_etcd_login *login);
/**
 * Applies the checks of KV.Txn to a txn that a service makes from a client's request. The first
 * operation of `txn` is a put or a delete of one key, which must be an ordinary key.
 * Returns true if the call was refused, with UNKNOWN.
 */
bool etcd_mutex_write_refused(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_txn *txn);
