/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Handles the calls that peers make to this node: Apply and Sync replicate keys, and DeliverOne
 * carries a stream frame over the gRPC fallback.
 */

#include <errno.h>

#include <node/control/control_priv.h>
#include <node/control/clients/peer_service.h>

static void on_repl_request(struct rp_control *ctl, uint64_t token, uint64_t node,
	enum rp_repl_kind kind, struct rp_span message)
{
	struct rp_span answer;
	int rc = rp_broker_on_request(ctl->broker, node, kind, message, &answer, control_now(ctl));

	if (rc == 0)
		rp_peer_reply(rp_api_peer(ctl->api), token, answer);
	else if (rc == -EPERM)
		rp_peer_fail(rp_api_peer(ctl->api), token, RP_GRPC_PERMISSION_DENIED,
			"ringpost: the caller belongs to another cluster");
	else
		rp_peer_fail(rp_api_peer(ctl->api), token, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: malformed message");
	control_kick(ctl);
}

static void on_apply(void *ctx, uint64_t token, uint64_t node, struct rp_span message)
{
	on_repl_request(ctx, token, node, RP_REPL_APPLY, message);
}

static void on_sync(void *ctx, uint64_t token, uint64_t node, struct rp_span message)
{
	on_repl_request(ctx, token, node, RP_REPL_SYNC, message);
}

static void on_deliver_one(void *ctx, uint64_t token, uint64_t node, struct rp_span frame)
{
	struct rp_control *ctl = ctx;
	int rc = rp_broker_fallback_receive(ctl->broker, node, frame, token);

	if (rc == -EINVAL)
		rp_peer_fail(rp_api_peer(ctl->api), token, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: the request is not a valid frame");
	else if (rc != 0)
		rp_peer_fail(rp_api_peer(ctl->api), token, RP_GRPC_UNAVAILABLE,
			"ringpost: the node has no buffer for the frame");
}

void control_peer_service_respond(void *ctx, uint64_t token, bool failed)
{
	struct rp_control *ctl = ctx;

	if (failed)
		rp_peer_fail(rp_api_peer(ctl->api), token, RP_GRPC_ABORTED,
			"ringpost: the frame is malformed, or its stream has been reset");
	else
		rp_peer_reply(
			rp_api_peer(ctl->api), token, (struct rp_span){(const uint8_t *)"", 0});
}

struct rp_peer_backend control_peer_service_backend(struct rp_control *ctl)
{
	return (struct rp_peer_backend){
		.ctx = ctl,
		.prove = control_proof_on_prove,
		.connection_closed = control_proof_on_closed,
		.apply = on_apply,
		.sync = on_sync,
		.deliver_one = on_deliver_one,
		.definitions = control_catalog_on_peer_request,
	};
}
