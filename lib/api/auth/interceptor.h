/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The server interceptor: the code that runs before the handler of every etcd, job and peer method.
 *
 * The interceptor registers the methods with the gRPC server under its own callbacks. For each call
 * the interceptor does the following, and then passes the call on to the handler:
 *
 *   1. Counts the call by the client's API version.
 *   2. Refuses a client until the node has received the users and roles from its peers.
 *   3. Restricts a caller who has not logged in to small requests.
 *   4. Applies the access class of the method (enum rp_rpc_access).
 *
 * All functions run on the control thread.
 */

#include <api/auth/auth.h>

struct rp_interceptor;

/**
 * Creates the interceptor and registers the methods of all services with the gRPC server.
 *
 * @param services An array of `count` method tables. The array itself is not kept.
 * @return The interceptor, or NULL with errno set if the server refuses the methods.
 */
struct rp_interceptor *rp_interceptor_create(
	struct rp_auth *auth, const struct rp_rpc_service *services, uint32_t count);

/** Frees the interceptor, which may be NULL. The gRPC server must have been destroyed before. */
void rp_interceptor_destroy(struct rp_interceptor *ic);

/** Updates the message size limit of every method after rp_rpc_set_request_limit(). */
void rp_interceptor_update_limits(struct rp_interceptor *ic);

/**
 * Reports the number of calls for each value of the metadata `client-api-version`.
 *
 * @param fn Called once for the unary calls and once for the streams of a version, if the count is
 *   not 0. A version contains only letters, digits and "._-+". Calls without a version count as
 *   "unknown", and all versions after the first 15 count as "other".
 */
void rp_interceptor_each_client(const struct rp_interceptor *ic,
	void (*fn)(void *ctx, const char *version, bool stream, uint64_t requests), void *ctx);
