/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/tcp_priv.h>

/*
 * Path MTU discovery (RFC 1191, RFC 8201). The stack validates ICMP errors as RFC 5927 advises,
 * caches the MTU for each peer, and tries the full size again after ten minutes.
 *
 * A black hole is a path that drops large packets without an ICMP error (RFC 2923). A short outage
 * or a paused peer causes the same timeouts, and must not cost ten minutes of small segments. The
 * stack therefore restores the MSS as soon as a small segment has arrived. The black hole is
 * confirmed only if the next large segment times out too, and a small segment arrives again.
 */

#define PMTU_AGE_NS (600 * RP_NS_PER_S) /* RFC 1191 section 6.3 */
#define PMTU_GAP_NS (1 * RP_NS_PER_S)	/* rate limit of ICMP errors per connection */
#define PMTU_BURST 4
#define PMTU_GUESS 1024u      /* MTU to try after detecting a black hole */
#define PMTU_TIMEOUTS 2	      /* earlier timeouts at the third timeout in a row */
#define PMTU_TIMEOUTS_AGAIN 1 /* the same, when the previous large segment was lost too */

static uint32_t pmtu_overhead(const struct tcp_conn *c)
{
	return rp_net_overhead(&c->key.remote) + (c->flags & TCPF_TS ? TCP_TS_BYTES : 0);
}

static struct tcp_pmtu *pmtu_slot(struct rp_tcp_stack *s, const union rp_ip *remote)
{
	const struct flow_key host = {.remote = *remote};

	return &s->pmtu[flow_hash(&s->flows, &host) % s->config.connections_max];
}

static uint16_t pmtu_guess(const struct tcp_conn *c)
{
	return (uint16_t)RP_MAX(PMTU_GUESS, tcp_mtu_min(&c->key));
}

static void black_hole_set(struct tcp_conn *c, enum tcp_black_hole state)
{
	c->black_hole = state;
	if (state == TCP_BLACK_HOLE_NONE || state == TCP_BLACK_HOLE_CONFIRMED)
		c->flags &= ~TCPF_PMTU_TRIAL;
	else
		c->flags |= TCPF_PMTU_TRIAL;
}

/* Lowers the MSS to fit a path MTU, and marks larger segments in flight for retransmission. */
static void pmtu_lower(struct tcp_conn *c, uint16_t mtu)
{
	struct rp_list *l, *next;

	c->mss = (uint16_t)(mtu - pmtu_overhead(c));
	rp_list_foreach_safe (l, next, &c->xmit)
		if (tseg_of_xmit(l)->length > c->mss)
			tcp_mark_lost(c, tseg_of_xmit(l));
}

static void pmtu_restore(struct tcp_conn *c)
{
	c->flags &= ~TCPF_PMTU;
	c->mss = c->mss_full;
	black_hole_set(c, TCP_BLACK_HOLE_NONE);
}

/* Keeps a lowered MSS for PMTU_AGE_NS, and caches the MTU for other connections to the peer. */
static void pmtu_keep(struct tcp_conn *c, uint16_t mtu, bool black_hole, uint64_t now_ns)
{
	c->pmtu_ns = now_ns;
	c->flags |= TCPF_PMTU;
	black_hole_set(c, black_hole ? TCP_BLACK_HOLE_CONFIRMED : TCP_BLACK_HOLE_NONE);
	*pmtu_slot(tcp_stack_of(c), &c->key.remote) = (struct tcp_pmtu){.remote = c->key.remote,
		.learned_ns = now_ns,
		.mtu = mtu,
		.black_hole = black_hole};
}

void tcp_pmtu_apply(struct tcp_conn *c, uint64_t now_ns)
{
	const struct tcp_pmtu *p = pmtu_slot(tcp_stack_of(c), &c->key.remote);

	if (p->learned_ns == 0 || now_ns - p->learned_ns > PMTU_AGE_NS ||
		!rp_ip_equal(&p->remote, &c->key.remote) || p->mtu - pmtu_overhead(c) >= c->mss)
		return;
	c->mss = (uint16_t)(p->mtu - pmtu_overhead(c));
	c->pmtu_ns = p->learned_ns;
	c->flags |= TCPF_PMTU;
	if (p->black_hole)
		black_hole_set(c, TCP_BLACK_HOLE_CONFIRMED);
}

