/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The HTTP server, as seen by the protocol that runs on top of HTTP/2. That protocol is gRPC.
 * Services use api/grpc/server.h and request.h instead of this header.
 *
 * One port serves HTTP/1.1 and HTTP/2. Each HTTP/2 request is first offered to the protocol through
 * struct http_protocol. Requests that the protocol declines, and all HTTP/1.1 requests, are "plain"
 * requests and go to the handlers of request.h.
 *
 *   server.c       creates, drains and destroys the server
 *   listener.c     accepts sockets
 *   conn_driver.c  detects the HTTP version of a connection, and runs its timers
 *   http1.c        parses and writes HTTP/1.1
 *   http2.c        turns HTTP/2 streams into exchanges
 *   request.c      dispatches plain requests, using router.c and browser.c
 *   account.c      divides connections and memory among callers
 *   turn.c         divides the thread's time among callers
 *   io.c           reads and writes a connection, using stream.c and socket.c
 *
 * All functions run on the thread of the event loop.
 */

#include <base/util/bytebuf.h>
#include <base/util/list.h>
#include <base/util/login_clock.h>
#include <api/http/account.h>
#include <api/http/addr.h>
#include <api/http/config.h>
#include <api/http/headers.h>
#include <api/http/request.h>
#include <api/http/stream.h>
#include <api/http/turn.h>

/* The first bytes that an HTTP/2 client sends (RFC 9113, 3.4). */
#define HTTP_PREFACE "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#define HTTP_PREFACE_BYTES 24

/* clang-format off */
/** The statistics that api/grpc/server.h describes and exports under the same names. */
#define HTTP_STATS(X)                                                                       \
	X(conns_accepted) X(conns_refused_limit) X(conns_evicted_limit)                     \
	X(conns_evicted_memory) X(conns_closed_local) X(conns_closed_peer)                   \
	X(conns_closed_protocol) X(conns_closed_tls) X(conns_closed_timeout)                \
	X(conns_closed_host_lost) X(conns_closed_pings) X(conns_open) X(tls_handshakes)     \
	X(http_requests) X(http_refused_origin) X(http_refused_host)                        \
	X(messages_in) X(messages_out) X(received_bytes) X(sent_bytes) X(socket_writes)            \
	X(request_buffer_bytes) X(response_buffer_bytes)
/* clang-format on */

struct http_stats {
#define X(name) uint64_t name;
	HTTP_STATS(X)
#undef X
	uint64_t streams_open; /**< HTTP/2 exchanges that exist now. */
	/** Requests refused because they violate HTTP or are too large. */
	uint64_t requests_malformed;
};

/** The server side of one HTTP/2 stream: a request and its response. */
struct http2_exchange {
	struct h2_stream stream;
	struct http_headers headers;	 /**< The request's headers. */
	struct rp_list due_node;	 /**< In the connection's `headers_due`. */
	struct rp_http_request *request; /**< Set if the exchange is a plain request. */
	/** For the RST_STREAM that follows if the response ends before the request. */
	uint32_t reset_code;
	uint32_t trailer_bytes; /**< The size of the trailer fields, as HTTP/2 counts. */
	bool overflow;		/**< The headers exceed `limits.header_bytes`. */
	bool malformed;		/**< A field is invalid, or the trailers are too large. */
	bool responded;		/**< The response's HEADERS, or a reset, have been submitted. */
	bool reset;		/**< The server has reset the stream. */
};

/** The reasons for which the HTTP layer asks the protocol to end an exchange. */
enum http2_abort {
	HTTP2_ABORT_HEADERS_TOO_LARGE,	/**< Reported instead of `begin`. */
	HTTP2_ABORT_UNEXPECTED_HEADERS, /**< A second HEADERS frame did not end the stream. */
	HTTP2_ABORT_MALFORMED, /**< The trailers or Content-Length are wrong; a reset follows. */
	HTTP2_ABORT_STOPPED,   /**< The grace period of a drain is over. */
};

/**
 * The callbacks of the protocol on top of HTTP/2. All callbacks are required. `open` and `close`
 * run for every exchange. No other callback follows once an exchange has become a plain request.
 */
struct http_protocol {
	/** The size of the protocol's per-stream struct, whose first member is the exchange. */
	size_t exchange_bytes;
	/** Initializes the rest of that struct, which is zeroed. No header has been read yet. */
	void (*open)(struct http2_exchange *x);
	/**
	 * Offers a request with valid headers. Returns false to make the request a plain request.
	 */
	bool (*begin)(struct http2_exchange *x, const char *method, const char *path);
	/** Returns whether `path` belongs to the protocol. A plain POST to such a path gets 415. */
	bool (*serves_path)(struct http2_exchange *x, const char *path);
	/** Ends the exchange with an error response. */
	void (*abort)(struct http2_exchange *x, enum http2_abort why);
	/** Submits the response headers of an exchange that the protocol put on `headers_due`. */
	void (*submit_headers)(struct http2_exchange *x);
	/** Releases the protocol's state. The HTTP layer then frees the exchange. */
	void (*close)(struct http2_exchange *x);

