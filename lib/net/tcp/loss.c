/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/hot_priv.h>

/*
 * Loss detection and recovery at the sender.
 *
 * With SACK, RACK-TLP (RFC 8985) detects losses by time. Without SACK, NewReno (RFC 6582) counts
 * duplicate ACKs. Proportional rate reduction (RFC 6937) sets cwnd during fast recovery, and the
 * retransmission timeout (RFC 6298) is the last resort. This file marks segments lost, and output.c
 * retransmits them. undo.c reverts reductions that prove spurious.
 *
 * Beyond the RFC, the sender measures how late reordered segments arrive and widens RACK's
 * reordering window to match.
 */

#define DUP_THRESHOLD 3
#define ECHO_AGE_MAX_MS 60000
#define REO_PERSIST 16 /* recoveries before the reordering window resets (RFC 8985 section 6.2) */
/*
 * A reordering measurement period ends after this many late segments and RTTs, or after this many
 * recoveries.
 */
#define REO_PERIOD_LATE 64
#define REO_PERIOD_RTTS 16
#define REO_PERIOD_RECOVERIES 32

void tcp_mark_lost(struct tcp_conn *c, struct tseg *t)
{
	struct rp_list *at;

	if (!tseg_in_pipe(t))
		return;
	tcp_stack_of(c)->counters->lost_segments++;
	c->pipe -= tseg_span(t);
	c->lost_bytes += tseg_span(t);
	t->flags |= TSEG_LOST;
	rp_list_unlink(&t->xmit);
	/* Keep the list sorted. Losses are usually found in order, so search from the end. */
	for (at = c->lost.prev; at != &c->lost; at = at->prev)
		if (rp_seq_lt(tseg_of_xmit(at)->seq, t->seq))
			break;
	rp_list_push_front(at, &t->xmit);
}

/*
 * Returns true if the timestamp echo identifies the last transmission of a retransmitted SYN. That
 * allows an RTT sample and avoids the 3 s RTO of RFC 6298 section 5.7.
 */
static bool rtt_of_syn(
	const struct tcp_conn *c, const struct tseg *t, const struct tcp_ack_result *r)
{
	return t->flags & TSEG_SYN && c->flags & TCPF_TS && r->has_ts &&
	       r->ts_echo == tcp_ts_now(t->xmit_ns) + c->ts_offset;
}

/*
 * Starts a new reordering measurement period. The window uses the maximum of two periods, so a
 * single outlier is eventually forgotten. A period spans several RTTs so that heavy reordering does
 * not end it before the worst delay is seen.
 */
static void reordering_new_period(struct tcp_conn *c, uint64_t now_ns)
{
	c->reo_seen_before_ns = c->reo_seen_ns;
	c->reo_seen_ns = 0;
	c->reo_seen_count = c->reo_seen_recoveries = 0;
	c->reo_period_ns = now_ns;
}

/*
 * Records that a segment arrived late_ns later than expected without being lost. RFC 8985 only
 * widens the window by a quarter RTT per D-SACK. That needs many spurious retransmissions, and
 * resets after 16 recoveries even if the wider window was right.
 */
static void reordering_seen(struct tcp_conn *c, uint64_t late_ns, uint64_t now_ns)
{
	c->flags |= TCPF_REORDERING;
	c->reo_seen_ns = RP_MAX(c->reo_seen_ns, late_ns);
	c->reo_seen_count = (uint16_t)RP_MIN(c->reo_seen_count + 1, REO_PERIOD_LATE);
	if (c->reo_seen_count == REO_PERIOD_LATE &&
		now_ns - c->reo_period_ns >= REO_PERIOD_RTTS * c->srtt_ns)
		reordering_new_period(c, now_ns);
}

/*
 * Handles the delivery of a retransmitted segment whose ACK was caused by an earlier transmission.
 */
static void original_arrived(struct tcp_conn *c, const struct tseg *t, struct tcp_ack_result *r,
	uint64_t rtt_ns, uint64_t now_ns)
{
	/*
	 * An ACK sooner than the minimum RTT is accepted as proof only from a near peer, where
	 * timestamps are too coarse to tell. RTTs vary a little, so an undo requires an ACK that is
	 * much too soon.
	 */
	if (!tcp_is_near(c) && rtt_ns < c->rtt_min_ns)
		return;
	/* The segment was already a whole reordering window late when it was retransmitted. */
	reordering_seen(c, tcp_reo_window_ns(c) + rtt_ns, now_ns);
	if (tseg_end(t) == c->undo_rtx_end && rtt_ns < c->rtt_min_ns / 4 * 3)
		r->original = true;
}

