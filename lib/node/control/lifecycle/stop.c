/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The state machine of a graceful stop; see stop.h.
 */

#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/clients/nats.h>
#include <node/control/monitor/health.h>
#include <node/control/clients/shared_memory.h>
#include <node/control/clients/sinks.h>

/* The longest wait for the links to close. */
#define LINK_CLOSE_NS (500 * RP_NS_PER_MS)
#define WAIT_POLL_NS (5 * RP_NS_PER_MS)

/* The phase numbers that rp_broker_stop() sends to the shards, and that the shards return. */
#define SHARD_PHASE_TRANSFER 1
#define SHARD_PHASE_CLOSE 2

static void next_phase(struct rp_control *ctl)
{
	struct control_stop *stop = &ctl->stop;

	stop->shards_done = 0;
	if (stop->state == CONTROL_STOP_WAITING) {
		stop->state = CONTROL_STOP_TRANSFERRING;
		if (ctl->safety.verdict == CONTROL_VERDICT_UNSAFE)
			RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "stopping although %s",
				ctl->safety.reasons.obstacle);
		else
			RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "stopping");
		if (ctl->config.events.stopping)
			ctl->config.events.stopping(ctl->config.events.ctx);
		rp_grpc_server_close_listeners(ctl->server);
		control_shm_stop(ctl);
		rp_api_stop(ctl->api);
		rp_broker_stop(ctl->broker, SHARD_PHASE_TRANSFER);
		rp_loop_timer_in(ctl->loop, &stop->timer, ctl->conf->stop.grace_ms * RP_NS_PER_MS);
	} else if (stop->state == CONTROL_STOP_TRANSFERRING) {
		stop->state = CONTROL_STOP_CLOSING;
		rp_grpc_server_drain(ctl->server, 0, "etcdserver: server stopped", NULL, NULL);
		rp_broker_stop(ctl->broker, SHARD_PHASE_CLOSE);
		rp_loop_timer_in(ctl->loop, &stop->timer, LINK_CLOSE_NS);
	} else {
		stop->state = CONTROL_STOP_DONE;
	}
	control_kick(ctl);
}

/* Without a majority, the node can neither record its intent nor see a copy set change. */
static bool awaits_safety(struct rp_control *ctl)
{
	if (ctl->safety.verdict == CONTROL_VERDICT_SAFE || !ctl->safety.has_majority ||
		(control_is_draining(ctl) && (ctl->drain.flags & RP_DRAIN_FORCE)))
		return false;
	if (ctl->safety.verdict == CONTROL_VERDICT_UNSAFE && !ctl->stop.has_logged_wait) {
		ctl->stop.has_logged_wait = true;
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"waiting for a safe stop, until stop.grace_ms has passed or a second signal arrives: %s",
			ctl->safety.reasons.obstacle);
	}
	return true;
}

/*
 * Ends a phase that has timed out. Waits for a safe stop, for busy sinks and for NATS clients,
 * whose messages would otherwise be processed twice.
 */
static void on_timer(void *ctx)
{
	struct rp_control *ctl = ctx;
	bool is_waiting = ctl->stop.state == CONTROL_STOP_WAITING;
	bool has_clients = is_waiting && control_nats_busy(ctl);

	if (is_waiting &&
		(awaits_safety(ctl) || has_clients || control_sinks_busy(ctl) ||
			(ctl->raft.handing_over && ctl->safety.has_majority)) &&
		rp_loop_now_ns(ctl->loop) < ctl->stop.wait_deadline_ns)
		rp_loop_timer_in(ctl->loop, &ctl->stop.timer, WAIT_POLL_NS);
	else
		next_phase(ctl);
}

void control_stop_begin(struct rp_control *ctl)
{
	struct control_stop *stop = &ctl->stop;

	if (stop->state == CONTROL_STOP_NONE) {
		stop->state = CONTROL_STOP_WAITING;
		control_safety_intend(ctl, RP_STOP_EXIT, true);
		control_health_publish(ctl);
		control_sinks_pause(ctl, true);
		ctl->raft.handing_over =
			ctl->raft.kv && ctl->raft.status->leader == ctl->config.self.node;
		if (ctl->raft.handing_over)
			rp_loop_task_post(ctl->loop, &ctl->raft.task);
		stop->wait_deadline_ns =
			rp_loop_now_ns(ctl->loop) + ctl->conf->stop.grace_ms * RP_NS_PER_MS;
		on_timer(ctl);
	} else if (stop->state == CONTROL_STOP_WAITING) {
		next_phase(ctl);
	} else {
		stop->state = CONTROL_STOP_DONE;
	}
}

void control_stop_on_shard_done(void *ctx, unsigned shard, uint32_t phase)
{
	struct rp_control *ctl = ctx;
	enum control_stop_state finished =
		phase == SHARD_PHASE_TRANSFER ? CONTROL_STOP_TRANSFERRING : CONTROL_STOP_CLOSING;

	/* A slow shard may report a phase that has already timed out. */
	if (finished == ctl->stop.state && ++ctl->stop.shards_done == ctl->config.self.shards)
		next_phase(ctl);
}

void rp_control_request_stop(struct rp_control *ctl)
{
	atomic_store(&ctl->stop.requested, true);
	rp_loop_wake(ctl->loop);
}

static int stop_init(struct rp_control *ctl, struct control_error *error)
{
	rp_loop_timer_setup(&ctl->stop.timer, on_timer, ctl);
	return 0;
}

static void stop_fini(struct rp_control *ctl)
{
	rp_loop_timer_cancel(&ctl->stop.timer);
}

const struct control_component control_stop_component = {
	.name = "stop",
	.init = stop_init,
	.fini = stop_fini,
};
