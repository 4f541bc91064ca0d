/* SPDX-License-Identifier: Apache-2.0 */

/* Implements struct rp_admin_ops by calling the components. */

#include <node/conf/plan.h>
#include <node/control/clients/etcd_backend.h>
#include <node/control/durable/omissions.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/control/cluster/force_admin.h>
#include <node/control/cluster/upgrade_admin.h>
#include <node/control/cluster/link_mismatch.h>
#include <node/control/cluster/link_reason.h>
#include <node/control/monitor/affinity.h>
#include <node/control/lifecycle/restart_check.h>
#include <node/control/server/auth.h>

struct control_admin_backend {
	struct control_env *env;

	struct rp_admin *admin;
	struct control_restart_check *restart_check;
};

static void kick(void *ctx)
{
	struct control_admin_backend *b = ctx;

	control_kick(b->env->host);
}

static struct rp_repl_now now(void *ctx)
{
	struct control_admin_backend *b = ctx;

	return control_now(b->env);
}

static const char *state_name(struct control_admin_backend *b)
{
	if (control_is_stopping(b->env->phase))
		return "stopping";
	if (control_is_draining(b->env->phase))
		return control_phase_drain(b->env->phase) == CONTROL_DRAIN_DRAINED ? "drained"
										   : "draining";
	return control_is_ready(b->env->phase) ? control_health_state(b->env->health) : "not ready";
}

static struct rp_admin_node_state node_state(void *ctx)
{
	struct control_admin_backend *b = ctx;

	return (struct rp_admin_node_state){
		.name = state_name(b),
		.draining = control_is_draining(b->env->phase),
		.stopping = control_is_stopping(b->env->phase),
		.started_ns = b->env->started_ns,
		.peer_url = control_own_peer_url(b->env->members),
		.raft = b->env->raft->status,
		.cluster_version = control_cluster_version(b->env),
	};
}

static bool next_condition(void *ctx, uint32_t *cursor, struct rp_admin_condition *out)
{
	struct control_admin_backend *b = ctx;

	return control_health_next(b->env->health, cursor, out);
}

static void list_data_warnings(void *ctx, rp_admin_warning_fn fn, void *arg)
{
	const struct control_admin_backend *b = ctx;
	const char *directory_warning = control_raft_directory_warning(b->env->member);
	char text[OMISSIONS_WARNING_BYTES];

	if (directory_warning[0] != '\0')
		fn(arg, "volatile_data_dir", directory_warning);
	if (b->env->config.lacks_disk_cpu)
		fn(arg, "no_cpu_for_disk", RP_CONF_TEXT_DISK_CPU);
	if (b->env->raft->kv && omissions_warning(b->env, text))
		fn(arg, "snapshots_only", text);
	control_affinity_check(b->env, fn, arg);
}

static void list_notes(void *ctx, rp_admin_warning_fn fn, void *arg)
{
	const struct control_admin_backend *b = ctx;

	/* A member that does not serve yet may not know that authentication is on. */
	if (!b->env->raft->kv || b->env->raft->serving)
		control_auth_list_openings(b->env->auth, fn, arg);
}

static bool raft_server(void *ctx, uint32_t i, struct rp_raft_server *out)
{
	struct control_admin_backend *b = ctx;

	return control_raft_server(b->env->member, i, out);
}

static uint32_t shared_racks(void *ctx, struct rp_span *example)
{
	struct control_admin_backend *b = ctx;

	return control_durable_shared_racks(b->env->durable, example);
}

static bool crowding(void *ctx, struct rp_admin_crowding *out)
{
	struct control_admin_backend *b = ctx;

	return control_durable_crowding(b->env->durable, out);
}

static void link_mismatch(void *ctx, uint64_t node, char *text, size_t text_size)
{
	struct control_admin_backend *b = ctx;

	control_link_mismatch(b->env, node, text, text_size);
}

static void link_reason(void *ctx, const struct rp_link_info *bundle, char *text, size_t text_size)
{
	struct control_admin_backend *b = ctx;

	control_link_reason(b->env, bundle, text, text_size);
}

static struct rp_grpc_channel *peer_channel(void *ctx, uint64_t node)
{
	struct control_admin_backend *b = ctx;

	return control_peer_channel(b->env->peers, node);
}