/*
 * Returns the shortest RTT that the timestamp echo allows for the retransmitted segment `t`, or 0
 * if the echo is missing or implausible. The echoed transmission left before its tick ended, and
 * no later than the last transmission.
 */
static uint64_t rtt_by_echo(const struct tcp_conn *c, const struct tseg *t,
	const struct tcp_ack_result *r, uint64_t now_ns)
{
	uint32_t age_ms = tcp_ts_now(now_ns) + c->ts_offset - r->ts_echo;
	uint64_t tick_end_ns;

	if (!(c->flags & TCPF_TS) || !r->has_ts || r->ts_echo == 0 || age_ms > ECHO_AGE_MAX_MS ||
		age_ms > now_ns / RP_NS_PER_MS)
		return 0;
	tick_end_ns = (now_ns / RP_NS_PER_MS - age_ms + 1) * RP_NS_PER_MS;
	return now_ns - RP_MIN(tick_end_ns + c->rtx_lag_ns, t->xmit_ns);
}

void tcp_rack_delivered(
	struct tcp_conn *c, const struct tseg *t, struct tcp_ack_result *r, uint64_t now_ns)
{
	uint64_t rtt_ns = now_ns - t->xmit_ns;
	uint32_t end = tseg_end(t);

	if (t->flags & TSEG_RTX && r->at_una)
		r->echo_rtt_ns = rtt_by_echo(c, t, r, now_ns);
	if (!(t->flags & TSEG_RTX) || rtt_of_syn(c, t, r)) {
		if (rp_seq_lt(end, c->rack_fack))
			reordering_seen(
				c, rtt_ns > c->rack_rtt_ns ? rtt_ns - c->rack_rtt_ns : 0, now_ns);
		tcp_rack_rtt(r, t->xmit_ns, rtt_ns);
	} else if (rtt_ns < c->rtt_min_ns ||
		   (r->at_una && tcp_echo_before(c, r,
					 tcp_ts_now(t->xmit_ns - c->rtx_lag_ns) + c->ts_offset))) {
		/* The ACK is for an earlier transmission (RFC 8985 section 6.2, step 2). */
		original_arrived(c, t, r, rtt_ns, now_ns);
		return;
	}
	tcp_rack_newest(c, end, t->xmit_ns, rtt_ns);
}

uint64_t tcp_reo_window_ns(const struct tcp_conn *c)
{
	uint64_t window_ns, seen_ns;

	if (!(c->flags & TCPF_REORDERING) &&
		(c->ca_state != TCP_CA_OPEN || c->sacked_count >= DUP_THRESHOLD ||
			c->sacked_bytes > (DUP_THRESHOLD - 1u) * c->mss))
		return 0;
	if (c->rtt_min_ns == RP_NEVER)
		return 0;
	/*
	 * RFC 8985 section 6.2, step 4, with a minimum step for paths whose RTT is a few
	 * microseconds.
	 */
	window_ns = RP_MIN(
		c->rtt_min_ns / 4 + (c->reo_mult - 1) * RP_MAX(c->rtt_min_ns / 4, TCP_REO_STEP_NS),
		RP_MAX(c->srtt_ns, TCP_REO_CAP_NS));
	/*
	 * Measured reordering may widen the window beyond SRTT; the RFC's bound is only a SHOULD.
	 */
	seen_ns = RP_MAX(c->reo_seen_ns, c->reo_seen_before_ns);
	seen_ns += seen_ns / 8;
	return RP_MAX(
		window_ns, RP_MIN(seen_ns, RP_MAX(TCP_REO_SEEN_RTTS * c->srtt_ns, TCP_REO_CAP_NS)));
}

/*
 * Backdates the timestamp of a first fast retransmission on a path that reorders.
 *
 * A segment that fills a hole sets the peer's TS.Recent. PAWS (RFC 7323 section 5.3) then drops the
 * delayed segments that the retransmission overtook, which causes new holes and a reduction in
 * every round. A timestamp that is older by the reordering window avoids this. The retransmission
 * itself still passes PAWS, because TS.Recent comes from before the original or from an earlier
 * retransmission. Near peers do not need this; see input_paws().
 */
