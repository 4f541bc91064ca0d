/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Translates the configured limits and timeouts for the shards, the key-value store, replication
 * and the gRPC server. All functions run on the control thread.
 */

#include <api/grpc/server.h>
#include <node/control/core/component.h>

/**
 * Returns the gRPC server's limits. Logs a warning if the open-file limit lowers
 * limits.connections.
 */
struct rp_http_limits control_limits_of(const struct rp_conf *conf);

/**
 * Applies the options cors and host_whitelist to a server. The node's own name and the hosts of its
 * client URLs and advertised peer URLs are allowed as well.
 */
void control_limits_allow_browsers(struct rp_grpc_server *server, const struct rp_conf *conf);

/**
 * Sends the shards their limits, together with the flag that makes the shards transfer their
 * queues.
 */
void control_limits_update_shards(struct rp_control *ctl, const struct rp_conf *conf);

/** Applies the limits again on a reload. */
extern const struct control_component control_limits_component;
