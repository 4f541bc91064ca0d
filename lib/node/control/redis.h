/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The component that runs the Redis backend (connector/redis/queue_backend.h). The component
 * creates the backend from the `store` options, installs the backend in the broker, and decides
 * from the queue policies which queues the backend serves. All functions run on the control thread.
 */

#include <base/util/list.h>
#include <connector/redis/queue_backend.h>
#include <node/control/component.h>

struct rp_admin;
struct rp_grpc_call;
struct rp_metrics;

/** The state of the component. */
struct control_redis {
	struct rp_redis *client;
	struct rp_redis_backend *backend;
	struct rp_list bus_calls, route_calls; /**< Admin calls that wait for Redis. */
};

/* ---- redis.c ---- */

/** Returns how many messages would be lost on exit, because no Redis server is configured. */
uint64_t control_redis_messages_in_memory(struct rp_control *ctl);

/** Adds the counters and gauges of the Redis client to `m`. */
void control_redis_metrics(struct rp_control *ctl, struct rp_metrics *m);

/** Creates and destroys the backend, and evicts its consumers when a drain starts. */
extern const struct control_component control_redis_component;

/* ---- redis_admin.c ---- */

/**
 * Registers the method Admin.Bus with the admin service. Returns 0 or an error of
 * admin_add_methods().
 */
int control_redis_admin_register(struct rp_admin *admin);

/** Responds to Admin.Route for a queue of the Redis backend, once Redis has replied. */
void control_redis_route(struct rp_control *ctl, struct rp_grpc_call *call, const char *queue);

/** Forgets a cancelled call. Returns false if control_redis_route() does not have the call. */
bool control_redis_route_cancel(struct rp_control *ctl, const struct rp_grpc_call *call);

/** Frees the Admin calls that still wait. The client must have been destroyed. */
void control_redis_admin_free(struct control_redis *redis);
