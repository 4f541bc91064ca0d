/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates the components, lists them in the order in which they start, and passes the callbacks of
 * lower components to higher ones.
 */

#include <string.h>

#include <base/util/node_name.h>
#include <node/control/control_priv.h>

static struct rp_control *control_of(void *ctx)
{
	return ctx;
}

/* ---- The queue proxy's callbacks ---- */

static uint32_t on_tokens(void *ctx, unsigned shard, enum rp_ring_msg_type type)
{
	return control_queue_proxy_host_ring_space(control_of(ctx)->host, shard, type);
}

static int on_post(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	return control_queue_proxy_host_ring_post(control_of(ctx)->host, shard, m);
}

static int on_peer_call(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind,
	struct rp_span bytes, uint64_t token)
{
	return control_peer_call(control_of(ctx)->peers, peer, kind, bytes, token);
}

static uint64_t on_peer_progress_ns(void *ctx, rp_repl_peer_id peer)
{
	return control_peer_progress_ns(control_of(ctx)->peers, peer);
}

static void on_dial(void *ctx, rp_repl_peer_id peer, const char *address)
{
	control_peer_dial(control_of(ctx)->peers, peer, address);
}

static void on_hangup(void *ctx, rp_repl_peer_id peer)
{
	control_peer_hangup(control_of(ctx)->peers, peer);
}

static bool on_writable(void *ctx, struct rp_span key)
{
	return control_policy_writable(control_of(ctx)->policy, key);
}

static bool on_eligible(void *ctx, uint64_t node, struct rp_span key)
{
	return control_policy_may_replicate(control_of(ctx)->policy, node, key);
}

static bool on_same_zone(void *ctx, uint64_t node)
{
	return control_peers_same_zone(control_of(ctx)->peers, node);
}

static struct rp_span on_reply_to(void *ctx, struct rp_span queue)
{
	return control_catalog_own_reply_to(control_of(ctx)->catalog, queue);
}

static const struct rp_quota *on_quota(void *ctx, struct rp_span queue)
{
	return control_catalog_quota(control_of(ctx)->catalog, queue);
}

static int on_fallback_call(void *ctx, uint64_t node, struct rp_span frame, uint64_t token)
{
	return control_peer_fallback_call(control_of(ctx)->peers, node, frame, token);
}

static void on_fallback_respond(void *ctx, uint64_t token, bool failed)
{
	control_peer_service_respond(control_of(ctx)->peer_service, token, failed);
}

static void on_write_done(void *ctx, uint64_t token, const struct rp_kv_result *result)
{
	control_write_done(control_of(ctx)->writes, token, result);
}

static void on_stopped(void *ctx, unsigned shard, uint32_t phase)
{
	control_stop_on_shard_done(control_of(ctx)->stop, shard, phase);
}

static void on_tapped(void *ctx, unsigned shard, struct rte_mbuf *block)
{
	rp_admin_on_captured(control_admin(control_of(ctx)->admin_backend), block);
}

static void on_ready(void *ctx, bool alone)
{
	struct rp_control *ctl = ctx;

	ctl->alone = alone;
	control_writer_on_store_ready(ctl->writer);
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

	return rp_api_run(control_api(ctl->services), rp_loop_now_ns(ctl->env.loop));
}

/* ---- The notifications of the components ---- */

static void on_raft_term(void *ctx, uint64_t term)
{
	rp_api_set_term(control_api(control_of(ctx)->services), term);
}

static void on_raft_progressed(void *ctx)
{
	struct rp_control *ctl = ctx;

	control_durable_update(ctl->durable);
	control_auth_review(ctl->auth);
	control_writer_on_store_ready(ctl->writer);
}

static void on_raft_caught_up(void *ctx)
{
	control_safety_update(control_of(ctx)->safety);
}

static void on_raft_behind_changed(void *ctx)
{
	struct rp_control *ctl = ctx;

	control_health_check(ctl->health);
	control_drain_follow_member(ctl->drain);
}

static void on_raft_ended(void *ctx)
{
	struct rp_control *ctl = ctx;

	if (control_phase_stop(ctl->phase) == CONTROL_STOP_NONE)
		control_phase_request_stop(ctl->phase);
}

static const struct control_raft_events raft_events = {
	.term = on_raft_term,
	.progressed = on_raft_progressed,
	.caught_up = on_raft_caught_up,
	.behind_changed = on_raft_behind_changed,
	.ended = on_raft_ended,
};

static void on_tls_change(void *ctx, const struct control_tls_set *set)
{
	struct rp_control *ctl = ctx;

	control_listeners_set_tls(ctl->listeners, set);
	control_peers_set_tls(ctl->peers, set->peer);
}

static void on_refill(void *ctx)
{
	control_health_publish(control_of(ctx)->health);
}