uint64_t tcp_rtx_stamp(struct tcp_conn *c, const struct tseg *t, uint64_t now_ns)
{
	uint64_t lag_ns = 0;

	if ((c->reo_seen_ns > 0 || c->reo_seen_before_ns > 0) && !tcp_is_near(c) &&
		c->ca_state == TCP_CA_RECOVERY && t->retransmits == 0) {
		lag_ns = RP_MIN(tcp_reo_window_ns(c), c->rtt_min_ns);
		lag_ns = RP_MIN(lag_ns, (now_ns - t->xmit_ns) / 2);
	}
	c->rtx_lag_ns = RP_MAX(c->rtx_lag_ns, lag_ns);
	c->rtx_stamp_ns = RP_MAX(c->rtx_stamp_ns, now_ns - lag_ns);
	return c->rtx_stamp_ns;
}

uint32_t tcp_rack_detect(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_list *l, *next;
	uint32_t lost = 0;
	uint64_t reo_ns;

	c->reo_ns = RP_NEVER;
	if (!(c->flags & TCPF_SACK) || tcp_rack_quiet(c))
		return 0;
	reo_ns = tcp_reo_window_ns(c);
	rp_list_foreach_safe (l, next, &c->xmit) {
		struct tseg *t = tseg_of_xmit(l);
		uint64_t due_ns = t->xmit_ns + c->rack_rtt_ns + reo_ns;

		if (!tcp_rack_sent_after(c->rack_xmit_ns, c->rack_end, t->xmit_ns, tseg_end(t)))
			break;
		if (due_ns > now_ns) {
			c->reo_ns = due_ns;
			break;
		}
		lost += tseg_span(t);
		tcp_mark_lost(c, t);
	}
	return lost;
}

/* Enters fast recovery. `delivered` is the bytes that the triggering ACK delivered. */
static void enter_recovery(struct tcp_conn *c, uint32_t delivered, uint64_t now_ns)
{
	tcp_stack_of(c)->counters->recoveries++;
	tcp_undo_begin(c, now_ns);
	c->ca_state = TCP_CA_RECOVERY;
	c->recover = c->snd_nxt;
	c->ssthresh = c->cc->reduce(c, TCP_CONGESTION_LOSS);
	tcp_ecn_reduced(c);
	/* RecoverFS of RFC 6937, without the data that was SACKed before this ACK. */
	c->prr_flight = RP_MAX(tcp_flight(c) + c->lost_bytes + delivered, 1u);
	c->prr_delivered = c->prr_out = 0;
	c->flags &= ~TCPF_CWND_LIMITED;
}

/*
 * Sets cwnd by proportional rate reduction (RFC 6937). As in RFC 9937, the slow start reduction
 * bound applies only if `safe`: the ACK advanced snd_una and revealed no new loss.
 */
static void prr_update(struct tcp_conn *c, uint32_t delivered, bool safe)
{
	uint32_t flight = tcp_flight(c);
	int64_t send;

	c->prr_delivered += delivered;
	if (flight > c->ssthresh) {
		send = (int64_t)(((uint64_t)c->prr_delivered * c->ssthresh + c->prr_flight - 1) /
				 c->prr_flight) -
		       c->prr_out;
	} else {
		int64_t limit = RP_MAX((int64_t)c->prr_delivered - c->prr_out, (int64_t)delivered);

		limit += safe ? c->mss : 0;
		send = RP_MIN((int64_t)c->ssthresh - flight, limit);
	}
	/* Always allow the first retransmission. */
	send = RP_MAX(send, c->prr_out == 0 ? (int64_t)c->mss : 0);
	c->cwnd = flight + (uint32_t)send;
}

static void leave_recovery(struct tcp_conn *c, uint64_t now_ns)
{
	if (c->ca_state == TCP_CA_RECOVERY)
		c->cwnd = RP_MAX(c->ssthresh, 2u * c->mss);
	c->ca_state = TCP_CA_OPEN;
	c->dupacks = 0;
	c->dup_bytes = 0;
	if (c->reo_persist > 0 && --c->reo_persist == 0)
		c->reo_mult = 1;
	if (++c->reo_seen_recoveries >= REO_PERIOD_RECOVERIES)
		reordering_new_period(c, now_ns);
}

