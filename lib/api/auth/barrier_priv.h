/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * In Raft mode, the interceptor holds a request back until the store is current. The access check
 * and the handler then see every write that completed before the request arrived.
 */

#include "auth_priv.h"

/** When the requests of a method wait. */
enum auth_wait {
	AUTH_WAIT_NEVER,
	AUTH_WAIT_LOCAL,       /**< like NEVER, but a client that requires a leader needs one */
	AUTH_WAIT_WITH_AUTH,   /**< only the access check needs a current store */
	AUTH_WAIT_WITH_LEADER, /**< the method must also work while the cluster has no leader */
	AUTH_WAIT_LOGIN,       /**< like WITH_LEADER, even if the client requires a leader */
	AUTH_WAIT_RANGE,       /**< unless the range is serializable or in the second store */
	AUTH_WAIT_PUT,	       /**< like WITH_AUTH, and for a lease on a key of the second store */
	AUTH_WAIT_DELETE,      /**< like WITH_AUTH, unless the key is in the second store */
	AUTH_WAIT_TXN, /**< like WITH_AUTH, unless the first operation uses the second store */
	AUTH_WAIT_ALWAYS,
};

/** Continues a request. `ctx` is the argument of auth_barrier_holds(). */
typedef void (*auth_resume_fn)(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx);

/** Returns the rule for a method, given its path. */
enum auth_wait auth_wait_of(const char *path);

/**
 * Applies a rule to a request.
 *
 * @return False if the request can run now. Otherwise the call has been refused, or `resume` will
 *   receive a copy of the request unless the call ends first.
 */
bool auth_barrier_holds(struct rp_auth *auth, enum auth_wait rule, struct rp_grpc_call *call,
	struct rp_span request, auth_resume_fn resume, void *ctx);

/** Forgets the request of a cancelled call. Returns false if no request of the call was waiting. */
bool auth_barrier_cancel(struct rp_auth *auth, struct rp_grpc_call *call);