	/* These callbacks forward the stream events of struct http_io_ops. */
	void (*message)(
		struct http2_exchange *x, bool compressed, const uint8_t *data, size_t length);
	void (*half_closed)(struct http2_exchange *x);
	void (*bad_input)(struct http2_exchange *x, enum h2_input_error why, size_t length);
	void (*submit_trailers)(struct http2_exchange *x);
	void (*space)(struct http2_exchange *x);
	void (*written)(struct http2_exchange *x, uint64_t cookie);
};

/** An owned list of strings. */
struct http_names {
	char **items;
	size_t count;
};

struct http_server {
	struct rp_loop *loop;
	struct rp_http_config config;
	const struct http_protocol *protocol;
	void *protocol_ctx; /**< The protocol's own server object. */
	const struct rp_http_handler **handlers;
	size_t handler_count;
	struct http_listener **listeners; /**< Indexed by listener number. */
	int listener_count;
	uint64_t peer_listeners; /**< Bit mask of the listeners that serve only other nodes. */
	struct rp_list conns;
	struct http_accounts *accounts;
	struct http_handshakes *handshakes; /**< NULL until the first connection with TLS. */
	bool shares_limits;		    /**< Another server sets the limits of `accounts`. */
	struct http_names origins, hosts;   /**< See http_server_allow_browsers(). */
	struct http_stats stats;
	bool draining;	  /**< A drain has begun. */
	bool stopped;	  /**< The grace period of the drain is over. */
	bool turns_away;  /**< See rp_grpc_server_turn_away(). */
	char *drain_text; /**< The error message for calls that outlast the grace period. */
	struct rp_loop_timer drain_timer;
};

enum http_conn_mode {
	/** The TLS handshake or the first bytes have not shown the version yet. */
	HTTP_CONN_SNIFF,
	HTTP_CONN_HTTP2,
	HTTP_CONN_HTTP1,
};

/** The steps of a graceful close of HTTP/2 (RFC 9113, 6.8). */
enum http_goaway {
	HTTP_GOAWAY_NONE,
	/** The first GOAWAY has been submitted, with a PING. */
	HTTP_GOAWAY_NOTICE,
	/** The second GOAWAY has been submitted, and the connection ends with its last stream. */
	HTTP_GOAWAY_FINAL,
};

/** Why a connection is being destroyed. */
enum http_close_reason {
	HTTP_NOT_CLOSED,
	HTTP_CLOSED_LOST,    /**< Either side closed the connection, or the connection failed. */
	HTTP_CLOSED_DROPPED, /**< The server has given up a client that may be alive. */
	HTTP_CLOSED_STOPPED, /**< The server is shutting down. */
};

struct rp_http_conn {
	struct http_io io;
	struct rp_list node; /**< In the server's `conns`. */
	struct http_server *server;
	struct http_account account;
	struct http_turn turn;
	struct rp_http_work flush_work, close_work;
	struct http_handshake *handshake; /**< NULL unless a TLS handshake is incomplete. */
	int listener; /**< The listener's number, or -1 for an attached socket. */
	enum http_conn_mode mode;
	enum http_close_reason close_reason;
	enum http_goaway goaway;
	bool local, is_unix;
	bool may_stay;	  /**< The HTTP/2 client is one that rp_grpc_server_turn_away() exempts. */
	bool finishing;	  /**< The server, not the client, decided to close. */
	bool is_dropped;  /**< See HTTP_CLOSED_DROPPED. */
	bool output_full; /**< A response was refused at `limits.conn_out_bytes`. */
	bool too_many_pings; /**< The connection is closing because the client pinged too often. */
	char peer[HTTP_PEER_BYTES];	   /**< The client's address as text. */
	uint8_t sniff[HTTP_PREFACE_BYTES]; /**< The first bytes, for detecting the version. */
	size_t sniff_have;
	struct http1_conn *http1; /**< The parser's state, in mode HTTP_CONN_HTTP1. */
	/** Exchanges whose response headers go out with the next flush. */
	struct rp_list headers_due;
	/**
	 * Times the handshake, then keepalive pings or HTTP/1.1 idleness, and finally the close.
	 */
	struct rp_loop_timer timer;
	struct rp_login_clock login_clock;   /**< Sets `timer` in mode HTTP_CONN_SNIFF. */
	struct rp_loop_timer liveness_timer; /**< Checks that the client's host is still alive. */
	struct rp_loop_task close_task;	     /**< Destroys the connection outside its callbacks. */
	uint64_t ping_sent_ns;	  /**< When the unacknowledged keepalive PING was sent, or 0. */
	uint64_t service_ping_ns; /**< When rp_http_conn_ping() last sent a PING, or 0. */
	uint64_t client_ping_ns;  /**< When the client's last PING arrived. */
	unsigned ping_strikes;	  /**< Early client PINGs since the server last sent a response. */
	/** The amounts that this connection has already added to the server's statistics. */
	uint64_t in_reported, out_reported, bytes_in, bytes_out, writes, messages_in, messages_out;
	void *user; /**< See rp_http_conn_set_user(). */
	void (*on_close)(void *user);
};

