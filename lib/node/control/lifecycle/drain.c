/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The state machine of a drain; see drain.h.
 */

#include <unistd.h>

#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/clients/nats.h>
#include <node/control/core/resource_limits.h>
#include <node/control/clients/rmb.h>
#include <node/control/clients/sinks.h>

#define POLL_NS (100 * RP_NS_PER_MS)
#define ASKING_POLL_NS (5 * RP_NS_PER_MS)
/* A drained node waits this long before it exits, so that polling clients see "drained". */
#define EXIT_DELAY_NS (1 * RP_NS_PER_S)
/* The delay is longer while a client that waits for the exit has not seen "drained". */
#define EXIT_DELAY_UNAWARE_NS (5 * RP_NS_PER_S)

static void set_state(struct rp_control *ctl, enum control_drain_state state)
{
	struct control_drain *d = &ctl->drain;

	if (state == d->state)
		return;
	if (state == CONTROL_DRAIN_OFF && control_is_draining(ctl)) {
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "drain cancelled");
	} else if (state == CONTROL_DRAIN_FLUSHING_SINKS) {
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "draining");
	} else if (state == CONTROL_DRAIN_DRAINED) {
		d->drained_ns = rp_loop_now_ns(ctl->loop);
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "drained: no queue, message or consumer is left");
	}
	d->state = state;
}

static struct rp_admin_drain_progress count_remaining(struct rp_control *ctl)
{
	struct rp_admin_drain_progress left = {0};
	struct rp_api_stats etcd;

	rp_api_stats_get(ctl->api, &etcd);
	left.consumers = (uint32_t)(etcd.consumers + ctl->client.consumer_count);
	left.consumers += control_nats_consumers(ctl) + control_rmb_busy(ctl);
	for (uint32_t s = 0; s < ctl->config.self.shards; s++) {
		left.queues += ctl->snapshots.shards[s].queue.local_queues;
		left.messages += (uint32_t)ctl->snapshots.shards[s].queue.messages;
	}
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (rp_repl_peer_get(rp_broker_repl(ctl->broker), i, &info) && !info.self)
			left.peers_online += info.state == RP_REPL_ONLINE;
	}
	return left;
}

static void on_snapshot(void *arg)
{
	struct rp_control *ctl = arg;
	struct control_drain *d = &ctl->drain;
	struct rp_admin_drain_progress left = count_remaining(ctl);
	bool empty = left.queues == 0 && left.messages == 0 && left.consumers == 0;
	bool may_stop = ctl->safety.verdict == CONTROL_VERDICT_SAFE || (d->flags & RP_DRAIN_FORCE);
	uint64_t delay_ns = d->exit_waiter_unaware ? EXIT_DELAY_UNAWARE_NS : EXIT_DELAY_NS;

	if (!control_is_draining(ctl) || control_is_stopping(ctl))
		return;
	if (d->state != CONTROL_DRAIN_FLUSHING_SINKS)
		set_state(ctl,
			empty && may_stop ? CONTROL_DRAIN_DRAINED : CONTROL_DRAIN_TRANSFERRING);
	if (d->state == CONTROL_DRAIN_DRAINED && (d->flags & RP_DRAIN_EXIT) &&
		rp_loop_now_ns(ctl->loop) - d->drained_ns >= delay_ns)
		rp_control_request_stop(ctl);
	else
		rp_loop_timer_in(ctl->loop, &d->timer, POLL_NS);
}

static void exit_waiter_add(struct control_drain *d, int fd)
{
	int *slot = &d->exit_waiters[d->exit_waiter_count % CONTROL_EXIT_WAITERS_MAX];

	if (d->exit_waiter_count++ >= CONTROL_EXIT_WAITERS_MAX)
		close(*slot);
	*slot = fd;
	d->exit_waiter_unaware = true;
}

static void exit_waiters_close(struct control_drain *d)
{
	for (uint32_t i = 0; i < RP_MIN(d->exit_waiter_count, CONTROL_EXIT_WAITERS_MAX); i++)
		close(d->exit_waiters[i]);
	d->exit_waiter_count = 0;
	d->exit_waiter_unaware = false;
}

void control_drain_cancel(struct rp_control *ctl)
{
	struct control_drain *d = &ctl->drain;
	bool was_draining = control_is_draining(ctl);

	d->flags = 0;
	d->refusal[0] = '\0';
	exit_waiters_close(d);
	if (d->state == CONTROL_DRAIN_OFF)
		return;
	set_state(ctl, CONTROL_DRAIN_OFF);
	rp_loop_timer_cancel(&d->timer);
	control_safety_intend(ctl, RP_STOP_NONE, false);
	if (!was_draining)
		return;
	control_components_drain(ctl, false);
	control_limits_update_shards(ctl, ctl->conf);
	control_kick(ctl);
}