/* Reports that the node is ready, if it is. */
static void announce(void *ctx)
{
	struct rp_control *ctl = ctx;
	const struct control_raft_view *raft = control_raft_view(ctl->member);
	bool alone = ctl->alone && !raft->kv;

	if (!control_is_ready(ctl->phase))
		return;
	control_health_publish(ctl->health);
	control_broadcast_warn(ctl->members);
	control_sinks_ready(ctl->sinks);
	control_rmb_ready(ctl->rmb);
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
		raft->ready ? "ready: caught up with the Raft log"
		: raft->kv  ? "ready: no Raft leader was reachable, serving memory queues"
		: alone	    ? "ready: no peer was reachable, serving alone"
			    : "ready: synced with the peers");
	if (ctl->env.config.events.ready)
		ctl->env.config.events.ready(ctl->env.config.events.ctx, alone);
}

/* ---- The components ---- */

/* A component can use only those that were created before it, so the dependencies have no cycle. */
static void create_components(struct rp_control *ctl, const struct rp_control_config *config)
{
	struct control_env *env = &ctl->env;
	const struct rp_api_backend *second, *raft_ops;
	const struct control_raft_view *raft;
	struct rp_snapshots *snapshots;

	ctl->host = control_queue_proxy_host_create(env, &queue_proxy_ops, run_services, ctl);
	ctl->writes = control_queue_proxy_writes_create(env, ctl->host);
	second = control_queue_proxy_writes_ops(ctl->writes);
	ctl->snapshots = control_snapshots_create(env, ctl->host);
	snapshots = control_snapshots_get(ctl->snapshots);
	ctl->secrets = control_secrets_create(env, ctl->host, config);
	ctl->member = control_raft_create(env, ctl->host, ctl->secrets, &raft_events, ctl);
	raft = control_raft_view(ctl->member);
	ctl->stores = control_stores_create(ctl->host, raft);
	ctl->phase = control_phase_create(env, ctl->host, raft);
	ctl->services = control_services_create(env, raft, ctl->stores);
	ctl->limits = control_limits_create(env, ctl->host, ctl->phase, ctl->services);
	ctl->tls = control_tls_create(env, ctl->host, on_tls_change, ctl);
	ctl->auth = control_auth_create(env, raft, ctl->services, ctl->secrets);
	ctl->proofs =
		control_proofs_create(env, ctl->host, raft, ctl->services, ctl->secrets, ctl->auth);
	ctl->members = control_members_create(env, ctl->host, raft, ctl->auth);
	ctl->peers = control_peers_create(env, ctl->host, raft, ctl->secrets, ctl->tls, ctl->auth,
		ctl->proofs, ctl->members, control_raft_server, ctl->member);
	ctl->policy =
		control_policy_create(env, ctl->host, raft, ctl->stores, ctl->services, ctl->peers);
	ctl->raft_transport = control_raft_transport_create(env, ctl->host, raft, ctl->member,
		ctl->services, ctl->peers, ctl->secrets, ctl->auth);
	ctl->durable =
		control_durable_create(env, ctl->host, raft, ctl->member, ctl->stores, ctl->peers);
	ctl->raft_backend = control_raft_backend_create(env, ctl->host, raft, ctl->member,
		ctl->stores, ctl->secrets, ctl->auth, ctl->peers, ctl->durable, second);
	raft_ops = control_raft_backend_ops(ctl->raft_backend);
	ctl->catalog = control_catalog_create(
		env, ctl->host, raft, ctl->stores, ctl->services, ctl->peers);
	ctl->safety = control_safety_create(env, ctl->host, ctl->phase, ctl->peers, ctl->catalog,
		ctl->durable, snapshots, on_refill, ctl);
	ctl->writer = control_writer_create(env, ctl->host, raft, ctl->stores, ctl->phase,
		ctl->catalog, ctl->services, raft_ops ?: second, announce, ctl);
	ctl->peer_service = control_peer_service_create(
		env, ctl->host, ctl->services, ctl->proofs, ctl->catalog);
	ctl->listeners = control_listeners_create(env, ctl->services, ctl->tls);
	ctl->client = control_local_client_create(
		env, ctl->host, raft, ctl->stores, ctl->phase, ctl->catalog, ctl->writer);
	ctl->logins = control_logins_create(env, ctl->host);
	ctl->nats = control_nats_create(env, ctl->host, raft, ctl->phase, ctl->services, ctl->tls,
		ctl->members, ctl->catalog, ctl->writer, ctl->durable, ctl->logins);
	ctl->rmb = control_rmb_create(env, ctl->host, ctl->phase, ctl->client);
	ctl->shm = control_shm_create(env, ctl->host, ctl->phase, ctl->services, ctl->logins);
	ctl->sinks =
		control_sinks_create(env, ctl->host, raft, ctl->stores, ctl->writer, ctl->client);
	ctl->health = control_health_create(env, ctl->host, raft, ctl->phase, ctl->services,
		ctl->peers, ctl->durable, ctl->safety);
	ctl->etcd_backend = control_etcd_backend_create(env, ctl->host, raft, ctl->stores,
		ctl->phase, ctl->services, ctl->proofs, ctl->members, ctl->peers, ctl->safety,
		ctl->catalog, ctl->writer, raft_ops,
		control_peer_service_backend(ctl->peer_service), control_health_status,
		ctl->health);
	ctl->metrics = control_metrics_create(env, ctl->host, raft, ctl->stores, ctl->services,
		ctl->writes, snapshots, ctl->member, ctl->durable, ctl->catalog, ctl->nats,
		ctl->rmb, ctl->shm, ctl->sinks, ctl->health, ctl->tls);
	ctl->prometheus = control_prometheus_create(env, ctl->services, snapshots, ctl->metrics);
	ctl->telemetry = control_telemetry_create(env, snapshots, ctl->metrics);
	ctl->drain = control_drain_create(env, ctl->host, ctl->phase, ctl->services, ctl->limits,
		snapshots, &ctl->components, ctl->safety, ctl->client, ctl->nats, ctl->rmb,
		ctl->sinks);
	ctl->stop = control_stop_create(env, ctl->host, raft, ctl->phase, ctl->services,
		ctl->member, ctl->safety, ctl->nats, ctl->shm, ctl->sinks, ctl->health, ctl->drain);
	ctl->reload = control_reload_create(
		env, ctl->host, &ctl->components, ctl->secrets, ctl->tls, ctl->auth, ctl->sinks);
	ctl->housekeeping =
		control_housekeeping_create(env, ctl->tls, ctl->members, ctl->policy, ctl->health);
	ctl->admin_backend = control_admin_backend_create(env, ctl->host, raft, ctl->phase,
		ctl->services, snapshots, ctl->tls, ctl->members, ctl->peers, ctl->member,
		ctl->durable, ctl->safety, ctl->catalog, ctl->rmb, ctl->shm, ctl->health,
		ctl->metrics, ctl->drain, ctl->reload, ctl->secrets);
}

