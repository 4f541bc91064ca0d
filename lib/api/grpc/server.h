/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * gRPC over HTTP/2, and plain HTTP on the same ports (http.h), on one rp_loop.
 *
 *   1. rp_grpc_server_new() with a configuration from rp_grpc_server_config_default().
 *   2. rp_grpc_server_add_methods() per service, rp_grpc_server_add_http() per HTTP path.
 *   3. rp_grpc_server_listen() per address: TCP plain or TLS, or a unix socket.
 *   4. Calls arrive as callbacks. Answer at once or later, in any order:
 *        unary          on_start?, on_message, then rp_grpc_call_send() + rp_grpc_call_finish()
 *        client stream  on_start?, on_message..., on_half_close, then send + finish
 *        server stream  on_start?, on_message, then send..., finish
 *        bidi           on_start?, on_message..., on_half_close?; send at any time; finish
 *   5. rp_grpc_server_drain() for a graceful stop, rp_grpc_server_destroy().
 *
 * Life of a call: its handle is valid from on_start (or on_message) until rp_grpc_call_finish()
 * returns or on_cancel() returns, whichever is first; exactly one of the two happens, and no
 * callback comes after it. Each is allowed inside any callback of the call, and outside.
 *
 * Limits. The server counts the memory of every connection against rp_http_limits.memory_bytes.
 * When memory or connections run out, it closes connections of the caller that has the most. A
 * service takes part in two ways: rp_http_conn_identify() tells the server who the caller is, and
 * rp_grpc_call_charge() reports the service's own state for a call. See docs/reference/limits.md.
 *
 * The output of one loop iteration leaves in one write for each connection.
 *
 * All functions belong to the loop's thread. A server is not destroyed from within a callback.
 * Spec page: etcd-semantics, sections 1 (transport level), 12 and 13.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include <base/util/units.h>
#include <base/loop/loop.h>
#include <api/http/config.h>
#include <api/http/conn.h>
#include <api/grpc/status.h>

#define RP_GRPC_TEXT_RESPONSE_TOO_LARGE \
	"ringpost: the response is larger than a quarter of limits.client_memory_bytes; ask for fewer keys at a time, or raise the option"

struct rp_grpc_server;
struct rp_grpc_call;
struct rp_http_caller;
struct rp_http_handler;
struct rp_tls_config;

enum rp_grpc_kind {
	RP_GRPC_UNARY,
	RP_GRPC_CLIENT_STREAM,
	RP_GRPC_SERVER_STREAM,
	RP_GRPC_BIDI,
};

/** Why a call ended before the service finished it. */
enum rp_grpc_cancel {
	RP_GRPC_CANCEL_RESET,	 /* the client's RST_STREAM */
	RP_GRPC_CANCEL_LOST,	 /* the connection is gone */
	RP_GRPC_CANCEL_DEADLINE, /* grpc-timeout; the client has been answered */
	RP_GRPC_CANCEL_REFUSED,	 /* a limit or bad framing; the client has been answered */
	RP_GRPC_CANCEL_STOPPED,	 /* the server ends; the client has been answered UNAVAILABLE */
};

/** Keeps a request on its caller's account until the work ends, even if the call ends earlier. */
struct rp_grpc_hold {
	struct rp_http_caller *caller;
	size_t bytes;
};

/** What happens to a call. Any member may be NULL. `ctx` is the method's. */
struct rp_grpc_call_ops {
	/** Request headers are there, no message yet. */
	void (*on_start)(struct rp_grpc_call *call, void *ctx);
	/** One whole message, borrowed for the call. Unary and server stream: exactly once. */
	void (*on_message)(
		struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx);
	/** The client sends no more messages. Not called for unary and server-stream methods. */
	void (*on_half_close)(struct rp_grpc_call *call, void *ctx);
	/** Last callback: stop the work, forget the handle. */
	void (*on_cancel)(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);
	/** After rp_grpc_call_fits() said no: what was asked for fits now. */
	void (*on_space)(struct rp_grpc_call *call, void *ctx);
	/** The last byte of the message sent with this cookie (never 0) is in the kernel's socket.
	 */
	void (*on_written)(struct rp_grpc_call *call, uint64_t cookie, void *ctx);
};

/** One line of a service's table; borrowed by the server until it is destroyed. */
struct rp_grpc_method {
	const char *path; /* "/etcdserverpb.KV/Range" */
	enum rp_grpc_kind kind;
	const struct rp_grpc_call_ops *ops;
	void *ctx;
	/** Largest request message of this method, bytes; 0: the server's limit. */
	size_t message_bytes_max;
};

