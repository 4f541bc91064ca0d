/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the periodic work of the control thread; see housekeeping.h. */

#include <malloc.h>

#include <base/util/log.h>
#include <base/util/pages.h>
#include <node/conf/budget.h>
#include <node/control/lifecycle/housekeeping.h>

#define PORT_CHECK_NS (100 * RP_NS_PER_MS)
/* A trim starts above this fraction of the memory bound. */
#define TRIM_START_DIVISOR 2
/* A further trim needs the resident memory to grow by this fraction of the bound. */
#define TRIM_GROWTH_DIVISOR 16
/*
 * malloc_trim() does not shrink the top of a thread's arena. Only free() does, once the top exceeds
 * M_TRIM_THRESHOLD, and glibc raises that threshold up to 64 MiB unless the program sets it.
 * Setting it also freezes M_MMAP_THRESHOLD, which must then be large enough for the buffers of
 * messages.
 */
#define ARENA_TOP_BYTES_MAX (2 << 20)
#define MMAP_BYTES_MIN (8 << 20)

struct control_housekeeping {
	struct control_env *env;
	struct control_tls *tls;
	struct control_members *members;
	struct control_policy *policy;
	struct control_health *health;

	struct rp_loop_timer second_timer, port_timer;
	uint64_t least_resident_bytes; /**< the least resident memory since the last trim */
};

/*
 * Returns the heap's free pages to the kernel when the process needs them to stay within its memory
 * bound. Each thread has its own arena, so one thread cannot reuse what another thread has freed.
 *
 * malloc_trim() holds up this thread, and each arena's owner, for about 0.1 ms for each MiB. A node
 * with enough memory therefore keeps its free pages. The pages of messages are not affected,
 * because the shards release those pages in slices.
 */
static void heap_trim(struct control_housekeeping *h)
{
	uint64_t bound_bytes = rp_conf_memory_bound_bytes(h->env->conf);
	uint64_t resident_bytes = rp_pages_resident_bytes();

	h->least_resident_bytes = RP_MIN(h->least_resident_bytes, resident_bytes);
	if (resident_bytes < bound_bytes / TRIM_START_DIVISOR)
		return;
	if (resident_bytes - h->least_resident_bytes < bound_bytes / TRIM_GROWTH_DIVISOR)
		return;
	malloc_trim(0);
	h->least_resident_bytes = rp_pages_resident_bytes();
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
	/*
	 * glibc merges all small freed blocks at once, which stalls a shard after a
	 * mass disconnect.
	 */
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
	struct control_tls *tls, struct control_members *members, struct control_policy *policy,
	struct control_health *health)
{
	return CONTROL_NEW(struct control_housekeeping, env, tls, members, policy, health);
}

const struct control_component control_housekeeping_component = {
	.name = "housekeeping",
	.init = housekeeping_init,
	.fini = housekeeping_fini,
};
