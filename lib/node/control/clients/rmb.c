/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the rmb bus, and reports its state; see rmb.h. */

#include <errno.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include <connector/rmb/bus.h>
#include <node/admin/method.h>
#include <node/control/control_priv.h>
#include <node/control/clients/rmb.h>
#include <node/metrics/metrics.h>

static bool is_serving(void *ctx)
{
	return control_is_ready(ctx) && !control_is_draining(ctx) && !control_is_stopping(ctx);
}

static bool is_elsewhere(void *ctx, struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES])
{
	struct rp_control *ctl = ctx;
	uint64_t node = control_consumer_node(ctl, queue, uuid);

	return node != 0 && node != ctl->config.self.node;
}

static struct rp_rmb_limits limits_of(const struct rp_conf *c)
{
	return (struct rp_rmb_limits){.timeout_ms = c->store.timeout_ms,
		.commands_max = c->store.commands_max,
		.cache_entries = c->store.cache_entries,
		.message_bytes = rp_conf_message_bytes(c)};
}

void control_rmb_ready(struct rp_control *ctl)
{
	if (ctl->rmb)
		rp_rmb_wake(ctl->rmb);
}

bool control_rmb_busy(struct rp_control *ctl)
{
	struct rp_rmb_state state = {0};

	if (ctl->rmb)
		rp_rmb_state_get(ctl->rmb, &state);
	return state.incoming > 0 || state.outgoing > 0;
}

void control_rmb_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
	struct rp_rmb_state state;

	if (!ctl->rmb)
		return;
	rp_rmb_state_get(ctl->rmb, &state);
#define X(field, text) rp_metrics_add(m, RP_METRIC_rmb_##field, "", state.counters.field);
	RP_RMB_COUNTERS(X)
#undef X
	rp_metrics_add(
		m, RP_METRIC_rmb_up, "", state.connected && state.serving && !state.error[0]);
	rp_metrics_add(m, RP_METRIC_rmb_waiting, "", state.waiting);
	rp_metrics_add(m, RP_METRIC_rmb_outgoing, "", state.outgoing);
	rp_metrics_add(m, RP_METRIC_rmb_incoming, "", state.incoming);
}

static void bus_reply(struct rp_control *ctl, struct rp_grpc_call *call)
{
	Ringpost__V1__BusReply r = RINGPOST__V1__BUS_REPLY__INIT;
	struct rp_rmb_state state = {0};

	if (ctl->rmb)
		rp_rmb_state_get(ctl->rmb, &state);
	r.node = ctl->config.self.node;
	r.twin = ctl->conf->store.twin;
	r.address = state.address;
	r.connected = state.connected;
	r.serving = state.serving;
	r.error = state.error;
	r.waiting = state.waiting;
	r.outgoing = state.outgoing;
	r.incoming = state.incoming;
	r.requests = state.counters.requests;
	r.commands = state.counters.commands;
	r.commands_dropped = state.counters.commands_dropped;
	r.malformed = state.counters.malformed;
	r.expired = state.counters.expired;
	r.unknown_twins = state.counters.unknown_twins;
	r.failed = state.counters.failed;
	admin_reply(call, &r.base);
}

static void on_bus(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__BusRequest *q = ringpost__v1__bus_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	ringpost__v1__bus_request__free_unpacked(q, NULL);
	bus_reply(admin_owner(ctx), call);
}

static int rmb_init(struct rp_control *ctl, struct control_error *error)
{
	static const struct admin_method method = {"Bus", {.on_message = on_bus}};
	static const struct rp_rmb_host host = {is_serving, is_elsewhere};
	const struct rp_rmb_config config = {.loop = ctl->loop,
		.service = rp_broker_service(ctl->broker),
		.host = &host,
		.ctx = ctl,
		.url = ctl->conf->store.url,
		.twin = ctl->conf->store.twin,
		.limits = limits_of(ctl->conf)};

	if (config.twin != 0 && !(ctl->rmb = rp_rmb_create(&config))) {
		snprintf(error->text, error->size,
			"store.url: expected redis://[[user]:password@]address[:port][/database] or "
			"unix:///path[?db=N]");
		return -EINVAL;
	}
	return admin_add_methods(ctl->admin, &method, 1);
}

static void rmb_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	const struct rp_rmb_limits limits = limits_of(next);

	if (ctl->rmb)
		rp_rmb_set_limits(ctl->rmb, &limits);
}

static void rmb_drain(struct rp_control *ctl, bool on)
{
	control_rmb_ready(ctl);
}

static void rmb_fini(struct rp_control *ctl)
{
	rp_rmb_destroy(ctl->rmb);
	ctl->rmb = NULL;
}

const struct control_component control_rmb_component = {
	.name = "rmb bus",
	.init = rmb_init,
	.reload = rmb_reload,
	.drain = rmb_drain,
	.fini = rmb_fini,
};
