/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node's entry point to its gRPC services: the etcd v3 API (api/etcd and api/auth) and the
 * Peer service (api/peer).
 *
 *   1. The node fills in a struct rp_api_backend (api/rpc/backend.h).
 *   2. rp_api_create() registers all methods with the gRPC server, before the server serves.
 *   3. The node calls rp_api_run() once in every loop iteration.
 *   4. At shutdown the node calls rp_api_stop(), destroys the server, and calls rp_api_destroy().
 *
 * All functions run on the control thread.
 */

#include <api/auth/auth.h>
#include <api/peer/service.h>
#include <api/rpc/config.h>
#include <api/rpc/queue_status.h>

/** All gRPC services of one node. */
struct rp_api;

/**
 * Creates all services and registers them with the gRPC server.
 *
 * @param config Copied.
 * @return The services, or NULL with errno set. EINVAL means that an id or the term is 0, or that a
 *   JWT key is unusable.
 */
struct rp_api *rp_api_create(const struct rp_api_config *config);

/**
 * Serves /health, /livez, /readyz and /version on a further server. rp_api_create() does the same
 * for the server of its configuration.
 *
 * @param server Must be destroyed before `api`.
 * @return 0, or a negative errno from the server.
 */
int rp_api_add_health(struct rp_api *api, struct rp_grpc_server *server);

/**
 * Frees the services and the requests that still wait for the backend. `api` may be NULL. The gRPC
 * server must have been destroyed before, and the backend must not report any result afterwards.
 */
void rp_api_destroy(struct rp_api *api);

/**
 * Runs the timers and retries blocked work. Call this function once in every loop iteration. The
 * caller must drive the store with rp_kv_step() separately.
 *
 * @param now_ns The monotonic time.
 * @return The monotonic time by which the function must be called again, or RP_NEVER.
 */
uint64_t rp_api_run(struct rp_api *api, uint64_t now_ns);

/**
 * Begins the shutdown: refuses new writes, and ends all client streams and waiting locks with
 * UNAVAILABLE.
 */
void rp_api_stop(struct rp_api *api);

/** Sets the Raft term that the headers of later responses report. `raft_term` must not be 0. */
void rp_api_set_term(struct rp_api *api, uint64_t raft_term);

/** Sets the size limit of a write request, in bytes. 0 selects the default of 1.5 MiB. */
void rp_api_set_limits(struct rp_api *api, uint32_t request_bytes_max);

/**
 * Sets the lifetime of tokens that are issued or extended from now on. 0 selects the default of 300
 * s.
 */
void rp_api_set_token_ttl(struct rp_api *api, uint64_t token_ttl_ns);

/** Changes the interval of watch progress notifications. 0 means 10 minutes. */
void rp_api_set_progress_interval(struct rp_api *api, uint64_t interval_ns);

/** Copies the current counters and gauges into `*stats`. */
void rp_api_stats_get(const struct rp_api *api, struct rp_api_stats *stats);

/** Reports the number of calls for each client API version; see rp_interceptor_each_client(). */
void rp_api_each_client(const struct rp_api *api,
	void (*fn)(void *ctx, const char *version, bool stream, uint64_t requests), void *ctx);

/** Returns the auth module, which lives as long as `api`. */
struct rp_auth *rp_api_auth(struct rp_api *api);

/** Returns the Peer service, which lives as long as `api`. */
struct rp_peer_service *rp_api_peer(struct rp_api *api);
