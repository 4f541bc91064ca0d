/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/tcp_priv.h>

/*
 * Protection of the port's receive pool. If the pool runs empty, even the ACKs that would free
 * mbufs cannot arrive. As the pool shrinks, the stack first refuses new connections and offers
 * smaller windows. Then the stack discards out-of-order data, which the sender still has (RFC 2018
 * section 8). In-order data is never discarded.
 */

#define PRESSURE_CHECK_NS (100 * RP_NS_PER_US)
#define PRESSURE_SHORT_PART 4	  /* SHORT: less than a quarter is free */
#define PRESSURE_CRITICAL_PART 10 /* CRITICAL: less than a tenth is free */
/* Hysteresis: pressure ends only when another eighth of the pool is free. */
#define PRESSURE_MARGIN_PART 8

static enum tcp_pressure pressure_of(struct rp_tcp_stack *s)
{
	const struct rte_mempool *pool = s->config.rx_pool;
	uint32_t margin = s->pressure ? s->rx_most / PRESSURE_MARGIN_PART : 0;
	uint32_t least = s->rx_most / PRESSURE_SHORT_PART + margin;
	/* Read the cheap count first. The per-lcore caches are added only if that count is low. */
	uint32_t free = rte_mempool_get_ops(pool->ops_index)->get_count(pool);

	if (free >= least) {
		s->rx_most = RP_MAX(s->rx_most, free);
		return TCP_PRESSURE_NONE;
	}
	free = rte_mempool_avail_count(pool);
	if (free < s->rx_most / PRESSURE_CRITICAL_PART)
		return TCP_PRESSURE_CRITICAL;
	return free < least ? TCP_PRESSURE_SHORT : TCP_PRESSURE_NONE;
}

static bool pressure_concerns(const struct tcp_conn *c)
{
	return c->base.transport && !(c->flags & TCPF_DEAD) && tcp_synchronized(c);
}

/* Schedules window updates after the pressure has eased. */
static void pressure_over(struct rp_tcp_stack *s)
{
	for (uint32_t i = 0; i < s->conn_top; i++)
		if (pressure_concerns(&s->conns[i]) && tcp_window_update_due(&s->conns[i]))
			tcp_mark_dirty(&s->conns[i]);
}

static void pressure_discard_ooo(struct rp_tcp_stack *s)
{
	for (uint32_t i = 0; s->ooo_count > 0 && i < s->conn_top; i++) {
		struct tcp_conn *c = &s->conns[i];

		if (!pressure_concerns(c) || c->ooo_count == 0)
			continue;
		s->counters->ooo_ranges_pruned += c->ooo_count;
		tcp_ooo_free(c);
		tcp_mark_dirty(c); /* a pending ACK may have been waiting to report the ranges */
	}
}

void tcp_pressure_poll(struct rp_tcp_stack *s, uint64_t now_ns)
{
	enum tcp_pressure before = s->pressure;

	s->pressure_due_ns = now_ns + PRESSURE_CHECK_NS;
	s->pressure = pressure_of(s);
	if (s->pressure == before && s->pressure != TCP_PRESSURE_CRITICAL)
		return;
	if (before == TCP_PRESSURE_NONE)
		s->counters->memory_pressure_events++;
	if (s->pressure == TCP_PRESSURE_CRITICAL)
		pressure_discard_ooo(s);
	else if (s->pressure < before)
		pressure_over(s);
}
