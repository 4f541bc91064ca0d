/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A fake gRPC server for the tests of the services. The test plays the client: the test starts
 * calls, sends requests and inspects the responses directly, without sockets. The client's HTTP/2
 * window is a plain number.
 *
 * 1. Create a server with fake_server_new(), and create the services on that server.
 * 2. Start a call with fake_call_new(), send with fake_call_send(), and read with fake_call_next().
 * 3. Free the call with fake_call_free().
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <api/http/request.h>
#include <api/grpc/server.h>

#define FAKE_ANSWERS 4096

struct rp_grpc_server {
	const struct rp_grpc_method *methods;
	size_t method_count;
	const struct rp_http_handler *handlers;
	size_t handler_count;
};

struct rp_http_conn {
	void *user;
	void (*on_close)(void *user);
	bool remote;
};

/** One response message that the service has sent. */
struct fake_answer {
	uint8_t *data;
	size_t length;
	uint64_t cookie;
};

struct rp_grpc_call {
	const struct rp_grpc_method *method;
	struct rp_http_conn *conn;
	void *user;
	bool own_conn, x_peer;
	const char *token; /* Overrides fake_token for this call. */
	bool over, paused;
	int code;
	char message[1024];
	struct fake_answer answers[FAKE_ANSWERS];
	uint32_t answer_count, answer_next;
	size_t window; /* The bytes that the client can still take; initially SIZE_MAX. */
	size_t queued; /* The bytes sent since the last fake_call_written(). */
	bool wants_room, refuse_sends;
};

struct rp_http_request {
	const char *method, *query;
	int status;
	char body[512];
};

/** If set, calls carry the metadata `hasleader: true`. */
extern bool fake_has_leader;

/**
 * The metadata of all calls, and the common name of the client's certificate. NULL means absent.
 */
extern const char *fake_token, *fake_authorization, *fake_cn, *fake_version;

/** Creates a server without methods. */
struct rp_grpc_server *fake_server_new(void);

/** Frees a server. */
void fake_server_free(struct rp_grpc_server *s);

/**
 * Starts a call, and runs the method's on_start.
 *
 * @param conn The connection, or NULL for a new loopback connection that the call owns.
 */
struct rp_grpc_call *fake_call_new(
	struct rp_grpc_server *s, const char *path, struct rp_http_conn *conn);

/** Passes one encoded request to the method. */
void fake_call_send(struct rp_grpc_call *c, const void *data, size_t length);

/** Tells the method that the client has finished sending. */
void fake_call_half_close(struct rp_grpc_call *c);

/** Returns the next unread response, which the call owns, or NULL. */
const struct fake_answer *fake_call_next(struct rp_grpc_call *c);

/** Sets the client's window, and reports space if the method is waiting for space. */
void fake_call_window(struct rp_grpc_call *c, size_t window);

/** Reports all responses so far as written to the socket. */
void fake_call_written(struct rp_grpc_call *c);

/** Cancels the call, unless the call has already ended. */
void fake_call_cancel(struct rp_grpc_call *c, enum rp_grpc_cancel why);

/** Cancels the call as if the connection were lost, and frees the call. */
void fake_call_free(struct rp_grpc_call *c);

/** Creates a connection from this host, or from another host if `remote` is set. */
struct rp_http_conn *fake_conn_new(bool remote);

/** Closes and frees a connection. */
void fake_conn_free(struct rp_http_conn *c);

/**
 * Runs the HTTP handler for `path`, and stores the response in `r`. `query` has at most one
 * parameter.
 */
void fake_http(struct rp_grpc_server *s, struct rp_http_request *r, const char *method,
	const char *path, const char *query);
