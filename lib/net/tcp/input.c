/* SPDX-License-Identifier: Apache-2.0 */
#include <net/tcp/hot_priv.h>

/*
 * Segment arrival (RFC 9293 section 3.10.7). tcp_input() finds the connection, or passes the
 * segment to a listener or another shard. input_fast() handles in-order segments of established
 * connections, and input_conn() applies the RFC's full sequence of checks. ack.c then processes the
 * acknowledgement and reass.c the data.
 */

static RP_INLINE bool input_parse(
	struct rp_tcp_stack *s, const struct rp_net_packet *p, struct tcp_segment_in *in)
{
	const struct tcp_header *h = tcp_header_of(p);
	unsigned bytes = (h->offset >> 4) * 4u;

	in->m = p->m;
	in->header_bytes = (uint16_t)(p->l4_offset + bytes);
	in->flags = h->flags;
	in->ecn = p->ecn;
	in->window = rte_be_to_cpu_16(h->window);
	in->seq = rte_be_to_cpu_32(h->seq);
	in->ack = rte_be_to_cpu_32(h->ack);
	in->length = p->l4_length - bytes;
	bytes -= TCP_HEADER_BYTES;
	return tcp_options_parse_plain((const uint8_t *)(h + 1), bytes, &in->opt) ||
	       tcp_options_parse((const uint8_t *)(h + 1), bytes, in->flags & TCP_SYN, &in->opt);
}

static void input_reset(struct tcp_conn *c)
{
	if (c->state == TCPS_SYN_RCVD && c->flags & TCPF_PASSIVE) {
		tcp_stack_of(c)->counters->open_failed++;
		tcp_conn_kill(c); /* the listener simply keeps listening */
		return;
	}
	tcp_conn_close(c, c->state <= TCPS_SYN_RCVD ? RP_CLOSE_REFUSED : RP_CLOSE_RESET);
}

static void input_established(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	tcp_set_state(c, TCPS_ESTABLISHED);
	c->ssthresh = TCP_SSTHRESH_INITIAL;
	c->ca_state = TCP_CA_OPEN;
	c->recover = c->hystart.round_end = c->snd_una;
	c->flags &= ~TCPF_UNDO;
	c->backoff = 0; /* RFC 6298 section 5.7 sets the RTO after a lost SYN; see below */
	/* After a lost SYN the initial window is a single segment (RFC 5681 section 3.1). */
	c->cwnd = c->flags & TCPF_SYN_RTX ? c->mss : tcp_initial_window(c);
	if (c->flags & TCPF_SYN_RTX && c->srtt_ns == 0)
		c->rto_ns = TCP_RTO_SYN_LOST_NS;
	tcp_ecn_established(c);
	tcp_cc_select(c);
	c->progress_ns = now_ns;
	tcp_keepalive_start(c, now_ns);
	if (c->flags & TCPF_PASSIVE) {
		s->counters->opens_passive++;
		c->flags |= TCPF_EV_ACCEPT;
	} else {
		s->counters->opens_active++;
		c->flags |= TCPF_EV_OPEN;
	}
	if (c->flags & TCPF_FIN_QUEUED)
		tcp_set_state(c, TCPS_FIN_WAIT_1); /* close() was called during the handshake */
}

/*
 * Handles a segment in SYN-SENT (RFC 9293 section 3.10.7.3). Returns true if its data and FIN must
 * be processed.
 */
