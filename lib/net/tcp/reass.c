/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The receive queue. In-order data is appended to c->rx for delivery. Out-of-order data stays in
 * its mbufs, in a sorted list of disjoint ranges, until the holes are filled. Where segments
 * overlap, the bytes that arrived first are kept. This file also decides when to acknowledge, and
 * produces the SACK blocks.
 */

#include <net/tcp/hot_priv.h>

#define ooo_of(l) rp_list_entry(l, struct tcp_ooo, link)
#define DATA_GAP_ACKS 16u

static void ooo_count_mbufs(struct tcp_conn *c, int32_t change)
{
	c->ooo_mbufs += (uint32_t)change;
	tcp_stack_of(c)->ooo_mbufs += (uint32_t)change;
	if (c->is_guest)
		tcp_guest_count_ooo(c, change);
}

static void ooo_mbufs_gone(struct tcp_conn *c, uint32_t n)
{
	ooo_count_mbufs(c, -(int32_t)n);
}

/* Returns true if `mbufs` further out-of-order mbufs of `c` would exceed a shared budget. */
static bool ooo_exceeds_budget(const struct tcp_conn *c, uint32_t mbufs)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);

	if (s->ooo_mbufs + mbufs > s->config.ooo_mbufs_total)
		return true;
	return c->is_guest && s->guests.ooo_mbufs + mbufs > tcp_guests_ooo_max(s);
}

/* Discards out-of-order data of other guests until the budgets have `mbufs` mbufs for `c`. */
static void ooo_displace_guests(struct tcp_conn *c, uint32_t mbufs)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	struct rp_list *l, *next;

	rp_list_foreach_safe (l, next, &s->guests.holes) {
		struct tcp_conn *guest = rp_list_entry(l, struct tcp_conn, guest.hole);

		if (!ooo_exceeds_budget(c, mbufs))
			return;
		if (guest == c)
			continue;
		s->counters->ooo_ranges_pruned += guest->ooo_count;
		tcp_ooo_free(guest);
		/* A pending ACK may have been waiting to report the ranges. */
		tcp_mark_dirty(guest);
	}
}

/*
 * Returns true if the connection may store `n` more mbufs. The window is sized for full segments,
 * so shorter ones can reach the limit early; they are then packed into fewer mbufs. Packing copies
 * all ranges, so it is repeated only after a sixteenth of their mbufs has been added.
 */
static bool ooo_make_space(struct tcp_conn *c, uint32_t n)
{
	struct rp_list *l;

	if (c->ooo_mbufs + n > tcp_ooo_limit(c) && c->ooo_unpacked > c->ooo_mbufs / 16) {
		c->ooo_unpacked = 0;
		rp_list_foreach (l, &c->ooo) {
			struct tcp_chain *chain = &ooo_of(l)->chain;
			uint32_t mbufs = chain->mbufs;

			tcp_chain_pack(chain);
			ooo_mbufs_gone(c, mbufs - chain->mbufs);
		}
	}
	if (c->ooo_mbufs + n > tcp_ooo_limit(c))
		return false;
	ooo_displace_guests(c, n);
	return true;
}

static void ooo_drop(struct tcp_conn *c, struct tcp_ooo *o)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	c->ooo_count--;
	c->ooo_bytes -= o->end - o->start;
	ooo_mbufs_gone(c, o->chain.mbufs);
	tcp_chain_free(&o->chain);
	rp_list_unlink(&o->link);
	rp_list_unlink(&o->recent);
	rp_list_push_front(&s->ooo_free, &o->link);
	s->ooo_count--;
}

void tcp_ooo_free(struct tcp_conn *c)
{
	/* A D-SACK block for discarded data would read as an ordinary SACK block. */
	if (rp_seq_gt(c->dsack.end, c->rcv_nxt))
		c->flags &= ~TCPF_DSACK;
	while (!rp_list_empty(&c->ooo))
		ooo_drop(c, ooo_of(c->ooo.next));
}

uint32_t tcp_ooo_end(const struct tcp_conn *c)
{
	return ooo_of(c->ooo.prev)->end;
}

static struct tcp_ooo *ooo_new(struct tcp_conn *c, struct tcp_ooo *after)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	struct rp_list *l;

	if (c->ooo_count >= s->config.ooo_ranges_max)
		return NULL;
	l = rp_list_pop_front(&s->ooo_free);
	if (!l)
		return NULL;
	s->ooo_count++;
	c->ooo_count++;
	ooo_of(l)->chain = (struct tcp_chain){0};
	ooo_of(l)->collapse_at = TCP_COLLAPSE_MIN;
	rp_list_push_front(after ? &after->link : &c->ooo, l);
	rp_list_init(&ooo_of(l)->recent);
	return ooo_of(l);
}

