/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Drain: starts or cancels a drain, and reports its progress. The drain itself is implemented
 * in node/control/lifecycle/drain.c.
 */

#include <string.h>
#include <unistd.h>

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/admin_priv.h>

static void drain_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__DrainReply r = RINGPOST__V1__DRAIN_REPLY__INIT;
	struct rp_admin_drain_progress left = admin->ops->drain_report(admin->ctx);

	r.node = admin->config.self.node;
	r.state = (char *)admin_node_state(admin).name;
	r.pid = (uint32_t)getpid();
	r.dispatched = left.queues;
	r.messages = left.messages;
	r.consumers = left.consumers;
	r.targets = left.peers_online;
	r.asking = left.is_asking;
	r.lacks_space = left.lacks_space;
	r.obstacle = (char *)left.obstacle;
	r.warning = (char *)left.warning;
	admin_reply(a->call, &r.base);
}

static void on_drain(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__DrainRequest *q = ringpost__v1__drain_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	if (admin_node_state(admin).stopping) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, "ringpost: the node is stopping");
		goto out;
	}
	if (strcmp(q->act, "begin") == 0) {
		/* A duplicate of the socket outlives the server, so the client sees the exit. */
		bool waits = q->exit && q->wait_for_exit && !admin_call_is_from_peer(call);
		int fd = waits ? rp_http_conn_dup_socket(rp_grpc_call_conn(call)) : -1;

		if (waits && fd < 0) {
			rp_grpc_call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED,
				"ringpost: the node has no free file descriptor; try again");
			goto out;
		}
		admin->ops->drain_begin(admin->ctx,
			(q->exit ? RP_DRAIN_EXIT : 0) | (q->force ? RP_DRAIN_FORCE : 0), fd);
	} else if (strcmp(q->act, "end") == 0) {
		admin->ops->drain_cancel(admin->ctx);
	} else if (strcmp(q->act, "ask") != 0) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: act: expected begin, end or ask");
		goto out;
	}
	admin_defer(admin, call, NULL, drain_reply);
out:
	ringpost__v1__drain_request__free_unpacked(q, NULL);
}

int admin_drain_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Drain", {.on_message = on_drain, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