static bool input_syn_sent(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	bool acceptable = in->flags & TCP_ACK && in->ack == c->iss + 1 && c->snd_nxt == in->ack;

	if (in->flags & TCP_ACK && !acceptable) {
		s->counters->drop_ack++;
		if (!(in->flags & TCP_RST))
			tcp_reset_unknown(s, &c->key, in, now_ns);
		return false;
	}
	if (in->flags & TCP_RST) {
		if (acceptable)
			input_reset(c);
		else
			s->counters->drop_reset_invalid++;
		return false;
	}
	if (!(in->flags & TCP_SYN)) {
		s->counters->drop_malformed++;
		return false;
	}
	tcp_syn_options(c, in, now_ns);
	c->received_ns = now_ns;
	c->flags |= TCPF_ACK_NOW;
	if (acceptable) {
		tcp_ack(c, in, now_ns);
		input_established(c, now_ns);
	} else {
		/* Simultaneous open: retransmit the SYN as a SYN-ACK. */
		tcp_set_state(c, TCPS_SYN_RCVD);
		c->flags &= ~TCPF_ACK_NOW;
		tcp_mark_lost(c, tcp_head(c));
	}
	in->seq++;
	in->flags &= ~TCP_SYN;
	return acceptable;
}

/* Applies PAWS (RFC 7323 section 5.3). Returns true if the segment's timestamp is too old. */
static bool input_paws(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	/*
	 * PAWS targets segments from before a sequence wrap, which are much older than the slack. A
	 * slightly older timestamp only means that retransmissions overtook the segment, so a near
	 * peer gets some slack. Other peers get the RFC's exact test.
	 */
	uint32_t slack = tcp_is_near(c) ? TCP_PAWS_SLACK_MS : 0;

	if (!(c->flags & TCPF_TS) || !in->opt.has_ts || in->flags & TCP_RST ||
		!rp_seq_lt(in->opt.ts_value + slack, c->ts_recent))
		return false;
	/* after 24 idle days TS.Recent is invalid */
	return now_ns - c->ts_recent_ns <= TCP_PAWS_IDLE_NS;
}

/* Responds to a segment that lies outside the receive window. */
static void input_unacceptable(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	bool old = in->length > 0 && rp_seq_leq(in->seq + in->length, c->rcv_nxt);

	if (old)
		s->counters->drop_duplicate++;
	else
		s->counters->drop_window++;
	if (in->flags & TCP_RST)
		return;
	if (c->state == TCPS_SYN_RCVD && in->flags & TCP_SYN && in->seq == c->irs) {
		/* The peer retransmitted its SYN, so the SYN-ACK was lost. */
		struct tseg *head = tcp_head(c);

		/* A SYN without ECE has withdrawn the ECN offer (RFC 3168 section 6.1.1.1). */
		if (!(in->flags & TCP_ACK) && !(in->flags & TCP_ECE))
			c->ecn = 0;
		if (head && now_ns - head->xmit_ns > RP_NS_PER_MS)
			tcp_mark_lost(c, head);
		return;
	}
	if (in->flags & TCP_SYN) {
		tcp_challenge_ack(c, now_ns); /* for any sequence number (RFC 5961 section 4.2) */
		return;
	}
	if (in->length == 0)
		tcp_count_late_dsack(c, in);
	if (in->length > 0 || in->flags & TCP_FIN) {
		/* This is probably a retransmission after a lost ACK. */
		if (old)
			tcp_note_duplicate(c, in->seq, in->seq + in->length, now_ns);
		c->flags |= TCPF_ACK_NOW;
		return;
	}
	/* Reply to a window or keepalive probe, with a rate limit (RFC 5961 section 7). */
	if (tcp_bucket_take(&c->challenge, now_ns, 50 * RP_NS_PER_MS, 10))
		c->flags |= TCPF_ACK_NOW;
}

/* Trims data beyond the window or beyond the peer's FIN. A trimmed segment loses its FIN. */
static void input_trim(struct tcp_conn *c, struct tcp_segment_in *in)
{
	uint32_t end = in->seq + in->length;

	if (rp_seq_gt(end, c->rcv_adv)) {
		uint32_t over = end - c->rcv_adv;

		in->length -= RP_MIN(over, in->length);
		in->flags &= ~(TCP_FIN | TCP_PSH);
		c->flags |= TCPF_ACK_NOW;
	}
	if (c->flags & TCPF_FIN_SEEN && in->length > 0 &&
		rp_seq_gt(in->seq + in->length, c->fin_seq)) {
		in->length = rp_seq_gt(c->fin_seq, in->seq) ? c->fin_seq - in->seq : 0;
		in->flags &= ~TCP_FIN;
		tcp_stack_of(c)->counters->drop_closed++;
	}
}

