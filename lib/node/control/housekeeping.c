/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the periodic work of the control thread; see housekeeping.h.
 */

#include <malloc.h>

#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/health.h>
#include <node/control/policy.h>

#define PORT_CHECK_NS (100 * RP_NS_PER_MS)
#define TRIM_BYTES_MIN (256u << 10)

/*
 * Returns free memory to the kernel once the store has shrunk noticeably and has stopped shrinking.
 * Without malloc_trim(), malloc releases only the top of its heap.
 */
static void heap_trim(struct rp_control *ctl)
{
	struct rp_kv_stats s;
	bool settled;

	rp_kv_stats_get(control_keys(ctl), &s);
	settled = s.bytes >= ctl->housekeeping.store_bytes;
	ctl->housekeeping.store_bytes = s.bytes;
	ctl->housekeeping.store_bytes_peak = RP_MAX(ctl->housekeeping.store_bytes_peak, s.bytes);
	if (!settled ||
		ctl->housekeeping.store_bytes_peak - s.bytes < s.bytes / 16 + TRIM_BYTES_MIN)
		return;
	malloc_trim(0);
	ctl->housekeeping.store_bytes_peak = s.bytes;
}

static void on_second(void *ctx)
{
	struct rp_control *ctl = ctx;

	rp_clock_publish(ctl->config.clock);
	control_tls_check(ctl);
	control_health_check(ctl);
	control_broadcast_warn(ctl);
	control_policy_check_zones(ctl);
	heap_trim(ctl);
	rp_loop_timer_in(ctl->loop, &ctl->housekeeping.second_timer, RP_NS_PER_S);
}

static void on_port_timer(void *ctx)
{
	struct rp_control *ctl = ctx;

	for (uint32_t i = 0; i < ctl->config.port_count; i++)
		if (rp_port_supervise(ctl->config.ports[i], rp_loop_now_ns(ctl->loop)))
			RP_LOG(RP_LOG_PORT, RP_LOG_INFO, "port %u: link %s", i,
				rp_port_link_up(ctl->config.ports[i]) ? "up" : "down");
	rp_loop_timer_in(ctl->loop, &ctl->housekeeping.port_timer, PORT_CHECK_NS);
}

static int housekeeping_init(struct rp_control *ctl, struct control_error *error)
{
	rp_loop_timer_setup(&ctl->housekeeping.second_timer, on_second, ctl);
	rp_loop_timer_setup(&ctl->housekeeping.port_timer, on_port_timer, ctl);
	rp_loop_timer_in(ctl->loop, &ctl->housekeeping.second_timer, RP_NS_PER_S);
	if (ctl->config.port_count > 0)
		rp_loop_timer_in(ctl->loop, &ctl->housekeeping.port_timer, PORT_CHECK_NS);
	return 0;
}

static void housekeeping_fini(struct rp_control *ctl)
{
	rp_loop_timer_cancel(&ctl->housekeeping.second_timer);
	rp_loop_timer_cancel(&ctl->housekeeping.port_timer);
}

const struct control_component control_housekeeping_component = {
	.name = "housekeeping",
	.init = housekeeping_init,
	.fini = housekeeping_fini,
};