/* Starts or refuses the drain once the answer is known. */
static void await_answer(struct rp_control *ctl)
{
	struct control_drain *d = &ctl->drain;
	enum control_verdict verdict = ctl->safety.verdict;

	if (verdict == CONTROL_VERDICT_PENDING) {
		rp_loop_timer_in(ctl->loop, &d->timer, ASKING_POLL_NS);
		return;
	}
	if (verdict == CONTROL_VERDICT_UNSAFE && !(d->flags & RP_DRAIN_FORCE)) {
		if (d->flags & RP_DRAIN_WAIT)
			rp_loop_timer_in(ctl->loop, &d->timer, POLL_NS);
		else
			control_drain_cancel(ctl);
		memcpy(d->refusal, ctl->safety.reasons.obstacle, sizeof(d->refusal));
		return;
	}
	if (verdict == CONTROL_VERDICT_UNSAFE)
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "the drain is forced although %s",
			ctl->safety.reasons.obstacle);
	d->refusal[0] = '\0';
	set_state(ctl, CONTROL_DRAIN_FLUSHING_SINKS);
	control_components_drain(ctl, true);
	if (!control_nats_busy(ctl) && !control_sinks_busy(ctl))
		set_state(ctl, CONTROL_DRAIN_TRANSFERRING);
	control_limits_update_shards(ctl, ctl->conf);
	rp_loop_timer_in(ctl->loop, &d->timer, POLL_NS);
	control_kick(ctl);
}

static void on_timer(void *ctx)
{
	struct rp_control *ctl = ctx;

	if (ctl->drain.state == CONTROL_DRAIN_ASKING) {
		await_answer(ctl);
		return;
	}
	if (ctl->drain.state == CONTROL_DRAIN_FLUSHING_SINKS && !control_nats_busy(ctl) &&
		!control_sinks_busy(ctl)) {
		set_state(ctl, CONTROL_DRAIN_TRANSFERRING);
		control_limits_update_shards(ctl, ctl->conf);
		control_kick(ctl);
	}
	rp_snapshots_wait(&ctl->snapshots, on_snapshot, ctl);
}

void control_drain_begin(struct rp_control *ctl, unsigned flags, int exit_fd)
{
	struct control_drain *d = &ctl->drain;

	if (d->state == CONTROL_DRAIN_OFF || (flags & ~d->flags & RP_DRAIN_FORCE))
		control_safety_intend(ctl, RP_STOP_DRAIN, flags & RP_DRAIN_FORCE);
	d->flags |= flags;
	if (exit_fd >= 0)
		exit_waiter_add(d, exit_fd);
	if (d->state != CONTROL_DRAIN_OFF)
		return;
	set_state(ctl, CONTROL_DRAIN_ASKING);
	await_answer(ctl);
}

struct rp_admin_drain_progress control_drain_report(struct rp_control *ctl)
{
	struct control_drain *d = &ctl->drain;
	struct rp_admin_drain_progress left = count_remaining(ctl);

	left.is_asking =
		d->state == CONTROL_DRAIN_ASKING && !((d->flags & RP_DRAIN_WAIT) && d->refusal[0]);
	left.obstacle = control_is_draining(ctl) ? ctl->safety.reasons.obstacle : d->refusal;
	left.warning = control_is_draining(ctl) ? ctl->safety.reasons.warning : "";
	if (d->state == CONTROL_DRAIN_DRAINED && d->exit_waiter_unaware) {
		d->exit_waiter_unaware = false;
		d->drained_ns = rp_loop_now_ns(ctl->loop);
	}
	return left;
}

static int drain_init(struct rp_control *ctl, struct control_error *error)
{
	rp_loop_timer_setup(&ctl->drain.timer, on_timer, ctl);
	return 0;
}

static void drain_fini(struct rp_control *ctl)
{
	rp_loop_timer_cancel(&ctl->drain.timer);
	/*
	 * If the process is about to exit, the kernel closes the sockets at the true moment of
	 * exit.
	 */
	if (!ctl->config.process_exits)
		exit_waiters_close(&ctl->drain);
}

const struct control_component control_drain_component = {
	.name = "drain",
	.init = drain_init,
	.fini = drain_fini,
};