static void input_fin(struct tcp_conn *c, uint64_t now_ns)
{
	c->rcv_nxt++;
	c->rcv_adv = rp_seq_max(c->rcv_adv, c->rcv_nxt);
	c->flags |= TCPF_FIN_RCVD | TCPF_EV_FIN | TCPF_ACK_NOW;
	if (c->state == TCPS_ESTABLISHED)
		tcp_set_state(c, TCPS_CLOSE_WAIT);
	else if (c->state == TCPS_FIN_WAIT_1)
		tcp_set_state(c, TCPS_CLOSING); /* the local FIN is still unacknowledged */
	else if (c->state == TCPS_FIN_WAIT_2)
		tcp_tw_enter(c, now_ns);
}

/*
 * Changes state if the local FIN has been acknowledged (RFC 9293 section 3.10.7.4, fifth check).
 * Returns false if the connection has ended.
 */
static bool input_fin_acked(struct tcp_conn *c, uint64_t now_ns)
{
	if (!(c->flags & TCPF_FIN_ACKED))
		return true;
	if (c->state == TCPS_FIN_WAIT_1) {
		tcp_set_state(c, TCPS_FIN_WAIT_2);
		if (!c->half_closed)
			c->life_ns = now_ns + tcp_stack_of(c)->config.fin_wait_ns;
	} else if (c->state == TCPS_CLOSING) {
		tcp_tw_enter(c, now_ns);
		return false;
	} else if (c->state == TCPS_LAST_ACK) {
		tcp_conn_close(c, RP_CLOSE_FIN);
		return false;
	}
	return true;
}

/* Processes the data and the FIN of an acceptable segment. */
static void input_text(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	uint32_t before = c->rcv_nxt;

	if (c->flags & TCPF_FIN_RCVD) {
		if (in->length > 0)
			tcp_stack_of(c)->counters->drop_closed++;
		if (in->length > 0 || in->flags & TCP_FIN)
			c->flags |= TCPF_ACK_NOW;
		return;
	}
	input_trim(c, in);
	if (in->flags & TCP_FIN && !(c->flags & TCPF_FIN_SEEN)) {
		uint32_t end = in->seq + in->length;

		c->flags |= TCPF_ACK_NOW;
		/* Ignore a FIN that lies before data that has already arrived. */
		if (c->ooo_count > 0 && rp_seq_gt(tcp_ooo_end(c), end)) {
			tcp_stack_of(c)->counters->drop_closed++;
		} else {
			c->flags |= TCPF_FIN_SEEN;
			c->fin_seq = end;
		}
	}
	if (in->length > 0) {
		c->stat_gaps += rp_seq_gt(in->seq, c->ooo_count > 0 ? tcp_ooo_end(c) : c->rcv_nxt);
		tcp_data(c, in, now_ns);
	}
	tcp_stack_of(c)->counters->rx_bytes += c->rcv_nxt - before;
	c->stat_received += c->rcv_nxt - before;
	if (c->state == TCPS_FIN_WAIT_2 && c->rcv_nxt != before && !c->half_closed)
		c->life_ns = now_ns + tcp_stack_of(c)->config.fin_wait_ns;
	if (c->flags & TCPF_FIN_SEEN && c->rcv_nxt == c->fin_seq)
		input_fin(c, now_ns);
}