/*
 * Returns false for a copy of the previous D-SACK. A peer with TSO repeats the same options in
 * every piece of a large segment, and those pieces carry data and the same ACK number.
 */
static bool dsack_is_new(struct tcp_conn *c, const struct tcp_segment_in *in)
{
	const struct tcp_range *b = &in->opt.sack[0], *seen = &c->dsack_seen;
	bool copy = in->length > 0 && in->ack == c->dsack_seen_ack && b->start == seen->start &&
		    b->end == seen->end;

	c->dsack_seen = *b;
	c->dsack_seen_ack = in->ack;
	return !copy;
}

void tcp_watch(struct tcp_conn *c, const struct tseg *t, uint64_t now_ns)
{
	for (unsigned i = 0; i < TCP_WATCHED; i++) {
		struct tcp_watched *w = &c->watched[i];

		if (w->again_ns > 0 && now_ns - w->again_ns < 2 * TCP_REO_SEEN_RTTS * c->srtt_ns)
			continue;
		*w = (struct tcp_watched){
			.sent_ns = t->xmit_ns, .again_ns = now_ns, .end = tseg_end(t)};
		return;
	}
}

/*
 * Evaluates a D-SACK for a tracked segment. If the D-SACK arrives well over an RTT after the
 * retransmission, the duplicate was the original, and its delay is a reordering sample.
 */
static void watched_dsack(struct tcp_conn *c, uint32_t end, uint64_t now_ns)
{
	for (unsigned i = 0; i < TCP_WATCHED; i++) {
		struct tcp_watched *w = &c->watched[i];

		if (w->again_ns == 0 || w->end != end)
			continue;
		if (now_ns - w->again_ns > c->srtt_ns + c->srtt_ns / 4 + 4 * c->rttvar_ns)
			reordering_seen(c, now_ns - w->sent_ns - c->srtt_ns, now_ns);
		w->again_ns = 0;
		return;
	}
}

/*
 * Handles a D-SACK: widens the reordering window (RFC 8985 section 6.2, step 4), and undoes the
 * reduction once every retransmission has proved unnecessary.
 */
static void dsack_received(struct tcp_conn *c, const struct tcp_range *block, uint64_t now_ns)
{
	uint32_t bytes = block->end - block->start;

	tcp_stack_of(c)->counters->dsack_rx++;
	c->stat_losses--;
	c->stat_opener_losses -= block->start == c->opener_seq;
	if (c->flags & TCPF_TLP_OUT && c->flags & TCPF_TLP_RTX && block->end == c->tlp_end) {
		c->flags &= ~(TCPF_TLP_OUT | TCPF_TLP_RTX); /* the probe was not needed */
		return;
	}
	watched_dsack(c, block->end, now_ns);
	if (rp_seq_geq(c->snd_una, c->reo_round_end)) {
		c->reo_round_end = c->snd_nxt;
		/*
		 * Add a quarter of the minimum RTT, or double the multiplier if that step is tiny.
		 */
		c->reo_mult = (uint8_t)RP_MIN(
			c->rtt_min_ns / 4 < TCP_REO_STEP_NS ? 2u * c->reo_mult : c->reo_mult + 1u,
			(unsigned)UINT8_MAX);
		c->reo_persist = REO_PERSIST;
	}
	if (c->flags & TCPF_UNDO && c->undo_bytes > 0 && rp_seq_geq(block->start, c->undo_una) &&
		rp_seq_leq(block->end, c->undo_end)) {
		c->undo_bytes -= RP_MIN(bytes, c->undo_bytes);
		if (c->undo_bytes == 0)
			tcp_undo(c);
	}
}

static void sack_mark(struct tcp_conn *c, struct tseg *t, struct tcp_ack_result *r, uint64_t now_ns)
{
	uint32_t span = tseg_span(t);

	tcp_rack_delivered(c, t, r, now_ns);
	if (t->flags & TSEG_LOST)
		c->lost_bytes -= span;
	else
		c->pipe -= span;
	rp_list_unlink(&t->xmit);
	t->flags = (uint8_t)((t->flags & ~TSEG_LOST) | TSEG_SACKED);
	c->sacked_bytes += span;
	c->sacked_count++;
	r->delivered += span;
}

