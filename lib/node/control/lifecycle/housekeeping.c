/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the periodic work of the control thread; see housekeeping.h.
 */

#include <malloc.h>

#include <base/util/log.h>
#include <node/control/lifecycle/housekeeping.h>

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

/** The recent sizes of something that lives on the heap. */
struct control_heap_use {
	uint64_t bytes;	     /**< the size a second ago */
	uint64_t peak_bytes; /**< the largest size since the heap was last trimmed */
};

struct control_housekeeping {
	struct control_env *env;
	struct control_stores *stores;
	struct control_tls *tls;
	struct control_members *members;
	struct control_policy *policy;
	struct control_health *health;

	struct rp_loop_timer second_timer, port_timer;
	struct control_heap_use store, queues;
	unsigned settled_s; /**< how long the store and the queues have not shrunk */
};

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
static void heap_trim(struct control_housekeeping *h)
{
	uint64_t slack_bytes;
	struct rp_kv_stats s;
	bool shrinks;

	rp_kv_stats_get(control_keys(h->stores), &s);
	shrinks = heap_use_update(&h->store, s.bytes);
	shrinks |= heap_use_update(&h->queues, control_health_queue_bytes(h->health));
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
	struct control_housekeeping *h = ctx;

	rp_clock_publish(h->env->config.clock);
	control_tls_check(h->tls);
	control_health_check(h->health);
	control_broadcast_warn(h->members);
	control_policy_check_zones(h->policy);
	heap_trim(h);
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

	mallopt(M_TRIM_THRESHOLD, ARENA_TOP_BYTES_MAX);
	mallopt(M_MMAP_THRESHOLD, MMAP_BYTES_MIN);
	/* glibc merges all small freed blocks at once, which stalls a shard after a mass
	 * disconnect. */
	mallopt(M_MXFAST, 0);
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

struct control_housekeeping *control_housekeeping_create(struct control_env *env,
	struct control_stores *stores, struct control_tls *tls, struct control_members *members,
	struct control_policy *policy, struct control_health *health)
{
	return CONTROL_NEW(struct control_housekeeping, env, stores, tls, members, policy, health);
}

const struct control_component control_housekeeping_component = {
	.name = "housekeeping",
	.init = housekeeping_init,
	.fini = housekeeping_fini,
};