/*
 * The init, reload and drain hooks run from top to bottom, and the fini hooks from bottom to top.
 */
static void list_components(struct rp_control *ctl)
{
	const struct control_component_entry table[] = {
		/* Passive state, which the components below use until they have stopped. */
		{&control_stores_component, ctl->stores},
		{&control_secrets_component, ctl->secrets},
		{&control_reload_component, ctl->reload},
		{&control_drain_component, ctl->drain},
		{&control_stop_component, ctl->stop},
		{&control_tls_component, ctl->tls},
		{&control_proof_component, ctl->proofs},
		{&control_health_component, ctl->health},
		{&control_nats_default_component, ctl->nats},
		{&control_queue_proxy_writes_component, ctl->writes},
		/* The queue proxy, and the services on top of the queue proxy. */
		{&control_queue_proxy_host_component, ctl->host},
		{&control_raft_component, ctl->member},
		{&control_etcd_backend_component, ctl->etcd_backend},
		{&control_services_component, ctl->services},
		{&control_raft_backend_component, ctl->raft_backend},
		{&control_raft_transport_component, ctl->raft_transport},
		{&control_members_component, ctl->members},
		{&control_policy_component, ctl->policy},
		{&control_catalog_component, ctl->catalog},
		{&control_writer_component, ctl->writer},
		{&control_limits_component, ctl->limits},
		{&control_auth_component, ctl->auth},
		{&control_snapshots_component, ctl->snapshots},
		{&control_admin_backend_component, ctl->admin_backend},
		{&control_durable_component, ctl->durable},
		{&control_safety_component, ctl->safety},
		{&control_prometheus_component, ctl->prometheus},
		{&control_telemetry_component, ctl->telemetry},
		/*
		 * After the services, so that open calls are cancelled before a service is freed.
		 */
		{&control_listeners_component, ctl->listeners},
		/* Users of the queue proxy and the services. */
		{&control_logins_component, ctl->logins},
		{&control_shm_component, ctl->shm},
		{&control_peers_component, ctl->peers},
		{&control_local_client_component, ctl->client},
		{&control_rmb_component, ctl->rmb},
		{&control_sinks_component, ctl->sinks},
		{&control_nats_component, ctl->nats},
		{&control_housekeeping_component, ctl->housekeeping},
	};

	ctl->components = (struct control_components){
		memcpy(rp_zalloc(sizeof(table)), table, sizeof(table)), RP_ARRAY_SIZE(table)};
}

void control_assemble(struct rp_control *ctl, const struct rp_control_config *config)
{
	create_components(ctl, config);
	list_components(ctl);
}

void control_disassemble(struct rp_control *ctl)
{
	void *all[] = {ctl->host, ctl->writes, ctl->snapshots, ctl->secrets, ctl->member,
		ctl->stores, ctl->phase, ctl->services, ctl->limits, ctl->tls, ctl->auth,
		ctl->proofs, ctl->members, ctl->peers, ctl->policy, ctl->raft_transport,
		ctl->raft_backend, ctl->catalog, ctl->durable, ctl->safety, ctl->writer,
		ctl->peer_service, ctl->listeners, ctl->client, ctl->nats, ctl->rmb, ctl->shm,
		ctl->sinks, ctl->health, ctl->etcd_backend, ctl->metrics, ctl->prometheus,
		ctl->telemetry, ctl->drain, ctl->stop, ctl->reload, ctl->housekeeping,
		ctl->admin_backend, ctl->logins};

	for (size_t i = 0; i < RP_ARRAY_SIZE(all); i++)
		free(all[i]);
	free((void *)ctl->components.at);
}