/* Returns the first segment that ends after `seq`, or NULL. The search starts at sack_hint. */
static struct tseg *sack_seek(const struct tcp_conn *c, uint32_t seq)
{
	struct rp_list *l = c->sack_hint ? &c->sack_hint->link : c->segs.next;

	while (l->prev != &c->segs && rp_seq_gt(tseg_end(tseg_of_link(l->prev)), seq))
		l = l->prev;
	while (l != &c->segs && rp_seq_leq(tseg_end(tseg_of_link(l)), seq))
		l = l->next;
	return l == &c->segs ? NULL : tseg_of_link(l);
}

static void sack_block(
	struct tcp_conn *c, struct tcp_range b, struct tcp_ack_result *r, uint64_t now_ns)
{
	uint32_t from = b.start;
	struct tseg *t;

	/* Skip the part that the previous ACK's blocks already covered. */
	for (unsigned i = 0; i < c->sack_cache_count; i++) {
		const struct tcp_range *k = &c->sack_cache[i];

		if (rp_seq_leq(k->start, b.start) && rp_seq_gt(k->end, from))
			from = k->end;
	}
	if (rp_seq_geq(from, b.end))
		return;
	for (t = sack_seek(c, from); t && t->flags & TSEG_SENT; t = tseg_of_link(t->link.next)) {
		/* The block may cover only a part of a large segment. */
		if (t->length > c->mss && !(t->flags & TSEG_SACKED) && rp_seq_lt(t->seq, b.end))
			tcp_sendq_split_at(
				c, t, rp_seq_lt(t->seq, b.start) ? b.start + c->mss - 1 : b.end);
		if (rp_seq_gt(tseg_end(t), b.end))
			break;
		c->sack_hint = t;
		if (rp_seq_geq(t->seq, b.start) && !(t->flags & TSEG_SACKED))
			sack_mark(c, t, r, now_ns);
		if (t->link.next == &c->segs)
			break;
	}
}

/* The first block is a D-SACK if it lies below the ACK number or inside the second (RFC 2883). */
static bool has_dsack(const struct tcp_conn *c, const struct tcp_segment_in *in)
{
	const struct tcp_range *b = in->opt.sack;

	if (in->opt.sack_count == 0 || !rp_seq_lt(b[0].start, b[0].end) ||
		b[0].end - b[0].start > c->snd_wnd_max)
		return false;
	if (rp_seq_leq(b[0].end, in->ack))
		return true;
	return in->opt.sack_count > 1 && rp_seq_geq(b[0].start, b[1].start) &&
	       rp_seq_leq(b[0].end, b[1].end);
}

void tcp_count_late_dsack(struct tcp_conn *c, const struct tcp_segment_in *in)
{
	bool is_plausible =
		rp_seq_leq(in->ack, c->snd_nxt) && rp_seq_geq(in->ack, c->snd_una - c->snd_wnd_max);

	if (is_plausible && has_dsack(c, in))
		c->stat_losses--;
}

void tcp_sack_input(struct tcp_conn *c, const struct tcp_segment_in *in, struct tcp_ack_result *r,
	uint64_t now_ns)
{
	const struct tcp_range *b = in->opt.sack;
	struct tcp_range valid[TCP_SACK_BLOCKS_MAX];
	unsigned n = 0, first = 0;

	if (!(c->flags & TCPF_SACK) || in->opt.sack_count == 0)
		return;
	if (has_dsack(c, in)) {
		r->dsack = dsack_is_new(c, in);
		if (r->dsack)
			dsack_received(c, &b[0], now_ns);
		first = 1;
	}
	for (unsigned i = first; i < in->opt.sack_count; i++) {
		unsigned k = n;

		if (!rp_seq_lt(b[i].start, b[i].end) || rp_seq_lt(b[i].start, c->snd_una) ||
			rp_seq_gt(b[i].end, c->snd_nxt))
			continue;
		/*
		 * Sort the blocks, because processing them out of order would look like reordering.
		 */
		for (; k > 0 && rp_seq_gt(valid[k - 1].start, b[i].start); k--)
			valid[k] = valid[k - 1];
		valid[k] = b[i];
		n++;
	}
	for (unsigned i = 0; i < n; i++)
		sack_block(c, valid[i], r, now_ns);
	if (n > 0) {
		memcpy(c->sack_cache, valid, n * sizeof(valid[0]));
		c->sack_cache_count = n;
	}
}

