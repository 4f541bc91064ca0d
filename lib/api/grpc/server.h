/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The gRPC server, on which services such as the etcd API register their methods. The same ports
 * also serve plain HTTP (api/http/request.h).
 *
 * 1. Create the server with rp_grpc_server_new().
 * 2. Register services with rp_grpc_server_add_methods() and rp_grpc_server_add_http().
 * 3. Open ports with rp_grpc_server_listen().
 * 4. Handle calls in the callbacks of struct rp_grpc_call_ops. A service responds at once or later
 *    with rp_grpc_call_send(), and ends every call with rp_grpc_call_finish().
 * 5. Stop with rp_grpc_server_drain() and rp_grpc_server_destroy().
 *
 * A call's handle is valid from the first callback until rp_grpc_call_finish() or on_cancel()
 * returns. Exactly one of those two ends each call, and no callback follows. A service may finish a
 * call inside or outside a callback. Output is batched and written at the end of the loop
 * iteration.
 *
 * The server charges the memory of every connection against rp_http_limits.memory_bytes. When
 * memory or connections run out, the server closes connections of the largest caller. A service
 * identifies the caller with rp_http_conn_identify(), and reports its own memory with
 * rp_grpc_call_charge(). See docs/reference/limits.md.
 *
 * All functions run on the thread of the event loop.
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

/** Which directions of a method carry a stream of messages instead of exactly one message. */
enum rp_grpc_kind {
	RP_GRPC_UNARY,
	RP_GRPC_CLIENT_STREAM,
	RP_GRPC_SERVER_STREAM,
	RP_GRPC_BIDI,
};

/** Why a call ended before the service finished it. */
enum rp_grpc_cancel {
	RP_GRPC_CANCEL_RESET,	 /* The client cancelled with RST_STREAM. */
	RP_GRPC_CANCEL_LOST,	 /* The connection has closed. */
	RP_GRPC_CANCEL_DEADLINE, /* The deadline passed. The client has received the error. */
	/* The request broke a limit or the framing. The client has received the error. */
	RP_GRPC_CANCEL_REFUSED,
	RP_GRPC_CANCEL_DROPPED, /* The server has given up the client, which may be alive. */
	RP_GRPC_CANCEL_STOPPED, /* The server is shutting down. */
};

/** Keeps a request on its caller's account until the work ends, even if the call ends earlier. */
struct rp_grpc_hold {
	struct rp_http_caller *caller;
	size_t bytes;
};

/** The callbacks of a method. Any member may be NULL. `ctx` is rp_grpc_method.ctx. */
struct rp_grpc_call_ops {
	/** Reports a new call whose metadata is available. No message has been delivered yet. */
	void (*on_start)(struct rp_grpc_call *call, void *ctx);
	/**
	 * Receives one request message, valid during the callback. Unary and server-stream methods
	 * receive at most one.
	 */
	void (*on_message)(
		struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx);
	/**
	 * Reports the end of the request stream. Unary and server-stream methods do not receive
	 * this callback.
	 */
	void (*on_half_close)(struct rp_grpc_call *call, void *ctx);
	/**
	 * Reports that the call has ended. The service must stop its work and must not use the
	 * handle afterwards.
	 */
	void (*on_cancel)(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);
	/** Reports that the message for which rp_grpc_call_fits() returned false fits now. */
	void (*on_space)(struct rp_grpc_call *call, void *ctx);
	/** Reports that the kernel has accepted the last byte of the message with this cookie. */
	void (*on_written)(struct rp_grpc_call *call, uint64_t cookie, void *ctx);
};

/** One entry of a service's method table. The entry must outlive the server. */
struct rp_grpc_method {
	const char *path; /* For example "/etcdserverpb.KV/Range". */
	enum rp_grpc_kind kind;
	const struct rp_grpc_call_ops *ops;
	void *ctx;
	/** The largest request message of this method in bytes. 0 selects the server's limit. */
	size_t message_bytes_max;
};

