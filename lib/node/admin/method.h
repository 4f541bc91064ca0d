/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The parts that every Admin method uses: registration, the access check, and helpers for
 * responses.
 *
 * A file that implements methods lists the methods in a table and passes the table to
 * admin_add_methods(). An interceptor then checks the caller before any handler runs, so a method
 * cannot forget the check. All functions run on the control thread.
 */

#include <protobuf-c/protobuf-c.h>

#include <node/admin/admin.h>

/**
 * Checks the caller of a method by the encoded request, while authentication is on.
 *
 * @return RP_GRPC_OK, or the gRPC status with which to fail the call, with a text in `message`.
 */
typedef int admin_check_fn(struct rp_admin *admin, struct rp_grpc_call *call,
	struct rp_span request, const char **message);

/** One method of the service. The handlers receive the struct rp_admin as their context. */
struct admin_method {
	const char *name;	     /**< the name in admin.proto, such as "Status" */
	struct rp_grpc_call_ops ops; /**< on_start and on_half_close are not used */
	enum rp_grpc_kind kind;	     /**< unary unless set */
	size_t request_bytes_max;    /**< max_request_bytes unless set */
	admin_check_fn *check;	     /**< if set, replaces the demand for the role root */
};

/** The arguments of a request that a handler needs again when the snapshot arrives. */
struct admin_args {
	struct rp_snapshot_query query;
	struct rp_endpoint endpoint;	    /**< a filter; see endpoint_filter.h */
	char prefix[RP_NAME_BYTES_MAX + 1]; /**< a prefix of metric names */
};

struct admin_request;

/** Responds to a deferred request from admin->snapshots. The request is freed afterwards. */
typedef void (*admin_reply_fn)(struct rp_admin *admin, struct admin_request *request);

/** A call that waits for a snapshot. */
struct admin_request {
	struct rp_admin *admin;
	struct rp_grpc_call *call;
	struct admin_args args;
	admin_reply_fn reply;
	struct rp_snapshot_wait *wait;
};

/**
 * Registers methods behind the access check. A method that peer_admin.proto lists is also
 * registered for peers.
 *
 * @param methods A table that must outlive the service.
 * @return 0, -ENOSPC if the service has too many methods, or an error of the gRPC server.
 */
int admin_add_methods(struct rp_admin *admin, const struct admin_method *methods, size_t count);

/** Works as admin_add_methods(), but the handlers receive `ctx` instead of the service. */
int admin_add_methods_for(
	struct rp_admin *admin, const struct admin_method *methods, size_t count, void *ctx);

/** Returns true if a call arrived on the connection of a peer, which has forwarded the call. */
bool admin_call_is_from_peer(const struct rp_grpc_call *call);

/**
 * Checks that a caller may use the service (docs/how-to/security.md). Callers on
 * admin_socket always may. Other callers need the role root if authentication is on, and must be on
 * this host if authentication is off.
 *
 * @param method The name of the method. The read-only methods also admit RP_AUTH_MONITOR_ROLE, and
 *   every caller if authentication is off.
 * @param login NULL, or state for repeated checks of one call; see rp_auth_check_admin().
 * @param message Receives a static error text on failure.
 * @return RP_GRPC_OK, or the gRPC status with which to fail the call.
 */
int admin_check_access(struct rp_admin *admin, struct rp_grpc_call *call, const char *method,
	struct rp_api_login *login, const char **message);

/**
 * Returns true if a call is judged by its user: auth is on, and the call is not on admin_socket.
 */
bool admin_call_needs_login(struct rp_admin *admin, struct rp_grpc_call *call);

/** Admits every known user. Use this function as the `check` of a method. */
admin_check_fn admin_admit_any_user;

/** Returns true if the caller may call the methods of the role RP_AUTH_MONITOR_ROLE. */
bool admin_call_sees_cluster(struct rp_admin *admin, struct rp_grpc_call *call);

/**
 * Returns true if the caller may see parts of messages, such as the name of a group, which may be a
 * customer's key. For a forwarded call, the node that has checked the caller decides.
 */
bool admin_call_reads_messages(struct rp_admin *admin, struct rp_grpc_call *call);

/**
 * Postpones the response until a fresh snapshot is available. The method must use
 * admin_on_cancel().
 *
 * @param args Copied into the request; may be NULL.
 * @param reply Responds to the call. The function is not called if the client cancels first.
 */
void admin_defer(struct rp_admin *admin, struct rp_grpc_call *call, const struct admin_args *args,
	admin_reply_fn reply);

/**
 * Frees the deferred request of a cancelled call, if there is one. Use this function as a method's
 * on_cancel.
 */
void admin_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);

/**
 * Sends `message` as the response and completes the call with status OK. The message is serialized
 * before the function returns, so the caller keeps ownership.
 */
void admin_reply(struct rp_grpc_call *call, const ProtobufCMessage *message);

/** Fails the call and returns true if `message`, the result of unpacking the request, is NULL. */
bool admin_reject_malformed(struct rp_grpc_call *call, const void *message);

/** Fails a call about a queue with an error that names the queue's dispatcher, another node. */
void admin_reject_not_dispatcher(
	struct rp_admin *admin, struct rp_grpc_call *call, const char *queue, uint64_t dispatcher);

/** Writes the configured name of a node into `name`, or "" if the node is unknown. */
void admin_node_name(struct rp_admin *admin, uint64_t node, char *name, size_t size);
