/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The functions that the files of the HTTP server call in each other. server.h has the structs and
 * an overview of the files. All functions run on the thread of the event loop.
 */

#include <api/http/server.h>

#define HTTP_CORS_HEADERS_MAX 4

/* ---- conn.c ---- */

/** Closes the connection once the queued output has been written, or after a timeout. */
void http_conn_finish(struct rp_http_conn *conn);

/**
 * Notes whether a connection waits for the server. The socket is not polled meanwhile, and the time
 * of a new client does not run.
 */
void http_conn_set_waiting(struct rp_http_conn *conn, bool is_waiting);

/* ---- conn_driver.c ---- */

/**
 * Starts serving the connected socket `fd`, which is closed on failure.
 * @param listener The listener's number, or -1.
 * @param trusted Whether the connection is exempt from the shared limits.
 * @param tls The TLS configuration, or NULL for plaintext.
 * @return 0 or -errno.
 */
int http_conn_new(struct http_server *server, int fd, const struct http_addr *peer, int listener,
	bool trusted, struct rp_tls_config *tls);

/**
 * Cancels all requests and frees the connection. Do not call this from the connection's callbacks.
 */
void http_conn_destroy(struct rp_http_conn *conn, enum http_close_reason why);

/** Begins a graceful close: sends the first GOAWAY, or closes an idle connection without HTTP/2. */
void http_conn_drain(struct rp_http_conn *conn);

/** Aborts the protocol's exchanges, sends GOAWAY, and closes after the output has been written. */
void http_conn_stop(struct rp_http_conn *conn);

/** Frees the queued output at once, and closes the connection later in this loop iteration. */
void http_conn_evict(struct rp_http_conn *conn);

/* ---- router.c ---- */

/** Returns the handler for a path of `length` bytes, or NULL. The longest match wins. */
const struct rp_http_handler *http_server_find_handler(
	const struct http_server *server, const char *path, size_t length);

/* ---- browser.c ---- */

/** Frees the server's lists of origins and hosts. */
void http_browser_free(struct http_server *server);

/**
 * Returns whether the server accepts the Host of the request. The check applies only to plaintext
 * TCP connections, and a request that names no host passes.
 */
bool http_browser_host_allowed(const struct rp_http_request *request);

/**
 * Returns whether the server accepts the Origin of the request. A request passes if it has no
 * Origin, an origin that CORS allows, or the server's own origin with an allowed host.
 */
bool http_browser_origin_allowed(const struct rp_http_request *request);

/** Returns the value of Access-Control-Allow-Origin for the response, or NULL to send none. */
const char *http_browser_cors_origin(const struct rp_http_request *request);

/* ---- request.c ---- */

/**
 * Creates a plain request without a body. `headers` and `method` must outlive the request.
 * @param target The path and the query, which are copied.
 * @return The request, or NULL if memory runs out.
 */
struct rp_http_request *http_request_new(struct rp_http_conn *conn, struct http_headers *headers,
	const char *method, const char *target);

/** Appends to the body. Returns 0, -E2BIG above `limits.http_body_bytes`, or -ENOMEM. */
int http_request_add_body(struct rp_http_request *request, const uint8_t *data, size_t length);

/** Passes a complete request to its handler, or responds itself if no handler may receive it. */
void http_request_dispatch(struct rp_http_request *request);

/** Responds with the error `status` and its reason phrase. This may free the request. */
void http_request_refuse(struct rp_http_request *request, int status);

/** Frees a request, after cancelling a handler that has not finished. `request` may be NULL. */
void http_request_free(struct rp_http_request *request);

/** Calls the handler's on_space() if the handler is still working on the request. */
void http_request_space(struct rp_http_request *request);

/** Calls the handler's on_written() if the handler is still working on the request. */
void http_request_written(struct rp_http_request *request, uint64_t cookie);

/** Stores the names and values of the response's CORS headers in `out`, and returns their count. */
unsigned http_request_cors_headers(
	const struct rp_http_request *request, const char *out[HTTP_CORS_HEADERS_MAX][2]);

/* ---- http1.c ---- */

/** Creates the connection's HTTP/1.1 parser. Returns 0 or -ENOMEM. */
int http1_open(struct rp_http_conn *conn);

/** Cancels the current request and frees the parser, if the connection has a parser. */
void http1_close(struct rp_http_conn *conn);

/**
 * Copies received bytes into the input buffer, and dispatches the requests that become complete. If
 * memory runs out, the connection fails with -ENOMEM.
 */
void http1_input(struct rp_http_conn *conn, const uint8_t *data, size_t length);

/**
 * Continues with the requests that wait in the input buffer, until the parser must wait or the time
 * slice ends. The socket is not read while too much unparsed input is buffered.
 */