struct rp_grpc_server_config {
	struct rp_http_config http;
	/** A server on the same loop whose `connections` and `memory_bytes` are shared, or NULL. */
	struct rp_grpc_server *shares_limits_with;
	/**
	 * Accepts gzip-compressed requests, and compresses the responses to those requests. If
	 * false, such requests fail with UNIMPLEMENTED, as in etcd.
	 */
	bool accept_gzip;
};

/* clang-format off */
/** The server's counters, which only increase. */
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
	X(tls_handshakes, "TLS handshakes that the node began on its client and peer URLs") \
	X(calls_started, "gRPC calls started")                                              \
	X(calls_finished, "gRPC calls that the server completed")                                  \
	X(calls_cancelled, "gRPC calls cancelled by the client or lost with their connection") \
	X(calls_refused_method, "gRPC calls of an unknown method, which include one for each connection of ringpostctl")                   \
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
/** The server's gauges, which show current values. */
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

/**
 * Returns a copy of the server's counters and gauges, including the figures of the underlying HTTP
 * server.
 */
struct rp_grpc_server_stats {
#define X(name, help) uint64_t name;
	RP_GRPC_SERVER_STATS(X)
#undef X
};

/** The statistics of one method. Calls from the JSON gateway are included. */
struct rp_grpc_method_stats {
	uint64_t started, messages_in, messages_out;
	/** Ended calls by status code. A reset or a lost connection counts as CANCELLED. */
	uint64_t handled[RP_GRPC_CODE_COUNT];
};

/**
 * Returns the default configuration, which has the HTTP settings of rp_http_config_default() and
 * does not accept gzip.
 */
struct rp_grpc_server_config rp_grpc_server_config_default(void);

/**
 * Replaces the limits. Open connections keep the stream limit that was announced to them, and stay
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

/** Receives a call that has reached its service and has now ended. `started_ns` is a loop time. */
typedef void (*rp_grpc_trace_fn)(void *ctx, const struct rp_grpc_call *call, const char *path,
	enum rp_grpc_code code, uint64_t started_ns);

/**
 * Sets the function that learns of the end of every call, or with NULL removes that function. The
 * function may read the call's headers, and must not change the call or the server.
 */
void rp_grpc_server_set_tracer(struct rp_grpc_server *server, rp_grpc_trace_fn fn, void *ctx);

/**
 * Creates a server without listeners. `loop` must outlive the server, and `config` is copied.
 * @return The server, or NULL with errno set.
 */
struct rp_grpc_server *rp_grpc_server_new(
	struct rp_loop *loop, const struct rp_grpc_server_config *config);

/**
 * Closes all connections and frees the server. Open calls are cancelled with
 * RP_GRPC_CANCEL_STOPPED. Do not call this function from a callback of a call. `server` may be
 * NULL.
 */
void rp_grpc_server_destroy(struct rp_grpc_server *server);

/**
 * Registers `count` methods, which must outlive the server.
 * @return 0, -EEXIST for a duplicate path, -EINVAL for a path that is not "/service/method", or
 *   -ENOMEM. The methods before the faulty one stay registered.
 */
int rp_grpc_server_add_methods(
	struct rp_grpc_server *server, const struct rp_grpc_method *methods, size_t count);

/**
 * Registers `count` handlers of plain HTTP requests, which must outlive the server.
 * @return 0, -EEXIST for a duplicate path, or -ENOMEM.
 */
int rp_grpc_server_add_http(
	struct rp_grpc_server *server, const struct rp_http_handler *handlers, size_t count);

/**
 * Starts listening on an address. Resolving a host name can block, so call this function at
 * startup.
 * @param address "host:port", "[v6]:port", ":port" (all interfaces), "unix:/path" or
 *   "unix:@abstract". "localhost" means 127.0.0.1 and, if available, ::1. Port 0 selects a free
 *   port. A stale unix socket file is replaced.
 * @param tls The TLS configuration, of which the listener takes a reference, or NULL for plaintext.
 * @param port Receives the bound port. May be NULL.
 * @return The listener's number, which is 0 or greater, or -errno.
 */
int rp_grpc_server_listen(struct rp_grpc_server *server, const char *address,
	struct rp_tls_config *tls, uint16_t *port);