/** A plain request of either HTTP version. */
struct rp_http_request {
	struct rp_http_conn *conn;
	struct http2_exchange *exchange; /**< NULL for HTTP/1.1. */
	const struct rp_http_handler *handler;
	struct http_headers *headers; /**< Owned by the exchange or by the HTTP/1.1 parser. */
	char *path, *query;	      /**< `query` points into the allocation of `path`. */
	const char *method;
	struct rp_bytebuf body;
	void *user;
	bool dispatched; /**< The handler has received the request. */
	bool begun;	 /**< The response's headers have been queued. */
	bool done;	 /**< The response is complete, or the handler has been cancelled. */
	bool head_only;	 /**< The method is HEAD, so the response's body is dropped. */
	bool endless;	 /**< See rp_http_set_endless(). */
};

/** Returns the server connection that embeds `io`. */
static inline struct rp_http_conn *http_conn_of(struct http_io *io)
{
	return RP_CONTAINER_OF(io, struct rp_http_conn, io);
}

/** Returns the exchange that embeds the server-side stream `s`. */
static inline struct http2_exchange *http2_exchange_of(struct h2_stream *s)
{
	return RP_CONTAINER_OF(s, struct http2_exchange, stream);
}

/** Returns the connection that carries the exchange. */
static inline struct rp_http_conn *http2_exchange_conn(const struct http2_exchange *x)
{
	return http_conn_of(x->stream.io);
}

/**
 * Checks whether a message of `length` bytes fits both the stream's window and the shared memory
 * budget. After false, the `space` callback follows once.
 */
bool http2_exchange_fits(struct http2_exchange *x, size_t length);

/** Works as rp_http_has_turn() for an exchange. */
bool http2_exchange_has_turn(struct http2_exchange *x);

/**
 * Creates a server without listeners.
 * @param config Copied.
 * @param shares_limits_with A server on the same loop whose connection and memory limits this
 *                           server shares, or NULL.
 * @param protocol Must outlive the server. The callbacks find `protocol_ctx` in the server.
 * @return The server, or NULL if memory runs out.
 */
struct http_server *http_server_new(struct rp_loop *loop, const struct rp_http_config *config,
	struct http_server *shares_limits_with, const struct http_protocol *protocol,
	void *protocol_ctx);

/** Closes all listeners and connections and frees the server. Do not call this from a callback. */
void http_server_destroy(struct http_server *server);

/* api/grpc/server.h documents the parameters of the following functions, which it wraps. */

/**
 * Replaces the limits with a copy of `limits`. A server that shares another server's accounts does
 * not change the accounts' limits on connections and memory.
 */
void http_server_set_limits(struct http_server *server, const struct rp_http_limits *limits);

/** Replaces the allowed values of the Origin and Host headers. Returns 0 or -ENOMEM. */
int http_server_allow_browsers(struct http_server *server, const char *const *origins,
	size_t origin_count, const char *const *hosts, size_t host_count);

/** Registers `count` handlers, which must outlive the server. Returns 0, -EEXIST or -ENOMEM. */
int http_server_add_handlers(
	struct http_server *server, const struct rp_http_handler *handlers, size_t count);

/**
 * Starts listening on an address.
 *
 * @param address An address in a form that http_target_parse() accepts.
 * @param tls The TLS configuration, to which the listener takes its own reference, or NULL for
 *   plaintext.
 * @param port Receives the bound port. May be NULL.
 * @return The listener's number, counted from 0; -EINVAL for a malformed address; -ENOMEM; or the
 *   -errno of opening the socket.
 */
int http_server_listen(
	struct http_server *server, const char *address, struct rp_tls_config *tls, uint16_t *port);

/** Replaces the TLS configuration for a listener's future connections, and takes a reference. */
void http_server_set_tls(struct http_server *server, int listener, struct rp_tls_config *tls);

/**
 * Puts the future connections of a listener into the class RP_HTTP_TRUSTED.
 *
 * @param listener A number that http_server_listen() has returned. The number is not checked.
 */
void http_server_trust_listener(struct http_server *server, int listener);

/** Closes all listening sockets and removes their unix paths. Connections stay open. */
void http_server_close_listeners(struct http_server *server);

/** Serves the connected socket `fd`, which is closed on failure. Returns 0 or -errno. */
int http_server_attach(struct http_server *server, int fd, struct rp_tls_config *tls);

/** Starts or stops turning clients away; see rp_grpc_server_turn_away(). */
void http_server_turn_away(struct http_server *server, bool turns_away);

/** Starts a graceful shutdown; see rp_grpc_server_drain(). */
void http_server_drain(struct http_server *server, uint64_t grace_ns, const char *text);