/*
 * Ends a tail loss probe episode, and reduces cwnd if the probe repaired a loss (RFC 8985 section
 * 7.4.2).
 */
static void tlp_on_ack(struct tcp_conn *c, const struct tcp_ack_result *r)
{
	if (!(c->flags & TCPF_TLP_OUT) || rp_seq_lt(c->snd_una, c->tlp_end))
		return;
	if (!(c->flags & TCPF_TLP_RTX) || r->dsack || (r->dupack && c->snd_una == c->tlp_end)) {
		c->flags &= ~(TCPF_TLP_OUT | TCPF_TLP_RTX);
	} else if (rp_seq_gt(c->snd_una, c->tlp_end)) {
		c->flags &= ~(TCPF_TLP_OUT | TCPF_TLP_RTX);
		if (c->ca_state == TCP_CA_OPEN) {
			c->ssthresh = c->cc->reduce(c, TCP_CONGESTION_LOSS);
			c->cwnd = RP_MIN(c->cwnd, c->ssthresh);
			tcp_ecn_reduced(c);
		}
	} else if (rp_list_empty(&c->segs)) {
		/* A later ACK or D-SACK will show whether the probe was needed. */
		return;
	}
}

/* Marks the oldest segment on the wire lost, and returns its bytes. */
static uint32_t mark_head_lost(struct tcp_conn *c, struct tseg *head)
{
	tcp_sendq_split_at(c, head, head->seq + c->mss);
	tcp_mark_lost(c, head);
	return tseg_span(head);
}

/* Detects losses without SACK (RFC 6582). Each duplicate ACK counts as a delivered segment. */
static void newreno_on_ack(struct tcp_conn *c, struct tcp_ack_result *r)
{
	struct tseg *head;

	if (r->acked > 0) {
		uint32_t gone = r->acked > c->mss ? r->acked - c->mss : 0;

		c->dup_bytes -= RP_MIN(gone, c->dup_bytes);
		c->dupacks = 0;
		if (c->ca_state == TCP_CA_OPEN)
			c->dup_bytes = 0;
	} else if (r->dupack) {
		c->dupacks = (uint8_t)RP_MIN(c->dupacks + 1, UINT8_MAX);
		if (c->dup_bytes + c->mss < c->pipe)
			c->dup_bytes += c->mss;
		r->delivered += c->mss;
	}
	head = tcp_head(c);
	if (!head || !tseg_in_pipe(head))
		return;
	if (c->ca_state == TCP_CA_OPEN && c->dupacks == DUP_THRESHOLD &&
		rp_seq_geq(c->snd_una, c->recover)) {
		r->lost += mark_head_lost(c, head);
	} else if (c->ca_state == TCP_CA_RECOVERY && r->acked > 0) {
		/* A partial ACK means that the next segment was lost too. */
		r->lost += mark_head_lost(c, head);
	}
}

/*
 * Returns true if this ACK may grow cwnd. A SACK alone counts only on a path known to reorder; on
 * other paths a SACK is the first sign of a loss.
 */
static bool loss_may_grow(const struct tcp_conn *c, const struct tcp_ack_result *r)
{
	return !r->ece && (r->acked > 0 || (c->flags & TCPF_REORDERING && r->delivered > 0));
}

/*
 * Returns the bytes by which cwnd may grow. The ACK that ends a recovery counts everything
 * delivered during the recovery, because a small window is in recovery too often to grow otherwise.
 */
static uint32_t loss_counts(
	const struct tcp_conn *c, const struct tcp_ack_result *r, bool recovered)
{
	uint32_t delivered = c->flags & TCPF_SACK ? r->delivered : r->acked;

	return recovered ? c->prr_delivered + delivered : delivered;
}

