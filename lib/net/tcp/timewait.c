/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The TIME-WAIT state. A connection that enters TIME-WAIT is replaced by a small record in the flow
 * table, which frees the connection's slot. The records reply to retransmitted FINs and decide
 * whether a new SYN may reuse the ports (RFC 6191).
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/table_alloc.h>
#include <net/tcp/tcp_priv.h>

#define TW_EXPIRE_BUDGET 64

int tcp_tw_init(struct rp_tcp_stack *s)
{
	s->tws = rp_table_alloc(s->config.time_wait_max, sizeof(*s->tws));
	if (!s->tws)
		return -ENOMEM;
	for (uint32_t i = 0; i < s->config.time_wait_max; i++)
		s->tws[i].next = i + 1 < s->config.time_wait_max ? i + 1 : FLOW_NONE;
	s->tw_free = 0;
	s->tw_first = s->tw_last = FLOW_NONE;
	return 0;
}

/*
 * Appends a record to the expiry list. All records have the same lifetime, so the list stays
 * sorted.
 */
static void tw_append(struct rp_tcp_stack *s, uint32_t i)
{
	struct tcp_tw *t = &s->tws[i];

	t->next = FLOW_NONE;
	t->prev = s->tw_last;
	if (s->tw_last != FLOW_NONE)
		s->tws[s->tw_last].next = i;
	else
		s->tw_first = i;
	s->tw_last = i;
}

static void tw_unlink(struct rp_tcp_stack *s, uint32_t i)
{
	struct tcp_tw *t = &s->tws[i];

	if (t->prev != FLOW_NONE)
		s->tws[t->prev].next = t->next;
	else
		s->tw_first = t->next;
	if (t->next != FLOW_NONE)
		s->tws[t->next].prev = t->prev;
	else
		s->tw_last = t->prev;
}

void tcp_tw_drop(struct rp_tcp_stack *s, uint32_t index)
{
	struct tcp_tw *t = &s->tws[index];

	flow_remove(&s->flows, t->hash, s->config.connections_max + index);
	tw_unlink(s, index);
	t->next = s->tw_free;
	s->tw_free = index;
	s->tw_count--;
}

/* Stores a copy of `record` for two segment lifetimes, and returns its index in the flow table. */
static uint32_t tw_store(struct rp_tcp_stack *s, const struct tcp_tw *record, uint64_t now_ns)
{
	uint32_t i;

	if (s->tw_free == FLOW_NONE) {
		s->counters->time_wait_early++;
		tcp_tw_drop(s, s->tw_first);
	}
	i = s->tw_free;
	s->tw_free = s->tws[i].next;
	s->tw_count++;
	s->tws[i] = *record;
	s->tws[i].expires_ns = now_ns + s->config.time_wait_ns;
	tw_append(s, i);
	return s->config.connections_max + i;
}

void tcp_tw_enter(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	struct tcp_tw record;

	/*
	 * Send the final ACK while the connection still exists. If the ACK is lost, the peer
	 * repeats its FIN.
	 */
	if (c->flags & (TCPF_ACK_NOW | TCPF_ACK_DELAYED))
		tcp_send_control(c, c->snd_nxt, TCP_ACK, now_ns);
	record = (struct tcp_tw){
		.key = c->key,
		.hash = c->hash,
		.snd_nxt = c->snd_nxt,
		.snd_wnd_max = c->snd_wnd_max,
		.rcv_nxt = c->rcv_nxt,
		.rcv_wnd = c->rcv_adv - c->rcv_nxt,
		.ts_recent = c->ts_recent,
		.ts_offset = c->ts_offset,
		.rcv_shift = c->rcv_shift,
		.ts = c->flags & TCPF_TS,
	};
	flow_replace(&s->flows, c->hash, (uint32_t)(c - s->conns), tw_store(s, &record, now_ns));
	c->flags &= ~TCPF_IN_TABLE;
	tcp_conn_close(c, RP_CLOSE_FIN);
}

void tcp_tw_replace(struct tcp_conn *c, const struct tcp_tw *t)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	s->counters->time_wait_reused++;
	c->replaced = *t;
	tcp_tw_drop(s, (uint32_t)(t - s->tws));
}

void tcp_tw_restore(const struct tcp_conn *c)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	if (c->replaced.expires_ns > s->now_ns)
		flow_insert(&s->flows, c->hash, tw_store(s, &c->replaced, s->now_ns));
}

static void tw_ack(struct rp_tcp_stack *s, struct tcp_tw *t, uint64_t now_ns)
{
	struct tcp_reply r = {
		.key = &t->key,
		.seq = t->snd_nxt,
		.ack = t->rcv_nxt,
		.window = (uint16_t)RP_MIN(t->rcv_wnd >> t->rcv_shift, UINT16_MAX),
		.flags = TCP_ACK,
		.ts = t->ts,
		.ts_value = tcp_ts_now(now_ns) + t->ts_offset,
		.ts_echo = t->ts_recent,
	};

	/* The record's own limit keeps one peer from using up the stack's (RFC 5961 7). */
	if (!tcp_bucket_take(&t->challenge, now_ns, 50 * RP_NS_PER_MS, 10) ||
		!tcp_bucket_take(&s->challenge, now_ns, RP_NS_PER_MS, 100))
		return;
	s->counters->acks_sent++;
	tcp_send_reply(s, &r, now_ns);
}