/* Checks the RST, SYN and ACK flags. Returns false if the segment must not be processed further. */
static bool input_rst_syn_ack(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_counters *n = tcp_stack_of(c)->counters;

	if (in->flags & TCP_RST) {
		/* Only a reset exactly at rcv_nxt is accepted (RFC 5961 section 3.2). */
		if (in->seq == c->rcv_nxt) {
			input_reset(c);
		} else {
			n->drop_reset_invalid++;
			tcp_challenge_ack(c, now_ns);
		}
		return false;
	}
	if (in->flags & TCP_SYN) {
		n->drop_syn++;
		tcp_challenge_ack(c, now_ns); /* RFC 5961 section 4.2 */
		return false;
	}
	if (!(in->flags & TCP_ACK)) {
		n->drop_malformed++;
		return false;
	}
	return true;
}

static void input_timestamp(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns)
{
	/* Update TS.Recent (RFC 7323 sections 4.3 and 5.5). */
	if (c->flags & TCPF_TS && in->opt.has_ts &&
		(rp_seq_geq(in->opt.ts_value, c->ts_recent) ||
			now_ns - c->ts_recent_ns > TCP_PAWS_IDLE_NS) &&
		rp_seq_leq(in->seq, c->last_ack_sent)) {
		c->ts_recent = in->opt.ts_value;
		c->ts_recent_ns = now_ns;
	}
}

static void input_conn(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	if (c->state == TCPS_SYN_SENT) {
		if (!input_syn_sent(c, in, now_ns))
			return;
	} else {
		/* The SYN-ACK of a simultaneous open. */
		if (c->state == TCPS_SYN_RCVD &&
			(in->flags & (TCP_SYN | TCP_ACK | TCP_RST)) == (TCP_SYN | TCP_ACK) &&
			in->seq == c->irs && in->ack == c->snd_nxt) {
			tcp_ecn_on_syn(c, in);
			in->flags &= ~TCP_SYN;
			in->seq++;
		}
		if (input_paws(c, in, now_ns)) {
			s->counters->drop_paws++;
			/*
			 * Acknowledge (RFC 7323 section 5.3), but rate-limit replies to pure ACKs
			 * to prevent an ACK loop.
			 */
			if (in->length == 0) {
				tcp_count_late_dsack(c, in);
				tcp_challenge_ack(c, now_ns);
				return;
			}
			/*
			 * Report a delayed duplicate by D-SACK, so that the sender can measure the
			 * reordering.
			 */
			if (rp_seq_leq(in->seq + in->length, c->rcv_nxt))
				tcp_note_duplicate(c, in->seq, in->seq + in->length, now_ns);
			c->flags |= TCPF_ACK_NOW;
			return;
		}
		if (!tcp_in_window(
			    in, c->rcv_nxt, rp_seq_max(c->rcv_adv, c->rcv_nxt) - c->rcv_nxt)) {
			input_unacceptable(c, in, now_ns);
			return;
		}
		if (!input_rst_syn_ack(c, in, now_ns))
			return;
		if (c->state == TCPS_SYN_RCVD &&
			(rp_seq_leq(in->ack, c->snd_una) || rp_seq_gt(in->ack, c->snd_nxt))) {
			s->counters->drop_ack++;
			tcp_reset_unknown(s, &c->key, in, now_ns);
			return;
		}
		/*
		 * Validate the ACK number (RFC 5961 section 5.2) before using the timestamp.
		 * Otherwise a blind attacker could advance TS.Recent and make PAWS drop the peer's
		 * real segments.
		 */
		if (rp_seq_gt(in->ack, c->snd_nxt) ||
			rp_seq_lt(in->ack, c->snd_una - c->snd_wnd_max)) {
			s->counters->drop_ack++;
			tcp_challenge_ack(c, now_ns);
			return;
		}
		c->received_ns = now_ns;
		input_timestamp(c, in, now_ns);
		tcp_ack(c, in, now_ns);
		if (c->state == TCPS_SYN_RCVD)
			input_established(c, now_ns);
	}
	if (!input_fin_acked(c, now_ns))
		return;
	if (c->ecn)
		tcp_ecn_data(c, in, now_ns);
	input_text(c, in, now_ns);
}

