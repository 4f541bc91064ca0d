/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A gRPC client. A channel is one HTTP/2 connection to one address, with or without TLS. Nodes use
 * channels to call their peers, and ringpostctl uses a channel to call a node.
 *
 * 1. Create a channel with rp_grpc_channel_new().
 * 2. Call rp_grpc_channel_connect(). on_state() reports READY or LOST. The channel never reconnects
 *    by itself.
 * 3. While the channel is READY, start calls with rp_grpc_channel_unary() or
 *    rp_grpc_channel_call(). In other states, calls fail with UNAVAILABLE instead of waiting.
 * 4. Call rp_grpc_channel_destroy().
 *
 * Every call that is not cancelled ends with exactly one on_finish() or `done` callback, which
 * invalidates the handle. That callback never runs inside the function that started the call. A
 * callback may destroy the channel. All functions run on the thread of the event loop.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>
#include <base/loop/loop.h>
#include <api/grpc/status.h>

struct http_addr;
struct rp_grpc_channel;
struct rp_grpc_client_call;
struct rp_tls_config;

/** A channel is IDLE before the first attempt and after a disconnect, and LOST after a failure. */
#define RP_GRPC_CHANNEL_STATES(X) \
	X(IDLE)                   \
	X(CONNECTING)             \
	X(READY)                  \
	X(LOST)

enum rp_grpc_channel_state {
#define X(name) RP_GRPC_CHANNEL_##name,
	RP_GRPC_CHANNEL_STATES(X)
#undef X
};

/** One metadata field of a request. */
struct rp_grpc_header {
	const char *name; /* Must be in lower case. */
	const char *value;
};

struct rp_grpc_channel_config {
	struct rp_tls_config *tls; /* NULL selects plaintext. The channel takes a reference. */
	/* The name that TLS verifies. NULL selects the address's host. */
	const char *server_name;
	const char *address_alias; /**< See rp_tls_session_set_address_alias(). */
	const char *user_agent;	   /* NULL selects "ringpost/<version>". */
	/*
	 * Covers TCP, TLS and the server's SETTINGS, for each address of the host. The lookup of
	 * the host's name does not count.
	 */
	uint64_t connect_timeout_ns;
	/** If not 0, TLS and the SETTINGS have this time of their own once TCP has connected. */
	uint64_t handshake_timeout_ns;
	/** The channel sends a PING after this much silence. 0 disables pings. */
	uint64_t ping_interval_ns;
	/** The channel is LOST if the server stays silent for this long after a PING. */
	uint64_t ping_timeout_ns;
	size_t message_bytes_max; /* The largest response message. */
	size_t out_bytes_max;	  /* The limit on the unsent output of all calls. */
	/**
	 * Reports READY, or LOST with a reason. The callback may destroy the channel or connect
	 * again.
	 */
	void (*on_state)(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
		const char *reason, void *ctx);
	void *ctx;
};

/** The callbacks of a streaming call. */
struct rp_grpc_client_ops {
	/** Receives one response message, which is valid during the callback. May be NULL. */
	void (*on_message)(
		struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx);
	/**
	 * Receives the final status. `message` is valid during the callback. No callback follows.
	 */
	void (*on_finish)(struct rp_grpc_client_call *call, enum rp_grpc_code code,
		const char *message, void *ctx);
};

/**
 * Receives the result of a unary call. `data` is the response if `code` is OK, and NULL otherwise.
 * `data` and `message` are valid during the callback.
 */
typedef void (*rp_grpc_unary_fn)(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length);

/** Returns the default configuration: plaintext, a connect timeout of 5 s and no pings. */
struct rp_grpc_channel_config rp_grpc_channel_config_default(void);

/**
 * Creates an IDLE channel. The function copies `config` and its strings.
 * @param address An address in the syntax of rp_grpc_server_listen().
 * @return The channel, or NULL with errno set to EINVAL for a malformed address or to ENOMEM.
 */
struct rp_grpc_channel *rp_grpc_channel_new(
	struct rp_loop *loop, const char *address, const struct rp_grpc_channel_config *config);

/**
 * Finishes all calls with CANCELLED and frees the channel, without calling on_state(). `channel`
 * may be NULL.
 */
void rp_grpc_channel_destroy(struct rp_grpc_channel *channel);

/**
 * Starts connecting, unless the channel is CONNECTING or READY. Returns 0; on_state() reports
 * failures.
 */
int rp_grpc_channel_connect(struct rp_grpc_channel *channel);