struct rp_grpc_server_config {
	struct rp_http_config http;
	/** A server on the same loop whose `connections` and `memory_bytes` are shared, or NULL. */
	struct rp_grpc_server *shares_limits_with;
	/**
	 * Accept compressed requests (gzip), and compress answers to those who send them; else
	 * UNIMPLEMENTED, which is what etcd does.
	 */
	bool accept_gzip;
};

/* clang-format off */
/** Each only grows. */
#define RP_GRPC_SERVER_COUNTERS(X)                                                        \
	X(conns_accepted, "Client connections accepted")                                         \
	X(conns_refused_limit, "Client connections refused because limits.connections was reached")        \
	X(conns_evicted_limit, "Connections closed to make space for another caller at limits.connections") \
	X(conns_evicted_memory, "Connections closed because clients reached limits.client_memory_bytes") \
	X(conns_closed_local, "Client connections that this node closed")                           \
	X(conns_closed_peer, "Client connections that the client closed")                        \
	X(conns_closed_protocol, "Client connections closed because of an HTTP protocol error")        \
	X(conns_closed_tls, "Client connections closed because of a TLS error")                       \
	X(conns_closed_timeout, "Client connections closed because the HTTP/2 preface or the response to a PING did not arrive in time") \
	X(conns_closed_host_lost, "Client connections closed because the client's host did not respond for keepalive.timeout_s") \
	X(conns_closed_pings, "Client connections closed because the client sent too many PINGs")                    \
	X(calls_started, "gRPC calls started")                                              \
	X(calls_finished, "gRPC calls that the server completed")                                  \
	X(calls_cancelled, "gRPC calls cancelled by the client or lost with their connection") \
	X(calls_refused_method, "gRPC calls refused because the method is not implemented")                   \
	X(calls_refused_header, "Calls refused because their headers are not valid for gRPC")              \
	X(calls_refused_framing, "gRPC calls refused because of invalid message framing")                  \
	X(calls_refused_size, "gRPC calls refused because a message exceeds the size limit")           \
	X(calls_refused_memory, "gRPC calls refused because no memory was available")                    \
	X(calls_deadline, "gRPC calls whose deadline passed")                                  \
	X(http_requests, "HTTP requests other than gRPC calls")                                           \
	X(http_refused_origin, "HTTP requests refused because the option cors does not list their Origin") \
	X(http_refused_host, "HTTP requests refused because the option host_whitelist does not list their Host") \
	X(messages_in, "gRPC messages received from clients")                                             \
	X(messages_out, "gRPC messages sent to clients")                                            \
	X(received_bytes, "Bytes read from client connections")                                            \
	X(sent_bytes, "Bytes written to client connections")                                          \
	X(socket_writes, "Write system calls on client connections")
/** What there is now. */
#define RP_GRPC_SERVER_GAUGES(X)                                                          \
	X(conns_open, "Open client connections")                                                 \
	X(calls_open, "gRPC calls in progress")                                                       \
	X(client_memory_bytes, "Memory that clients hold, which counts against limits.client_memory_bytes") \
	X(request_buffer_bytes, "Bytes buffered for request messages that are not yet complete")                      \
	X(response_buffer_bytes, "Bytes of responses buffered until their client reads them")
#define RP_GRPC_SERVER_STATS(X)    \
	RP_GRPC_SERVER_COUNTERS(X) \
	RP_GRPC_SERVER_GAUGES(X)
/* clang-format on */

struct rp_grpc_server_stats {
#define X(name, help) uint64_t name;
	RP_GRPC_SERVER_STATS(X)
#undef X
};

/** What became of a method's calls; HTTP requests that were made calls (bridge.h) count as well. */
struct rp_grpc_method_stats {
	uint64_t started, messages_in, messages_out;
	uint64_t handled[RP_GRPC_CODE_COUNT]; /**< by code; CANCELLED: reset, or the connection lost
					       */
};

struct rp_grpc_server_config rp_grpc_server_config_default(void);

/**
 * Replaces the limits. Open connections keep the number of streams that they were told, and stay
 * open above a lower connection limit. A lower memory limit takes effect with the next request.
 */
void rp_grpc_server_set_limits(struct rp_grpc_server *server, const struct rp_http_limits *limits);

