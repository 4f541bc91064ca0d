/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Derives the limits of the listeners from the configuration, and divides the file descriptors
 * between gRPC and NATS.
 */

#include <api/grpc/server.h>
#include <node/conf/conf.h>

/** The accepted NATS sockets that may be on their way to a shard, or wait for their greeting. */
#define CONTROL_NATS_DEALT_MAX 128

/** Returns nats.connections, lowered to a quarter of the limit on open files. */
uint32_t control_limits_nats_connections(const struct rp_conf *conf);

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
