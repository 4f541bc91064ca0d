/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The etcd v3 services KV, Watch, Lease, Lock, Election, Cluster and Maintenance, and etcd's HTTP
 * health endpoints (docs/reference/etcd-compatibility.md). The Auth service is in api/auth.
 *
 * Reads go directly to the key-value store. A write becomes a transaction that the backend applies
 * and replicates. Keys below /q/ and /queue/ are special (docs/reference/keys.md): a put, get or
 * delete of a message key becomes a queue operation, and a watch on a consumer key opens a
 * consumer.
 *
 * The node uses this module through api/services. All functions run on the control thread.
 */

#include <api/auth/auth.h>

struct rp_grpc_server;

struct rp_etcd_service;

/**
 * Creates the services.
 *
 * @param rpc,auth Borrowed; both must outlive the services.
 * @return The services; never NULL.
 */
struct rp_etcd_service *rp_etcd_service_create(struct rp_rpc *rpc, struct rp_auth *auth);

/**
 * Frees the services; `e` may be NULL. The gRPC server must have been destroyed, and
 * rp_call_free_all() must have been called.
 */
void rp_etcd_service_destroy(struct rp_etcd_service *e);

/**
 * Returns the gRPC methods of the services, for the interceptor. The table is static, and the
 * result borrows `e` as the handlers' context.
 */
struct rp_rpc_service rp_etcd_service_methods(struct rp_etcd_service *e);

/**
 * Registers /health, /livez, /readyz and /version with a server. Several servers may share them.
 *
 * @return 0, or a negative errno from the server.
 */
int rp_etcd_service_add_http(struct rp_etcd_service *e, struct rp_grpc_server *server);

/** Runs the timers and retries blocked work. Call this function once in every loop iteration. */
void rp_etcd_service_run(struct rp_etcd_service *e);

/** Returns the monotonic time at which rp_etcd_service_run() is next needed, or RP_NEVER. */
uint64_t rp_etcd_service_next_ns(const struct rp_etcd_service *e);

/** Ends the watches, Observe streams and waiting locks whose caller has lost a permission. */
void rp_etcd_service_recheck(struct rp_etcd_service *e);

/** Ends all streams and waiting locks with UNAVAILABLE, because the node is shutting down. */
void rp_etcd_service_stop(struct rp_etcd_service *e);