/* Returns true if the segment that contains `seq` was sent and is larger than `mss`. */
static bool pmtu_plausible(const struct tcp_conn *c, uint32_t seq, uint32_t mss)
{
	const struct rp_list *l;

	rp_list_foreach (l, &c->segs) {
		const struct tseg *t = tseg_of_link(l);

		if (!(t->flags & TSEG_SENT) || rp_seq_gt(t->seq, seq))
			return false;
		if (rp_seq_gt(tseg_end(t), seq))
			return t->length > mss;
	}
	return false;
}

void tcp_pmtu_too_big(struct tcp_conn *c, uint32_t seq, uint16_t mtu, uint64_t now_ns)
{
	struct rp_tcp_counters *n = tcp_stack_of(c)->counters;
	uint32_t overhead = pmtu_overhead(c);

	/* An MTU below the protocol minimum is probably an attack (RFC 5927 section 7). */
	if (mtu < tcp_mtu_min(&c->key) || mtu - overhead >= c->mss || !tcp_synchronized(c)) {
		n->drop_icmp_invalid++;
		return;
	}
	/*
	 * Limit the rate, because the search is linear and each accepted error causes
	 * retransmissions.
	 */
	if (!tcp_bucket_take(&c->pmtu_bucket, now_ns, PMTU_GAP_NS, PMTU_BURST)) {
		n->drop_icmp_rate++;
		return;
	}
	if (!pmtu_plausible(c, seq, mtu - overhead)) {
		n->drop_icmp_invalid++;
		return;
	}
	n->icmp_too_big++;
	pmtu_lower(c, mtu);
	pmtu_keep(c, mtu, false, now_ns);
}

void tcp_pmtu_age(struct tcp_conn *c, uint64_t now_ns)
{
	if (now_ns - c->pmtu_ns <= PMTU_AGE_NS)
		return;
	pmtu_restore(c);
}

void tcp_pmtu_forget(struct tcp_conn *c)
{
	struct tcp_pmtu *cached = pmtu_slot(tcp_stack_of(c), &c->key.remote);

	if (rp_ip_equal(&cached->remote, &c->key.remote))
		cached->learned_ns = 0;
	pmtu_restore(c);
}

void tcp_pmtu_suspect(struct tcp_conn *c)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	const struct tseg *head = tcp_head(c);
	uint32_t mss = pmtu_guess(c) - pmtu_overhead(c), bytes = RP_MIN(head->length, c->mss);
	bool again = c->black_hole == TCP_BLACK_HOLE_RETRYING;

	if (!s->config.pmtu_blackhole || !tcp_synchronized(c) || bytes <= mss ||
		c->timeouts != (again ? PMTU_TIMEOUTS_AGAIN : PMTU_TIMEOUTS))
		return;
	s->counters->pmtu_blackhole++;
	c->black_hole_end = head->seq + bytes;
	c->black_hole_bytes = (uint16_t)bytes;
	c->black_hole_mss = c->mss;
	black_hole_set(c, again ? TCP_BLACK_HOLE_SUSPECTED_AGAIN : TCP_BLACK_HOLE_SUSPECTED);
	pmtu_lower(c, pmtu_guess(c));
}

/* Returns true if `ack` covers a segment that is as large as the segment that timed out. */
static bool large_segment_arrived(const struct tcp_conn *c, uint32_t ack)
{
	const struct rp_list *l;

	rp_list_foreach (l, &c->segs) {
		const struct tseg *t = tseg_of_link(l);

		if (!(t->flags & TSEG_SENT) || rp_seq_gt(tseg_end(t), ack))
			break;
		if (t->length >= c->black_hole_bytes)
			return true;
	}
	return false;
}

void tcp_pmtu_on_ack(struct tcp_conn *c, uint32_t ack, uint64_t now_ns)
{
	if (c->black_hole == TCP_BLACK_HOLE_RETRYING) {
		if (large_segment_arrived(c, ack))
			black_hole_set(c, TCP_BLACK_HOLE_NONE);
	} else if (rp_seq_leq(c->black_hole_end, ack)) {
		/*
		 * Only the segment's first part was sent again, so the large original has arrived.
		 */
		c->mss = c->black_hole_mss;
		black_hole_set(c, TCP_BLACK_HOLE_NONE);
	} else if (c->black_hole == TCP_BLACK_HOLE_SUSPECTED) {
		c->mss = c->black_hole_mss;
		black_hole_set(c, TCP_BLACK_HOLE_RETRYING);
	} else {
		pmtu_keep(c, pmtu_guess(c), true, now_ns);
	}
}

uint32_t tcp_pmtu_black_hole(const struct tcp_conn *c)
{
	return c->black_hole == TCP_BLACK_HOLE_CONFIRMED ? c->mss + pmtu_overhead(c) : 0;
}
