/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The internal state of the gRPC client. client.c owns the channel and its connection, and
 * client_call.c owns the calls. All functions run on the thread of the event loop.
 */

#include <api/http/addr.h>
#include <api/http/stream.h>
#include <api/http/resolve.h>
#include <api/grpc/client.h>

#define GRPC_CLIENT_TEXT_BYTES 1024

struct rp_grpc_channel {
	struct http_io io;
	struct rp_loop *loop;
	struct rp_grpc_channel_config config;
	char *server_name, *user_agent;
	/** The value of the :authority header. */
	char authority[HTTP_HOST_BYTES + 16];
	struct http_target target;
	enum rp_grpc_channel_state state;
	/** The name lookup in progress, or NULL. */
	struct http_resolve *resolve;
	struct http_addr addrs[HTTP_ADDR_MAX];
	int addr_count, addr_next;
	bool has_given_addrs; /**< See rp_grpc_channel_set_addresses(). */
	/** Watches the socket while connect() is in progress. */
	struct rp_loop_fd connecting;
	/* Times the connection attempt, and later the keepalive pings. */
	struct rp_loop_timer timer;
	struct rp_loop_task start_task, lost_task;
	struct rp_loop_task fail_task; /* Runs grpc_client_fail_task(). */
	uint64_t ping_sent_ns;
	uint64_t progress_ns; /**< See rp_grpc_channel_progress_ns(). */
	bool alpn_checked, going_away, destroyed;
	/** The socket from rp_grpc_channel_attach() until the attempt starts, or -1. */
	int attach_fd;
	/** Why the connection was lost. */
	char reason[160];
	bool has_tls_failed; /**< TLS is the reason why the channel is LOST. */
};

struct rp_grpc_client_call {
	struct h2_stream stream; /* `stream.id` is -1 if the call never got a stream. */
	struct rp_grpc_channel *channel;
	const struct rp_grpc_client_ops *ops;
	rp_grpc_unary_fn unary;
	void *ctx;
	struct rp_loop_timer deadline;
	uint8_t *response; /* The response of a unary call, kept until the status arrives. */
	size_t response_length;
	bool responded;
	bool done;     /* The caller has received the status or has cancelled. */
	bool detached; /* nghttp2 has closed the stream, but messages are still buffered. */
	bool ended;    /* The caller has half-closed the call. */
	int http_status;
	int code; /* The value of grpc-status, or -1 until that field arrives. */
	/** The response's Content-Type is application/grpc. */
	bool grpc_type;
	char message[GRPC_CLIENT_TEXT_BYTES];
};

/** Returns the channel that embeds `io`. */
static inline struct rp_grpc_channel *grpc_channel_of(struct http_io *io)
{
	return RP_CONTAINER_OF(io, struct rp_grpc_channel, io);
}

/**
 * Finishes every call with the given status, without freeing any call. The caller must be inside
 * http_io_enter().
 */
void grpc_channel_end_calls(
	struct rp_grpc_channel *channel, enum rp_grpc_code code, const char *message);

/** Delivers a response message, or stores the message if the call is unary. */
void grpc_client_on_message(
	struct h2_stream *s, bool compressed, const uint8_t *data, size_t length);

/**
 * Finishes a call after the server's END_STREAM and the last message. A detached call is freed. For
 * any other call, the stream is reset if the client's side is still open.
 */
void grpc_client_on_half_closed(struct h2_stream *s);

/** Fails a call whose response has invalid framing or is too large. */
void grpc_client_on_bad_input(struct h2_stream *s, enum h2_input_error why, size_t length);

/** Does nothing, because the client sends no cookies. */
void grpc_client_on_written(struct h2_stream *s, uint64_t cookie);

/** Finishes and frees a call whose stream has closed, unless messages are still buffered. */
void grpc_client_on_closed(struct h2_stream *s, uint32_t error_code);

/** Finishes and frees the calls that have no stream. `ctx` is the channel. */
void grpc_client_fail_task(void *ctx);

/**
 * Records one header or trailer field of the response. Only :status, content-type, grpc-status and
 * grpc-message are used. `name` and `value` are borrowed for the call and need no terminating NUL.
 */
void grpc_client_on_header(struct rp_grpc_client_call *call, const uint8_t *name,
	size_t name_length, const uint8_t *value, size_t value_length);

/**
 * Processes the server's END_STREAM. The call finishes after the buffered messages have been
 * delivered.
 */
void grpc_client_input_end(struct rp_grpc_client_call *call);
