/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the forwarding that forward.h describes. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/peer_admin.pb-c.h>

#include <base/util/alloc.h>
#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <node/admin/admin_priv.h>
#include <node/admin/audit.h>
#include <node/admin/forward.h>

/** The most calls that may wait for peers at one time. */
#define FORWARDS_MAX 256
/** The time that a peer has if the caller has set no deadline. */
#define TIMEOUT_DEFAULT_NS (4 * RP_NS_PER_S)
/** The longest time that a peer has. Replaying many dead letters can take minutes. */
#define TIMEOUT_MAX_NS (600 * RP_NS_PER_S)

/** A call that waits for the response of a peer. */
struct forward {
	struct rp_list link;
	struct rp_admin *admin;
	struct rp_grpc_call *call;
	struct rp_grpc_client_call *peer_call;
	uint64_t node;
};

bool admin_forward_allows(const char *method)
{
	return protobuf_c_service_descriptor_get_method_by_name(
		       &ringpost__v1__peer_admin__descriptor, method) != NULL;
}

static void forward_free(struct forward *f)
{
	rp_list_unlink(&f->link);
	f->admin->forward_count--;
	free(f);
}

static void fail_unanswered(struct rp_grpc_call *call, uint64_t node, const char *why)
{
	char text[RP_NODE_TEXT_BYTES + 256];

	snprintf(text, sizeof(text), "node %s did not answer: %.200s", RP_NODE_TEXT(node), why);
	rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, text);
}

static void on_response(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct forward *f = ctx;
	struct rp_grpc_call *call = f->call;
	uint64_t node = f->node;

	forward_free(f);
	if (code == RP_GRPC_OK)
		rp_grpc_call_reply(call, data, length);
	else if (code == RP_GRPC_DEADLINE_EXCEEDED)
		fail_unanswered(call, node, "the call timed out");
	else if (code == RP_GRPC_UNAVAILABLE || code == RP_GRPC_CANCELLED)
		fail_unanswered(call, node, message);
	else
		rp_grpc_call_finish(call, code, message);
}

/* Leaves a fifth of the caller's time for the error that names the silent node. */
static uint64_t peer_deadline_ns(const struct rp_admin *admin, const struct rp_grpc_call *call)
{
	uint64_t now_ns = rp_loop_now_ns(admin->loop), end_ns = rp_grpc_call_deadline_ns(call);

	if (end_ns == RP_NEVER)
		return now_ns + TIMEOUT_DEFAULT_NS;
	return now_ns + RP_MIN((end_ns - RP_MIN(now_ns, end_ns)) / 5 * 4, TIMEOUT_MAX_NS);
}

static void forward_start(struct rp_admin *admin, struct rp_grpc_call *call, uint64_t node,
	const char *method, struct rp_span request, bool reads_messages)
{
	struct rp_grpc_channel *channel = admin->ops->peer_channel(admin->ctx, node);
	char path[64], actor[RP_AUDIT_ACTOR_BYTES], escaped[RP_ESCAPE_BYTES(sizeof(actor))];
	const struct rp_grpc_header headers[] = {
		{ADMIN_AUDIT_CALLER, escaped}, {ADMIN_FORWARD_READS_MESSAGES, "true"}};
	const size_t header_count = reads_messages ? 2 : 1;
	struct forward *f;

	if (!channel) {
		fail_unanswered(call, node, "there is no connection to the node");
		return;
	}
	f = rp_zalloc(sizeof(*f));
	*f = (struct forward){.admin = admin, .call = call, .node = node};
	rp_list_push_back(&admin->forwards, &f->link);
	admin->forward_count++;
	snprintf(path, sizeof(path), "/ringpost.v1.PeerAdmin/%s", method);
	admin_audit_actor(admin, call, actor);
	rp_escape(escaped, sizeof(escaped), actor, strlen(actor));
	f->peer_call = rp_grpc_channel_unary(channel, path, headers, header_count,
		peer_deadline_ns(admin, call), request.data, request.length, on_response, f);
	if (!f->peer_call)
		on_response(f, RP_GRPC_UNAVAILABLE, "the connection is closing", NULL, 0);
}

bool admin_forward(struct rp_admin *admin, struct rp_grpc_call *call, const char *method,
	const uint8_t *data, size_t length, bool reads_messages)
{
	size_t digits;
	const char *id = rp_grpc_call_metadata(call, "ringpost-node", &digits);
	uint64_t node = id ? strtoull(id, NULL, 16) : 0;
	char text[160];

	if (!id)
		return false;
	if (node == 0 || digits > 16 || strspn(id, "0123456789abcdefABCDEF") != digits) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: the metadata ringpost-node must be a node id in hexadecimal");
	} else if (node == admin->config.self.node) {
		return false;
	} else if (!admin_forward_allows(method)) {
		snprintf(text, sizeof(text),
			"ringpost: a node does not forward %s; connect to the other node itself",
			method);
		rp_grpc_call_finish(call, RP_GRPC_FAILED_PRECONDITION, text);
	} else if (length > ADMIN_FORWARD_REQUEST_BYTES) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: a request for another node may have at most 8 KiB");
	} else if (admin->forward_count == FORWARDS_MAX) {
		rp_grpc_call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"ringpost: too many Admin calls are waiting for other nodes; try again");
	} else {
		forward_start(
			admin, call, node, method, (struct rp_span){data, length}, reads_messages);
	}
	return true;
}

bool admin_forward_cancel(struct rp_admin *admin, const struct rp_grpc_call *call)
{
	struct rp_list *n;

	rp_list_foreach (n, &admin->forwards) {
		struct forward *f = rp_list_entry(n, struct forward, link);

		if (f->call != call)
			continue;
		rp_grpc_client_call_cancel(f->peer_call);
		forward_free(f);
		return true;
	}
	return false;
}
