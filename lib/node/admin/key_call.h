/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A pending etcd call that the node answers through inner calls (api/grpc/bridge.h).
 *
 * The call advances in steps. A timer starts each step in its caller's turn, so a step never runs
 * inside a method's handler, and a long read leaves time for other callers. A step is due when an
 * inner call has ended, or after admin_key_call_resume(). All functions run on the control thread.
 */

#include <api/http/conn.h>
#include <api/rpc/call.h>
#include <node/admin/admin.h>

/** The first member of a struct whose rp_call_type uses admin_key_call_withdraw(). */
struct admin_key_call {
	struct rp_call base;
	struct rp_admin *admin;
	void (*step)(struct admin_key_call *c); /**< the next step, which may end the call */
	struct rp_list inner_calls;		/**< the inner calls in progress */
	struct rp_loop_timer timer;
	struct rp_http_work turn;
};

/** One inner call and its result. A zeroed struct is ready for use. */
struct admin_inner_call {
	struct rp_list link;
	struct admin_key_call *owner;
	struct rp_grpc_call *call; /**< NULL unless the call is in progress */
	const ProtobufCMessageDescriptor *type;
	void *reply; /**< a message of `type`; NULL after a failure */
	enum rp_grpc_code code;
	char error[512];
};

/**
 * Creates a pending call with rp_call_new(), and schedules `step`. Returns NULL after a refusal.
 */
void *admin_key_call_new(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_call_type *type, void (*step)(struct admin_key_call *c));

/** Schedules the next step after `delay_ns`. */
void admin_key_call_resume(struct admin_key_call *c, uint64_t delay_ns);

/** Cancels the steps and the inner calls of an admin_key_call. Returns true. */
bool admin_key_call_withdraw(struct rp_call *base);

/** Sends the response, and frees the call. */
void admin_key_call_reply(struct admin_key_call *c, const ProtobufCMessage *response);

/** Fails and frees the call. The message may quote a client's text, and is escaped. */
__attribute__((format(printf, 3, 4))) void admin_key_call_fail(
	struct admin_key_call *c, enum rp_grpc_code code, const char *format, ...);

/**
 * Starts a call of any unary method, and frees the previous result of `inner`.
 *
 * @param node The node that is to answer, if the method is one of the Admin service.
 * @param request Serialized first, so the request may point into the previous result.
 * @param type The type of the reply.
 */
void admin_inner_call_path(struct admin_inner_call *inner, struct admin_key_call *owner,
	uint64_t node, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *type);

/** Works as admin_inner_call_path() for the Admin method with this name, such as "Status". */
void admin_inner_call(struct admin_inner_call *inner, struct admin_key_call *owner, uint64_t node,
	const char *method, const ProtobufCMessage *request);

/** Frees the reply of an inner call that is not in progress. */
void admin_inner_call_clear(struct admin_inner_call *inner);
