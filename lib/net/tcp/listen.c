/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Passive open: finding the listener, enforcing its backlog, and creating a half-open connection
 * from a SYN. tcp_syn_options() also serves active opens.
 */

#include <errno.h>

#include <net/tcp/tcp_priv.h>

struct tcp_listener *tcp_listener_find(struct rp_tcp_stack *s, uint16_t port)
{
	for (uint32_t i = 0; i < s->config.listeners_max; i++)
		if (s->listeners[i].port == port && port != 0)
			return &s->listeners[i];
	return NULL;
}

/* An option is used only if the peer's SYN offers it. */
void tcp_syn_options(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	const struct tcp_options *o = &in->opt;
	uint32_t mss = o->has_mss ? RP_MAX(o->mss, RP_TCP_MSS_MIN) : tcp_mss_default(&c->key);

	if (!o->has_ts)
		c->flags &= ~TCPF_TS;
	if (!o->has_sack_permitted)
		c->flags &= ~TCPF_SACK;
	if (!o->has_shift)
		c->flags &= ~TCPF_SHIFT;
	if (c->flags & TCPF_SHIFT) {
		c->snd_shift = o->shift;
		c->rcv_shift = s->rcv_shift;
	} else {
		c->snd_shift = c->rcv_shift = 0;
	}
	if (c->flags & TCPF_TS) {
		c->ts_recent = o->ts_value;
		c->ts_recent_ns = now_ns;
	}
	tcp_ecn_on_syn(c, in);
	c->mss = (uint16_t)(RP_MIN(mss, c->mss_max) - (c->flags & TCPF_TS ? TCP_TS_BYTES : 0));
	c->mss_full = c->mss;
	tcp_window_init(c);
	tcp_pmtu_apply(c, now_ns);
	c->rcv_mss = (uint16_t)RP_MIN(TCP_MSS_DEFAULT, c->mss);
	c->irs = in->seq;
	c->rcv_nxt = c->last_ack_sent = in->seq + 1;
	c->rcv_adv = c->rcv_nxt + RP_MIN(s->config.receive_buffer_bytes, (uint32_t)UINT16_MAX);
	/* The window of a SYN is never scaled (RFC 7323 section 2.2). */
	c->snd_wnd = c->snd_wnd_max = in->window;
	c->snd_wl1 = in->seq;
	c->snd_wl2 = in->flags & TCP_ACK ? in->ack : c->iss;
	c->cwnd = tcp_initial_window(c);
}

struct tcp_conn *tcp_listen_conn(
	struct rp_tcp_stack *s, struct tcp_listener *l, const struct flow_key *key, uint64_t now_ns)
{
	struct tcp_conn *c;

	if (s->pressure) {
		s->counters->drop_pressure++;
		return NULL;
	}
	c = tcp_conn_new(s, key, now_ns);
	if (!c) {
		s->counters->drop_nomem++;
		return NULL;
	}
	c->listener = l;
	l->half_open++;
	s->half_open++;
	c->flags |= TCPF_PASSIVE;
	tcp_conn_options(c, &l->options);
	tcp_conn_offers(c);
	return c;
}

/*
 * Handles a segment that cannot start a connection: an ACK with a SYN cookie, a segment for
 * TIME-WAIT, or a stray segment.
 */
static struct tcp_conn *listen_no_syn(struct rp_tcp_stack *s, struct tcp_listener *l,
	const struct flow_key *key, const struct tcp_segment_in *in, struct tcp_tw *tw,
	uint64_t now_ns)
{
	if (l && (in->flags & (TCP_SYN | TCP_ACK | TCP_RST)) == TCP_ACK &&
		(!tw || tw->cookie_sent)) {
		bool ours;
		struct tcp_conn *c = tcp_cookie_input(s, l, key, in, &ours, now_ns);

		if (c && tw)
			tcp_tw_replace(c, tw);
		if (ours)
			return c; /* never reset a client that returned a valid cookie */
	}
	if (tw) {
		tcp_tw_input(s, tw, in, now_ns);
		return NULL;
	}
	if (!(in->flags & TCP_RST))
		tcp_reset_unknown(s, key, in, now_ns);
	s->counters->drop_no_connection++;
	return NULL;
}

struct tcp_conn *tcp_listen_input(struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_segment_in *in, struct tcp_tw *tw, uint64_t now_ns)
{
	struct tcp_listener *l = tcp_listener_find(s, key->local_port);
	/* Half of the slots are reserved for established connections, in case of a SYN flood. */
	bool full = l && (l->half_open >= s->config.backlog ||
				 s->half_open >= (s->config.connections_max + 1) / 2);
	struct tcp_conn *c;

	/* Neither a SYN-ACK nor a reset could reach the sender. */
	if (rp_net_reach(s->net, &key->remote) == RP_NET_UNREACHABLE) {
		s->counters->drop_no_route++;
		return NULL;
	}
	if (!l || in->flags & (TCP_RST | TCP_ACK) || (tw && !tcp_tw_reopens(s, tw, in)))
		return listen_no_syn(s, l, key, in, tw, now_ns);
	if (!(in->flags & TCP_SYN) || in->flags & TCP_FIN) {
		s->counters->drop_syn++;
		return NULL;
	}
	if (full && s->config.syn_cookies == RP_SYN_COOKIES_OFF) {
		s->counters->listen_overflow++;
		return NULL;
	}
	if (full || s->config.syn_cookies == RP_SYN_COOKIES_ALWAYS) {
		tcp_cookie_send(s, l, key, in, now_ns);
		if (tw)
			tw->cookie_sent = true;
		return NULL;
	}
	c = tcp_listen_conn(s, l, key, now_ns);
	if (!c)
		return NULL;
	if (tw) {
		if (rp_seq_leq(c->iss, tw->snd_nxt))
			tcp_conn_set_iss(c, tw->snd_nxt + TCP_ISN_GAP);
		tcp_tw_replace(c, tw);
	}
	tcp_syn_options(c, in, now_ns);
	tcp_set_state(c, TCPS_SYN_RCVD);
	tcp_sendq_flag(c, TSEG_SYN);
	tcp_mark_dirty(c);
	return NULL;
}
