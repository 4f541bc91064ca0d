/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the broker to the rings, the event loop and the other components; see broker_host.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/revision.h>
#include <node/control/control_priv.h>
#include <node/control/monitor/health.h>
#include <node/control/clients/peer_service.h>
#include <node/control/cluster/policy.h>
#include <node/control/clients/sinks.h>
#include <service/channel.h>

#define RING_BUDGET 256

/* Makes the broker and the etcd services run no later than `at_ns`. */
static void run_by(struct rp_control *ctl, uint64_t at_ns)
{
	if (at_ns >= ctl->broker_host.timer_ns)
		return;
	ctl->broker_host.timer_ns = at_ns;
	rp_loop_timer_at(ctl->loop, &ctl->broker_host.timer, at_ns);
}

/* ---- the broker's callbacks ---- */

static uint32_t ring_space(void *ctx, unsigned shard, enum rp_ring_msg_type type)
{
	struct rp_control *ctl = ctx;

	return rp_ring_space(ctl->end, shard, rp_ring_msg_send_flags(type));
}

static int ring_post(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	struct rp_control *ctl = ctx;
	int rc = rp_ring_post(ctl->end, shard, m);

	/* The service's callers do not run the broker, whose backlog now needs a retry. */
	if (rc != 0)
		run_by(ctl, rp_loop_now_ns(ctl->loop) + RP_NS_PER_MS);
	return rc;
}

void control_broker_host_announce(struct rp_control *ctl)
{
	bool alone = ctl->broker_host.alone && !ctl->raft.kv;

	if (!control_is_ready(ctl))
		return;
	control_health_publish(ctl);
	control_broadcast_warn(ctl);
	control_sinks_ready(ctl);
	control_rmb_ready(ctl);
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
		ctl->raft.ready ? "ready: caught up with the Raft log"
		: ctl->raft.kv	? "ready: no Raft leader was reachable, serving memory queues"
		: alone		? "ready: no peer was reachable, serving alone"
				: "ready: synced with the peers");
	if (ctl->config.events.ready)
		ctl->config.events.ready(ctl->config.events.ctx, alone);
}

static void on_ready(void *ctx, bool alone)
{
	struct rp_control *ctl = ctx;

	ctl->broker_host.alone = alone;
	control_on_store_ready(ctl);
}

static void on_node_state(void *ctx, uint64_t node, enum rp_node_state state)
{
	static const char *const names[] = {"gone", "down", "syncing", "online"};
	struct rp_control *ctl = ctx;

	/* The replication logs the other changes of a peer, together with the peer's address. */
	if (node == ctl->config.self.node || state == RP_NODE_GONE)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "node %s is %s", RP_NODE_TEXT(node), names[state]);
	if (ctl->config.events.node_state)
		ctl->config.events.node_state(ctl->config.events.ctx, node, state);
}

static void on_captured(void *ctx, unsigned shard, struct rte_mbuf *block)
{
	struct rp_control *ctl = ctx;

	rp_admin_on_captured(ctl->admin, block);
}

static const struct rp_broker_ops broker_ops = {
	.tokens = ring_space,
	.post = ring_post,
	.peer_call = control_peer_call,
	.peer_progress_ns = control_peer_progress_ns,
	.dial = control_peer_dial,
	.hangup = control_peer_hangup,
	.writable = control_policy_writable,
	.eligible = control_policy_may_replicate,
	.same_zone = control_policy_same_zone,
	.reply_to = control_catalog_own_reply_to,
	.quota = control_catalog_quota,
	.fallback_call = control_peer_fallback_call,
	.fallback_respond = control_peer_service_respond,
	.write_done = control_write_done,
	.ready = on_ready,
	.node_state = on_node_state,
	.stopped = control_stop_on_shard_done,
	.tapped = on_captured,
};

/* ---- running the broker ---- */

/*
 * Runs the broker and the etcd services, and sets the timer for the earlier of their next
 * deadlines.
 */
static void on_run(void *ctx)
{
	struct rp_control *ctl = ctx;

	ctl->broker_host.timer_ns = rp_broker_run(ctl->broker, control_now(ctl));
	rp_loop_timer_at(ctl->loop, &ctl->broker_host.timer, ctl->broker_host.timer_ns);
	run_by(ctl, rp_api_run(ctl->api, rp_loop_now_ns(ctl->loop)));
}