/* Merges range b into the adjacent range a that precedes it. */
static void ooo_merge(struct tcp_conn *c, struct tcp_ooo *a, struct tcp_ooo *b)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	tcp_chain_join(&a->chain, &b->chain);
	a->end = b->end;
	a->collapse_at = RP_MAX(a->collapse_at, b->collapse_at);
	c->ooo_count--;
	s->ooo_count--;
	rp_list_unlink(&b->link);
	rp_list_unlink(&b->recent);
	rp_list_push_front(&s->ooo_free, &b->link);
}

/*
 * Compacts a range of tiny segments, which would otherwise hold an mbuf each. Some mbufs cannot be
 * merged, so the next attempt waits until their number has doubled.
 */
static void ooo_collapse(struct tcp_conn *c, struct tcp_ooo *o)
{
	uint32_t mbufs = o->chain.mbufs;

	if (mbufs < o->collapse_at || !tcp_chain_sparse(&o->chain, c->rcv_mss))
		return;
	tcp_chain_collapse(&o->chain);
	ooo_mbufs_gone(c, mbufs - o->chain.mbufs);
	o->collapse_at = TCP_COLLAPSE_MIN + 2 * o->chain.mbufs;
}

/*
 * Inserts m, which starts at `start` and overlaps no range, after `prev` (NULL for the front).
 * Takes ownership of m. Returns the range that holds the data, or NULL if no range record is free.
 */
static struct tcp_ooo *ooo_insert(
	struct tcp_conn *c, struct tcp_ooo *prev, uint32_t start, struct rte_mbuf *m)
{
	struct tcp_ooo *o = prev, *next;
	uint32_t bytes = m->pkt_len, mbufs;

	if (!prev || prev->end != start) {
		o = ooo_new(c, prev);
		if (!o) {
			rte_pktmbuf_free(m);
			return NULL;
		}
		o->start = o->end = start;
	}
	mbufs = o->chain.mbufs;
	tcp_chain_append(&o->chain, m);
	ooo_count_mbufs(c, (int32_t)(o->chain.mbufs - mbufs));
	c->ooo_bytes += bytes;
	c->ooo_unpacked++;
	o->end += bytes;
	rp_list_unlink(&o->recent);
	rp_list_push_front(&c->ooo_recent, &o->recent);
	next = o->link.next == &c->ooo ? NULL : ooo_of(o->link.next);
	if (next && next->start == o->end)
		ooo_merge(c, o, next);
	ooo_collapse(c, o);
	return o;
}

/*
 * Reports the first part of [start, end) that a range already holds (RFC 2883 4). That range
 * becomes the most recent one (RFC 2018 4). Returns true if the range holds the whole segment.
 */
static bool ooo_note_duplicate(struct tcp_conn *c, uint32_t start, uint32_t end, uint64_t now_ns)
{
	struct tcp_ooo *first = NULL;

	for (struct rp_list *l = c->ooo.prev; l != &c->ooo && rp_seq_gt(ooo_of(l)->end, start);
		l = l->prev)
		first = ooo_of(l);
	if (!first || rp_seq_geq(first->start, end))
		return false;
	tcp_note_duplicate(c, rp_seq_max(start, first->start), rp_seq_min(end, first->end), now_ns);
	rp_list_unlink(&first->recent);
	rp_list_push_front(&c->ooo_recent, &first->recent);
	return rp_seq_leq(first->start, start) && rp_seq_geq(first->end, end);
}

/*
 * Stores the parts of an out-of-order segment that no range holds yet. Takes ownership of m, and
 * returns true if any bytes were stored.
 */
static bool ooo_add(struct tcp_conn *c, uint32_t start, struct rte_mbuf *m)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	struct tcp_ooo *prev = NULL, *next;
	struct rp_list *l;
	bool added = false;

	/* Search from the end, where most segments belong. */
	for (l = c->ooo.prev; l != &c->ooo && !prev; l = l->prev)
		if (!rp_seq_gt(ooo_of(l)->start, start))
			prev = ooo_of(l);
	while (m) {
		uint32_t end = start + m->pkt_len, skip = 0, take;
		struct rte_mbuf *piece = m;

		if (prev && rp_seq_gt(prev->end, start))
			skip = RP_MIN(prev->end - start, m->pkt_len);
		m = tcp_mbuf_cut(m, skip, m->pkt_len - skip);
		if (!m)
			break;
		start += skip;
		l = prev ? prev->link.next : c->ooo.next;
		next = l == &c->ooo ? NULL : ooo_of(l);
		take = next ? rp_seq_min(end, next->start) - start : end - start;
		piece = m;
		m = NULL;
		if (take < piece->pkt_len) {
			/*
			 * The remainder overlaps `next`; keep only the part that extends beyond
			 * that range.
			 */
			if (rp_seq_gt(end, next->end))
				m = tcp_mbuf_slice(s->net_config.payload_pool, piece,
					next->end - start, end - next->end);
			piece = tcp_mbuf_cut(piece, 0, take);
		}
		prev = ooo_insert(c, prev, start, piece);
		if (!prev) {
			rte_pktmbuf_free(m);
			return added;
		}
		added = true;
		/* The piece reached `next`, which is now merged into `prev`. */
		if (m)
			start = end - m->pkt_len;
	}
	return added;
}