/*
 * Header prediction: handles an in-order segment without SYN, FIN or RST on an established
 * connection that has no out-of-order data. Returns false if the segment needs input_conn().
 */
static RP_INLINE bool input_fast(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	if (unlikely(c->state != TCPS_ESTABLISHED ||
		     (in->flags & ~(TCP_PSH | TCP_ECE | TCP_CWR)) != TCP_ACK ||
		     in->seq != c->rcv_nxt || c->ooo_count > 0 || c->flags & TCPF_FIN_SEEN ||
		     in->length > c->rcv_adv - c->rcv_nxt || rp_seq_lt(in->ack, c->snd_una) ||
		     rp_seq_gt(in->ack, c->snd_nxt)))
		return false;
	if (likely(c->flags & TCPF_TS && in->opt.has_ts)) {
		if (unlikely(rp_seq_lt(in->opt.ts_value, c->ts_recent)))
			return false;
		if (likely(rp_seq_leq(in->seq, c->last_ack_sent))) {
			c->ts_recent = in->opt.ts_value;
			c->ts_recent_ns = now_ns;
		}
	}
	c->received_ns = now_ns;
	tcp_stack_of(c)->counters->rx_fast++;
	if (in->length > 0 && in->ack == c->snd_una && in->opt.sack_count == 0)
		tcp_update_send_window(c, in);
	else
		tcp_ack(c, in, now_ns);
	if (in->length > 0) {
		if (c->ecn)
			tcp_ecn_data(c, in, now_ns);
		tcp_stack_of(c)->counters->rx_bytes += in->length;
		c->stat_received += in->length;
		tcp_data(c, in, now_ns);
	}
	return true;
}

/*
 * Redirects a packet to the shard that owns its flow. Returns false if the packet stays here. A
 * packet is never redirected twice, which rules out loops.
 */
static bool tcp_redirect(
	struct rp_tcp_stack *s, const struct rp_net_packet *p, const struct flow_key *key)
{
	const struct rp_place_flow flow = {
		.src = &key->remote,
		.dst = rp_net_local(s->net, key->local),
		.src_port = key->remote_port,
		.dst_port = key->local_port,
	};
	unsigned shard = rp_place_shard_of(s->config.place, &flow);

	if (shard == s->config.shard || p->redirected)
		return false;
	s->counters->redirected_out++;
	if (p->m)
		p->m->l3_len = p->l4_offset;
	s->config.redirect(s->config.place_ctx, shard, p);
	return true;
}

/*
 * Handles a segment without a connection. `index` is a TIME-WAIT record's flow index, or FLOW_NONE.
 */
static void input_unknown_flow(struct rp_tcp_stack *s, const struct flow_key *key, uint32_t index,
	struct tcp_segment_in *in, uint64_t now_ns)
{
	struct tcp_tw *tw = index == FLOW_NONE ? NULL : &s->tws[index - s->config.connections_max];
	struct tcp_conn *c = tcp_listen_input(s, key, in, tw, now_ns);

	if (c) {
		input_conn(c, in, now_ns);
		tcp_mark_dirty(c);
	}
}

/*
 * Returns true if an established connection has nothing to send and nothing to report, as after the
 * ACK of its last segment. Serving that connection would only update its timer.
 */
static inline bool input_leaves_idle(const struct tcp_conn *c)
{
	const uint32_t work = TCPF_WORK_BEFORE_DATA | TCPF_WORK_AFTER_DATA | TCPF_ACK_NOW;

	if (c->rx.bytes > 0 || !rp_list_empty(&c->segs))
		return false;
	return c->state == TCPS_ESTABLISHED && !(c->flags & work) && tcp_window_plenty(c);
}

/*
 * Processes a parsed segment of an existing connection, and frees the mbuf unless a queue took it.
 */
static RP_INLINE void input_known(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns)
{
	if (!input_fast(c, in, now_ns))
		input_conn(c, in, now_ns);
	if (input_leaves_idle(c))
		tcp_arm(c, now_ns);
	else
		tcp_mark_dirty(c);
	if (unlikely(in->m))
		rp_mbuf_free(in->m);
}

