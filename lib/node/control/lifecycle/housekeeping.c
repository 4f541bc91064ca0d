/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the periodic work of the control thread; see housekeeping.h. */

#include <base/util/log.h>
#include <node/control/lifecycle/failure_exit.h>
#include <node/control/lifecycle/housekeeping.h>

#define PORT_CHECK_NS (100 * RP_NS_PER_MS)

struct control_housekeeping {
	struct control_env *env;

	struct rp_loop_timer second_timer, port_timer;
	struct failure_exit failure_exit;
};

static void on_second(void *ctx)
{
	struct control_housekeeping *h = ctx;

	rp_clock_publish(h->env->config.clock);
	control_tls_check(h->env->tls);
	control_peers_review_loss(h->env->peers);
	control_health_check(h->env->health);
	failure_exit_review(&h->failure_exit);
	control_broadcast_warn(h->env->members);
	control_policy_check_zones(h->env->policy);
	rp_loop_timer_in(h->env->loop, &h->second_timer, RP_NS_PER_S);
}

static void on_port_timer(void *ctx)
{
	struct control_housekeeping *h = ctx;

	for (uint32_t i = 0; i < h->env->config.port_count; i++)
		if (rp_port_supervise(h->env->config.ports[i], rp_loop_now_ns(h->env->loop)))
			RP_LOG(RP_LOG_PORT, RP_LOG_INFO, "port %u: link %s", i,
				rp_port_link_up(h->env->config.ports[i]) ? "up" : "down");
	rp_loop_timer_in(h->env->loop, &h->port_timer, PORT_CHECK_NS);
}

static int housekeeping_init(void *ctx, struct control_error *error)
{
	struct control_housekeeping *h = ctx;

	h->failure_exit.env = h->env;
	rp_loop_timer_setup(&h->second_timer, on_second, h);
	rp_loop_timer_setup(&h->port_timer, on_port_timer, h);
	rp_loop_timer_in(h->env->loop, &h->second_timer, RP_NS_PER_S);
	if (h->env->config.port_count > 0)
		rp_loop_timer_in(h->env->loop, &h->port_timer, PORT_CHECK_NS);
	return 0;
}

static void housekeeping_fini(void *ctx)
{
	struct control_housekeeping *h = ctx;

	rp_loop_timer_cancel(&h->second_timer);
	rp_loop_timer_cancel(&h->port_timer);
}

struct control_housekeeping *control_housekeeping_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_housekeeping, env);
}

const struct control_component control_housekeeping_component = {
	.name = "housekeeping",
	.init = housekeeping_init,
	.fini = housekeeping_fini,
};
