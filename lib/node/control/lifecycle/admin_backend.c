/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Implements struct rp_admin_ops by calling the components.
 */

#include <node/control/control_priv.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/control/monitor/health.h>
#include <node/control/cluster/link_mismatch.h>
#include <node/control/monitor/metrics.h>
#include <node/control/lifecycle/reload.h>

static void kick(void *ctx)
{
	control_kick(ctx);
}

static struct rp_repl_now now(void *ctx)
{
	return control_now(ctx);
}

static const char *state_name(struct rp_control *ctl)
{
	if (control_is_stopping(ctl))
		return "stopping";
	if (control_is_draining(ctl))
		return ctl->drain.state == CONTROL_DRAIN_DRAINED ? "drained" : "draining";
	return control_is_ready(ctl) ? control_health_state(ctl) : "not ready";
}

static struct rp_admin_node_state node_state(void *ctx)
{
	struct rp_control *ctl = ctx;

	return (struct rp_admin_node_state){
		.name = state_name(ctl),
		.draining = control_is_draining(ctl),
		.stopping = control_is_stopping(ctl),
		.started_ns = ctl->started_ns,
		.peer_url = control_own_peer_url(ctl),
		.raft = ctl->raft.status,
	};
}

static bool next_condition(void *ctx, uint32_t *cursor, struct rp_admin_condition *out)
{
	return control_health_next(ctx, cursor, out);
}

static bool raft_server(void *ctx, uint32_t i, struct rp_raft_server *out)
{
	return control_raft_server(ctx, i, out);
}

static uint32_t shared_racks(void *ctx, struct rp_span *example)
{
	return control_durable_shared_racks(ctx, example);
}

static void link_mismatch(void *ctx, uint64_t node, char *text, size_t text_size)
{
	control_link_mismatch(ctx, node, text, text_size);
}

static const struct rp_tls_config *tls_config(void *ctx, bool peers)
{
	struct rp_control *ctl = ctx;

	return peers ? ctl->tls.peer : ctl->tls.server;
}

static void collect_metrics(void *ctx, struct rp_metrics *m)
{
	control_metrics_collect(ctx, m);
}

static void reload(void *ctx, struct rp_admin_reload *result)
{
	control_reload(ctx, result);
}

static void drain_begin(void *ctx, unsigned flags, int exit_fd)
{
	control_drain_begin(ctx, flags, exit_fd);
}

static void drain_cancel(void *ctx)
{
	control_drain_cancel(ctx);
}

static struct rp_admin_drain_progress drain_report(void *ctx)
{
	return control_drain_report(ctx);
}

static const struct rp_admin_ops admin_ops = {
	.kick = kick,
	.now = now,
	.node_state = node_state,
	.next_condition = next_condition,
	.raft_server = raft_server,
	.shared_racks = shared_racks,
	.link_mismatch = link_mismatch,
	.peer_channel = control_peer_channel,
	.tls_config = tls_config,
	.collect_metrics = collect_metrics,
	.reload = reload,
	.drain_begin = drain_begin,
	.drain_cancel = drain_cancel,
	.drain_report = drain_report,
};

static void on_snapshot(void *ctx)
{
	rp_snapshots_shard_done(ctx);
}

static int request_snapshot(void *ctx, unsigned shard, struct rp_engine_snapshot *buffer)
{
	struct rp_control *ctl = ctx;

	control_kick(ctl);
	return rp_broker_snapshot(ctl->broker, shard, buffer, on_snapshot, &ctl->snapshots);
}

static int admin_init(struct rp_control *ctl, struct control_error *error)
{
	const struct rp_control_config *c = &ctl->config;
	const struct rp_admin_config config = {
		.register_more = control_durable_admin_register,
		.ops = &admin_ops,
		.ctx = ctl,
		.conf = ctl->conf,
		.loop = ctl->loop,
		.server = ctl->server,
		.api = ctl->api,
		.broker = ctl->broker,
		.snapshots = &ctl->snapshots,
		.catalog = &ctl->catalog.current,
		.keys = ctl->raft.kv,
		.keys_ready = &ctl->raft.serving,
		.cluster_uuid = c->has_cluster ? c->cluster_uuid : NULL,
		.self = c->self,
		.transport_tcp = c->transport_tcp,
		.placement = c->placement,
		.port_placement = c->port_placement,
		.ports = c->ports,
		.port_count = c->port_count,
		.port_shards = c->port_shards,
		.pool = c->pool,
		.tap_pool = c->tap_pool,
	};
	int rc = rp_snapshots_init(&ctl->snapshots, c->self.shards, request_snapshot, ctl);

	if (rc == 0)
		rc = rp_admin_create(&config, &ctl->admin);
	return rc == 0 ? control_safety_admin_register(ctl->admin) : rc;
}

static void admin_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	rp_admin_set_conf(ctl->admin, next);
}

static void admin_fini(struct rp_control *ctl)
{
	rp_admin_destroy(ctl->admin);
	ctl->admin = NULL;
	rp_snapshots_fini(&ctl->snapshots);
}

const struct control_component control_admin_backend_component = {
	.name = "admin backend",
	.init = admin_init,
	.reload = admin_reload,
	.fini = admin_fini,
};
