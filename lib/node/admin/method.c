/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Registers Admin methods behind the access check, and implements the helpers that method.h
 * declares.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/node_name.h>
#include <base/util/assert.h>
#include <api/rpc/rpc.h>
#include <cluster/raft/raft.h>
#include <node/admin/admin_priv.h>
#include <node/admin/audit.h>
#include <node/admin/forward.h>
#include <node/admin/restart.h>

/* ---- access ---- */

/*
 * The methods that the role RP_AUTH_MONITOR_ROLE may call, and anybody while auth is off. None of
 * these methods changes anything, or returns a secret or a part of a message.
 */
static const char *const monitor_methods[] = {"Access", "Bus", "Config", "Connections", "Consumers",
	"Copies", "Diagnose", "History", "Links", "Neighbours", "Nodes", "Ports", "QueueNames",
	"Queues", "Quotas", "Rank", "Route", "SafeToStop", "Settings", "Stats", "Status",
	"Streams"};

static bool admits_monitor(const char *method)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(monitor_methods); i++) {
		if (strcmp(monitor_methods[i], method) == 0)
			return true;
	}
	return false;
}

bool admin_is_on_admin_socket(const struct rp_admin *admin, struct rp_grpc_call *call)
{
	return admin->trusted_listener >= 0 &&
	       rp_http_conn_listener(rp_grpc_call_conn(call)) == admin->trusted_listener;
}

int admin_check_access(struct rp_admin *admin, struct rp_grpc_call *call, const char *method,
	struct rp_api_login *login, const char **message)
{
	const struct rp_http_conn *conn = rp_grpc_call_conn(call);

	/* File permissions protect admin_socket. A unix socket for clients is not exempt. */
	if (admin_is_on_admin_socket(admin, call))
		return RP_GRPC_OK;
	if (rp_auth_is_enabled(rp_api_auth(admin->config.api)))
		return rp_auth_check_admin(rp_api_auth(admin->config.api), call, login,
			admits_monitor(method), message);
	/* The part of the Raft log that is yet to be applied may turn auth on. */
	if (admin->config.keys && !*admin->config.keys_ready) {
		*message =
			"ringpost: the node has not caught up with its Raft cluster, and does not know yet whether auth is on; use admin_socket";
		return RP_GRPC_UNAVAILABLE;
	}
	if (rp_http_conn_is_local(conn) || admits_monitor(method))
		return RP_GRPC_OK;
	*message =
		"ringpost: while auth is off, callers on other hosts may neither change anything nor read messages through Admin; run the command on the node's host or in its container, or enable auth";
	return RP_GRPC_PERMISSION_DENIED;
}

bool admin_call_needs_login(struct rp_admin *admin, struct rp_grpc_call *call)
{
	if (admin_is_on_admin_socket(admin, call) || admin_call_is_from_peer(call))
		return false;
	return rp_auth_is_enabled(rp_api_auth(admin->config.api));
}

int admin_admit_any_user(struct rp_admin *admin, struct rp_grpc_call *call, struct rp_span request,
	const char **message)
{
	struct rp_auth *auth = rp_api_auth(admin->config.api);
	const struct rp_api_caller caller = rp_auth_identify(auth, call);
	const struct rp_raft_status *raft = admin_node_state(admin).raft;

	/* The user may have been deleted since. */
	if (raft && raft->behind != RP_RAFT_BEHIND_NONE) {
		*message = RP_API_TEXT_BEHIND;
		return RP_GRPC_UNAVAILABLE;
	}
	return rp_auth_check_user(auth, &caller, /* root= */ false, message);
}

bool admin_call_sees_cluster(struct rp_admin *admin, struct rp_grpc_call *call)
{
	struct rp_auth *auth = rp_api_auth(admin->config.api);
	struct rp_api_caller caller;

	if (!admin_call_needs_login(admin, call))
		return true;
	caller = rp_auth_identify(auth, call);
	return rp_auth_has_role(auth, &caller, "root") ||
	       rp_auth_has_role(auth, &caller, RP_AUTH_MONITOR_ROLE);
}