/* Moves the ranges that have become in-order to c->rx. */
static void ooo_drain(struct tcp_conn *c)
{
	while (!rp_list_empty(&c->ooo)) {
		struct tcp_ooo *o = ooo_of(c->ooo.next);
		uint32_t skip;

		if (rp_seq_gt(o->start, c->rcv_nxt))
			return;
		skip = c->rcv_nxt - o->start;
		if (skip < o->end - o->start) {
			uint32_t mbufs = o->chain.mbufs;
			struct rte_mbuf *m = tcp_chain_take(&o->chain);

			ooo_mbufs_gone(c, mbufs);
			c->rcv_nxt = o->end;
			if (skip > 0)
				m = tcp_mbuf_cut(m, skip, m->pkt_len - skip);
			tcp_chain_append(&c->rx, m);
		}
		ooo_drop(c, o);
	}
}

/*
 * Returns the part of an in-order segment that lies before the first range. The remainder is stored
 * as out-of-order data.
 */
static struct rte_mbuf *data_before_ranges(struct tcp_conn *c, uint32_t start, struct rte_mbuf *m)
{
	uint32_t front = ooo_of(c->ooo.next)->start - start;
	struct rte_mbuf *rest;

	if (front >= m->pkt_len)
		return m;
	rest = tcp_mbuf_slice(
		tcp_stack_of(c)->net_config.payload_pool, m, front, m->pkt_len - front);
	if (rest)
		ooo_add(c, start + front, rest);
	return tcp_mbuf_cut(m, 0, front);
}

void tcp_note_duplicate(struct tcp_conn *c, uint32_t start, uint32_t end, uint64_t now_ns)
{
	if (!(c->flags & TCPF_SACK) || start == end)
		return;
	if (c->flags & TCPF_DSACK) {
		if (c->dsack.end == start) {
			c->dsack.end = end;
			return;
		}
		/*
		 * Send the pending D-SACK first, because the sender needs every report to undo a
		 * recovery.
		 */
		tcp_send_control(c, c->snd_nxt, TCP_ACK, now_ns);
	}
	c->flags |= TCPF_DSACK;
	c->dsack = (struct tcp_range){start, end};
}

/*
 * Requests an immediate ACK because a hole exists or was just filled (RFC 5681 section 4.2). With a
 * short ACK delay, the next segments are acknowledged individually too. Windows are small after a
 * loss, and a delayed ACK of an odd segment would stall the sender.
 */
static void data_gap(struct tcp_conn *c)
{
	c->flags |= TCPF_ACK_NOW;
	if (c->ack_delay_max_ns <= TCP_NEAR_DELAY_NS)
		c->quick_acks = RP_MAX(c->quick_acks, DATA_GAP_ACKS);
}

/* Schedules an immediate or a delayed ACK after rcv_nxt has advanced (RFC 5681 section 4.2). */
static inline void data_ack(struct tcp_conn *c, uint64_t now_ns)
{
	if (unlikely(c->rcv_nxt - c->last_ack_sent >= 2u * c->rcv_mss)) {
		c->flags |= TCPF_ACK_NOW;
	} else if (unlikely(c->quick_acks > 0)) {
		c->quick_acks--;
		c->flags |= TCPF_ACK_NOW;
	}
	if (unlikely(c->flags & TCPF_ACK_DELAYED)) {
		if (c->ack_second)
			c->flags |= TCPF_ACK_NOW;
	} else {
		c->flags |= TCPF_ACK_DELAYED;
		c->ack_deadline_ns = now_ns + c->ack_delay_max_ns;
	}
}

/*
 * The slow path of tcp_data(), for duplicate, out-of-order and chained segments. Takes ownership of
 * m.
 */
