/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Processing of acknowledgements: frees acknowledged segments, measures the RTT (RFC 6298), and
 * passes anything unusual to loss.c.
 *
 * tcp_ack() has three paths. ack_only() handles an ACK of the only segment in flight, and
 * ack_several() an ordinary ACK of several segments. ack_any() handles SACK blocks, duplicate ACKs
 * and recovery.
 */

#include <net/tcp/hot_priv.h>

/* The minimum RTT covers the last one to two periods, so it follows a path that becomes longer. */
#define RTT_MIN_PERIOD_NS (60 * RP_NS_PER_S)
/* Stored sequence numbers are aged each time snd_una crosses a multiple of this distance. */
#define MARKER_AGE_BYTES (1u << 28)

/* Updates SRTT, RTTVAR and the RTO with a sample (RFC 6298 section 2). */
static inline void rtt_smooth(struct tcp_conn *c, uint64_t rtt_ns)
{
	if (unlikely(c->srtt_ns == 0)) {
		c->srtt_ns = rtt_ns;
		c->rttvar_ns = rtt_ns / 2;
	} else {
		uint64_t delta_ns = c->srtt_ns > rtt_ns ? c->srtt_ns - rtt_ns : rtt_ns - c->srtt_ns;

		c->rttvar_ns = (3 * c->rttvar_ns + delta_ns) / 4;
		c->srtt_ns = RP_MAX((7 * c->srtt_ns + rtt_ns) / 8, 1u);
	}
	c->rto_ns = c->srtt_ns + 4 * c->rttvar_ns;
}

/* Keeps the windowed minimum of RFC 8985 6.2 step 1. */
static void rtt_min_update(struct tcp_conn *c, uint64_t rtt_ns, uint64_t now_ns)
{
	if (now_ns >= c->rtt_period_end_ns) {
		c->rtt_min_ns = c->rtt_period_min_ns;
		c->rtt_period_end_ns = now_ns + RTT_MIN_PERIOD_NS;
	}
	c->rtt_period_min_ns = rtt_ns;
	c->rtt_min_ns = RP_MIN(c->rtt_min_ns, rtt_ns);
}

/* Takes the RTT of a segment that was sent once. The sample ends the backoff (RFC 6298 5). */
static inline void rtt_sample(struct tcp_conn *c, uint64_t rtt_ns, uint64_t now_ns)
{
	c->backoff = 0;
	c->probes_held = false;
	rtt_smooth(c, rtt_ns);
	if (unlikely(rtt_ns < c->rtt_period_min_ns || now_ns >= c->rtt_period_end_ns))
		rtt_min_update(c, rtt_ns, now_ns);
}

/*
 * Handles an ACK that covers only retransmitted data. Karn's algorithm forbids a sample, so the
 * RTO stays backed off and no loss probe is sent until new data has been measured. Otherwise a
 * round trip that has outgrown these timers would never be measured again.
 *
 * A timestamp echo removes the ambiguity (RFC 6298 3, RFC 7323 4.1), but only to a millisecond. It
 * is used after a timeout, and when it proves that SRTT is too low. An ACK with a D-SACK proves
 * nothing: the ACK of the first transmission may have been lost.
 */
static void rtt_of_retransmission(struct tcp_conn *c, const struct tcp_ack_result *r)
{
	if (c->ca_state != TCP_CA_RECOVERY)
		c->probes_held = true;
	if (r->echo_rtt_ns > 0 && (c->backoff > 0 || (r->echo_rtt_ns > c->srtt_ns && !r->dsack))) {
		c->backoff = 0;
		rtt_smooth(c, r->echo_rtt_ns);
	}
}

/*
 * Sequence numbers compare correctly only within 2^31 bytes of each other. Every stored number that
 * can fall behind snd_una without limit is therefore pulled along or forgotten here. A new field of
 * that kind belongs in this function and in check_markers().
 */