bool admin_call_reads_messages(struct rp_admin *admin, struct rp_grpc_call *call)
{
	struct rp_auth *auth = rp_api_auth(admin->config.api);
	struct rp_api_caller caller;

	if (admin_call_is_from_peer(call))
		return rp_grpc_call_metadata(call, ADMIN_FORWARD_READS_MESSAGES, NULL) != NULL;
	if (admin_is_on_admin_socket(admin, call))
		return true;
	if (!rp_auth_is_enabled(auth))
		return rp_http_conn_is_local(rp_grpc_call_conn(call));
	caller = rp_auth_identify(auth, call);
	return rp_auth_has_role(auth, &caller, "root");
}

/* Checks the caller of a method. `request` is NULL until the request has arrived. */
static int check_caller(const struct admin_interceptor *method, struct rp_grpc_call *call,
	const struct rp_span *request, const char **message)
{
	struct rp_auth *auth = rp_api_auth(method->admin->config.api);
	struct rp_api_caller caller;

	if (!method->check || !admin_call_needs_login(method->admin, call))
		return admin_check_access(method->admin, call, method->name, NULL, message);
	if (request)
		return method->check(method->admin, call, *request, message);
	caller = rp_auth_identify(auth, call);
	if (rp_auth_check_user(auth, &caller, /* root= */ false, message) == RP_GRPC_OK)
		return RP_GRPC_OK;
	/* This check refuses an unknown user too, and logs the refusal. */
	return admin_check_access(method->admin, call, method->name, NULL, message);
}

static bool reject_unauthorized(const struct admin_interceptor *method, struct rp_grpc_call *call,
	const struct rp_span *request)
{
	const char *message = NULL;
	int code = check_caller(method, call, request, &message);

	if (code != RP_GRPC_OK)
		rp_grpc_call_finish(call, (enum rp_grpc_code)code, message);
	return code != RP_GRPC_OK;
}

/* Refuses an unauthorized caller before the node buffers the request. */
static void intercept_start(struct rp_grpc_call *call, void *ctx)
{
	reject_unauthorized(ctx, call, /* request= */ NULL);
}

/* Checks again, because a caller can delay the request until its role has been revoked. */
static void intercept_message(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	const struct admin_interceptor *method = ctx;
	const struct rp_span request = {data, length};

	if (reject_unauthorized(method, call, &request))
		return;
	admin_audit(method->admin, call, method->name, request);
	if (!admin_forward(method->admin, call, method->name, data, length,
		    admin_call_reads_messages(method->admin, call)))
		method->ops->on_message(call, data, length, method->ctx);
}

static void intercept_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	const struct admin_interceptor *method = ctx;

	if (admin_restart_cancel(method->admin, call))
		return;
	if (!admin_forward_cancel(method->admin, call) && method->ops->on_cancel)
		method->ops->on_cancel(call, why, method->ctx);
}

static void intercept_room(struct rp_grpc_call *call, void *ctx)
{
	const struct admin_interceptor *method = ctx;

	if (method->ops->on_space)
		method->ops->on_space(call, method->ctx);
}

static const struct rp_grpc_call_ops intercept_ops = {
	.on_start = intercept_start,
	.on_message = intercept_message,
	.on_cancel = intercept_cancel,
	.on_space = intercept_room,
};

bool admin_call_is_from_peer(const struct rp_grpc_call *call)
{
	const struct rp_rpc_peer_conn *peer = rp_http_conn_user(rp_grpc_call_conn(call));

	return peer && peer->proved;
}

/* Admits only peers to ringpost.v1.PeerAdmin. The peer has checked the administrator. */
static void intercept_peer_start(struct rp_grpc_call *call, void *ctx)
{
	if (!admin_call_is_from_peer(call))
		rp_grpc_call_finish(call, RP_GRPC_PERMISSION_DENIED, RP_RPC_TEXT_NOT_PROVED);
}

static void intercept_peer_message(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	const struct admin_interceptor *method = ctx;

	admin_audit(method->admin, call, method->name, (struct rp_span){data, length});
	method->ops->on_message(call, data, length, method->ctx);
}

static const struct rp_grpc_call_ops intercept_peer_ops = {
	.on_start = intercept_peer_start,
	.on_message = intercept_peer_message,
	.on_cancel = intercept_cancel,
};

