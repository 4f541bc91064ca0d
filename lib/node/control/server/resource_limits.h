/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Translates the configured limits and timeouts for the shards, the key-value store, replication
 * and the gRPC server. All functions run on the control thread.
 */

#include <api/grpc/server.h>
#include <node/control/server/grpc_services.h>
#include <node/control/core/phase.h>

struct control_limits;

/** Creates the component, as component.h describes. */
struct control_limits *control_limits_create(struct control_env *env);

/**
 * Sends the shards their limits, together with the flag that makes the shards transfer their
 * queues.
 */
void control_limits_update_shards(struct control_limits *l, const struct rp_conf *conf);

/** Applies the limits again on a reload. */
extern const struct control_component control_limits_component;
