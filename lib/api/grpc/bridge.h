/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs a gRPC call on behalf of a plain HTTP request. The service sees an ordinary call, and its
 * responses come back through callbacks. The JSON gateway uses this interface.
 *
 * 1. In the HTTP handler's on_request(), call rp_grpc_bridge_open().
 * 2. Pass each request message to rp_grpc_bridge_message(), then call rp_grpc_bridge_half_close().
 *    While rp_grpc_bridge_paused() is true, wait for resumed().
 * 3. Receive the responses through convert() and message(), and the status through finish().
 * 4. Forward the handler's on_cancel(), on_space() and on_written() to the functions of those
 *    names.
 *
 * Any function that calls into the service may trigger finish(), which invalidates the handle.
 *
 * The call's metadata consists of the Authorization header and the "grpc-metadata-*" headers. The
 * grpc-timeout header sets the deadline. As in etcd, a client certificate does not identify the
 * user of a bridged call. All functions run on the thread of the event loop.
 */

#include <api/http/request.h>
#include <api/grpc/response.h>
#include <api/grpc/server.h>

struct rp_grpc_bridge_ops {
	/** Converts a response message to JSON for one slice, as rp_grpc_call_convert() defines. */
	int (*convert)(void *ctx, struct rp_grpc_response *response, int64_t *work);
	/**
	 * Receives one converted message. The callback may take the data, and then sets `data` to
	 * NULL. rp_grpc_call_send() defines the cookie and the result.
	 */
	int (*message)(void *ctx, struct rp_grpc_response *response, uint64_t cookie);
	/**
	 * Receives the call's final status, from the service or from the server. No callback
	 * follows.
	 */
	void (*finish)(void *ctx, enum rp_grpc_code code, const char *text);
	/**
	 * Reports that the service accepts messages again after rp_grpc_bridge_paused() returned
	 * true.
	 */
	void (*resumed)(void *ctx);
};

/**
 * Looks up a registered method by its path, which has the form "/service/method".
 *
 * @return The struct that the service registered and still owns, or NULL for an unknown path.
 */
const struct rp_grpc_method *rp_grpc_server_find(
	const struct rp_grpc_server *server, const char *path);

/**
 * Starts a call of `method`, which must be registered with the request's server.
 * @param ops Must outlive the call. The callbacks receive `ctx`.
 * @return The call, or NULL with errno set. errno is 0 if the service has already finished the call
 *   and finish() has run. errno is EINVAL for a malformed grpc-timeout, E2BIG for too much
 *   metadata, or ENOMEM; finish() does not run in those cases.
 */
struct rp_grpc_call *rp_grpc_bridge_open(struct rp_http_request *request,
	const struct rp_grpc_method *method, const struct rp_grpc_bridge_ops *ops, void *ctx);

/**
 * Starts an inner call: a unary call that a service makes on behalf of the caller of `parent`. The
 * method sees the parent's connection, metadata, certificate and deadline, so the method applies
 * the caller's rights. End the inner call with rp_grpc_bridge_cancel() before the parent ends.
 * @param name,value One item of metadata, which is copied and hides the parent's item of that name.
 * @return As for rp_grpc_bridge_open().
 */
struct rp_grpc_call *rp_grpc_bridge_open_inner(const struct rp_grpc_call *parent,
	const struct rp_grpc_method *method, const char *name, const char *value,
	const struct rp_grpc_bridge_ops *ops, void *ctx);

/**
 * Checks the size of the request's body before the gateway parses it.
 * @return false if the service has restricted the call to less. The call has ended then.
 */
bool rp_grpc_bridge_admit(struct rp_grpc_call *call, size_t body_bytes);

/** Passes one encoded request message to the service. An oversized message ends the call. */
void rp_grpc_bridge_message(struct rp_grpc_call *call, const uint8_t *data, size_t length);

/**
 * Tells the service that no more request messages follow. Only methods with a request stream
 * receive on_half_close(); for other methods the function does nothing.
 */
void rp_grpc_bridge_half_close(struct rp_grpc_call *call);
/**
 * Returns whether the next message must wait for resumed(). A message waits if the service has
 * paused reading, or if the connection has used up its time slice. In the second case, the function
 * schedules the resumption itself.
 */
bool rp_grpc_bridge_paused(struct rp_grpc_call *call);

/** Forwards the HTTP handler's on_space() to the service, if the method has that callback. */
void rp_grpc_bridge_space(struct rp_grpc_call *call);

/**
 * Forwards the HTTP handler's on_written() to the service, if the method has that callback.
 * `cookie` identifies the response message that has been written.
 */
void rp_grpc_bridge_written(struct rp_grpc_call *call, uint64_t cookie);

/**
 * Cancels a call through the service's on_cancel(), without calling finish(). The call is counted
 * as CANCELLED and freed, so `call` is invalid afterwards.
 */
void rp_grpc_bridge_cancel(struct rp_grpc_call *call);
