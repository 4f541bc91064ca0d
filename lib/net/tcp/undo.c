/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/tcp_priv.h>

/*
 * Undoing a window reduction after a spurious loss. Any of four signals proves that nothing was
 * lost:
 * - All data marked lost is acknowledged before any of it is retransmitted.
 * - The ACK of the first retransmission echoes an older timestamp (Eifel, RFC 3522 and RFC 4015).
 * - After an RTO, an ACK covers data that was never retransmitted (F-RTO, RFC 5682).
 * - D-SACKs report every retransmission as a duplicate (RFC 3708).
 */

/* Reductions within this many RTTs of the first can be undone together. */
#define UNDO_CHAIN_RTTS 8

void tcp_undo_begin(struct tcp_conn *c, uint64_t now_ns)
{
	/*
	 * With heavy reordering, the D-SACKs of a recovery arrive after the next recovery has
	 * begun. Treat such recoveries as a single episode.
	 */
	c->undo_chained = c->flags & TCPF_UNDO && c->undo_bytes > 0 && c->flags & TCPF_REORDERING &&
			  now_ns - c->undo_ns < UNDO_CHAIN_RTTS * c->srtt_ns;
	c->frto_ns = 0;
	c->undo_end = c->snd_nxt;
	if (c->undo_chained)
		return;
	c->flags |= TCPF_UNDO;
	c->undo_ns = now_ns;
	c->undo_una = c->undo_rtx_end = c->snd_una;
	c->undo_bytes = 0;
	c->undo_cwnd = c->cwnd;
	c->undo_ssthresh = c->ssthresh;
}

void tcp_undo_retransmitted(struct tcp_conn *c, const struct tseg *t)
{
	if (c->undo_bytes == 0) {
		c->undo_rtx_end = tseg_end(t);
		c->undo_ts = tcp_ts_now(c->rtx_stamp_ns) + c->ts_offset;
	}
	c->undo_bytes += tseg_span(t);
}

/* Returns all lost segments to the in-flight list, which is sorted by send time. */
static void undo_losses(struct tcp_conn *c)
{
	struct rp_list *l, *at;

	while ((l = rp_list_pop_front(&c->lost))) {
		struct tseg *t = tseg_of_xmit(l);

		t->flags &= ~TSEG_LOST;
		c->lost_bytes -= tseg_span(t);
		c->pipe += tseg_span(t);
		for (at = c->xmit.next; at != &c->xmit; at = at->next)
			if (tseg_of_xmit(at)->xmit_ns > t->xmit_ns)
				break;
		rp_list_push_back(at, l); /* inserts before `at` */
	}
}

void tcp_undo(struct tcp_conn *c)
{
	c->flags &= ~TCPF_UNDO;
	if (c->ca_state != TCP_CA_LOSS)
		c->flags |= TCPF_REORDERING; /* a spurious fast recovery implies reordering */
	tcp_stack_of(c)->counters->undo++;
	c->stat_undo++;
	c->cwnd = RP_MAX(c->cwnd, c->undo_cwnd);
	c->ssthresh = RP_MAX(c->ssthresh, c->undo_ssthresh);
	c->cc->on_undo(c);
	undo_losses(c);
	c->ca_state = TCP_CA_OPEN;
	c->dupacks = 0;
	c->dup_bytes = 0;
	c->frto_ns = 0;
	c->ecn &= ~TCP_ECN_CWR;
}

/*
 * Applies the Eifel test to the first ACK that covers the first retransmission (RFC 3522 section
 * 3.2).
 */
static bool undo_by_timestamp(struct tcp_conn *c, const struct tcp_ack_result *r)
{
	if (c->undo_rtx_end == c->undo_una || rp_seq_lt(c->snd_una, c->undo_rtx_end))
		return false;
	c->undo_rtx_end = c->undo_una;
	return r->original || tcp_echo_before(c, r, c->undo_ts);
}

/* Returns true if the ACK covers data that was sent only once, before the timeout. */
static bool undo_by_frto(const struct tcp_conn *c, const struct tcp_ack_result *r)
{
	return c->frto_ns > 0 && r->rtt_ns > 0 && r->rtt_xmit_ns < c->frto_ns;
}

/* Returns true if all data marked lost arrived before any of it was retransmitted. */
static bool undo_by_arrival(const struct tcp_conn *c)
{
	return c->ca_state == TCP_CA_RECOVERY && c->undo_bytes == 0 && c->lost_bytes == 0;
}

void tcp_undo_on_ack(struct tcp_conn *c, const struct tcp_ack_result *r)
{
	bool timeout = c->ca_state == TCP_CA_LOSS;

	if (undo_by_arrival(c))
		tcp_undo(c);
	if (c->ca_state == TCP_CA_OPEN || r->acked == 0)
		return;
	if (!undo_by_timestamp(c, r) && !undo_by_frto(c, r)) {
		c->frto_ns = 0; /* the ACK is for retransmitted data, so the timeout was real */
		return;
	}
	tcp_undo(c);
	if (timeout && r->rtt_ns > 0) {
		/* Base RACK on the original transmission instead of the spurious retransmission. */
		c->rack_xmit_ns = r->rtt_xmit_ns;
		c->rack_rtt_ns = r->rtt_ns;
		c->rack_end = c->snd_una;
	}
}
