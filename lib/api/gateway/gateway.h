/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * etcd's JSON gateway, which serves paths such as POST /v3/kv/range for clients without gRPC. See
 * docs/reference/etcd-compatibility.md.
 *
 * The gateway contains no service logic. Requests and responses are converted with their protobuf
 * descriptors, and api/grpc/bridge.h passes each request to the ordinary gRPC handler. All
 * functions run on the thread of the event loop.
 */

#include <stdint.h>

#include <protobuf-c/protobuf-c.h>

struct rp_gateway;
struct rp_grpc_server;

/**
 * Creates the gateway and registers its HTTP handlers. Register the gRPC services first; a path
 * whose method is missing responds with 501.
 * @param services A NULL-terminated array that describes the messages of the methods.
 * @return The gateway, or NULL with errno set.
 */
struct rp_gateway *rp_gateway_new(
	struct rp_grpc_server *server, const ProtobufCServiceDescriptor *const *services);

/** Frees the gateway, after the server has been destroyed. `gateway` may be NULL. */
void rp_gateway_destroy(struct rp_gateway *gateway);
