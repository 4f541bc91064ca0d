/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates the components, lists them in the order in which they start, and passes the callbacks of
 * lower components to higher ones.
 */

#include <string.h>

#include <base/util/node_name.h>
#include <node/control/control_priv.h>
#include <node/control/catalog/store_share.h>

/* The context of every callback is the struct rp_control. */
static struct control_env *env_of(void *ctx)
{
	return &((struct rp_control *)ctx)->env;
}

/* ---- The queue proxy's callbacks ---- */

static uint32_t on_tokens(void *ctx, unsigned shard, enum rp_ring_msg_type type)
{
	return control_queue_proxy_host_ring_space(env_of(ctx)->host, shard, type);
}

static int on_post(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	return control_queue_proxy_host_ring_post(env_of(ctx)->host, shard, m);
}

static int on_peer_call(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind,
	struct rp_span bytes, uint64_t token)
{
	return control_peer_call(env_of(ctx)->peers, peer, kind, bytes, token);
}

static uint64_t on_peer_progress_ns(void *ctx, rp_repl_peer_id peer)
{
	return control_peer_progress_ns(env_of(ctx)->peers, peer);
}

static void on_dial(void *ctx, rp_repl_peer_id peer, const char *address)
{
	control_peer_dial(env_of(ctx)->peers, peer, address);
}

static void on_hangup(void *ctx, rp_repl_peer_id peer)
{
	control_peer_hangup(env_of(ctx)->peers, peer);
}

static bool on_writable(void *ctx, struct rp_span key)
{
	return control_policy_writable(env_of(ctx)->policy, key);
}

static bool on_eligible(void *ctx, uint64_t node, struct rp_span key)
{
	return control_policy_may_replicate(env_of(ctx)->policy, node, key);
}

static bool on_same_zone(void *ctx, uint64_t node)
{
	return control_peers_same_zone(env_of(ctx)->peers, node);
}

static struct rp_span on_reply_to(void *ctx, struct rp_span queue)
{
	return control_catalog_own_reply_to(env_of(ctx)->catalog, queue);
}

static const struct rp_quota *on_quota(void *ctx, struct rp_span queue)
{
	return control_catalog_quota(env_of(ctx)->catalog, queue);
}

static int on_fallback_call(void *ctx, uint64_t node, struct rp_span frame, uint64_t token)
{
	return control_peer_fallback_call(env_of(ctx)->peers, node, frame, token);
}

static void on_fallback_respond(void *ctx, uint64_t token, bool failed)
{
	control_peer_service_respond(env_of(ctx)->peer_service, token, failed);
}

static void on_write_done(void *ctx, uint64_t token)
{
	control_stores_on_replicated(env_of(ctx)->stores, token);
}

static void on_stopped(void *ctx, unsigned shard, uint32_t phase)
{
	control_stop_on_shard_done(env_of(ctx)->stop, shard, phase);
}

static void on_tapped(void *ctx, unsigned shard, struct rte_mbuf *block)
{
	rp_admin_on_captured(control_admin(env_of(ctx)->admin_backend), block);
}

static void on_ready(void *ctx, bool alone)
{
	struct rp_control *ctl = ctx;

	ctl->alone = alone;
	control_writer_on_store_ready(ctl->env.writer);
}

static void on_node_state(void *ctx, uint64_t node, enum rp_node_state state)
{
	static const char *const names[] = {"gone", "down", "syncing", "online"};
	struct rp_control *ctl = ctx;

	/* The replication logs the other changes of a peer, together with the peer's address. */
	if (node == ctl->env.config.self.node || state == RP_NODE_GONE)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "node %s is %s", RP_NODE_TEXT(node), names[state]);
	if (ctl->env.config.events.node_state)
		ctl->env.config.events.node_state(ctl->env.config.events.ctx, node, state);
}

static const struct rp_queue_proxy_ops queue_proxy_ops = {
	.tokens = on_tokens,
	.post = on_post,
	.peer_call = on_peer_call,
	.peer_progress_ns = on_peer_progress_ns,
	.dial = on_dial,
	.hangup = on_hangup,
	.writable = on_writable,
	.eligible = on_eligible,
	.same_zone = on_same_zone,
	.reply_to = on_reply_to,
	.quota = on_quota,
	.fallback_call = on_fallback_call,
	.fallback_respond = on_fallback_respond,
	.write_done = on_write_done,
	.stopped = on_stopped,
	.tapped = on_tapped,
	.ready = on_ready,
	.node_state = on_node_state,
};