/**
 * Makes later attempts use the given addresses of the host, instead of looking up its name.
 * @param addrs At most HTTP_ADDR_MAX addresses, which are copied. A `count` of 0 has no effect.
 */
void rp_grpc_channel_set_addresses(
	struct rp_grpc_channel *channel, const struct http_addr *addrs, int count);

/**
 * Uses the connected socket `fd` instead of connecting. The channel owns `fd`, also on failure.
 * @return 0, or -EISCONN if the channel is CONNECTING or READY.
 */
int rp_grpc_channel_attach(struct rp_grpc_channel *channel, int fd);

/**
 * Closes the connection and finishes all calls with UNAVAILABLE. The channel becomes IDLE without a
 * call of on_state().
 */
void rp_grpc_channel_disconnect(struct rp_grpc_channel *channel);
/** Returns the channel's current state. */
enum rp_grpc_channel_state rp_grpc_channel_state(const struct rp_grpc_channel *channel);
/** Returns true if the channel is LOST because TLS has failed, for example over a certificate. */
bool rp_grpc_channel_has_tls_failed(const struct rp_grpc_channel *channel);
/** Returns the channel's socket, which the channel keeps, or -1 while it has none. */
int rp_grpc_channel_socket(const struct rp_grpc_channel *channel);

/**
 * Returns the loop time at which the server last sent a part of a response, or reported that it had
 * read a part of a request. The answer to a PING does not count. While the channel connects, a
 * running name lookup, a handshake with a timeout of its own, and the turn to another address
 * count. The result is 0 before any progress.
 */
uint64_t rp_grpc_channel_progress_ns(const struct rp_grpc_channel *channel);

/** Returns the bytes that the calls have queued and the kernel has not accepted yet. */
size_t rp_grpc_channel_queued_bytes(const struct rp_grpc_channel *channel);

/**
 * Starts a call with one request and one response. The function copies all arguments.
 * @param path The method, as "/service/method".
 * @param headers `header_count` metadata fields.
 * @param deadline_ns An absolute loop time, or RP_NEVER. The server receives the deadline as
 *   grpc-timeout.
 * @param done Receives the response or the failure, with `ctx`.
 * @return A handle for rp_grpc_client_call_cancel(), valid until `done` runs. NULL with errno
 *   ENOMEM, or ESHUTDOWN while the channel is being destroyed; `done` is not called then.
 */
struct rp_grpc_client_call *rp_grpc_channel_unary(struct rp_grpc_channel *channel, const char *path,
	const struct rp_grpc_header *headers, size_t header_count, uint64_t deadline_ns,
	const void *data, size_t length, rp_grpc_unary_fn done, void *ctx);

/**
 * Replaces the TLS configuration for later connections, and takes a reference to `tls`. The channel
 * becomes LOST if `tls` revokes the server's certificate. Does nothing for a plaintext channel, or
 * if `tls` is NULL.
 */
void rp_grpc_channel_set_tls(struct rp_grpc_channel *channel, struct rp_tls_config *tls);

/**
 * Starts a streaming call. `ops` must outlive the call. The other parameters and the result are
 * those of rp_grpc_channel_unary().
 */
struct rp_grpc_client_call *rp_grpc_channel_call(struct rp_grpc_channel *channel, const char *path,
	const struct rp_grpc_header *headers, size_t header_count, uint64_t deadline_ns,
	const struct rp_grpc_client_ops *ops, void *ctx);

/**
 * Queues a copy of one request message. A message is always accepted while the channel has no
 * unsent output.
 * @return 0, -ENOBUFS above `out_bytes_max`, -EPIPE after a half-close or a failure, or -ENOMEM.
 */
int rp_grpc_client_call_send(struct rp_grpc_client_call *call, const void *data, size_t length);

/**
 * Tells the server that no more request messages follow. Queued messages are still sent. The
 * function does nothing if the call is already half-closed or has finished.
 */
void rp_grpc_client_call_half_close(struct rp_grpc_client_call *call);

/** Cancels the call with RST_STREAM. The handle becomes invalid, and no callback follows. */
void rp_grpc_client_call_cancel(struct rp_grpc_client_call *call);

/** Stops on_message(). The server sees backpressure when the stream's window is full. */
void rp_grpc_client_call_pause_reading(struct rp_grpc_client_call *call);

/** Resumes on_message(). Buffered messages are delivered after this function has returned. */
void rp_grpc_client_call_resume_reading(struct rp_grpc_client_call *call);
