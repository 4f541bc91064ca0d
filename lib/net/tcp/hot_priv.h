/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Small helpers on the per-segment path. They are in a header so that the input and output code can
 * inline them.
 */

#include <net/tcp/tcp_priv.h>

/** Returns the most bytes of a large segment, which the device reads from one buffer. */
static inline uint32_t tcp_large_bytes_max(const struct rp_tcp_stack *s)
{
	uint32_t bytes = s->net_config.iface.tso_buffer_bytes_max;

	return bytes > 0 ? bytes : TCP_LARGE_BYTES_DEFAULT;
}

/** Appends a single non-empty mbuf to a chain, and takes ownership. */
static inline void tcp_chain_push(struct tcp_chain *chain, struct rte_mbuf *m)
{
	if (unlikely(chain->tail))
		chain->tail->next = m;
	else
		chain->head = m;
	chain->tail = m;
	chain->bytes += m->data_len;
	chain->mbufs++;
}

/**
 * Returns true if segment a was sent after segment b. Sequence numbers break ties (RFC 8985 section
 * 6.2).
 */
static inline bool tcp_rack_sent_after(uint64_t a_ns, uint32_t a_end, uint64_t b_ns, uint32_t b_end)
{
	return a_ns > b_ns || (a_ns == b_ns && rp_seq_gt(a_end, b_end));
}

/** Keeps the RTT sample of the most recently sent segment that an ACK covers. */
static inline void tcp_rack_rtt(struct tcp_ack_result *r, uint64_t xmit_ns, uint64_t rtt_ns)
{
	if (xmit_ns < r->rtt_xmit_ns)
		return;
	r->rtt_xmit_ns = xmit_ns;
	r->rtt_ns = RP_MAX(rtt_ns, 1u);
}

/** Records a delivered segment in RACK's state if it was sent later than all others delivered. */
static inline void tcp_rack_newest(
	struct tcp_conn *c, uint32_t end, uint64_t xmit_ns, uint64_t rtt_ns)
{
	c->rack_fack = rp_seq_max(c->rack_fack, end);
	if (likely(tcp_rack_sent_after(xmit_ns, end, c->rack_xmit_ns, c->rack_end))) {
		c->rack_xmit_ns = xmit_ns;
		c->rack_end = end;
		c->rack_rtt_ns = rtt_ns;
	}
}

/**
 * Returns true if RACK can find no loss, because no segment in flight was sent before a delivered
 * segment.
 */
static inline bool tcp_rack_quiet(const struct tcp_conn *c)
{
	const struct tseg *oldest = tseg_of_xmit(c->xmit.next);

	return rp_list_empty(&c->xmit) || !tcp_rack_sent_after(c->rack_xmit_ns, c->rack_end,
						  oldest->xmit_ns, tseg_end(oldest));
}

/**
 * Returns true if tcp_loss_on_ack() can be skipped: snd_una advanced, no loss is suspected, no
 * probe is outstanding, and cwnd was not the limit.
 */
static inline bool tcp_loss_idle(const struct tcp_conn *c, const struct tcp_ack_result *r)
{
	const uint32_t flags = TCPF_SACK | TCPF_TLP_OUT | TCPF_CWND_LIMITED | TCPF_STALLED;

	return r->acked > 0 && (c->flags & flags) == TCPF_SACK && c->ca_state == TCP_CA_OPEN &&
	       c->lost_bytes == 0 && tcp_rack_quiet(c);
}

/** Prefetches the records and mbufs of the segments after t, which have probably left the cache. */
static inline void tcp_tseg_fetch_next(const struct tcp_conn *c, const struct tseg *t)
{
	const struct tseg *next;

	if (t->link.next == &c->segs)
		return;
	next = tseg_of_link(t->link.next);
	__builtin_prefetch(next->link.next);
	if (next->payload) {
		__builtin_prefetch(next->payload);
		__builtin_prefetch((const uint8_t *)next->payload + RP_CACHE_LINE);
	}
}

/** Computes and caches the sum of a segment's payload, unless the device computes checksums. */
static inline void tcp_tseg_sum(const struct rp_tcp_stack *s, struct tseg *t)
{
	if (t->flags & TSEG_SUM || s->net_config.iface.tx_csum_tcp)
		return;
	t->sum = rp_csum_fold(rp_csum_chain(t->payload, t->offset, t->length));
	t->flags |= TSEG_SUM;
}

/** Updates the send window from a segment with an acceptable ACK (RFC 9293 section 3.10.7.4). */
static inline void tcp_update_send_window(struct tcp_conn *c, const struct tcp_segment_in *in)
{
	if (!(likely(rp_seq_lt(c->snd_wl1, in->seq)) ||
		    (c->snd_wl1 == in->seq && rp_seq_leq(c->snd_wl2, in->ack))))
		return;
	/*
	 * A zero-window period counts toward the user timeout only if the application set that
	 * timeout.
	 */
	if (unlikely(c->snd_wnd == 0) && in->window > 0 && !(c->flags & TCPF_OPTION_TIMEOUT))
		c->progress_ns = c->received_ns;
	c->snd_wnd = (uint32_t)in->window << (in->flags & TCP_SYN ? 0 : c->snd_shift);
	c->snd_wnd_max = RP_MAX(c->snd_wnd_max, c->snd_wnd);
	c->snd_wl1 = in->seq;
	c->snd_wl2 = in->ack;
}

/**
 * Returns true if most of the advertised window remains, so that tcp_window_update_due() need not
 * be called.
 */