/**
 * Sets which web pages may use the plain HTTP handlers. By default no foreign origin is allowed.
 * @param origins Allowed values of the Origin header, or "*" for all. The server copies them.
 * @param hosts Names allowed in the Host header of plaintext requests, or "*" for all. IP addresses
 *              and "localhost" are always allowed. The server copies them.
 * @return 0, or -ENOMEM, which restores the default.
 */
int rp_grpc_server_allow_browsers(struct rp_grpc_server *server, const char *const *origins,
	size_t origin_count, const char *const *hosts, size_t host_count);

/** Borrows `loop`; copies `config`. NULL and errno. */
struct rp_grpc_server *rp_grpc_server_new(
	struct rp_loop *loop, const struct rp_grpc_server_config *config);
/** Cancels what is open (RP_GRPC_CANCEL_STOPPED, then connections closed). destroy(NULL) is fine.
 */
void rp_grpc_server_destroy(struct rp_grpc_server *server);

/** 0, -EEXIST for a path that is there, -EINVAL for one that is not "/service/method", -ENOMEM. */
int rp_grpc_server_add_methods(
	struct rp_grpc_server *server, const struct rp_grpc_method *methods, size_t count);
/** Borrows the table until destroy; see http.h. 0, -EEXIST, -ENOMEM. */
int rp_grpc_server_add_http(
	struct rp_grpc_server *server, const struct rp_http_handler *handlers, size_t count);

/**
 * Listens on "host:port", "[v6]:port", ":port" (every address) or "unix:/path" ("unix:@name" is
 * abstract). "localhost" is 127.0.0.1 and ::1 where the host has it. Port 0 takes a free one. `tls`
 * (a reference is taken) makes it a TLS port with ALPN h2 and http/1.1. A unix path that no process
 * listens on any more is replaced.
 * Returns a listener number >= 0 for the functions below, or -errno. *port (may be NULL) is the
 * port got. Names are resolved with getaddrinfo(3), which may block: call it at start.
 */
int rp_grpc_server_listen(struct rp_grpc_server *server, const char *address,
	struct rp_tls_config *tls, uint16_t *port);
/** New connections of this listener use `tls` from now on; those open keep what they have. */
void rp_grpc_server_set_tls(struct rp_grpc_server *server, int listener, struct rp_tls_config *tls);
/** Puts the new connections of a listener into the class RP_HTTP_TRUSTED. */
void rp_grpc_server_trust_listener(struct rp_grpc_server *server, int listener);
/** Closes the listening sockets; connections stay. Unix paths are unlinked. */
void rp_grpc_server_close_listeners(struct rp_grpc_server *server);
/**
 * Serves a connected stream socket as if it had been accepted (takes the descriptor, also on
 * failure). 0 or -errno.
 */
int rp_grpc_server_attach(struct rp_grpc_server *server, int fd, struct rp_tls_config *tls);

/**
 * Graceful stop: listeners closed; GOAWAY to every connection; calls in flight may finish; after
 * `grace_ns` what is left is cancelled with UNAVAILABLE `text` and connections are closed.
 * Streaming calls are the services' to end: they would last for ever. `on_drained` is called once,
 * when no connection is left; the server may be destroyed in it.
 */
void rp_grpc_server_drain(struct rp_grpc_server *server, uint64_t grace_ns, const char *text,
	rp_loop_fn on_drained, void *ctx);

/** `fn` is called once for each method, in no order. */
void rp_grpc_server_each_method(const struct rp_grpc_server *server,
	void (*fn)(void *ctx, const struct rp_grpc_method *method,
		const struct rp_grpc_method_stats *stats),
	void *ctx);

struct rp_grpc_server_stats rp_grpc_server_stats(const struct rp_grpc_server *server);

/* A call. */

/**
 * Queues one message, copied. `cookie` other than 0 asks for on_written(). 0, or
 *   -ENOBUFS  over call_out_bytes (streaming calls) or conn_out_bytes: nothing was queued. A
 * message is always taken while nothing else is queued there, so the bound is limit + 1 message;
 *   -E2BIG    for a call of the JSON gateway whose message is too large as JSON;
 *   -ENOMEM.
 */
int rp_grpc_call_send(struct rp_grpc_call *call, const void *data, size_t length, uint64_t cookie);
/** The same without a copy: takes `data` from malloc(3), also on failure. */
int rp_grpc_call_send_take(struct rp_grpc_call *call, void *data, size_t length, uint64_t cookie);
/**
 * Ends the call, after the messages queued. `message` (NULL is "") is copied. The handle is gone.
 * Without any message sent, an error goes out as Trailers-Only.
 */