void http1_resume(struct rp_http_conn *conn);

/** Frees the output that has not been passed to the socket. */
void http1_drop_output(struct rp_http_conn *conn);

/** Handles the client's FIN. Returns true if the connection stays open to send responses. */
bool http1_input_ended(struct rp_http_conn *conn);

/**
 * Passes queued output to the socket until the socket blocks. A write error is reported through
 * http_io_lost().
 */
void http1_flush(struct rp_http_conn *conn);

/** Reports written chunks and free space to the handler, and resumes a backlogged parser. */
void http1_after_flush(struct rp_http_conn *conn);

/** Returns whether a handler is working on the connection's current request. */
bool http1_responding(const struct rp_http_conn *conn);

/** Returns whether the connection has neither a current request nor unparsed input. */
bool http1_idle(const struct rp_http_conn *conn);

/** Queues the status line and headers. `length` is the body's size, or -1 for a streamed body. */
void http1_begin(
	struct rp_http_request *request, int status, const char *content_type, ssize_t length);

/**
 * Implements rp_http_write() for HTTP/1.1, or rp_http_write_take() if `take` is set.
 *
 * @param cookie A value to report when the chunk has been written, or 0 for no report.
 * @return 0, -ENOBUFS if the queued output would exceed the limit call_out_bytes, or -ENOMEM.
 */
int http1_write(struct rp_http_request *request, const void *data, size_t length, bool take,
	uint64_t cookie);

/**
 * Implements rp_http_fits() for HTTP/1.1. If `length` bytes do not fit, the function records how
 * much space the handler waits for.
 */
bool http1_fits(struct rp_http_request *request, size_t length);

/** Implements rp_http_has_turn() for HTTP/1.1. */
bool http1_has_turn(struct rp_http_request *request);

/** Returns the connection's unsent bytes, which may include earlier responses. */
size_t http1_queued_bytes(const struct rp_http_request *request);

/**
 * Ends the response and frees the request. The connection then closes or parses the next request.
 */
void http1_end(struct rp_http_request *request);

/* ---- http2.c ---- */

/** Starts the HTTP/2 session and queues SETTINGS. The connection is lost if memory runs out. */
void http2_open(struct rp_http_conn *conn);

/** Sends the first GOAWAY of a graceful close, unless that has been sent. */
void http2_drain(struct rp_http_conn *conn);

/** Closes a muted connection without any output. */
void http2_refuse(struct rp_http_conn *conn);

/** Drains or refuses a connection whose client the server turns away, and unmutes any other. */
void http2_review_admission(struct rp_http_conn *conn);

/** Sets the connection's timer for the next keepalive PING, or cancels it if pings are disabled. */
void http2_arm_keepalive(struct rp_http_conn *conn);

/** Aborts all of the protocol's exchanges with HTTP2_ABORT_STOPPED. Plain requests continue. */
void http2_abort_all(struct rp_http_conn *conn);

/** Queues RST_STREAM with the HTTP/2 error code `error_code`, and discards further input. */
void http2_exchange_reset(struct http2_exchange *x, uint32_t error_code);

/**
 * Queues the HEADERS of a plain response. `length` is the body's size, or -1 for a streamed body.
 */
void http2_begin(
	struct rp_http_request *request, int status, const char *content_type, ssize_t length);

/**
 * Implements rp_http_write() for HTTP/2, or rp_http_write_take() if `take` is set.
 *
 * @return 0, -ENOMEM, or -ENOBUFS if output is already queued and `length` more bytes would exceed
 *   the limit call_out_bytes or conn_out_bytes.
 */
int http2_write(struct rp_http_request *request, const void *data, size_t length, bool take,
	uint64_t cookie);

/* The following functions are the stream callbacks of struct http_io_ops. */

/** Passes a complete message to the protocol. */
void http2_on_message(struct h2_stream *s, bool compressed, const uint8_t *data, size_t length);

/** Appends to the body of a plain request, and responds with 413 if the body grows too large. */
void http2_on_body(struct h2_stream *s, const uint8_t *data, size_t length);

/** Dispatches a plain request, or reports the end of the request to the protocol. */
void http2_on_half_closed(struct h2_stream *s);

/** Reports a rejected message to the protocol. */
void http2_on_bad_input(struct h2_stream *s, enum h2_input_error why, size_t length);

/** Asks the protocol to submit the response's trailers. */
void http2_on_trailers(struct h2_stream *s);

/** Reports free space to the handler or the protocol. */
void http2_on_space(struct h2_stream *s);

/** Reports a written message to the handler or the protocol. */
void http2_on_written(struct h2_stream *s, uint64_t cookie);

/** Cancels the work on an exchange whose stream has closed, and frees the exchange. */
void http2_on_closed(struct h2_stream *s, uint32_t error_code);