static int add_peer_method(struct admin_interceptor *m)
{
	snprintf(m->peer_path, sizeof(m->peer_path), "/ringpost.v1.PeerAdmin/%s", m->name);
	m->peer_method = (struct rp_grpc_method){.path = m->peer_path,
		.ops = &intercept_peer_ops,
		.ctx = m,
		.message_bytes_max = ADMIN_FORWARD_REQUEST_BYTES};
	return rp_grpc_server_add_methods(m->admin->config.server, &m->peer_method, 1);
}

int admin_add_methods_for(
	struct rp_admin *admin, const struct admin_method *methods, size_t count, void *ctx)
{
	int rc = 0;

	if (count > ADMIN_METHODS_MAX - admin->method_count)
		return -ENOSPC;
	for (size_t i = 0; rc == 0 && i < count; i++) {
		struct admin_interceptor *m = &admin->methods[admin->method_count++];

		m->admin = admin;
		m->ctx = ctx;
		m->name = methods[i].name;
		m->ops = &methods[i].ops;
		m->check = methods[i].check;
		snprintf(m->path, sizeof(m->path), "/ringpost.v1.Admin/%s", methods[i].name);
		m->method = (struct rp_grpc_method){.path = m->path,
			.kind = methods[i].kind,
			.ops = &intercept_ops,
			.ctx = m,
			.message_bytes_max = methods[i].request_bytes_max};
		rc = rp_grpc_server_add_methods(admin->config.server, &m->method, 1);
		if (rc == 0 && admin_forward_allows(m->name))
			rc = add_peer_method(m);
	}
	return rc;
}

int admin_add_methods(struct rp_admin *admin, const struct admin_method *methods, size_t count)
{
	return admin_add_methods_for(admin, methods, count, admin);
}

/* ---- responses ---- */

static void on_snapshot(void *arg)
{
	struct admin_request *request = arg;

	request->reply(request->admin, request);
	free(request);
}

void admin_defer(struct rp_admin *admin, struct rp_grpc_call *call, const struct admin_args *args,
	admin_reply_fn reply)
{
	struct admin_request *request = calloc(1, sizeof(*request));

	RP_ASSERT(request != NULL);
	request->admin = admin;
	request->call = call;
	request->reply = reply;
	if (args)
		request->args = *args;
	request->wait =
		rp_snapshots_add(admin->snapshots, &request->args.query, on_snapshot, request);
	rp_grpc_call_set_user(call, request);
	rp_snapshots_start(admin->snapshots);
}

void admin_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct admin_request *request = rp_grpc_call_user(call);

	if (!request)
		return;
	rp_snapshots_cancel(request->wait);
	free(request);
}

void admin_reply(struct rp_grpc_call *call, const ProtobufCMessage *message)
{
	size_t length = protobuf_c_message_get_packed_size(message);
	uint8_t *data = malloc(length + 1);

	RP_ASSERT(data != NULL);
	protobuf_c_message_pack(message, data);
	rp_grpc_call_reply(call, data, length);
	free(data);
}

bool admin_reject_malformed(struct rp_grpc_call *call, const void *message)
{
	if (message)
		return false;
	rp_grpc_call_finish(call, RP_GRPC_INTERNAL,
		"grpc: error unmarshalling request: not a protobuf message");
	return true;
}

void admin_node_name(struct rp_admin *admin, uint64_t node, char *name, size_t size)
{
	struct rp_node_record r;

	if (node == admin->config.self.node)
		snprintf(name, size, "%s", admin->conf->name);
	else if (node != 0 && rp_queue_proxy_node_get(admin->queue_proxy, node, &r))
		snprintf(name, size, "%s", r.name);
	else
		name[0] = '\0';
}

void admin_reject_not_dispatcher(
	struct rp_admin *admin, struct rp_grpc_call *call, const char *queue, uint64_t dispatcher)
{
	char text[RP_NAME_BYTES_MAX + 256];

	snprintf(text, sizeof(text),
		"queue \"%s\" is dispatched by node %s; send the request there", queue,
		RP_NODE_TEXT(dispatcher));
	rp_grpc_call_finish(call, RP_GRPC_FAILED_PRECONDITION, text);
}
