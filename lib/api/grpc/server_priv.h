/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The internal state of the gRPC server. server.c owns the server object and methods.c the method
 * table. call.c implements calls that arrive as HTTP/2 streams, and bridge.c implements calls that
 * the JSON gateway makes from plain HTTP requests. All functions run on the event loop's thread.
 */

#include <base/util/hmap.h>
#include <api/http/server.h>
#include <api/grpc/bridge.h>
#include <api/grpc/response.h>
#include <api/grpc/server.h>
#include <api/grpc/unpacker.h>

/* The longest encoded grpc-message trailer. Clients limit a header block to 8 KiB. */
#define GRPC_MESSAGE_BYTES 6144
/* Every call is charged this much for the fixed-size state that its service keeps. */
#define GRPC_SERVICE_BYTES 1024

/** A registered method with its statistics. */
struct grpc_method_entry {
	struct rp_hmap_node by_path; /**< In the server's `methods_by_path`. */
	struct rp_list node;	     /**< In the server's `methods`. */
	const struct rp_grpc_method *method;
	struct rp_grpc_method_stats stats;
};

struct rp_grpc_server {
	struct http_server *http;
	bool accept_gzip;
	struct rp_list methods;		/**< In the order of registration. */
	struct rp_hmap methods_by_path; /**< Keyed by a hash of the path. */
	/** The gRPC layer's share only. rp_grpc_server_stats() adds the HTTP server's counts. */
	struct rp_grpc_server_stats stats;
	rp_grpc_trace_fn trace; /**< May be NULL. */
	void *trace_ctx;
	struct grpc_unpacker *unpacker; /**< NULL until a request needs it. */
};

struct rp_grpc_call {
	/**
	 * Must be first, because the HTTP server allocates the call. A bridged call has no HTTP/2
	 * stream, and uses only the headers, the size limit and the pause state of this member.
	 */
	struct http2_exchange exchange;
	struct rp_grpc_server *server;
	const struct rp_grpc_method *method;
	struct rp_grpc_method_stats *counts; /**< The statistics of `method`. */
	struct rp_loop_timer deadline;
	uint64_t started_ns, deadline_ns;
	void *user;
	enum rp_grpc_code code; /**< The status for the trailers. */
	char *message;		/**< The status message for the trailers, or NULL. */
	size_t charged_bytes;	/**< The service's part of the connection's `heap_bytes`. */
	/** The status for a message above the size limit, after rp_grpc_call_restrict(). */
	enum rp_grpc_code restricted_code;
	const char *restricted_message;
	bool dispatched;     /**< The service has received the handle. */
	bool done;	     /**< The call has finished or was cancelled, so no callback follows. */
	bool got_message;    /**< A request message has arrived. */
	bool gzip;	     /**< Large responses are compressed. */
	bool service_paused; /**< The service has paused reading. */
	struct grpc_unpack_job *unpack_job; /**< The request that is being unpacked, or NULL. */

	/* These fields are set only for a bridged call. */
	const struct rp_grpc_bridge_ops *bridge;
	void *bridge_ctx;
	struct rp_http_request *bridge_request;
	const struct rp_grpc_call
		*parent;   /**< Set instead of `bridge_request` for an inner call. */
	bool *bridge_gone; /**< Set to true if the service finishes the call inside on_start(). */
};

/** The callbacks through which the HTTP server runs gRPC calls. Defined in call.c. */
extern const struct http_protocol grpc_protocol;

/** Returns the connection that carries the call. */
static inline struct rp_http_conn *grpc_call_conn(const struct rp_grpc_call *call)
{
	return http2_exchange_conn(&call->exchange);
}

/** Implements rp_grpc_call_charge(). */
static inline void grpc_call_charge(struct rp_grpc_call *call, ssize_t bytes)
{
	call->charged_bytes += (size_t)bytes;
	call->exchange.stream.io->heap_bytes += (size_t)bytes;
	http_account_update(grpc_call_conn(call));
}

/** Records that a call has reached its service. */
static inline void grpc_call_started(struct rp_grpc_call *call)
{
	call->counts->started++;
	call->started_ns = rp_loop_now_ns(call->server->http->loop);
}

/** Records the end of a call that has reached its service. */
static inline void grpc_call_ended(struct rp_grpc_call *call, enum rp_grpc_code code)
{
	const struct rp_grpc_server *server = call->server;

	call->counts->handled[code]++;
	if (server->trace)
		server->trace(server->trace_ctx, call, call->method->path, code, call->started_ns);
}

/** Returns the reason to report to the service when the call's stream or request disappears. */
static inline enum rp_grpc_cancel grpc_call_cancel_reason(const struct rp_grpc_call *call)
{
	enum http_close_reason reason = grpc_call_conn(call)->close_reason;

	if (reason == HTTP_NOT_CLOSED)
		return RP_GRPC_CANCEL_RESET;
	if (reason == HTTP_CLOSED_DROPPED)
		return RP_GRPC_CANCEL_DROPPED;
	return reason == HTTP_CLOSED_LOST ? RP_GRPC_CANCEL_LOST : RP_GRPC_CANCEL_STOPPED;
}

/** Returns the entry of the method "/service/method", or NULL if no such method is registered. */
struct grpc_method_entry *grpc_server_method(const struct rp_grpc_server *server, const char *path);

/** Returns whether the first `service_length` bytes of `path` name a service that has a method. */
bool grpc_server_has_service(
	const struct rp_grpc_server *server, const char *path, size_t service_length);

/** Frees the method table. The methods themselves belong to the services. */
void grpc_server_methods_free(struct rp_grpc_server *server);

/** Implements rp_grpc_call_finish() for a bridged call, and frees the call. `text` may be NULL. */
void grpc_bridge_finish(struct rp_grpc_call *call, enum rp_grpc_code code, const char *text);

/**
 * Compresses a response for one slice; see rp_grpc_call_convert(). The response stays plain if
 * compression fails or does not shrink it.
 * @return 0 or -EAGAIN.
 */
int grpc_gzip_deflate(struct rp_grpc_response *response, int64_t *work);

/**
 * Decompresses a gzip message.
 * @param out Receives a buffer of `*out_length` bytes, which the caller frees.
 * @return 0, -EINVAL for corrupt input, -E2BIG if the result exceeds `size_max` bytes, or -ENOMEM.
 */
int grpc_gzip_inflate(
	const uint8_t *data, size_t length, size_t size_max, uint8_t **out, size_t *out_length);
