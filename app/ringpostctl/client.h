/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A blocking gRPC client for the commands of ringpostctl. The client has one connection to a node.
 * A call runs the event loop until the response arrives, except for call_start(). The program has
 * only one thread.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <protobuf-c/protobuf-c.h>

#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <api/grpc/client.h>
#include <base/loop/loop.h>

#include "options.h"
#include "outage.h"
#include "probe.h"

/** The delay before the commands that fail over repeat a call. */
#define RETRY_NS (100 * RP_NS_PER_MS)

/** The progress of one attempt of client_fail_over(). */
enum failover_state {
	FAILOVER_IDLE,
	FAILOVER_PAUSING,
	FAILOVER_CONNECTING,
};

/** A connection to a node. */
struct client {
	struct rp_loop *loop;
	struct rp_grpc_channel *channel;
	/** NULL if all endpoints use plaintext. */
	struct rp_tls_config *tls;
	const struct options *options;
	/** The items of --endpoints, whose addresses point into `endpoints_text`. */
	struct endpoint *endpoints;
	char *endpoints_text;
	uint32_t endpoint_count;
	/** Indexes of `endpoints`. `next_endpoint` equals the count if no endpoint is left. */
	uint32_t current_endpoint, next_endpoint;
	const char *endpoint; /**< The address of the current endpoint. */
	/** The client keeps the next node that accepts the connection, even if it is not ready. */
	bool has_chosen;
	/** The client has asked whether the server of the present connection is etcd. */
	bool has_asked_identity;
	const char *etcd_endpoint; /**< The last endpoint that was found to be etcd, or NULL. */
	/** The node that answers Admin calls, or 0 for the connected node. See cluster.h. */
	uint64_t node;
	/** The credentials of --user, or NULL. */
	char *user, *password;
	/**
	 * The authentication token. NULL before the login, and if the node has authentication off.
	 */
	char *token;
	bool logged_in;
	/** The command continues at another endpoint after it has lost its node. */
	bool fails_over;
	enum failover_state failover;
	uint64_t pause_end_ns; /**< In FAILOVER_PAUSING. */
	/** The caller of client_fail_over() clears the outage when its work has resumed. */
	struct outage outage;
	/**
	 * The txns write back saved keys, which the node then stores without judging them again.
	 */
	bool restores;
	/** Calls without a token act as root if the endpoint is the admin socket. */
	bool acts_as_root;
	/** The removal of a member may strand the last copy of a durable queue. */
	bool accepts_loss;
	/** The time for each call unless --command-timeout is given; 0 selects 5 s. */
	uint64_t timeout_ns;
	enum rp_grpc_code last_code; /**< The status of the last call(). */
	/** The state of the channel. `reason` says why the connection was lost. */
	bool ready, lost;
	char reason[256];
};

/**
 * Escapes a string from the node for the terminal. The result lives until the enclosing block ends.
 */
#define ESCAPED(text) \
	rp_escape((char[RP_ESCAPE_BYTES(512)]){0}, RP_ESCAPE_BYTES(512), text, strlen(text))
/** Returns the escaped "NAME (ID)" of a node. cluster_open() loads the names. */
#define NODE_TEXT(node) ESCAPED(RP_NODE_TEXT(node))

/** The result of a call. */
struct response {
	bool done, failed;
	enum rp_grpc_code code;
	/** The encoded response. The caller frees the buffer, also after a failure. */
	uint8_t *data;
	size_t length;
	/** The status code and the message of a failure. */
	char text[512];
};

/**
 * Starts to connect to the first endpoint in `o`, and reads the password if --user has none.
 *
 * @param c The client to initialize. Call client_close() even after a failure.
 * @param fails_over The command uses client_fail_over(). Pings then detect a vanished node.
 * @return 0, or 2 after printing a usage error.
 */
int client_open(struct client *c, const struct options *o, bool fails_over);

/** Closes the connection and frees everything that the client owns. */
void client_close(struct client *c);

/**
 * Waits for the connection, trying one endpoint after another, and logs in. The client prefers a
 * node that is ready, and refuses etcd. call() does this by itself; only streaming calls need it.
 *
 * @return 0, or 1 after printing the failure.
 */
int client_connect(struct client *c);

/**
 * Gets a token for --user. Like etcdctl, the client continues without a token if the node has
 * authentication off.
 *
 * @param a Receives the result, without data.
 */
void client_login(struct client *c, struct response *a);

/**
 * Continues an attempt to pause, connect to the next endpoint or again to the first, and log in.
 * The calls in progress fail with a temporary error. Only the probes and the login block.
 *
 * @param timeout_ns The longest wait for an event, or RP_NEVER.
 * @param a Receives the result of an attempt that has ended, without data.
 * @return True if the attempt has ended. The next call then begins another attempt.
 */
bool client_fail_over(struct client *c, uint64_t timeout_ns, struct response *a);

/** Returns true if a call has failed because of its node or its connection, and can be repeated. */
bool is_temporary(enum rp_grpc_code code);

/** Returns true if a call has failed because its token is no longer valid. */
bool needs_login(const char *error);

/** Returns true if a call has failed because of the size of its request. */
bool is_too_large(const char *error);

/** Returns the remedy to append to an error that a missing --user has caused, or else "". */
const char *login_hint(const char *error);

/**
 * Starts a unary call without waiting for the response.
 *
 * @param deadline_ns An absolute loop time, or RP_NEVER.
 * @return The handle, which is valid until `done` runs.
 */
struct rp_grpc_client_call *call_start(struct client *c, const char *path,
	const ProtobufCMessage *request, uint64_t deadline_ns, rp_grpc_unary_fn done, void *ctx);

/**
 * Makes a unary call and waits for the response. If the token has expired, the function logs in
 * again and retries once. A call that ends with ABORTED is repeated for about ten seconds.
 *
 * @param path The gRPC method, such as "/ringpost.v1.Admin/Status".
 * @param a Receives the result.
 * @return 0, or 1 after printing the failure.
 */
int call(struct client *c, const char *path, const ProtobufCMessage *request, struct response *a);

/**
 * Makes a unary call as call() does, but leaves a failure in `a` instead of printing it. The client
 * must have connected before.
 */
void call_silently(
	struct client *c, const char *path, const ProtobufCMessage *request, struct response *a);

/** One of the calls of call_together(). */
struct joint_call {
	const ProtobufCMessage *request;
	struct response response;
};

/**
 * Works as call_silently() for several calls of one method, which are all in flight at the same
 * time, so that the node can commit them with the same sync.
 */
void call_together(struct client *c, const char *path, struct joint_call *calls, size_t count);

/** Decodes a successful response as a `type`, and frees its data. Returns as call_unpack() does. */
void *response_unpack(struct response *a, const ProtobufCMessageDescriptor *type);

/**
 * Makes a unary call as call() does, and decodes the response as the type `response`.
 *
 * @return The message, which the caller frees with protobuf_c_message_free_unpacked(), or NULL
 *   after printing the failure.
 */
void *call_unpack(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response);

/**
 * Runs the event loop for `ns` nanoseconds.
 *
 * @param woken If not NULL, the function returns early when a callback sets this flag.
 */
void pause_for(struct client *c, uint64_t ns, const bool *woken);
