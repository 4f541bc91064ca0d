/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node's side of the etcd services (api/rpc/backend.h): protects the reserved keys, reports the
 * node's status, and passes the other callbacks to their components. All functions run on the
 * control thread.
 */

#include <api/rpc/backend.h>
#include <node/control/catalog/catalog_write.h>
#include <node/control/durable/safety.h>

struct control_etcd_backend;
struct rp_admin;

/** Creates the component, as component.h describes. */
struct control_etcd_backend *control_etcd_backend_create(struct control_env *env);

/**
 * Gives the services their backend. The component follows the queue proxy and the Raft member, and
 * precedes the services.
 */
extern const struct control_component control_etcd_backend_component;

/** Names the service that answers for the state and the commands under /_ringpost/. */
void control_etcd_backend_set_admin(struct control_etcd_backend *b, struct rp_admin *admin);