static void markers_age(struct tcp_conn *c)
{
	const uint32_t oldest = c->snd_una - MARKER_AGE_BYTES;
	uint32_t *const markers[] = {&c->recover, &c->ecn_recover, &c->reo_round_end, &c->rack_fack,
		&c->rack_end, &c->limited_end, &c->hystart.round_end, &c->snd_wl2};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(markers); i++)
		*markers[i] = rp_seq_max(*markers[i], oldest);
	if (rp_seq_lt(c->undo_una, oldest))
		c->flags &= ~TCPF_UNDO;
	for (unsigned i = 0; i < TCP_WATCHED; i++)
		if (rp_seq_lt(c->watched[i].end, oldest))
			c->watched[i].again_ns = 0;
	if (rp_seq_lt(c->dsack_seen_ack, oldest))
		c->dsack_seen = (struct tcp_range){0};
	c->sack_cache_count = 0;
}

/* Ages the stored sequence numbers if the last `acked` bytes took snd_una across a boundary. */
static inline void markers_follow(struct tcp_conn *c, uint32_t acked)
{
	if (unlikely(c->snd_una % MARKER_AGE_BYTES < acked))
		markers_age(c);
}

/* A batch of acknowledged mbufs that return to their pool in a single call. */
#define ACK_FREED 16
struct ack_freed {
	struct rte_mbuf *mbufs[ACK_FREED];
	unsigned count;
};

static void ack_freed_back(struct ack_freed *f)
{
	rte_mempool_put_bulk(f->mbufs[0]->pool, (void **)f->mbufs, f->count);
	f->count = 0;
}

static inline void ack_free(struct ack_freed *f, struct rte_mbuf *m)
{
	if (!rp_mbuf_is_plain(m)) {
		rte_pktmbuf_free(m);
		return;
	}
	if (f->count > 0 && (f->count == ACK_FREED || f->mbufs[0]->pool != m->pool))
		ack_freed_back(f);
	f->mbufs[f->count++] = m;
}

/* Returns true for a data segment that was sent once and is neither SACKed nor lost. */
static inline bool ack_is_common(const struct tseg *t)
{
	return (t->flags & ~TSEG_SUM) == TSEG_SENT;
}

/*
 * Frees the common segments at the head of the queue that `ack` covers. Returns the sequence number
 * after the last freed segment, and stores its send time in *xmit_ns.
 */
static inline uint32_t ack_take(struct tcp_conn *c, uint32_t ack, uint64_t *xmit_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	struct rp_list *first = c->segs.next, *l;
	uint32_t end = c->snd_una, n = 0, mbufs = 0;
	struct ack_freed freed;

	freed.count = 0;
	for (l = first; l != &c->segs; l = l->next) {
		struct tseg *t = tseg_of_link(l);

		if (!ack_is_common(t) || rp_seq_gt(t->seq + t->length, ack))
			break;
		tcp_tseg_fetch_next(c, t);
		end = t->seq + t->length;
		*xmit_ns = t->xmit_ns;
		if (c->sack_hint == t)
			c->sack_hint = NULL;
		rp_list_remove(&t->xmit);
		mbufs += tcp_guest_charge(c, t);
		ack_free(&freed, t->payload);
		n++;
	}
	if (n == 0)
		return end;
	rp_list_move_front(&s->tseg_free, first, l->prev);
	s->tseg_count -= n;
	if (c->is_guest)
		tcp_guest_released(c, mbufs);
	if (freed.count == 1)
		rte_mbuf_raw_free(freed.mbufs[0]);
	else if (freed.count > 0)
		ack_freed_back(&freed);
	c->pipe -= end - c->snd_una;
	return end;
}

/*
 * Frees common segments in bulk if no later data has been SACKed. The segments were sent in order,
 * so only the last matters for RACK and the RTT.
 */
static inline void ack_plain(
	struct tcp_conn *c, uint32_t ack, struct tcp_ack_result *r, uint64_t now_ns)
{
	uint64_t xmit_ns = 0;
	uint32_t end;

	if (rp_seq_gt(c->rack_fack, c->snd_una))
		return;
	end = ack_take(c, ack, &xmit_ns);
	if (end == c->snd_una)
		return;
	r->delivered += end - c->snd_una;
	r->at_una = false;
	tcp_rack_rtt(r, xmit_ns, now_ns - xmit_ns);
	tcp_rack_newest(c, end, xmit_ns, now_ns - xmit_ns);
}