static uint64_t run_services(void *ctx)
{
	struct rp_control *ctl = ctx;

	rp_grpc_server_turn_away(
		control_server(ctl->env.services), control_turns_clients_away(ctl->env.phase));
	control_stores_complete_writes(ctl->env.stores);
	return rp_api_run(control_api(ctl->env.services), rp_loop_now_ns(ctl->env.loop));
}

/* ---- The notifications of the components ---- */

static void on_raft_term(void *ctx, uint64_t term)
{
	rp_api_set_term(control_api(env_of(ctx)->services), term);
}

static bool on_raft_has_auth(void *ctx)
{
	return rp_auth_is_enabled(rp_api_auth(control_api(env_of(ctx)->services)));
}

static void on_raft_progressed(void *ctx)
{
	struct rp_control *ctl = ctx;

	control_durable_update(ctl->env.durable);
	control_auth_review(ctl->env.auth);
	control_writer_on_store_ready(ctl->env.writer);
}

static void on_raft_caught_up(void *ctx)
{
	control_safety_update(env_of(ctx)->safety);
}

static void on_raft_version_changed(void *ctx)
{
	struct control_catalog *catalog = env_of(ctx)->catalog;

	control_catalog_follow_version(catalog);
	control_catalog_publish(catalog);
}

static void on_raft_behind_changed(void *ctx)
{
	struct rp_control *ctl = ctx;

	control_health_check(ctl->env.health);
	control_drain_follow_member(ctl->env.drain);
}

static void on_raft_clock_changed(void *ctx)
{
	struct rp_control *ctl = ctx;

	control_durable_update(ctl->env.durable);
	control_health_check(ctl->env.health);
}

static void on_raft_ended(void *ctx)
{
	struct rp_control *ctl = ctx;

	if (control_phase_stop(ctl->env.phase) == CONTROL_STOP_NONE)
		control_phase_request_stop(ctl->env.phase);
}

static bool on_raft_is_share_half_used(void *ctx)
{
	const struct control_env *env = env_of(ctx);

	return control_share_is_any_half_used(env->raft->kv, control_catalog_current(env->catalog));
}

static const struct control_raft_events raft_events = {
	.term = on_raft_term,
	.has_auth = on_raft_has_auth,
	.progressed = on_raft_progressed,
	.caught_up = on_raft_caught_up,
	.version_changed = on_raft_version_changed,
	.behind_changed = on_raft_behind_changed,
	.clock_changed = on_raft_clock_changed,
	.ended = on_raft_ended,
	.is_share_half_used = on_raft_is_share_half_used,
};

static void on_tls_change(void *ctx, const struct control_tls_set *set)
{
	struct rp_control *ctl = ctx;

	control_listeners_set_tls(ctl->env.listeners, set);
	control_peers_set_tls(ctl->env.peers, set->peer);
}

static void on_refill(void *ctx)
{
	control_health_publish(env_of(ctx)->health);
}

/* Reports that the node is ready, if it is. */
static void announce(void *ctx)
{
	struct rp_control *ctl = ctx;
	const struct control_raft_view *raft = ctl->env.raft;
	bool alone = ctl->alone && !raft->kv;

	if (!control_is_ready(ctl->env.phase))
		return;
	control_health_publish(ctl->env.health);
	control_broadcast_warn(ctl->env.members);
	control_modules_ready(ctl->env.modules);
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
		raft->ready ? "ready: caught up with the Raft log"
		: raft->kv  ? "ready: no Raft leader was reachable, serving memory queues"
		: alone	    ? "ready: no peer was reachable, serving alone"
			    : "ready: synced with the peers");
	if (ctl->env.config.events.ready)
		ctl->env.config.events.ready(ctl->env.config.events.ctx, alone);
}

/* ---- The components ---- */

