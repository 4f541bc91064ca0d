/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Access: says what the caller may see. The status page then offers only those views, and
 * need not provoke refusals, each of which the node would log.
 */

#include <time.h>

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/admin_priv.h>

static bool caller_lists_tasks(
	struct rp_admin *admin, struct rp_grpc_call *call, struct rp_span queue)
{
	struct rp_auth *auth = rp_api_auth(admin->config.api);
	struct rp_api_caller caller;

	if (!admin_call_needs_login(admin, call))
		return admin_call_reads_messages(admin, call);
	caller = rp_auth_identify(auth, call);
	return rp_auth_reads_tasks(auth, &caller, queue);
}

static void on_access(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__AccessRequest *q = ringpost__v1__access_request__unpack(NULL, length, data);
	Ringpost__V1__AccessReply r = RINGPOST__V1__ACCESS_REPLY__INIT;
	struct timespec now;

	if (admin_reject_malformed(call, q))
		return;
	clock_gettime(CLOCK_REALTIME, &now);
	r.wall_us = (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000;
	r.sees_cluster = admin_call_sees_cluster(ctx, call);
	r.reads_messages = admin_call_reads_messages(ctx, call);
	r.reads_tasks = q->queue[0] && caller_lists_tasks(ctx, call, rp_span_of(q->queue));
	r.may_have_tasks = caller_lists_tasks(ctx, call, rp_span_of(""));
	admin_reply(call, &r.base);
	ringpost__v1__access_request__free_unpacked(q, NULL);
}

int admin_access_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Access", {.on_message = on_access}, .request_bytes_max = 1024,
			.check = admin_admit_any_user},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