/* Frees or trims the remaining acknowledged segments individually, and advances snd_una. */
static void ack_rest(struct tcp_conn *c, uint32_t ack, struct tcp_ack_result *r, uint64_t now_ns)
{
	struct tseg *t;

	while ((t = tcp_head(c)) && t->flags & TSEG_SENT && rp_seq_gt(ack, t->seq)) {
		uint32_t span, n;

		/* RACK must not take the rest of a large segment as delivered. */
		if (t->length > c->mss)
			tcp_sendq_split_at(c, t, ack);
		span = tseg_span(t);
		n = RP_MIN(ack - t->seq, span);
		tcp_tseg_fetch_next(c, t);
		if (!(t->flags & TSEG_SACKED)) {
			r->delivered += n;
			tcp_rack_delivered(c, t, r, now_ns);
		}
		r->at_una = false;
		if (n < span) {
			tcp_sendq_trim(c, t, n);
			break;
		}
		if (t->flags & TSEG_FIN)
			c->flags |= TCPF_FIN_ACKED;
		tcp_sendq_drop(c, t);
	}
	c->snd_una = ack;
}

/* Applies a cumulative ACK to the send queue. */
static void ack_cumulative(
	struct tcp_conn *c, uint32_t ack, struct tcp_ack_result *r, uint64_t now_ns)
{
	/*
	 * The timestamp echo refers only to the segment at the left edge (RFC 7323 section 4.3),
	 * which is processed first.
	 */
	r->at_una = true;
	r->acked = ack - c->snd_una;
	ack_plain(c, ack, r, now_ns);
	ack_rest(c, ack, r, now_ns);
}

/*
 * Restarts the timers after snd_una has advanced, and queues a FIN that waited for the SYN's ACK.
 */
static void ack_progress(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	c->timeouts = 0;
	c->progress_ns = c->rto_start_ns = c->tlp_start_ns = now_ns;
	rp_neigh_confirm(s->net, c->neigh, now_ns);
	if (c->flags & TCPF_FIN_PENDING && !(c->fin_seg.flags & TSEG_OWNED))
		tcp_sendq_flag(c, TSEG_FIN);
}

/* Finishes an ACK after its cumulative part: SACK blocks, RTT, ECN, loss detection and cwnd. */
static void ack_follow(struct tcp_conn *c, const struct tcp_segment_in *in,
	struct tcp_ack_result *r, uint64_t now_ns)
{
	if (in->opt.sack_count > 0)
		tcp_sack_input(c, in, r, now_ns);
	if (r->acked > 0)
		ack_progress(c, now_ns);
	else if (r->delivered > 0)
		c->tlp_start_ns = now_ns;
	if (r->delivered > 0)
		c->probes = 0;
	if (r->rtt_ns > 0)
		rtt_sample(c, r->rtt_ns, now_ns);
	else if (r->acked > 0)
		rtt_of_retransmission(c, r);
	markers_follow(c, r->acked);
	if (c->ecn)
		tcp_ecn_ack(c, in, r);
	if (tcp_loss_idle(c, r))
		c->reo_ns = RP_NEVER;
	else if (r->acked > 0 || r->delivered > 0 || r->dupack || r->dsack)
		tcp_loss_on_ack(c, r, now_ns);
}

static void ack_any(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_counters *n = tcp_stack_of(c)->counters;
	struct tcp_ack_result r = {.has_ts = in->opt.has_ts, .ts_echo = in->opt.ts_echo};
	uint32_t window = c->snd_wnd;

	if (rp_seq_lt(in->ack, c->snd_una)) {
		/* This ACK was overtaken by a newer ACK, but its SACK blocks may still be new. */
		c->snd_wl1 = rp_seq_max(c->snd_wl1, c->rcv_nxt - MARKER_AGE_BYTES);
		tcp_sack_input(c, in, &r, now_ns);
		if (r.delivered > 0 || r.dsack)
			tcp_loss_on_ack(c, &r, now_ns);
		return;
	}
	tcp_update_send_window(c, in);
	/* The definition of a duplicate ACK in RFC 5681 section 2. */
	if (in->ack == c->snd_una && c->snd_una != c->snd_nxt && in->length == 0 &&
		!(in->flags & (TCP_SYN | TCP_FIN)) && c->snd_wnd == window) {
		r.dupack = true;
		n->dupacks_rx++;
	}
	if (in->ack != c->snd_una) {
		if (unlikely(c->flags & TCPF_PMTU_TRIAL))
			tcp_pmtu_on_ack(c, in->ack, now_ns);
		ack_cumulative(c, in->ack, &r, now_ns);
	}
	ack_follow(c, in, &r, now_ns);
}