void rp_grpc_call_finish(struct rp_grpc_call *call, enum rp_grpc_code code, const char *message);
/** send() of one message, then finish() OK; finishes with RESOURCE_EXHAUSTED when it cannot queue.
 */
void rp_grpc_call_reply(struct rp_grpc_call *call, const void *data, size_t length);
/** Works as rp_grpc_call_reply() without a copy. Takes `data`, which comes from malloc(3). */
void rp_grpc_call_reply_take(struct rp_grpc_call *call, void *data, size_t length);

/**
 * Bytes of messages (5 more each are framing) that can be written now without being parked: what is
 * left of the HTTP/2 windows of stream and connection and of the connection's own buffer, less what
 * is queued already; 0 while the socket takes no more.
 */
size_t rp_grpc_call_space(const struct rp_grpc_call *call);
/**
 * Whether a message of `length` bytes can be written now without being parked. One that is larger
 * than half of the peer's whole window counts as fitting when half of the window is free. When
 * false, on_space() comes once, as soon as it would be true.
 */
bool rp_grpc_call_fits(struct rp_grpc_call *call, size_t length);
/** Bytes queued and not yet given to the kernel's socket. */
size_t rp_grpc_call_queued_bytes(const struct rp_grpc_call *call);

/**
 * Charges memory that a service holds for a call to the call's connection. The end of the call
 * releases the whole charge. If the charge exceeds the budget, the connection may be evicted; the
 * handle stays valid until on_cancel(), which never runs inside this function.
 * @param bytes Bytes to add, or a negative number to release an earlier charge.
 */
void rp_grpc_call_charge(struct rp_grpc_call *call, ssize_t bytes);
/** Returns the size in bytes of the largest response that a service should build for the call. */
size_t rp_grpc_call_response_bytes_max(const struct rp_grpc_call *call);
/**
 * Lowers the size limit of the call's request messages. Call it in on_start(). The server ends the
 * call with `code` and `message` as soon as a larger message is announced, without decoding it.
 * @param message A string that outlives the call.
 */
void rp_grpc_call_restrict(
	struct rp_grpc_call *call, size_t bytes_max, enum rp_grpc_code code, const char *message);

/** Starts a hold for the caller of `call`. rp_grpc_hold_end() must follow. */
void rp_grpc_hold_begin(struct rp_grpc_hold *hold, struct rp_grpc_call *call);
/** Moves the charge of a call to the hold. Call it in on_cancel() when the work goes on. */
void rp_grpc_hold_inherit(struct rp_grpc_hold *hold, struct rp_grpc_call *call);
/** Ends a hold and releases its charge. The server may have been destroyed already. */
void rp_grpc_hold_end(struct rp_grpc_hold *hold);
/** Returns the number of holds that the caller of `call` has. */
uint32_t rp_grpc_call_caller_holds(const struct rp_grpc_call *call);

/** No on_message() until resume; the client's window is not renewed meanwhile. Does not nest. */
void rp_grpc_call_pause_reading(struct rp_grpc_call *call);
/** Messages held come in the next turn of the loop. */
void rp_grpc_call_resume_reading(struct rp_grpc_call *call);

void rp_grpc_call_set_user(struct rp_grpc_call *call, void *user);
void *rp_grpc_call_user(const struct rp_grpc_call *call);
struct rp_http_conn *rp_grpc_call_conn(const struct rp_grpc_call *call);
const struct rp_grpc_method *rp_grpc_call_method(const struct rp_grpc_call *call);
/** As rp_http_conn_peer_cn(), but NULL for a call that came as plain HTTP (bridge.h). */
const char *rp_grpc_call_peer_cn(const struct rp_grpc_call *call);
/** Unique among the calls of the process's life; for logs and tokens. */
uint64_t rp_grpc_call_id(const struct rp_grpc_call *call);
/** When grpc-timeout runs out, RP_NEVER without one. */
uint64_t rp_grpc_call_deadline_ns(const struct rp_grpc_call *call);

/**
 * First value of a request header (lower-case name, e.g. "token", "authorization", ":authority"),
 * terminated, borrowed for the life of the call; NULL when absent. `length` may be NULL.
 */
const char *rp_grpc_call_metadata(
	const struct rp_grpc_call *call, const char *name, size_t *length);
/** The same for a "-bin" header, base64 decoded: bytes written, -ENOENT, -EINVAL or -ENOSPC. */
ssize_t rp_grpc_call_metadata_bin(
	const struct rp_grpc_call *call, const char *name, uint8_t *out, size_t size);
