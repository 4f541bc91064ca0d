/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The invariant checker for tests and fuzzers. rp_tcp_check() recomputes every running total from
 * the queues and compares the results.
 */

#include <net/tcp/tcp_priv.h>

#include "tcp_support.h"

#define CHECK(cond)                   \
	do {                          \
		if (!(cond))          \
			return #cond; \
	} while (0)

static const char *check_send_queue(const struct tcp_conn *c)
{
	uint32_t seq = c->snd_una, pipe = 0, lost = 0, sacked = 0, sacked_count = 0,
		 nxt = c->snd_una;
	uint32_t on_xmit = 0, on_lost = 0;
	const struct tseg *unsent = NULL;
	const struct rp_list *l;

	rp_list_foreach (l, &c->segs) {
		const struct tseg *t = tseg_of_link(l);

		CHECK(t->seq == seq);
		CHECK(tseg_span(t) > 0);
		CHECK(t->length == 0 || t->offset + t->length <= t->payload->pkt_len);
		seq = tseg_end(t);
		if (!(t->flags & TSEG_SENT)) {
			CHECK(rp_list_empty(&t->xmit));
			if (!unsent)
				unsent = t;
			continue;
		}
		CHECK(!unsent);
		nxt = seq;
		if (t->flags & TSEG_SACKED) {
			CHECK(!(t->flags & TSEG_LOST) && rp_list_empty(&t->xmit));
			sacked += tseg_span(t);
			sacked_count++;
		} else if (t->flags & TSEG_LOST) {
			lost += tseg_span(t);
			on_lost++;
		} else {
			pipe += tseg_span(t);
			on_xmit++;
		}
	}
	CHECK(seq == c->queue_end);
	CHECK(nxt == c->snd_nxt);
	CHECK(unsent == c->next_unsent);
	CHECK(pipe == c->pipe);
	CHECK(lost == c->lost_bytes);
	CHECK(sacked == c->sacked_bytes && sacked_count == c->sacked_count);
	rp_list_foreach (l, &c->xmit) {
		CHECK(tseg_in_pipe(tseg_of_xmit(l)));
		on_xmit--;
	}
	rp_list_foreach (l, &c->lost) {
		CHECK(tseg_of_xmit(l)->flags & TSEG_LOST);
		CHECK(l->next == &c->lost ||
			rp_seq_lt(tseg_of_xmit(l)->seq, tseg_of_xmit(l->next)->seq));
		on_lost--;
	}
	CHECK(on_xmit == 0 && on_lost == 0);
	return NULL;
}

static uint32_t check_chain_bytes(const struct tcp_chain *chain, uint32_t *mbufs)
{
	uint32_t bytes = 0;

	for (const struct rte_mbuf *m = chain->head; m; m = m->next) {
		bytes += m->data_len;
		(*mbufs)++;
	}
	return bytes;
}

static const char *check_receive_queue(const struct tcp_conn *c, uint32_t *ranges)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t bytes = 0, mbufs = 0, count = 0, rx_mbufs = 0;
	const struct rp_list *l;

	rp_list_foreach (l, &c->ooo) {
		const struct tcp_ooo *o = rp_list_entry(l, struct tcp_ooo, link);
		uint32_t before = mbufs;

		CHECK(rp_seq_gt(o->start, c->rcv_nxt));
		CHECK(rp_seq_lt(o->start, o->end));
		CHECK(rp_seq_leq(o->end, c->rcv_adv));
		CHECK(l->next == &c->ooo ||
			rp_seq_lt(o->end, rp_list_entry(l->next, struct tcp_ooo, link)->start));
		CHECK(check_chain_bytes(&o->chain, &mbufs) == o->end - o->start);
		CHECK(o->chain.bytes == o->end - o->start && o->chain.mbufs == mbufs - before);
		bytes += o->end - o->start;
		count++;
	}
	CHECK(bytes == c->ooo_bytes && mbufs == c->ooo_mbufs && count == c->ooo_count);
	CHECK(count <= s->config.ooo_ranges_max && mbufs <= s->config.ooo_mbufs_max + 1);
	CHECK(check_chain_bytes(&c->rx, &rx_mbufs) == c->rx.bytes && rx_mbufs == c->rx.mbufs);
	CHECK(c->state < TCPS_ESTABLISHED ||
		c->rcv_adv - c->rcv_nxt <=
			s->config.receive_buffer_bytes + 2 * (1u << c->rcv_shift));
	*ranges += count;
	return NULL;
}

