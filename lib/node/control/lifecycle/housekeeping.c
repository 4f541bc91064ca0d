/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the periodic work of the control thread; see housekeeping.h.
 */

#include <malloc.h>

#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/monitor/health.h>
#include <node/control/cluster/policy.h>

#define PORT_CHECK_NS (100 * RP_NS_PER_MS)
/* The least decreases that are worth a trim. The memory of a busy node's queues fluctuates more. */
#define TRIM_STORE_BYTES (256u << 10)
#define TRIM_QUEUE_BYTES (8u << 20)
/* A shard frees its cached blocks up to a second after its queues have shrunk. */
#define TRIM_SETTLED_S 2
/*
 * malloc_trim() does not shrink the top of a thread's arena. Only free() does, once the top exceeds
 * M_TRIM_THRESHOLD, and glibc raises that threshold up to 64 MiB unless the program sets it.
 * Setting it also freezes M_MMAP_THRESHOLD, which must then be large enough for the buffers of
 * messages.
 */
#define ARENA_TOP_BYTES_MAX (2 << 20)
#define MMAP_BYTES_MIN (8 << 20)

/* Records a new size, and returns true if the size has decreased by at least TRIM_STORE_BYTES. */
static bool heap_use_update(struct control_heap_use *use, uint64_t bytes)
{
	bool shrinks = bytes + TRIM_STORE_BYTES <= use->bytes;

	use->bytes = bytes;
	use->peak_bytes = RP_MAX(use->peak_bytes, bytes);
	return shrinks;
}

/*
 * Returns free memory to the kernel once the store or the queues have shrunk noticeably, and both
 * have stopped shrinking. Without malloc_trim(), malloc releases only the top of its heap.
 */
static void heap_trim(struct rp_control *ctl)
{
	struct control_housekeeping *h = &ctl->housekeeping;
	uint64_t slack_bytes;
	struct rp_kv_stats s;
	bool shrinks;

	rp_kv_stats_get(control_keys(ctl), &s);
	shrinks = heap_use_update(&h->store, s.bytes);
	shrinks |= heap_use_update(&h->queues, control_health_queue_bytes(ctl));
	h->settled_s = shrinks ? 0 : h->settled_s + 1;
	slack_bytes = (h->store.bytes + h->queues.bytes) / 32;
	if (h->settled_s < TRIM_SETTLED_S ||
		(h->store.peak_bytes - h->store.bytes < slack_bytes + TRIM_STORE_BYTES &&
			h->queues.peak_bytes - h->queues.bytes < slack_bytes + TRIM_QUEUE_BYTES))
		return;
	malloc_trim(0);
	h->store.peak_bytes = h->store.bytes;
	h->queues.peak_bytes = h->queues.bytes;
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
	mallopt(M_TRIM_THRESHOLD, ARENA_TOP_BYTES_MAX);
	mallopt(M_MMAP_THRESHOLD, MMAP_BYTES_MIN);
	/* glibc merges all small freed blocks at once, which stalls a shard after a mass
	 * disconnect. */
	mallopt(M_MXFAST, 0);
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
