/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The TLS handshakes of a server's connections.
 *
 * A step of a handshake takes milliseconds, which would stall the other clients of the loop. The
 * steps therefore run on a pool of threads, in the order of base/tls/backlog.h. A connection gets
 * its TLS session only with its first step, and a client that has left by then costs no step.
 *
 * Until the handshake ends, the session belongs to `conn->handshake`. The connection's socket has
 * no session meanwhile, and carries the ciphertext of the handshake as its plain bytes.
 *
 * All functions run on the loop's thread.
 */

#include <stdbool.h>

struct http_handshakes;
struct http_server;
struct rp_http_conn;
struct rp_tls_config;

/** Creates the state of a server. Returns NULL and sets errno if no descriptor is left. */
struct http_handshakes *http_handshakes_new(struct http_server *server);

/** Waits for the running steps, and frees `all`, which may be NULL. No connection may be left. */
void http_handshakes_destroy(struct http_handshakes *all);

/** Sets `conn->handshake` for a new connection, and takes a reference to `tls`. */
void http_handshake_open(struct rp_http_conn *conn, struct rp_tls_config *tls);

/** Abandons the handshake of a connection, if the connection has one. */
void http_handshake_close(struct rp_http_conn *conn);

/**
 * Requests a step for a connection that has input. The socket is not polled until the step ends.
 */
void http_handshake_continue(struct rp_http_conn *conn);

/** Makes the handshake follow newer certificates and revocation lists. */
void http_handshake_set_tls(struct rp_http_conn *conn, struct rp_tls_config *tls);

/** Returns true if a connection has a handshake that has begun and not ended. */
bool http_handshake_has_session(const struct rp_http_conn *conn);
