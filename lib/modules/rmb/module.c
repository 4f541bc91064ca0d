/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The module rmb: lets the programs of rmb, which talk to a Redis server on their host, reach each
 * other through jobs. docs/reference/rmb.md describes what the programs see.
 *
 * The whole module runs on the control thread. This file runs the bus (bus.h) from the options
 * `store`, and serves the method Admin.Bus.
 */

#include <errno.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include <modules/rmb/bus.h>
#include <node/admin/method.h>
#include <node/control/clients/local_client.h>
#include <node/control/core/module.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/metrics/metrics.h>

struct rmb_module {
	struct control_env *env;

	struct rp_rmb *bus; /**< NULL if store.twin is 0 */
};

static bool is_serving(void *ctx)
{
	struct rmb_module *rmb = ctx;

	return control_is_ready(rmb->env->phase) && !control_sheds_work(rmb->env->phase) &&
	       !control_is_stopping(rmb->env->phase);
}

static bool is_elsewhere(void *ctx, struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES])
{
	struct rmb_module *rmb = ctx;
	uint64_t node = control_consumer_node(rmb->env->client, queue, uuid);

	return node != 0 && node != rmb->env->config.self.node;
}

static struct rp_rmb_limits limits_of(const struct rp_conf *c)
{
	return (struct rp_rmb_limits){.timeout_ms = c->store.timeout_ms,
		.commands_max = c->store.commands_max,
		.cache_entries = c->store.cache_entries,
		.message_bytes = c->limits.message_bytes};
}

static void rmb_ready(void *ctx)
{
	struct rmb_module *rmb = ctx;

	if (rmb->bus)
		rp_rmb_wake(rmb->bus);
}

/* The bus counts as one consumer while any request awaits its reply. */
static uint32_t rmb_consumers(void *ctx)
{
	struct rmb_module *rmb = ctx;
	struct rp_rmb_state state = {0};

	if (rmb->bus)
		rp_rmb_state_get(rmb->bus, &state);
	return state.incoming > 0 || state.outgoing > 0;
}

static void rmb_metrics(void *ctx, struct rp_metrics *m)
{
	struct rmb_module *rmb = ctx;
	struct rp_rmb_state state;

	if (!rmb->bus)
		return;
	rp_rmb_state_get(rmb->bus, &state);
#define X(field, text) rp_metrics_add(m, RP_METRIC_rmb_##field, "", state.counters.field);
	RP_RMB_COUNTERS(X)
#undef X
	rp_metrics_add(
		m, RP_METRIC_rmb_up, "", state.connected && state.serving && !state.error[0]);
	rp_metrics_add(m, RP_METRIC_rmb_waiting, "", state.waiting);
	rp_metrics_add(m, RP_METRIC_rmb_outgoing, "", state.outgoing);
	rp_metrics_add(m, RP_METRIC_rmb_incoming, "", state.incoming);
}

static void bus_reply(struct rmb_module *rmb, struct rp_grpc_call *call)
{
	Ringpost__V1__BusReply r = RINGPOST__V1__BUS_REPLY__INIT;
	struct rp_rmb_state state = {0};

	if (rmb->bus)
		rp_rmb_state_get(rmb->bus, &state);
	r.node = rmb->env->config.self.node;
	r.twin = rmb->env->conf->store.twin;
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
	bus_reply(ctx, call);
}

static int rmb_check(void *ctx, const struct rp_conf *conf, struct control_error *error)
{
	if (conf->store.twin == 0)
		return 0;
	if (!RP_WITH_RMB) {
		snprintf(error->text, error->size,
			"store: this program was built without the rmb bus; build it with "
			"-Drmb=enabled, or remove the options");
		return -EINVAL;
	}
	if (!rp_rmb_url_is_valid(conf->store.url)) {
		snprintf(error->text, error->size,
			"store.url: expected redis://[[user]:password@]address[:port][/database] or "
			"unix:///path[?db=N]; percent-encode special characters of the password, such as / as %%2F");
		return -EINVAL;
	}
	return 0;
}

static void *rmb_create(struct control_env *env)
{
	return CONTROL_NEW(struct rmb_module, env);
}

static int rmb_init(void *ctx, struct control_error *error)
{
	struct rmb_module *rmb = ctx;
	static const struct admin_method method = {"Bus", {.on_message = on_bus}};
	static const struct rp_rmb_host host = {is_serving, is_elsewhere};
	const struct rp_rmb_config config = {.loop = rmb->env->loop,
		.service = rp_queue_proxy_service(control_queue_proxy(rmb->env->host)),
		.host = &host,
		.ctx = rmb,
		.url = rmb->env->conf->store.url,
		.twin = rmb->env->conf->store.twin,
		.limits = limits_of(rmb->env->conf)};
	int rc = admin_add_methods_for(control_admin(rmb->env->admin_backend), &method, 1, rmb);

	if (rc != 0 || config.twin == 0)
		return rc;
	rmb->bus = rp_rmb_create(&config);
	return rmb->bus ? 0 : -errno;
}

static void rmb_reload(void *ctx, const struct rp_conf *next)
{
	struct rmb_module *rmb = ctx;
	const struct rp_rmb_limits limits = limits_of(next);

	if (rmb->bus)
		rp_rmb_set_limits(rmb->bus, &limits);
}

static void rmb_drain(void *ctx, bool on)
{
	rmb_ready(ctx);
}

static void rmb_fini(void *ctx)
{
	struct rmb_module *rmb = ctx;

	rp_rmb_destroy(rmb->bus);
	rmb->bus = NULL;
}

const struct rp_module rp_rmb_module = {
	.name = "rmb",
	.create = rmb_create,
	.init = rmb_init,
	.ready = rmb_ready,
	.check = rmb_check,
	.reload = rmb_reload,
	.metrics = rmb_metrics,
	.drain = rmb_drain,
	.consumers = rmb_consumers,
	.fini = rmb_fini,
	.destroy = free,
};