static inline bool tcp_window_plenty(const struct tcp_conn *c)
{
	return likely((int32_t)(c->rcv_adv - c->rcv_nxt - c->window_plenty) >= 0);
}

/**
 * Returns the window field of the next segment. This is the fast path of tcp_window_select_any()
 * for an empty receive buffer and an unchanged right edge.
 */
static inline uint16_t tcp_window_select(struct tcp_conn *c)
{
	uint32_t advertised = c->rcv_adv - c->rcv_nxt, field;

	/*
	 * If `advertised` exceeds window_full, the unsigned difference wraps and selects the slow
	 * path.
	 */
	if (unlikely(c->unconsumed + c->rx.bytes > 0 ||
		     c->window_full - advertised >= c->window_step))
		return tcp_window_select_any(c, false);
	/* Round up; the buffer keeps a reserve for this. */
	field = (advertised + (1u << c->rcv_shift) - 1) >> c->rcv_shift;
	c->rcv_adv = c->rcv_nxt + (field << c->rcv_shift);
	return (uint16_t)field;
}

/** Returns true if the next segment should carry SACK or D-SACK blocks. */
static inline bool tcp_sack_owed(const struct tcp_conn *c)
{
	return unlikely(c->ooo_count > 0 || c->flags & TCPF_DSACK) && c->flags & TCPF_SACK;
}

/** Stores a 32-bit value in network byte order, and returns its contribution to the checksum. */
static inline uint64_t tcp_store32(uint8_t *p, uint32_t v)
{
	v = rte_cpu_to_be_32(v);
	memcpy(p, &v, sizeof(v));
	return v;
}

#define TCP_OPT_TS_HEAD 0x0101080a /* NOP, NOP, kind, length: the usual timestamp layout */

static inline uint32_t tcp_opt_load32(const uint8_t *p)
{
	uint32_t v;

	memcpy(&v, p, sizeof(v));
	return rte_be_to_cpu_32(v);
}

/**
 * Parses the two common cases, no options or only timestamps. Returns false, with *out cleared, for
 * any other options.
 */
static inline bool tcp_options_parse_plain(
	const uint8_t *p, unsigned length, struct tcp_options *out)
{
	out->has_mss = out->has_shift = out->has_sack_permitted = out->has_ts = false;
	out->sack_count = 0;
	if (unlikely(length != TCP_TS_BYTES || tcp_opt_load32(p) != TCP_OPT_TS_HEAD))
		return length == 0;
	out->has_ts = true;
	out->ts_value = tcp_opt_load32(p + 4);
	out->ts_echo = tcp_opt_load32(p + 8);
	return true;
}

/** Writes the timestamps option (TCP_TS_BYTES) and returns its unfolded sum. */
static inline uint64_t tcp_options_put_ts(uint8_t *p, uint32_t value, uint32_t echo)
{
	return tcp_store32(p, TCP_OPT_TS_HEAD) + tcp_store32(p + 4, value) +
	       tcp_store32(p + 8, echo);
}

/**
 * Writes the options of a segment without SACK blocks, adds them to *sum, and returns their length.
 */
static inline unsigned tcp_options_build_plain(
	const struct tcp_conn *c, uint8_t *p, uint64_t *sum, uint64_t now_ns)
{
	if (unlikely(!(c->flags & TCPF_TS)))
		return 0;
	*sum += tcp_options_put_ts(p, tcp_ts_now(now_ns) + c->ts_offset, c->ts_recent);
	return TCP_TS_BYTES;
}

/**
 * Returns true if tcp_arm() can be skipped. That is the case when data is in flight without loss,
 * the timers have just restarted, and the wheel entry is no later than any possible deadline. The
 * entry then fires early and is rescheduled. A fast request-response exchange always takes this
 * path.
 */
static inline bool tcp_timer_stays(const struct tcp_conn *c, uint64_t now_ns)
{
	const uint64_t at_ns = c->wheel.deadline_ns;
	uint64_t least_ns = TCP_PTO_MIN_NS;

	if (c->pipe < 2u * c->mss)
		least_ns += c->peer_ack_delay_ns;
	return likely(c->tlp_start_ns == now_ns && c->rto_start_ns == now_ns &&
		      at_ns <= now_ns + RP_MIN(least_ns, c->rto_min_ns) &&
		      rp_wheel_armed(&c->wheel) && c->snd_una != c->snd_nxt &&
		      (c->flags & (TCPF_TLP_OUT | TCPF_ACK_DELAYED)) == 0 &&
		      c->ca_state == TCP_CA_OPEN && c->sacked_count == 0 && c->reo_ns == RP_NEVER &&
		      at_ns <= c->life_ns && c->timer_ns != RP_NEVER &&
		      c->timer != TCP_TIMER_NONE && at_ns <= c->progress_ns + c->user_timeout_ns);
}

/**
 * Returns a header mbuf for a data segment, or NULL if the pool is empty. The device was the last
 * reader of a recycled header, so the first write would miss the cache. The ring prefetches headers
 * a few segments ahead.
 */
static inline struct rte_mbuf *tcp_header_mbuf(struct rp_tcp_stack *s)
{
	struct rte_mbuf *m;

	if (unlikely(s->header_count <= TCP_HEADERS_AHEAD / 2)) {
		tcp_headers_more(s);
		if (s->header_count == 0)
			return NULL;
	}
	m = s->headers[s->header_first];
	s->header_first = (s->header_first + 1) % TCP_HEADERS_AHEAD;
	s->header_count--;
	return m;
}
