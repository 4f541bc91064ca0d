/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/tcp_priv.h>

/*
 * Explicit congestion notification: negotiation, echoing of marks, and the sender's response.
 * Section numbers refer to RFC 3168. DCTCP's echo follows RFC 8257 section 3.2.
 */

void tcp_ecn_on_syn(struct tcp_conn *c, const struct tcp_segment_in *in)
{
	uint8_t flags = in->flags & (TCP_ECE | TCP_CWR), want = TCP_ECE | TCP_CWR;

	if (in->flags & TCP_ACK)
		want = TCP_ECE; /* a SYN-ACK with both flags merely reflects the SYN */
	c->ecn &= ~(TCP_ECN_ON | TCP_ECN_ECT);
	if (flags != want || !(c->ecn & (in->flags & TCP_ACK ? TCP_ECN_ASKED : TCP_ECN_ACCEPT)))
		return;
	c->ecn |= TCP_ECN_ON;
	/*
	 * After sending a SYN without the offer, this side must not send ECT (section 6.1.1). The
	 * peer still may, if it received the first SYN.
	 */
	if (!(in->flags & TCP_ACK) || c->ecn & TCP_ECN_ASK)
		c->ecn |= TCP_ECN_ECT;
}

void tcp_ecn_established(struct tcp_conn *c)
{
	/* Without ECN the field becomes 0, which lets the fast path skip all ECN code. */
	c->ecn &= TCP_ECN_ON | TCP_ECN_ECT;
	c->ecn_recover = c->snd_una - 1;
}

/* Toggles the echo. DCTCP first acknowledges pending data with the old value. */
static void ecn_toggle_echo(struct tcp_conn *c, uint64_t now_ns)
{
	if (c->ecn & TCP_ECN_DCTCP && c->rcv_nxt != c->last_ack_sent)
		tcp_send_control(c, c->snd_nxt, TCP_ACK, now_ns);
	c->ecn ^= TCP_ECN_ECHO;
}

void tcp_ecn_data(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	bool ce = in->ecn == RP_NET_ECN_CE;

	if (in->length == 0)
		return; /* only data segments can be marked (section 6.1.4) */
	if (ce)
		tcp_stack_of(c)->counters->ecn_ce_rx++;
	if (c->ecn & TCP_ECN_DCTCP) {
		if (ce != !!(c->ecn & TCP_ECN_ECHO))
			ecn_toggle_echo(c, now_ns);
		return;
	}
	/* Echo until CWR arrives (section 6.1.3). A mark on the CWR segment starts a new echo. */
	if (in->flags & TCP_CWR)
		c->ecn &= ~TCP_ECN_ECHO;
	if (ce)
		c->ecn |= TCP_ECN_ECHO;
}

void tcp_ecn_reduced(struct tcp_conn *c)
{
	c->ecn_recover = c->snd_nxt;
	if (c->ecn & TCP_ECN_ON)
		c->ecn |= TCP_ECN_CWR;
}

void tcp_ecn_ack(struct tcp_conn *c, const struct tcp_segment_in *in, struct tcp_ack_result *r)
{
	bool ece = in->flags & TCP_ECE;

	/* During the handshake ECE negotiates ECN and reports no congestion (6.1.1). */
	if (!tcp_synchronized(c))
		return;
	if (c->cc->on_marks && r->acked > 0)
		c->cc->on_marks(c, r->acked, ece);
	if (!ece)
		return;
	r->ece = true; /* this ACK must not grow cwnd (section 6.1.2) */
	/* Reduce at most once per window of data. */
	if (c->ca_state != TCP_CA_OPEN || !rp_seq_gt(c->snd_una, c->ecn_recover))
		return;
	tcp_stack_of(c)->counters->ecn_reductions++;
	/* The flight size at the time of the mark includes the bytes of this ACK. */
	c->cc_acked = r->acked;
	c->ssthresh = c->cc->reduce(c, TCP_CONGESTION_ECN);
	c->cc_acked = 0;
	c->cwnd = RP_MIN(c->cwnd, c->ssthresh);
	c->flags &= ~TCPF_UNDO; /* a mark proves congestion, so an earlier reduction must stay */
	tcp_ecn_reduced(c);
}

uint8_t tcp_ecn_output(struct tcp_conn *c, const struct tseg *t, uint8_t *flags)
{
	bool fresh = t->length > 0 && !(t->flags & TSEG_SENT);

	if (t->flags & TSEG_SYN) {
		if (c->state == TCPS_SYN_SENT)
			*flags |= c->ecn & TCP_ECN_ASK ? TCP_ECE | TCP_CWR : 0;
		else
			*flags |= c->ecn & TCP_ECN_ON ? TCP_ECE : 0;
		return RP_NET_ECN_NONE;
	}
	if (c->ecn & TCP_ECN_ECHO)
		*flags |= TCP_ECE;
	/* Retransmissions carry neither ECT nor CWR (section 6.1.5). */
	if (!fresh)
		return RP_NET_ECN_NONE;
	if (c->ecn & TCP_ECN_CWR) {
		c->ecn &= ~TCP_ECN_CWR;
		*flags |= TCP_CWR;
	}
	return c->ecn & TCP_ECN_ECT ? RP_NET_ECN_ECT0 : RP_NET_ECN_NONE;
}