static const struct rp_tls_config *tls_config(void *ctx, bool peers)
{
	struct control_admin_backend *b = ctx;

	return peers ? control_tls_current(b->env->tls)->peer
		     : control_tls_current(b->env->tls)->server;
}

static void collect_metrics(void *ctx, struct rp_metrics *m)
{
	struct control_admin_backend *b = ctx;

	control_metrics_collect(b->env->metrics, m);
}

static void reload_now(void *ctx, struct rp_admin_reload *result)
{
	struct control_admin_backend *b = ctx;

	control_reload(b->env->reload, result);
}

static void drain_begin(void *ctx, unsigned flags, int exit_fd)
{
	struct control_admin_backend *b = ctx;

	control_drain_begin(b->env->drain, flags, exit_fd);
}

static void drain_cancel(void *ctx)
{
	struct control_admin_backend *b = ctx;

	control_drain_cancel(b->env->drain);
}

static struct rp_admin_drain_progress drain_report(void *ctx)
{
	struct control_admin_backend *b = ctx;

	return control_drain_report(b->env->drain);
}

static void check_restart(void *ctx)
{
	struct control_admin_backend *b = ctx;

	control_restart_check_start(b->restart_check);
}

static void on_restart_checked(void *ctx, const struct rp_restart_report *report)
{
	struct control_admin_backend *b = ctx;

	rp_admin_on_restart_checked(b->admin, report);
}

static const struct rp_admin_ops admin_ops = {
	.kick = kick,
	.now = now,
	.node_state = node_state,
	.next_condition = next_condition,
	.list_data_warnings = list_data_warnings,
	.list_notes = list_notes,
	.raft_server = raft_server,
	.shared_racks = shared_racks,
	.crowding = crowding,
	.link_mismatch = link_mismatch,
	.link_reason = link_reason,
	.peer_channel = peer_channel,
	.tls_config = tls_config,
	.collect_metrics = collect_metrics,
	.reload = reload_now,
	.check_restart = check_restart,
	.drain_begin = drain_begin,
	.drain_cancel = drain_cancel,
	.drain_report = drain_report,
};

struct rp_admin *control_admin(const struct control_admin_backend *b)
{
	return b->admin;
}

static int register_more(void *ctx, struct rp_admin *admin)
{
	struct control_admin_backend *b = ctx;
	int rc = control_durable_admin_register(b->env->durable, admin);

	if (rc != 0)
		return rc;
	rc = control_upgrade_admin_register(b->env, admin);
	if (rc != 0)
		return rc;
	return control_force_admin_register(b->env, admin);
}

static int admin_init(void *ctx, struct control_error *error)
{
	struct control_admin_backend *b = ctx;
	const struct rp_control_config *c = &b->env->config;
	const struct rp_admin_config config = {
		.register_more = register_more,
		.ops = &admin_ops,
		.ctx = b,
		.conf = b->env->conf,
		.loop = b->env->loop,
		.server = control_server(b->env->services),
		.api = control_api(b->env->services),
		.queue_proxy = control_queue_proxy(b->env->host),
		.snapshots = b->env->snapshots,
		.catalog = control_catalog_current(b->env->catalog),
		.keys = b->env->raft->kv,
		.keys_ready = &b->env->raft->serving,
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
	int rc;

	b->restart_check = control_restart_check_new(b->env, on_restart_checked, b);
	rc = rp_admin_create(&config, &b->admin);
	if (rc != 0)
		return rc;
	control_etcd_backend_set_admin(b->env->etcd_backend, b->admin);
	return control_safety_admin_register(b->env->safety, b->admin);
}

static void admin_reload(void *ctx, const struct rp_conf *next)
{
	struct control_admin_backend *b = ctx;

	rp_admin_set_conf(b->admin, next);
}

static void admin_fini(void *ctx)
{
	struct control_admin_backend *b = ctx;

	control_restart_check_destroy(b->restart_check);
	rp_admin_destroy(b->admin);
	b->admin = NULL;
}

struct control_admin_backend *control_admin_backend_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_admin_backend, env);
}

const struct control_component control_admin_backend_component = {
	.name = "admin backend",
	.init = admin_init,
	.reload = admin_reload,
	.fini = admin_fini,
};
