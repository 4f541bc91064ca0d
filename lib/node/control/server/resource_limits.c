/* SPDX-License-Identifier: Apache-2.0 */

/* Applies the limits of the gRPC server, the shards and the store; see resource_limits.h. */

#include <node/control/server/resource_limits.h>
#include <node/control/core/server_limits.h>

struct control_limits {
	struct control_env *env;
};

void control_limits_update_shards(struct control_limits *l, const struct rp_conf *c)
{
	struct rp_queue_proxy_limits limits = {
		.message_bytes = (uint32_t)c->limits.message_bytes,
		.queue_depth = c->limits.queue_depth ?: RP_QUEUE_DEPTH_UNLIMITED,
		.queue_bytes = c->limits.queue_bytes,
		.replay_bytes = c->limits.replay_bytes,
		.resume_ns = RP_MAX(c->queues.resume_ms, 1u) * RP_NS_PER_MS,
		.idle_ns = c->queues.idle_s * RP_NS_PER_S,
		.spin_ns = c->shards.idle_spin_us * RP_NS_PER_US,
		.grpc_fallback = c->deliver.grpc_fallback,
		/* The queues stay here until the modules have acked their messages. */
		.draining = control_phase_drain(l->env->phase) >= CONTROL_DRAIN_TRANSFERRING ||
			    control_is_behind(l->env->phase),
		.auto_compaction_ns = c->kv.auto_compaction_s * RP_NS_PER_S,
	};

	rp_queue_proxy_set_limits(control_queue_proxy(l->env->host), &limits);
}

static void limits_reload(void *ctx, const struct rp_conf *c)
{
	struct control_limits *l = ctx;
	uint32_t request_bytes = (uint32_t)c->max_request_bytes;
	struct rp_http_limits limits = control_limits_of(c);
	struct rp_repl_times times = {
		.ack_ms = c->repl.ack_ms,
		.sync_s = c->repl.sync_s,
		.tombstone_s = c->repl.tombstone_s,
	};

	control_limits_update_shards(l, c);
	rp_repl_set_times(rp_queue_proxy_repl(control_queue_proxy(l->env->host)), &times,
		control_now(l->env));
	rp_kv_set_limits(rp_queue_proxy_kv(control_queue_proxy(l->env->host)),
		c->quota_backend_bytes, c->max_txn_ops);
	rp_api_set_limits(control_api(l->env->services), request_bytes);
	rp_grpc_server_set_limits(control_server(l->env->services), &limits);
	control_limits_allow_browsers(control_server(l->env->services), c);
}

struct control_limits *control_limits_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_limits, env);
}

const struct control_component control_limits_component = {
	.name = "limits",
	.reload = limits_reload,
};
