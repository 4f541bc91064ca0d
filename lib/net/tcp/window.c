/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The receive window: how much to advertise, and when to send a window update. The right edge never
 * moves left, and advances only in large steps to avoid silly windows (RFC 9293 section 3.8.6.2.2).
 */

#include <net/tcp/hot_priv.h>

/*
 * Returns the free bytes of the receive buffer. Memory pressure shrinks the buffer to a quarter or
 * a sixteenth.
 */
static uint32_t window_free(const struct tcp_conn *c)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t size = c->receive_buffer_bytes >> 2 * s->pressure;
	uint32_t used = c->unconsumed + c->rx.bytes;

	return size > used ? size - used : 0;
}

/*
 * Returns the window to offer for `space` free bytes. A scaled window is rounded up so that the
 * edge never retreats (RFC 7323 section 2.4). Each rounding moves the edge slightly right, so a
 * sixteenth of the space is kept in reserve.
 */
static uint32_t window_offer_of(const struct tcp_conn *c, uint32_t space)
{
	if (c->rcv_shift > 0)
		space -= space / 16;
	return RP_MIN(space, (uint32_t)UINT16_MAX << c->rcv_shift);
}

/*
 * Limits `space` to what this connection could keep behind a hole while other connections hold a
 * part of the shared budget. The floor keeps the window open, since nothing would announce its
 * reopening.
 */
static uint32_t window_shared(const struct tcp_conn *c, uint32_t space)
{
	uint32_t bytes = tcp_ooo_limit(c) * tcp_stack_of(c)->mbuf_payload_bytes;

	return RP_MIN(space, RP_MAX(bytes, (uint32_t)TCP_QUANTUM_BYTES));
}

static inline uint32_t window_offer(const struct tcp_conn *c)
{
	uint32_t space = window_free(c);

	if (unlikely(tcp_stack_of(c)->ooo_mbufs > 0))
		space = window_shared(c, space);
	return window_offer_of(c, space);
}

static uint32_t window_most(const struct tcp_conn *c)
{
	return RP_MIN(c->receive_buffer_bytes, (uint32_t)UINT16_MAX << c->rcv_shift);
}

void tcp_window_init(struct tcp_conn *c)
{
	uint32_t most = window_most(c);

	c->window_full = window_offer_of(c, c->receive_buffer_bytes);
	/* The receiver's silly window threshold (RFC 9293 section 3.8.6.2.2). */
	c->window_step = RP_MIN((uint32_t)c->mss_full, most / 2);
	c->window_plenty = RP_MAX(most - most / 4 + 1, 2u * c->mss_full);
}

/* Returns the window field for an unchanged right edge, rounded up if the buffer has space. */
static inline uint32_t window_same(const struct tcp_conn *c, uint32_t advertised, uint32_t shift)
{
	uint32_t unit = 1u << shift, field = (advertised + unit - 1) >> shift;

	if (field << shift > window_free(c) + unit)
		field = advertised >> shift;
	return RP_MIN(field, UINT16_MAX);
}

uint16_t tcp_window_select_any(struct tcp_conn *c, bool syn)
{
	uint32_t offer = window_offer(c), shift = syn ? 0 : c->rcv_shift, advertised = 0, field = 0;

	if (rp_seq_geq(c->rcv_adv, c->rcv_nxt))
		advertised = c->rcv_adv - c->rcv_nxt;
	if (offer >= advertised + c->window_step)
		field = RP_MIN(offer >> shift, UINT16_MAX);
	if (field << shift > advertised) {
		c->rcv_adv = c->rcv_nxt + (field << shift);
		return (uint16_t)field;
	}
	field = window_same(c, advertised, shift);
	c->rcv_adv = rp_seq_max(c->rcv_adv, c->rcv_nxt + (field << shift));
	return (uint16_t)field;
}

bool tcp_window_update_due(const struct tcp_conn *c)
{
	uint32_t offer = window_offer(c), advertised = c->rcv_adv - c->rcv_nxt;
	uint32_t most = window_most(c), gain;

	/* The window of the SYN is enough until data arrives. */
	if (c->state < TCPS_ESTABLISHED || c->flags & TCPF_FIN_RCVD || c->stat_received == 0)
		return false;
	if (rp_seq_lt(c->rcv_adv, c->rcv_nxt))
		advertised = 0;
	if (offer < advertised + c->window_step)
		return false;
	gain = offer - advertised;
	/*
	 * Update only if the peer is short of window or the gain is large. An update for each
	 * consumed segment would defeat delayed ACKs.
	 */
	return advertised < RP_MAX(2u * c->mss, most / 8) || gain >= most / 4;
}
