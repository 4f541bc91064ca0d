/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/output_priv.h>

/*
 * Segments that are not in a send queue: ACKs, probes, resets, and replies that have no connection.
 * Replies to unacceptable segments are rate-limited.
 */

/* Writes the options of a segment without data, adds them to *sum, and returns their length. */
static unsigned control_options(struct tcp_conn *c, uint8_t *p, uint64_t *sum, uint64_t now_ns)
{
	unsigned length, sacks;

	if (!tcp_sack_owed(c)) {
		out_ack_sent(c);
		return tcp_options_build_plain(c, p, sum, now_ns);
	}
	length = tcp_options_build(c, p, TCP_OPTIONS_MAX, &sacks, now_ns);
	*sum += rp_csum_header(p, length);
	out_acked(c, sacks);
	return length;
}

bool tcp_send_control(struct tcp_conn *c, uint32_t seq, uint8_t flags, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	struct rte_mbuf *m = out_alloc_control(s);
	unsigned options;
	uint64_t sum = 0;

	if (!m)
		return false;
	if (c->ecn & TCP_ECN_ECHO && !(flags & TCP_RST))
		flags |= TCP_ECE;
	options = control_options(c, out_options(m), &sum, now_ns);
	m->data_len = (uint16_t)(TCP_OUT_HEADERS + options);
	m->pkt_len = m->data_len;
	sum += out_header(m, &c->key, seq, c->rcv_nxt, flags, tcp_window_select(c), options);
	if (flags & TCP_RST)
		s->counters->rst_sent++;
	else
		s->counters->acks_sent++;
	out_segment(s, c->neigh, &c->key, m, options, sum, RP_NET_ECN_NONE, now_ns);
	return true;
}

void tcp_send_reply(struct rp_tcp_stack *s, const struct tcp_reply *r, uint64_t now_ns)
{
	struct rp_list nobody;
	struct rp_neigh *neigh;
	struct rte_mbuf *m;
	unsigned options = 0;
	uint64_t sum;

	rp_list_init(&nobody);
	neigh = rp_neigh_ref(s->net, &r->key->remote, &nobody, now_ns);
	if (!neigh)
		return;
	m = out_alloc_control(s);
	if (m) {
		if (r->options_length > 0) {
			memcpy(out_options(m), r->options, r->options_length);
			options = r->options_length;
		} else if (r->ts) {
			tcp_options_put_ts(out_options(m), r->ts_value, r->ts_echo);
			options = TCP_TS_BYTES;
		}
		m->data_len = (uint16_t)(TCP_OUT_HEADERS + options);
		m->pkt_len = m->data_len;
		sum = rp_csum_header(out_options(m), options);
		sum += out_header(m, r->key, r->seq, r->ack, r->flags, r->window, options);
		out_segment(s, neigh, r->key, m, options, sum, RP_NET_ECN_NONE, now_ns);
	}
	rp_neigh_unref(s->net, neigh, &nobody);
}

void tcp_challenge_ack(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	/*
	 * Apply the connection's limit first, so that a single peer cannot exhaust the shared limit
	 * (RFC 5961 section 7). The shared limit is randomized, so that counting ACKs reveals
	 * nothing about other connections.
	 */
	if (!tcp_bucket_take(&c->challenge, now_ns, 50 * RP_NS_PER_MS, 10) ||
		!tcp_bucket_take(&s->challenge, now_ns,
			RP_NS_PER_MS / 2 + rp_rand_below(&s->rand, RP_NS_PER_MS), 100))
		return;
	if (tcp_send_control(c, c->snd_nxt, TCP_ACK, now_ns))
		s->counters->challenge_acks++;
}

void tcp_reset_unknown(struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_segment_in *in, uint64_t now_ns)
{
	struct tcp_reply r = {.key = key, .flags = TCP_RST};

	if (!tcp_bucket_take(&s->rst, now_ns, RP_NS_PER_MS, 200))
		return;
	if (in->flags & TCP_ACK) {
		r.seq = in->ack;
	} else {
		r.flags |= TCP_ACK;
		r.ack = tcp_seg_in_end(in);
	}
	s->counters->rst_sent++;
	tcp_send_reply(s, &r, now_ns);
}