void tcp_loss_on_ack(struct tcp_conn *c, struct tcp_ack_result *r, uint64_t now_ns)
{
	bool limited = c->flags & TCPF_CWND_LIMITED, recovered = false, after_timeout;

	/* Allow 1.5 times the delivered bytes, to refill the path without a large burst. */
	if (c->flags & TCPF_STALLED)
		c->refill_bytes = r->delivered + r->delivered / 2 + c->mss;
	tlp_on_ack(c, r);
	if (c->flags & TCPF_UNDO)
		tcp_undo_on_ack(c, r);
	/*
	 * After an RTO every ACK grows cwnd, including the ACK that ends the recovery (RFC 5681).
	 */
	after_timeout = c->ca_state == TCP_CA_LOSS;
	if (c->ca_state != TCP_CA_OPEN && rp_seq_geq(c->snd_una, c->recover)) {
		recovered = c->ca_state == TCP_CA_RECOVERY;
		leave_recovery(c, now_ns);
	}
	if (!(c->flags & TCPF_SACK))
		newreno_on_ack(c, r);
	else if (tcp_rack_quiet(c))
		c->reo_ns = RP_NEVER;
	else
		r->lost += tcp_rack_detect(c, now_ns);
	if (c->lost_bytes > 0 && c->ca_state == TCP_CA_OPEN && tcp_synchronized(c)) {
		/* The bytes of this ACK were still in flight when the loss happened. */
		c->cc_acked = r->acked;
		enter_recovery(c, r->delivered, now_ns);
		c->cc_acked = 0;
	}
	if (c->ca_state == TCP_CA_RECOVERY) {
		prr_update(c, r->delivered, r->acked > 0 && r->lost == 0);
		/* Retransmit immediately after a partial ACK (RFC 6582 section 3.2). */
		if (!(c->flags & TCPF_SACK) && r->acked > 0)
			c->cwnd = RP_MAX(c->cwnd, tcp_flight(c) + c->mss);
	} else if (loss_may_grow(c, r) && (limited || after_timeout)) {
		if (c->cwnd < c->ssthresh)
			tcp_hystart_on_ack(c, r->rtt_ns);
		/* In slow start, cwnd may grow to at most twice the amount that was in use. */
		if (c->cwnd >= c->ssthresh || after_timeout || c->cwnd < 2 * c->limited_flight)
			c->cc->on_ack(c, loss_counts(c, r, recovered), now_ns);
		if (rp_seq_geq(c->snd_una, c->limited_end))
			c->flags &= ~TCPF_CWND_LIMITED;
	}
}

void tcp_on_reorder_timer(struct tcp_conn *c, uint64_t now_ns)
{
	uint32_t cwnd = c->cwnd;

	if (tcp_rack_detect(c, now_ns) == 0)
		return;
	if (c->ca_state == TCP_CA_OPEN) {
		enter_recovery(c, 0, now_ns);
		prr_update(c, 0, false);
	} else if (c->ca_state == TCP_CA_RECOVERY) {
		/*
		 * Keep the cwnd that the last ACK allowed. No further ACK may come to let PRR
		 * release the retransmissions.
		 */
		prr_update(c, 0, false);
		c->cwnd = RP_MAX(c->cwnd, RP_MIN(cwnd, c->ssthresh));
	}
}

void tcp_on_probe(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_list *l = rp_list_empty(&c->lost) ? c->xmit.next : c->lost.next;

	RP_ASSERT(l != &c->xmit); /* guaranteed by timer_probe_ns() */
	c->probes++;
	/* A probe that replaces an RTO restarts the RTO timer; an earlier probe does not. */
	if (now_ns >= c->rto_start_ns + tcp_rto_now(c))
		c->rto_start_ns = now_ns;
	if (!tcp_xmit(c, tseg_of_xmit(l), now_ns))
		return;
	tcp_stack_of(c)->counters->tlp++;
	c->stat_tlp++;
}

void tcp_on_tlp(struct tcp_conn *c, uint64_t now_ns)
{
	struct tseg *t = c->next_unsent;
	bool fresh;

	if (t)
		tcp_sendq_split_at(c, t, t->seq + c->mss);
	fresh = t && t->length <= c->mss && rp_seq_leq(tseg_end(t), c->snd_una + c->snd_wnd);
	if (!fresh) {
		/* Retransmit the last segment sent. Its SACK will reveal any earlier losses. */
		t = t ? tseg_of_link(t->link.prev) : tseg_of_link(c->segs.prev);
		if (t->length > c->mss)
			t = tcp_sendq_split_at(c, t, t->seq + t->length - 1);
	}
	c->rto_start_ns = now_ns;
	if (!tcp_xmit(c, t, now_ns))
		return;
	tcp_stack_of(c)->counters->tlp++;
	c->stat_tlp++;
	c->flags |= TCPF_TLP_OUT;
	if (fresh)
		c->flags &= ~TCPF_TLP_RTX;
	else
		c->flags |= TCPF_TLP_RTX;
	c->tlp_end = c->snd_nxt;
}

