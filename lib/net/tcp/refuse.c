/* SPDX-License-Identifier: Apache-2.0 */

#include <net/tcp/tcp_priv.h>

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
