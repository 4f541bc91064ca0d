/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The standard gRPC health service, grpc.health.v1.Health, which load balancers and probes use. As
 * in etcd, only the empty service name is known; that name stands for the whole server. All
 * functions run on the thread of the event loop.
 */

#include <stdbool.h>

struct rp_health;
struct rp_grpc_server;

/**
 * Registers the service with the initial status NOT_SERVING. Returns NULL and sets errno on
 * failure.
 */
struct rp_health *rp_health_new(struct rp_grpc_server *server);

/** Sets the status to SERVING or NOT_SERVING, and notifies all watchers of a change. */
void rp_health_set(struct rp_health *health, bool serving);

/** Frees the service, after the server has been destroyed. `health` may be NULL. */
void rp_health_destroy(struct rp_health *health);