/**
 * Replaces a listener's TLS configuration, and takes a reference to `tls`. Open connections keep
 * the old configuration, but are closed if `tls` revokes their certificate.
 */
void rp_grpc_server_set_tls(struct rp_grpc_server *server, int listener, struct rp_tls_config *tls);
/**
 * Puts the new connections of a listener into the class RP_HTTP_TRUSTED. Connections that are
 * already open keep their class.
 *
 * @param listener The number of an existing listener. The number is not checked.
 */
void rp_grpc_server_trust_listener(struct rp_grpc_server *server, int listener);

/**
 * Restricts a listener to the services between nodes, and to Maintenance.Status.
 *
 * @return 0, or -E2BIG if the listener's number is above 63.
 */
int rp_grpc_server_reserve_for_peers(struct rp_grpc_server *server, int listener);

/**
 * Starts or stops turning gRPC clients away, so that their libraries choose another server. An open
 * connection gets a GOAWAY, and its calls continue. A new connection gets no SETTINGS, and is
 * closed at its first call, or else after a second unless the server admits clients again.
 *
 * These connections are exempt: those on peer ports and unix sockets, those that carry plain HTTP
 * requests, and those of client.h, whose owner chooses the server.
 */
void rp_grpc_server_turn_away(struct rp_grpc_server *server, bool turns_away);

/** Closes the listening sockets and removes their unix paths. Open connections continue. */
void rp_grpc_server_close_listeners(struct rp_grpc_server *server);

/**
 * Serves a connected stream socket as if a listener had accepted it. The server owns `fd`, also on
 * failure.
 * @param tls The TLS configuration, or NULL for plaintext.
 * @return 0 or -errno.
 */
int rp_grpc_server_attach(struct rp_grpc_server *server, int fd, struct rp_tls_config *tls);

/**
 * Starts a graceful shutdown. The server closes its listeners and sends GOAWAY on every connection.
 * Calls in progress may finish. Services should end their streaming calls themselves.
 * @param grace_ns After this time, the remaining calls fail with UNAVAILABLE and the connections
 *   close.
 * @param text The status message for those calls. The server copies the text.
 */
void rp_grpc_server_drain(struct rp_grpc_server *server, uint64_t grace_ns, const char *text);

/** Calls `fn` with `ctx` for each method and its statistics, in the order of registration. */
void rp_grpc_server_each_method(const struct rp_grpc_server *server,
	void (*fn)(void *ctx, const struct rp_grpc_method *method,
		const struct rp_grpc_method_stats *stats),
	void *ctx);

/** Returns a snapshot of the server's counters and gauges. */
struct rp_grpc_server_stats rp_grpc_server_stats(const struct rp_grpc_server *server);

struct rp_client_usage_list;

/**
 * Lists the connections and the memory of the largest users (model/client_usage.h). Servers that
 * share their limits give the same list.
 */
void rp_grpc_server_list_users(
	const struct rp_grpc_server *server, struct rp_client_usage_list *list);

/* ---- calls ---- */

/**
 * Queues a copy of one response message. A message is always accepted while nothing else is queued,
 * so the queue can exceed its limit by one message.
 * @param cookie A nonzero value requests on_written() for this message.
 * @return 0; -ENOBUFS above `call_out_bytes` (streaming calls only) or `conn_out_bytes`; -E2BIG if
 *   the call came from the JSON gateway and the JSON text is too large; or -ENOMEM.
 */
int rp_grpc_call_send(struct rp_grpc_call *call, const void *data, size_t length, uint64_t cookie);

/**
 * Works as rp_grpc_call_send() without a copy. `data` comes from malloc(3), and the server frees
 * it, also on failure.
 */
int rp_grpc_call_send_take(struct rp_grpc_call *call, void *data, size_t length, uint64_t cookie);

/**
 * Ends the call with a status, which the client receives after the queued messages. The handle
 * becomes invalid.
 * @param message The status message, which is copied. May be NULL.
 */
void rp_grpc_call_finish(struct rp_grpc_call *call, enum rp_grpc_code code, const char *message);

