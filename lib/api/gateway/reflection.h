/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * gRPC server reflection (v1 and v1alpha), which lets tools such as grpcurl discover the server's
 * services and message types. All functions run on the thread of the event loop.
 */

struct rp_reflection;
struct rp_grpc_server;

/** Registers the service with `server`. Returns NULL and sets errno on failure. */
struct rp_reflection *rp_reflection_new(struct rp_grpc_server *server);

/** Frees the service, after the server has been destroyed. `reflection` may be NULL. */
void rp_reflection_destroy(struct rp_reflection *reflection);