static void data_other(
	struct tcp_conn *c, struct tcp_segment_in *in, struct rte_mbuf *m, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t start = in->seq, skip = 0, length = in->length;
	bool duplicate;

	if (rp_seq_lt(start, c->rcv_nxt)) {
		skip = RP_MIN(c->rcv_nxt - start, length);
		tcp_note_duplicate(c, start, start + skip, now_ns);
		c->flags |= TCPF_ACK_NOW;
	}
	m = tcp_mbuf_cut(m, in->header_bytes + skip, length - skip);
	if (!m) {
		s->counters->drop_duplicate++;
		return;
	}
	start += skip;
	if (c->rx.mbufs + m->nb_segs > UINT16_MAX - s->config.ooo_mbufs_max) {
		s->counters->drop_ooo_limit++; /* the chain's 16-bit mbuf count would overflow */
		rte_pktmbuf_free(m);
		return;
	}
	/* Only the first duplicate part of a segment is reported. */
	duplicate = skip == 0 && ooo_note_duplicate(c, start, start + m->pkt_len, now_ns);
	if (start != c->rcv_nxt) {
		data_gap(c);
		if (duplicate) {
			s->counters->drop_duplicate++;
			rte_pktmbuf_free(m);
			return;
		}
		if (!ooo_make_space(c, m->nb_segs)) {
			s->counters->drop_ooo_limit++;
			rte_pktmbuf_free(m);
			return;
		}
		if (ooo_add(c, start, m))
			s->counters->ooo_segments++;
		else
			s->counters->drop_ooo_limit++;
		return;
	}
	if (c->ooo_count > 0) {
		data_gap(c); /* the segment fills all or part of a hole */
		m = data_before_ranges(c, start, m);
	}
	c->rcv_nxt += m->pkt_len;
	tcp_chain_append(&c->rx, m);
	ooo_drain(c);
	data_ack(c, now_ns);
}

RP_INLINE void tcp_data(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	const struct rp_tcp_config *config = &tcp_stack_of(c)->config;
	struct rte_mbuf *m = in->m;

	in->m = NULL;
	if (unlikely(in->length > c->rcv_mss))
		/* A longer segment than the MTU allows was merged from full segments (LRO). */
		c->rcv_mss = in->length <= config->net.iface.mtu - 40u
				     ? (uint16_t)in->length
				     : RP_MAX(c->rcv_mss, c->mss_full);
	if (unlikely(in->seq != c->rcv_nxt || c->ooo_count > 0 || m->next ||
		     c->rx.mbufs >= UINT16_MAX - config->ooo_mbufs_max)) {
		data_other(c, in, m, now_ns);
		return;
	}
	m->data_off = (uint16_t)(m->data_off + in->header_bytes);
	m->data_len = (uint16_t)in->length;
	m->pkt_len = in->length;
	m->ol_flags &= RTE_MBUF_F_INDIRECT | RTE_MBUF_F_EXTERNAL;
	c->rcv_nxt += in->length;
	tcp_chain_push(&c->rx, m);
	data_ack(c, now_ns);
}

/* Returns the range that contains the pending D-SACK block, or NULL. */
static const struct tcp_ooo *ooo_around_dsack(const struct tcp_conn *c)
{
	const struct rp_list *l;

	rp_list_foreach (l, &c->ooo_recent) {
		const struct tcp_ooo *o = rp_list_entry(l, struct tcp_ooo, recent);

		if (rp_seq_leq(o->start, c->dsack.start) && rp_seq_geq(o->end, c->dsack.end))
			return o;
	}
	return NULL;
}

unsigned tcp_sack_blocks(const struct tcp_conn *c, struct tcp_range *out, unsigned max)
{
	const struct rp_list *l = c->ooo_recent.next;
	const struct tcp_ooo *around = NULL;
	unsigned n = 0;

	if (c->flags & TCPF_DSACK && rp_seq_leq(c->dsack.end, c->rcv_nxt)) {
		out[n++] = c->dsack;
	} else if (c->flags & TCPF_DSACK && (around = ooo_around_dsack(c))) {
		/*
		 * Above the cumulative ACK, the sender recognises a D-SACK only by a second block
		 * that contains it (RFC 2883 4, rule 4). Without space for both, a pure ACK carries
		 * them.
		 */
		if (max < 2)
			return 0;
		out[n++] = c->dsack;
		out[n++] = (struct tcp_range){around->start, around->end};
	}
	for (; n < max && l != &c->ooo_recent; l = l->next) {
		const struct tcp_ooo *o = rp_list_entry(l, struct tcp_ooo, recent);

		if (o != around)
			out[n++] = (struct tcp_range){o->start, o->end};
	}
	return n;
}
