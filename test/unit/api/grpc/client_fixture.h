/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A test fixture with a gRPC client and a server on one event loop. Callbacks record their events
 * in `seen` (server) and `got` (client).
 *
 * The method /t.S/Echo returns its request, and /t.S/Fail returns an error. The methods /t.S/Unary,
 * /t.S/Bidi and /t.S/Small (messages of at most 1000 bytes) are manual: the test responds through
 * `seen.call`.
 */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include <api/grpc/client.h>
#include <api/grpc/server.h>

extern struct rp_loop *loop;
extern struct rp_grpc_server *server;
extern struct rp_grpc_channel *channel;
extern struct rp_grpc_server_config server_config;
extern struct rp_grpc_channel_config channel_config;

/* The events on the server side. */
struct seen {
	struct rp_grpc_call *call; /* The most recent call of a manual method. */
	unsigned starts, messages, half_closes, cancels, spaces, conns_closed;
	enum rp_grpc_cancel why;
	size_t bytes;
	uint64_t written;
	char text[256];
};
extern struct seen seen;

/* The events on the client side. */
struct got {
	enum rp_grpc_channel_state state;
	unsigned states;
	char reason[200];
	unsigned finished, messages;
	enum rp_grpc_code code;
	char message[256];
	uint8_t *data;
	size_t length, bytes;
};
extern struct got got;

/* Creates the loop and the default configurations before each test. Returns 0 on success. */
int setup(void **state);

/** Destroys the channel, the server and the loop after each test. Returns 0. */
int teardown(void **state);

/* Creates the server from `server_config`, without a client. */
void start_server(void);

/**
 * Creates the server and a channel, connects them with a socket pair, and waits until the channel
 * is READY.
 */
void start(void);

/** Runs the loop until `cond` is true, and fails the test if that takes too long. */
void run_until(bool (*cond)(void));

/** Runs `n` loop iterations. */
void run_iterations(int n);

/** Returns whether the channel has reported READY. */
bool is_ready(void);

/** Returns whether the channel has reported LOST. */
bool is_lost(void);

/** Returns whether the client has received a final status. */
bool is_finished(void);

/** Returns whether a manual method has received a call. */
bool is_started(void);

/** Returns whether a manual method has received on_cancel(). */
bool is_cancelled(void);

/** Returns whether a manual method has received on_half_close(). */
bool is_half_closed(void);

/* Callbacks for streaming calls that record their events in `got`. */
extern const struct rp_grpc_client_ops client_ops;

/** Records a state change of the channel in `got`. */
void on_state(
	struct rp_grpc_channel *c, enum rp_grpc_channel_state state, const char *reason, void *ctx);

/** Records the result of a unary call in `got`. */
void on_done(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length);

/** Records the status of a streaming call in `got`. */
void on_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message, void *ctx);

/** Records a new call in `seen`. */
void manual_start(struct rp_grpc_call *call, void *ctx);

/** Counts a half-close in `seen`. */
void manual_half_close(struct rp_grpc_call *call, void *ctx);

/* Makes a unary call and waits for its result. */
void unary(const char *path, const void *data, size_t length);

/** Asserts that the last call ended with this status. */
void expect(enum rp_grpc_code code, const char *message);

/** Starts a streaming call of a manual method, and waits until the server has the call. */
struct rp_grpc_client_call *bidi(const char *path);