/*
 * Continues on the general path after ack_take() met an unusual segment, or RACK suspects a loss.
 */
static void ack_finish_slow(struct tcp_conn *c, const struct tcp_segment_in *in, uint32_t una,
	uint32_t end, uint64_t xmit_ns, uint64_t now_ns)
{
	struct tcp_ack_result r = {.has_ts = in->opt.has_ts, .ts_echo = in->opt.ts_echo};

	if (end != una) {
		r.delivered = end - una;
		tcp_rack_rtt(&r, xmit_ns, now_ns - xmit_ns);
	}
	r.at_una = end == una;
	ack_rest(c, in->ack, &r, now_ns);
	r.acked = in->ack - una;
	ack_follow(c, in, &r, now_ns);
}

/*
 * Finishes an ordinary ACK up to `end`, whose segments are already freed: only the timers and the
 * RTT change.
 */
static RP_INLINE void ack_finish_fast(
	struct tcp_conn *c, uint32_t end, uint64_t xmit_ns, uint64_t now_ns)
{
	uint32_t acked = end - c->snd_una;

	c->snd_una = end;
	c->probes = c->timeouts = 0;
	c->reo_ns = RP_NEVER;
	c->progress_ns = c->rto_start_ns = c->tlp_start_ns = now_ns;
	rtt_sample(c, RP_MAX(now_ns - xmit_ns, 1u), now_ns);
	markers_follow(c, acked);
	if (c->ecn && c->cc->on_marks)
		c->cc->on_marks(c, acked, false);
	rp_neigh_confirm(tcp_stack_of(c)->net, c->neigh, now_ns);
}

static void ack_several(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	uint64_t xmit_ns = 0;
	uint32_t una = c->snd_una, end = ack_take(c, in->ack, &xmit_ns);

	if (end != una)
		tcp_rack_newest(c, end, xmit_ns, now_ns - xmit_ns);
	if (end != in->ack || !tcp_rack_quiet(c))
		ack_finish_slow(c, in, una, end, xmit_ns, now_ns);
	else
		ack_finish_fast(c, end, xmit_ns, now_ns);
}

/* Handles an ACK of the only segment in flight, as in a request-response exchange. */
static RP_INLINE void ack_only(struct tcp_conn *c, struct tseg *t, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	rp_list_init(&c->xmit);
	rp_list_remove(&t->link);
	rp_list_push_front(&s->tseg_free, &t->link);
	s->tseg_count--;
	if (c->is_guest)
		tcp_guest_released(c, tcp_guest_charge(c, t));
	c->sack_hint = NULL;
	c->pipe = 0;
	tcp_rack_newest(c, c->snd_nxt, t->xmit_ns, now_ns - t->xmit_ns);
	ack_finish_fast(c, c->snd_nxt, t->xmit_ns, now_ns);
	rp_mbuf_free(t->payload);
}

/*
 * Most ACKs only advance snd_una while nothing is lost and cwnd is not the limit. Those ACKs bypass
 * ack_any().
 */
RP_INLINE void tcp_ack(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	const uint32_t flags = TCPF_SACK | TCPF_TLP_OUT | TCPF_CWND_LIMITED | TCPF_FIN_PENDING |
			       TCPF_STALLED | TCPF_PMTU_TRIAL;
	const uint32_t una = c->snd_una, ack = in->ack;
	struct tseg *head;

	if (unlikely((c->flags & flags) != TCPF_SACK || c->ca_state != TCP_CA_OPEN ||
		     c->lost_bytes > 0 || in->opt.sack_count > 0 ||
		     in->flags & (TCP_SYN | TCP_ECE) || !rp_seq_gt(ack, una) ||
		     rp_seq_gt(c->rack_fack, una))) {
		ack_any(c, in, now_ns);
		return;
	}
	tcp_update_send_window(c, in);
	head = tseg_of_link(c->segs.next);
	if (likely(ack == c->snd_nxt && head->length == ack - una && ack_is_common(head)))
		ack_only(c, head, now_ns);
	else
		ack_several(c, in, now_ns);
}