/* Every stored sequence number is close enough to the window to be compared with it. */
static const char *check_markers(const struct tcp_conn *c)
{
	const uint32_t reach = (1u << 30) + (c->snd_nxt - c->snd_una);

	CHECK(c->snd_nxt - c->recover <= reach);
	CHECK(c->snd_nxt - c->ecn_recover <= reach);
	CHECK(c->snd_nxt - c->reo_round_end <= reach);
	CHECK(c->snd_nxt - c->rack_fack <= reach);
	CHECK(c->snd_nxt - c->rack_end <= reach);
	CHECK(c->snd_nxt - c->limited_end <= reach);
	CHECK(c->snd_nxt - c->hystart.round_end <= reach);
	CHECK(c->snd_nxt - c->snd_wl2 <= reach);
	CHECK(!(c->flags & TCPF_UNDO) || c->snd_nxt - c->undo_una <= reach);
	CHECK(!(c->flags & TCPF_TLP_OUT) || c->snd_nxt - c->tlp_end <= reach);
	CHECK(c->cc != &tcp_cc_dctcp || c->snd_nxt - c->cc_state.dctcp.window_end <= reach);
	for (unsigned i = 0; i < c->sack_cache_count; i++)
		CHECK(c->snd_nxt - c->sack_cache[i].start <= reach);
	for (unsigned i = 0; i < TCP_WATCHED; i++)
		CHECK(c->watched[i].again_ns == 0 || c->snd_nxt - c->watched[i].end <= reach);
	return NULL;
}

/* Checks that a connection with pending work has a timer or is on the dirty list. */
static const char *check_timers(const struct tcp_conn *c)
{
	bool due = !rp_list_empty(&c->dirty);

	CHECK(tcp_deadline(c) == RP_NEVER || due || rp_wheel_armed(&c->wheel));
	CHECK(due || !rp_wheel_armed(&c->wheel) || c->wheel.deadline_ns <= tcp_deadline(c) ||
		tcp_deadline(c) == RP_NEVER);
	CHECK(rp_list_empty(&c->segs) || due || c->timer_ns != RP_NEVER);
	CHECK(!(c->flags & TCPF_ACK_NOW) || due || c->state == TCPS_SYN_SENT ||
		c->state == TCPS_SYN_RCVD || c->flags & TCPF_DSACK || c->ooo_count > 0);
	return NULL;
}

/* Checks the counts of a guest's buffers, and adds them to `sums`. */
static const char *check_guest(const struct tcp_conn *c, struct tcp_guests *sums)
{
	uint32_t mbufs = 0;

	for (const struct rp_list *l = c->segs.next; l != &c->segs; l = l->next) {
		const struct tseg *t = tseg_of_link(l);

		mbufs += tcp_guest_charge(c, t);
	}
	CHECK(mbufs == c->guest.send_mbufs);
	CHECK(rp_list_empty(&c->guest.borrower) == (mbufs <= 1));
	CHECK(rp_list_empty(&c->guest.hole) == (c->ooo_mbufs == 0));
	sums->borrowed_mbufs += mbufs > 0 ? mbufs - 1 : 0;
	sums->user_mbufs[c->guest.user] += tcp_guest_borrowed(c);
	sums->ooo_mbufs += c->ooo_mbufs;
	return NULL;
}

const char *rp_tcp_check(const struct rp_tcp_stack *s)
{
	uint32_t conns = 0, table = 0, ranges = 0, half_open = 0, mbufs = 0;
	struct tcp_guests guests = {0};
	const char *fault;

	for (uint32_t i = 0; i < s->conn_top; i++) {
		const struct tcp_conn *c = &s->conns[i];

		if (!tcp_conn_live(c))
			continue;
		conns++;
		mbufs += c->ooo_mbufs;
		table += (c->flags & TCPF_IN_TABLE) != 0;
		half_open += c->listener != NULL;
		CHECK(!(c->flags & TCPF_IN_TABLE) || flow_find(&s->flows, &c->key, c->hash) == i);
		if (c->state == TCPS_CLOSED)
			continue;
		fault = check_send_queue(c);
		if (!fault)
			fault = check_receive_queue(c, &ranges);
		if (!fault)
			fault = check_timers(c);
		if (!fault)
			fault = check_markers(c);
		if (!fault && c->is_guest)
			fault = check_guest(c, &guests);
		if (fault)
			return fault;
	}
	CHECK(conns + s->dead_count == s->conn_count);
	CHECK(table + s->tw_count == s->flows.count);
	CHECK(half_open == s->half_open);
	CHECK(ranges == s->ooo_count && mbufs == s->ooo_mbufs);
	CHECK(guests.borrowed_mbufs == s->guests.borrowed_mbufs);
	CHECK(memcmp(guests.user_mbufs, s->guests.user_mbufs, sizeof(guests.user_mbufs)) == 0);
	CHECK(guests.ooo_mbufs == s->guests.ooo_mbufs);
	return NULL;
}