/* A component uses only those that were created before it, so the dependencies have no cycle. */
static void create_components(struct rp_control *ctl, const struct rp_control_config *config)
{
	struct control_env *env = &ctl->env;

	env->host = control_queue_proxy_host_create(env, &queue_proxy_ops, run_services, ctl);
	env->snapshots = control_snapshots_create(env);
	env->secrets = control_secrets_create(env, config);
	env->member = control_raft_create(env, &raft_events, ctl);
	env->raft = control_raft_view(env->member);
	env->stores = control_stores_create(env);
	env->phase = control_phase_create(env);
	env->modules = control_modules_create(env);
	env->services = control_services_create(env);
	env->limits = control_limits_create(env);
	env->tls = control_tls_create(env, on_tls_change, ctl);
	env->auth = control_auth_create(env);
	env->proofs = control_proofs_create(env);
	env->members = control_members_create(env);
	env->peers = control_peers_create(env);
	env->policy = control_policy_create(env);
	env->raft_transport = control_raft_transport_create(env);
	env->durable = control_durable_create(env);
	env->raft_backend = control_raft_backend_create(env);
	env->catalog = control_catalog_create(env);
	env->safety = control_safety_create(env, on_refill, ctl);
	env->writer = control_writer_create(env, announce, ctl);
	env->peer_service = control_peer_service_create(env);
	env->listeners = control_listeners_create(env);
	env->client = control_local_client_create(env);
	env->logins = control_logins_create(env);
	env->health = control_health_create(env);
	env->etcd_backend = control_etcd_backend_create(env);
	env->metrics = control_metrics_create(env);
	env->drain = control_drain_create(env);
	env->stop = control_stop_create(env);
	env->reload = control_reload_create(env);
	env->housekeeping = control_housekeeping_create(env);
	env->admin_backend = control_admin_backend_create(env);
}

/*
 * The init, reload and drain hooks run from top to bottom, and the fini hooks from bottom to top.
 */
static void list_components(struct rp_control *ctl)
{
	static const struct control_component no_hooks = {.name = "passive"};
	const struct control_env *env = &ctl->env;
	const struct control_component_entry table[] = {
		/* Passive state, which the components below use until they have stopped. */
		{&no_hooks, env->phase},
		{&no_hooks, env->peer_service},
		{&no_hooks, env->metrics},
		{&control_stores_component, env->stores},
		{&control_secrets_component, env->secrets},
		{&control_reload_component, env->reload},
		{&control_drain_component, env->drain},
		{&control_stop_component, env->stop},
		{&control_tls_component, env->tls},
		{&control_proof_component, env->proofs},
		{&control_health_component, env->health},
		{&control_modules_state_component, env->modules},
		/* The queue proxy, and the services on top of the queue proxy. */
		{&control_queue_proxy_host_component, env->host},
		{&control_raft_component, env->member},
		{&control_etcd_backend_component, env->etcd_backend},
		{&control_services_component, env->services},
		{&control_stores_leases_component, env->stores},
		{&control_raft_backend_component, env->raft_backend},
		{&control_raft_transport_component, env->raft_transport},
		{&control_members_component, env->members},
		{&control_policy_component, env->policy},
		{&control_catalog_component, env->catalog},
		{&control_writer_component, env->writer},
		{&control_limits_component, env->limits},
		{&control_auth_component, env->auth},
		{&control_snapshots_component, env->snapshots},
		{&control_admin_backend_component, env->admin_backend},
		{&control_durable_component, env->durable},
		{&control_safety_component, env->safety},
		/*
		 * After the services, so that open calls are cancelled before a service is freed.
		 */
		{&control_listeners_component, env->listeners},
		/* Users of the queue proxy and the services. */
		{&control_logins_component, env->logins},
		{&control_peers_component, env->peers},
		{&control_local_client_component, env->client},
		{&control_modules_component, env->modules},
		{&control_housekeeping_component, env->housekeeping},
	};

	ctl->components = (struct control_components){
		memcpy(rp_zalloc(sizeof(table)), table, sizeof(table)), RP_ARRAY_SIZE(table)};
	ctl->env.components = &ctl->components;
}

void control_assemble(struct rp_control *ctl, const struct rp_control_config *config)
{
	create_components(ctl, config);
	list_components(ctl);
}