static RP_INLINE bool input_begin(
	struct rp_tcp_stack *s, const struct rp_net_packet *p, struct tcp_segment_in *in)
{
	s->counters->rx_segments++;
	if (input_parse(s, p, in))
		return true;
	s->counters->drop_malformed++;
	rte_pktmbuf_free(p->m);
	return false;
}

/* Looks up the flow of a segment that does not belong to s->recent. */
static void input_look_up(struct rp_tcp_stack *s, struct rp_net_packet *p, uint64_t now_ns)
{
	struct flow_key key = tcp_key_of(p);
	uint32_t index = flow_find(&s->flows, &key, flow_hash(&s->flows, &key));
	struct tcp_segment_in in;

	if (index == FLOW_NONE && s->config.place && tcp_redirect(s, p, &key))
		return;
	if (index < s->config.connections_max)
		s->recent = &s->conns[index];
	if (!input_begin(s, p, &in))
		return;
	if (index < s->config.connections_max) {
		input_known(&s->conns[index], &in, now_ns);
		return;
	}
	input_unknown_flow(s, &key, index, &in, now_ns);
	if (in.m)
		rte_pktmbuf_free(in.m);
}

static inline bool input_is_of(const struct tcp_conn *c, const struct rp_net_packet *p)
{
	const struct tcp_header *h = tcp_header_of(p);
	const uint32_t ports = (uint32_t)c->key.local_port << 16 | c->key.remote_port;
	uint32_t there;

	/* The header has the remote port first, so compare with the halves swapped. */
	memcpy(&there, &h->src_port, sizeof(there));
	there = rte_be_to_cpu_32(there);
	return likely((there >> 16 | there << 16) == ports &&
		      rp_ip_equal(&c->key.remote, &p->remote) && c->key.local == p->local);
}

void tcp_input(struct rp_tcp_stack *s, struct rp_net_packet *p, uint64_t now_ns)
{
	struct tcp_segment_in in;

	if (unlikely(!s->recent || !input_is_of(s->recent, p)))
		input_look_up(s, p, now_ns);
	else if (input_begin(s, p, &in))
		input_known(s->recent, &in, now_ns);
}

void tcp_icmp(struct rp_tcp_stack *s, const struct rp_net_packet *p, uint64_t now_ns)
{
	struct flow_key key = {
		.remote = p->remote,
		.local = p->local,
		.local_port = p->local_port,
		.remote_port = p->remote_port,
	};
	uint32_t index = flow_find(&s->flows, &key, flow_hash(&s->flows, &key));
	struct tcp_conn *c;

	if (index == FLOW_NONE && s->config.place && tcp_redirect(s, p, &key))
		return;
	if (index == FLOW_NONE || index >= s->config.connections_max) {
		s->counters->drop_icmp_invalid++;
		return;
	}
	c = &s->conns[index];
	/* The quoted sequence number must be in flight (RFC 5927 section 4.1). */
	if (rp_seq_lt(p->seq, c->snd_una) || rp_seq_geq(p->seq, c->snd_nxt)) {
		s->counters->drop_icmp_invalid++;
		return;
	}
	switch (p->error) {
	case RP_NET_ICMP_TOO_BIG:
		tcp_pmtu_too_big(c, p->seq, p->mtu, now_ns);
		break;
	case RP_NET_ICMP_HARD:
		if (c->state == TCPS_SYN_SENT) {
			tcp_conn_close(c, RP_CLOSE_REFUSED);
			break;
		}
		/* Hard errors count as soft errors in the other states (RFC 5927 section 5.2). */
		/* fallthrough */
	case RP_NET_ICMP_SOFT:
		s->counters->icmp_soft++;
		c->flags |= TCPF_SOFT_ERROR;
		break;
	}
	tcp_mark_dirty(c);
}