bool tcp_tw_reopens(
	const struct rp_tcp_stack *s, const struct tcp_tw *t, const struct tcp_segment_in *in)
{
	const bool ts = in->opt.has_ts && !s->config.no_timestamps;

	if ((in->flags & (TCP_SYN | TCP_ACK | TCP_RST | TCP_FIN)) != TCP_SYN)
		return false;
	if (ts && !t->ts)
		return true; /* the old connection used no timestamps */
	if (ts && in->opt.ts_value != t->ts_recent)
		return rp_seq_gt(in->opt.ts_value, t->ts_recent);
	return rp_seq_gt(in->seq, t->rcv_nxt);
}

bool tcp_tw_reusable(const struct rp_tcp_stack *s, uint32_t index, uint64_t now_ns)
{
	const struct tcp_tw *t = &s->tws[index];
	uint64_t since_ns = t->expires_ns - s->config.time_wait_ns;

	/* After a second, the new SYN has a later timestamp even on a coarse clock. */
	return t->ts && now_ns - since_ns > RP_NS_PER_S;
}

/* Applies the checks in the order of RFC 9293 3.10.7.4. Returns true if an ACK is due. */
static bool tw_segment(
	struct rp_tcp_stack *s, struct tcp_tw *t, const struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_counters *n = s->counters;
	const bool in_window = tcp_in_window(in, t->rcv_nxt, t->rcv_wnd);
	const bool fin_again = in->flags & TCP_FIN && tcp_seg_in_end(in) == t->rcv_nxt;
	const bool ts = t->ts && in->opt.has_ts;

	if (in->flags & TCP_RST) {
		/* An inexact reset is challenged (RFC 5961 3.2). */
		n->drop_reset_invalid++;
		return in_window && in->seq != t->rcv_nxt;
	}
	if (ts && rp_seq_lt(in->opt.ts_value, t->ts_recent)) {
		n->drop_paws++;
		return true;
	}
	if (!in_window && !fin_again) {
		if (in->length > 0 && rp_seq_leq(in->seq + in->length, t->rcv_nxt))
			n->drop_duplicate++;
		else
			n->drop_window++;
		return true;
	}
	if (in->flags & TCP_SYN) {
		n->drop_syn++;
		return true;
	}
	if (!(in->flags & TCP_ACK)) {
		n->drop_malformed++;
		return !in_window;
	}
	if (t->snd_nxt - in->ack > RP_MAX(t->snd_wnd_max, 1u)) {
		n->drop_ack++; /* RFC 5961 5.2 */
		return true;
	}
	if (ts && in_window && rp_seq_leq(in->seq, t->rcv_nxt))
		t->ts_recent = in->opt.ts_value;
	if (fin_again) {
		/* Only the peer's retransmitted FIN restarts the wait. */
		t->expires_ns = now_ns + s->config.time_wait_ns;
		tw_unlink(s, (uint32_t)(t - s->tws));
		tw_append(s, (uint32_t)(t - s->tws));
	}
	n->drop_duplicate++;
	return in->length > 0 || in->flags & TCP_FIN;
}

/*
 * Returns true for a reset that ends the wait, as in Linux and against RFC 1337. A NAT may give the
 * ports to another host, whose timestamps are too old to reopen the connection. That host resets
 * the ACK of its SYN, and its next SYN then succeeds.
 */
static bool tw_is_reset(const struct tcp_tw *t, const struct tcp_segment_in *in)
{
	if (!(in->flags & TCP_RST) || in->seq != t->rcv_nxt)
		return false;
	return !t->ts || !in->opt.has_ts || !rp_seq_lt(in->opt.ts_value, t->ts_recent);
}

void tcp_tw_input(
	struct rp_tcp_stack *s, struct tcp_tw *t, const struct tcp_segment_in *in, uint64_t now_ns)
{
	if (tw_is_reset(t, in))
		tcp_tw_drop(s, (uint32_t)(t - s->tws));
	else if (tw_segment(s, t, in, now_ns))
		tw_ack(s, t, now_ns);
}

void tcp_tw_expire(struct rp_tcp_stack *s, uint64_t now_ns)
{
	for (unsigned i = 0; i < TW_EXPIRE_BUDGET && s->tw_first != FLOW_NONE; i++) {
		if (s->tws[s->tw_first].expires_ns > now_ns)
			return;
		tcp_tw_drop(s, s->tw_first);
	}
}

uint64_t tcp_tw_next(const struct rp_tcp_stack *s)
{
	return s->tw_first == FLOW_NONE ? RP_NEVER : s->tws[s->tw_first].expires_ns;
}
