/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Creates the gRPC server and the services that clients and peers call: etcd, jobs, the peer
 * service, health checking, reflection and the JSON gateway. All functions run on the control
 * thread.
 */

#include <api/grpc/server.h>
#include <api/services/services.h>
#include <node/control/server/stores.h>

struct control_services;

/** Creates the component, as component.h describes. */
struct control_services *control_services_create(struct control_env *env);

/**
 * Reports a Raft term that is one higher from now on, as etcd does after an election. Returns the
 * new term.
 */
uint64_t control_services_next_term(struct control_services *services);

/** Creates and destroys the services. */
extern const struct control_component control_services_component;

/**
 * Sets the backend of the etcd services, which is borrowed. Call this function before the start.
 */
void control_services_set_backend(
	struct control_services *services, const struct rp_api_backend *backend);

/** Returns the gRPC server, which exists from the start of this component. */
struct rp_grpc_server *control_server(const struct control_services *services);

/** Returns the etcd services, which exist from the start of this component. */
struct rp_api *control_api(const struct control_services *services);

/** Sets the status that the gRPC health service reports. */
void control_services_set_serving(struct control_services *services, bool is_serving);