/**
 * Sends one message and finishes the call with OK, or with RESOURCE_EXHAUSTED if the message cannot
 * be queued.
 */
void rp_grpc_call_reply(struct rp_grpc_call *call, const void *data, size_t length);
/** Works as rp_grpc_call_reply() without a copy. Takes `data`, which comes from malloc(3). */
void rp_grpc_call_reply_take(struct rp_grpc_call *call, void *data, size_t length);

/**
 * Finishes a unary call with RESOURCE_EXHAUSTED if its client is not reading earlier responses, so
 * that the service need not build a response. Returns true if the call has been finished.
 */
bool rp_grpc_call_refuse_if_unread(struct rp_grpc_call *call);

/**
 * Checks for backpressure before a message of `length` bytes is sent. A message larger than half of
 * the client's window fits as soon as half of that window is free.
 * @return True if the message should be sent now. After false, on_space() follows once, whatever
 *         later calls return. on_space() must then retry every message that was refused.
 */
bool rp_grpc_call_fits(struct rp_grpc_call *call, size_t length);

/**
 * Checks whether the call's caller has time for an event now. A service asks before encoding a
 * message that no request has asked for, because a single change can cause any number of such
 * messages.
 * @return False if the message must wait. on_space() then follows, as after rp_grpc_call_fits().
 */
bool rp_grpc_call_has_turn(struct rp_grpc_call *call);

/** Returns the bytes that the call has queued and that have not been sent yet. */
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

/**
 * Starts a hold on the account of the caller of `call`.
 *
 * @param hold Storage that the service owns. The hold may outlive the call, and must be ended with
 *   rp_grpc_hold_end().
 */
void rp_grpc_hold_begin(struct rp_grpc_hold *hold, struct rp_grpc_call *call);
/** Moves the charge of a call to the hold. Call it in on_cancel() when the work goes on. */
void rp_grpc_hold_inherit(struct rp_grpc_hold *hold, struct rp_grpc_call *call);
/** Ends a hold and releases its charge. The server may have been destroyed already. */
void rp_grpc_hold_end(struct rp_grpc_hold *hold);
/** Returns the number of holds that the caller of `call` has. */
uint32_t rp_grpc_call_caller_holds(const struct rp_grpc_call *call);

/**
 * Stops on_message() and stops renewing the client's window, which applies backpressure. Pauses do
 * not nest.
 */
void rp_grpc_call_pause_reading(struct rp_grpc_call *call);

/** Resumes on_message(). Buffered messages are delivered after this function has returned. */
void rp_grpc_call_resume_reading(struct rp_grpc_call *call);

/** Passes a request to the on_message() of a unary call again, so that the call starts over. */
void rp_grpc_call_repeat(struct rp_grpc_call *call, const uint8_t *data, size_t length);

/** Attaches the service's own state to the call. The server never frees `user`. */
void rp_grpc_call_set_user(struct rp_grpc_call *call, void *user);

/** Returns the pointer that was passed to rp_grpc_call_set_user(), or NULL. */
void *rp_grpc_call_user(const struct rp_grpc_call *call);

/**
 * Returns the connection that carries the call. The server owns the connection, so do not keep the
 * pointer after the call has ended.
 */
struct rp_http_conn *rp_grpc_call_conn(const struct rp_grpc_call *call);

/**
 * Returns the common name of the verified client certificate, or NULL. The result is always NULL
 * for a call from the JSON gateway.
 */
const char *rp_grpc_call_peer_cn(const struct rp_grpc_call *call);

/** Returns the loop time at which the call's grpc-timeout expires, or RP_NEVER. */
uint64_t rp_grpc_call_deadline_ns(const struct rp_grpc_call *call);

/**
 * Looks up a request header, such as "token" or ":authority".
 * @param name The name in lower case.
 * @param length Receives the value's length in bytes. May be NULL.
 * @return The first value, which is terminated and valid as long as the call, or NULL.
 */
const char *rp_grpc_call_metadata(
	const struct rp_grpc_call *call, const char *name, size_t *length);
