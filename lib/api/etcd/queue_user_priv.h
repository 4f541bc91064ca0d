/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The limits of a queue user (rp_auth_queue_user()), which keep each step of such a user short.
 *
 * Some work on the store cannot be divided: a commit visits the watchers, a txn is atomic, the
 * writes of a Raft entry complete together, and a snapshot visits every lease. Users of ordinary
 * keys need that work at any size, as in etcd. A user of queues does not, and so gets small limits.
 *
 * All functions run on the control thread.
 */

#include "etcd_priv.h"

/** The most watches that a queue user may have. Open consumers do not count. */
#define ETCD_QUEUE_USER_WATCHES_MAX 2048
/** The most leases that a queue user may have; see rp_kv_lease_count_of(). */
#define ETCD_QUEUE_USER_LEASES_MAX 4096
/** The most leases that a queue user can list. */
#define ETCD_QUEUE_USER_LISTED_MAX 1024
/** The compares and operations of a queue user's txn, as a multiple of the limit for one list. */
#define ETCD_QUEUE_USER_TXN_LISTS_MAX 3

/**
 * Identifies the caller of `call` as a queue user.
 *
 * @return The result of rp_auth_queue_user(), or 0 while authentication is disabled.
 */
uint64_t etcd_queue_user(struct rp_etcd_service *e, struct rp_grpc_call *call);

/**
 * Counts a pending call as a write to a store, until the call is freed.
 *
 * @return False if the caller is a queue user with too many such writes. The call has then failed
 *   with RESOURCE_EXHAUSTED, and has been freed.
 */
bool etcd_queue_user_admit_write(struct rp_etcd_service *e, struct rp_call *c);

/**
 * Checks the size of a queue user's txn, before any definition in the txn is parsed.
 *
 * @param length The size of the encoded request.
 * @return NULL, or the static text of the refusal.
 */
const char *etcd_queue_user_txn_refusal(const struct rp_kv_txn *txn, size_t length);

/**
 * Checks the size of the definition in a put, before the definition is parsed. `call` may come from
 * any caller, but only a queue user is refused.
 *
 * @return NULL, or the static text of the refusal.
 */
const char *etcd_queue_user_put_refusal(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_put *put);