void control_broker_host_after_events(struct rp_control *ctl)
{
	uint64_t etcd_ns = rp_api_run(ctl->api, rp_loop_now_ns(ctl->loop));

	if (rp_kv_step_wanted(rp_broker_kv(ctl->broker)))
		control_kick(ctl);
	if (ctl->raft.kv && rp_kv_step_wanted(ctl->raft.kv))
		rp_loop_task_post(ctl->loop, &ctl->raft.task);
	run_by(ctl, etcd_ns);
}

bool control_broker_host_receive(struct rp_control *ctl)
{
	struct rp_ring_msg m[RING_BUDGET];
	uint8_t from[RING_BUDGET];
	unsigned n = rp_ring_recv_any(ctl->end, m, from, RING_BUDGET);
	struct rp_repl_now now = n > 0 ? control_now(ctl) : (struct rp_repl_now){0};

	for (unsigned i = 0; i < n; i++)
		rp_broker_on_message(ctl->broker, from[i], &m[i], now);
	if (!rp_service_flush(rp_broker_service(ctl->broker)) && n == 0)
		return false;
	control_kick(ctl);
	return true;
}

/* ---- the component ---- */

static int broker_init(struct rp_control *ctl, struct control_error *error)
{
	const struct rp_conf *c = ctl->conf;
	struct rp_broker_config config = {
		.self = ctl->config.self,
		.transport_tcp = ctl->config.transport_tcp,
		.transport_ktcp = ctl->config.transport_ktcp,
		.shards = ctl->config.self.shards,
		.pool = ctl->config.pool,
		.message_bytes = rp_conf_message_bytes(c),
		.kv = {.initial_revision = (int64_t)c->kv.initial_revision,
			.quota_bytes = c->quota_backend_bytes,
			.txn_ops_max = c->max_txn_ops},
		.repl = {.ack_ms = c->repl.ack_ms,
			.sync_s = c->repl.sync_s,
			.tombstone_s = c->repl.tombstone_s,
			.tombstone_max_s = c->repl.tombstone_max_s,
			.max_skew_s = c->repl.max_skew_s,
			.timeout_ms = c->links.dead_after_ms,
			.hello_ms = c->links.heartbeat_ms,
			.seed = ctl->config.self.boot},
		.auto_compaction_ns = c->kv.auto_compaction_s * RP_NS_PER_S,
		.now_ns = rp_loop_now_address(ctl->loop),
		.hash_key = rp_hash_key_random(),
	};

	ctl->etcd_backend.writes = control_map_new();
	rp_loop_task_setup(&ctl->broker_host.task, on_run, ctl);
	rp_loop_timer_setup(&ctl->broker_host.timer, on_run, ctl);
	memcpy(config.cluster_uuid, ctl->config.cluster_uuid, sizeof(config.cluster_uuid));
	if (c->kv.initial_revision == RP_CONF_AUTO_U64)
		config.kv.initial_revision = rp_revision_at(control_now(ctl).wall_us);
	ctl->broker = rp_broker_create(&config, &broker_ops, ctl);
	return ctl->broker ? 0 : -errno;
}

/* Publishes a changed name or zone in this node's record. */
static void broker_reload(struct rp_control *ctl, const struct rp_conf *c)
{
	struct rp_node_record *own = &ctl->config.self;

	if (strncmp(own->name, c->name, sizeof(own->name) - 1) == 0 &&
		strncmp(own->zone, c->zone, sizeof(own->zone) - 1) == 0)
		return;
	snprintf(own->name, sizeof(own->name), "%s", c->name);
	snprintf(own->zone, sizeof(own->zone), "%s", c->zone);
	rp_broker_set_names(ctl->broker, own->name, own->zone, control_now(ctl));
}

static void broker_drain(struct rp_control *ctl, bool on)
{
	rp_broker_set_draining(ctl->broker, on, control_now(ctl));
}

static void broker_fini(struct rp_control *ctl)
{
	struct rp_ring_msg m;

	/* Messages that remain in the rings still own buffers. */
	while (rp_ring_recv_any(ctl->end, &m, NULL, 1) == 1)
		rp_ring_msg_free(&m);
	rp_broker_destroy(ctl->broker);
	control_writes_free(ctl);
	free(ctl->etcd_backend.writes.chains);
	rp_loop_task_cancel(&ctl->broker_host.task);
	rp_loop_timer_cancel(&ctl->broker_host.timer);
}

const struct control_component control_broker_host_component = {
	.name = "broker host",
	.init = broker_init,
	.reload = broker_reload,
	.drain = broker_drain,
	.fini = broker_fini,
};
