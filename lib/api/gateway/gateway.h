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
struct rp_gateway_json_style;
struct rp_grpc_server;
struct rp_http_field;

/**
 * Creates the gateway and registers its HTTP handlers. Register the gRPC services first; a path
 * whose method is missing responds with 501.
 * @param services A NULL-terminated array that describes the messages of the methods.
 * @return The gateway, or NULL with errno set.
 */
struct rp_gateway *rp_gateway_new(
	struct rp_grpc_server *server, const ProtobufCServiceDescriptor *const *services);

/** Selected methods of one service, each served at `prefix` followed by the method's name. */
struct rp_gateway_service {
	const char *prefix; /**< A path that begins and ends with a slash. */
	const ProtobufCServiceDescriptor *service;
	const char *const *methods; /**< The names of the methods, ending with NULL. */
	const struct rp_gateway_json_style *style; /**< NULL selects etcd's mapping. */
	const struct rp_http_field *headers;	   /**< See rp_http_handler.headers. */
};

/**
 * Creates a gateway for methods other than etcd's, and registers its HTTP handler. Register the
 * gRPC service first.
 * @param service Must outlive the gateway, as must everything that the struct points to.
 * @return The gateway, or NULL with errno set.
 */
struct rp_gateway *rp_gateway_new_for(
	struct rp_grpc_server *server, const struct rp_gateway_service *service);

/** Frees the gateway, after the server has been destroyed. `gateway` may be NULL. */
void rp_gateway_destroy(struct rp_gateway *gateway);