/* Marks all SACKed segments lost, because the receiver has reneged (RFC 2018 section 8). */
static void forget_sacks(struct tcp_conn *c)
{
	struct rp_list *l;

	tcp_stack_of(c)->counters->reneged++;
	rp_list_foreach (l, &c->segs) {
		struct tseg *t = tseg_of_link(l);

		if (!(t->flags & TSEG_SACKED))
			continue;
		t->flags &= ~TSEG_SACKED;
		c->sacked_bytes -= tseg_span(t);
		c->sacked_count--;
		c->pipe += tseg_span(t);
		rp_list_push_front(&c->xmit, &t->xmit);
		tcp_mark_lost(c, t);
	}
	c->sack_cache_count = 0;
}

void tcp_on_rto(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_list *l, *next;
	struct tseg *head = tcp_head(c);
	uint64_t overdue_ns = c->rack_rtt_ns + tcp_reo_window_ns(c);

	tcp_pmtu_suspect(c);
	tcp_stack_of(c)->counters->rto++;
	c->stat_rto++;
	if (c->timeouts >= 1 && c->neigh)
		rp_neigh_suspect(tcp_stack_of(c)->net, c->neigh, now_ns);
	if (c->ca_state == TCP_CA_OPEN || (c->ca_state == TCP_CA_LOSS && c->timeouts == 0)) {
		/* Reduce ssthresh only once for the same loss (RFC 5681 section 3.1). */
		tcp_undo_begin(c, now_ns);
		c->ssthresh = c->cc->reduce(c, TCP_CONGESTION_RTO);
		tcp_ecn_reduced(c);
		/* F-RTO needs SACK to tell a spurious timeout from the repair of a single loss. */
		c->frto_ns = c->flags & TCPF_SACK ? now_ns : 0;
	}
	if (head->flags & TSEG_SACKED)
		forget_sacks(c);
	/* Mark the first segment and every segment that is overdue (RFC 8985 section 6.3). */
	mark_head_lost(c, head);
	rp_list_foreach_safe (l, next, &c->xmit) {
		struct tseg *t = tseg_of_xmit(l);

		if (!(c->flags & TCPF_SACK) || t->xmit_ns + overdue_ns <= now_ns)
			tcp_mark_lost(c, t);
	}
	c->ca_state = TCP_CA_LOSS;
	c->recover = c->snd_nxt;
	c->dupacks = 0;
	c->dup_bytes = 0;
	c->cwnd = c->pipe + c->mss;
	c->reo_ns = RP_NEVER;
	c->flags &= ~(TCPF_TLP_OUT | TCPF_TLP_RTX);
	c->backoff = (uint8_t)RP_MIN(c->backoff + 1, 30);
	c->timeouts = (uint8_t)RP_MIN(c->timeouts + 1, UINT8_MAX);
	c->rto_start_ns = now_ns;
	if (head->flags & TSEG_SYN) {
		c->flags |= TCPF_SYN_RTX;
		/* A middlebox may drop SYNs that offer ECN (RFC 3168 section 6.1.1.1). */
		if (!c->ecn_insist)
			c->ecn &= ~TCP_ECN_ASK;
	}
}

void tcp_cwnd_restart(struct tcp_conn *c, uint64_t idle_ns)
{
	uint32_t window = tcp_initial_window(c);

	if (tcp_stack_of(c)->config.no_idle_restart)
		return;
	/*
	 * A validated window stays usable for some minutes (RFC 7661), but must not be sent as a
	 * single burst. For a near peer the RTO is a few milliseconds, so a restart would slow
	 * almost every message. Keep up to TCP_QUANTUM_BYTES, which is the normal burst size.
	 */
	if (tcp_is_near(c) && idle_ns < TCP_VALID_NS)
		window = RP_MAX(window, (uint32_t)TCP_QUANTUM_BYTES);
	c->ssthresh = RP_MAX(c->ssthresh, c->cwnd / 4 * 3);
	c->cwnd = RP_MIN(c->cwnd, window);
	/* RTT samples from before the idle period do not apply to the new slow start. */
	c->hystart = (struct tcp_hystart){.round_end = c->snd_una};
}
