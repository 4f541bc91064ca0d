/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A client connection as services see it. All gRPC calls and HTTP requests that arrive on one
 * socket share one connection. The handle is valid while one of those calls or requests is valid,
 * or until the `on_close` callback of rp_http_conn_set_user() returns.
 *
 * All functions run on the thread of the server's event loop.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/list.h>

struct rp_http_conn;

/** The classes of callers, in the order in which callers lose connections at a limit. */
enum rp_http_class {
	RP_HTTP_ANONYMOUS, /**< No service has identified the connection yet. */
	RP_HTTP_CLIENT,	   /**< A user, or any source address while authentication is off. */
	RP_HTTP_TRUSTED,   /**< A peer node or the admin socket; exempt from the shared limits. */
};

/**
 * Attaches a service's state to the connection, replacing any earlier state.
 * @param on_close Called once with `user` after the connection's last call has been cancelled. May
 *                 be NULL.
 */
void rp_http_conn_set_user(struct rp_http_conn *conn, void *user, void (*on_close)(void *user));

/** Returns the pointer that was passed to rp_http_conn_set_user(), or NULL. */
void *rp_http_conn_user(const struct rp_http_conn *conn);

/**
 * Moves a connection to the account of its caller. A connection never moves to a lower class, and
 * stays with the first user that it is identified as. The connection is closed at the end of the
 * loop iteration if the caller has already used up its share of the connection limit.
 * @param user The name of the user, or NULL to identify the caller by its source address.
 */
void rp_http_conn_identify(
	struct rp_http_conn *conn, enum rp_http_class caller_class, const char *user);

/** Returns whether rp_http_conn_identify() has assigned the connection to a user. */
bool rp_http_conn_has_user(const struct rp_http_conn *conn);

/**
 * Returns the client's address as "127.0.0.1:4711", "[::1]:4711" or "unix (uid 1000)". `conn` owns
 * the text.
 */
const char *rp_http_conn_peer(const struct rp_http_conn *conn);

/** Returns whether the client connected from a loopback address or through a unix socket. */
bool rp_http_conn_is_local(const struct rp_http_conn *conn);

/** Returns whether the connection uses TLS. */
bool rp_http_conn_is_tls(const struct rp_http_conn *conn);

/** Returns the common name of the verified client certificate, or NULL. `conn` owns the text. */
const char *rp_http_conn_peer_cn(const struct rp_http_conn *conn);

/**
 * Returns the number of the listener that accepted the connection, or -1 for an attached socket.
 */
int rp_http_conn_listener(const struct rp_http_conn *conn);

/** Returns true if the connection came from a listener that serves only other nodes. */
bool rp_http_conn_is_on_peer_port(const struct rp_http_conn *conn);

/** Returns the loop time at which the last bytes from the client were read. */
uint64_t rp_http_conn_heard_ns(const struct rp_http_conn *conn);

/**
 * Asks the client for a sign of life, which rp_http_conn_heard_ns() then shows. A missing answer
 * does not close the connection. The function does nothing if the client has not spoken since the
 * last such PING, or if the connection does not use HTTP/2.
 */
void rp_http_conn_ping(struct rp_http_conn *conn);

/**
 * Closes the connection without sending the queued output. The open calls and requests are
 * cancelled later in this loop iteration, so a callback of the connection may call this function.
 */
void rp_http_conn_close(struct rp_http_conn *conn);

/**
 * Duplicates the connection's socket. The client then sees the end of the byte stream only when
 * the duplicate is closed too, even if the server has closed the connection long before.
 * @return A descriptor that the caller owns and must not read or write, or -errno.
 */
int rp_http_conn_dup_socket(struct rp_http_conn *conn);

/** A step of work for a connection's caller. A zeroed struct is not queued. */
struct rp_http_work {
	struct rp_list node;
	void (*fn)(void *ctx);
	void *ctx;
};

/**
 * Runs fn(ctx) at the expense of the connection's caller: at once if the caller has time left in
 * this loop iteration, and otherwise in the caller's turn. Use this function when a single event
 * can continue many requests. The steps of a caller keep their order.
 *
 * @param work Must be zeroed or have been used before, and is left alone while queued. The owner
 *   cancels the work when the call or request ends. `fn` may free the work.
 */
void rp_http_work_run(
	struct rp_http_work *work, struct rp_http_conn *conn, void (*fn)(void *ctx), void *ctx);

/**
 * Returns true if the connection's caller has time for rp_http_work_now(). The two functions are
 * for a service that keeps its own queue of steps.
 */
bool rp_http_conn_has_time(struct rp_http_conn *conn);

/** Runs fn(ctx) at once, at the expense of the connection's caller. */
void rp_http_work_now(struct rp_http_conn *conn, void (*fn)(void *ctx), void *ctx);

/** Returns true if a step waits for a turn. */
static inline bool rp_http_work_is_queued(const struct rp_http_work *work)
{
	return work->node.next && !rp_list_empty(&work->node);
}

/** Withdraws a step. The step need not be queued. */
static inline void rp_http_work_cancel(struct rp_http_work *work)
{
	if (work->node.next)
		rp_list_unlink(&work->node);
}
