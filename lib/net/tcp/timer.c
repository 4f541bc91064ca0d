/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The timers of a connection. A single transmit timer serves as RTO, tail loss probe, reordering or
 * persist timer, depending on the send queue. The delayed ACK and keepalive have their own
 * deadlines. Each connection has a single entry on the timer wheel, for the earliest deadline.
 */

#include <net/tcp/tcp_priv.h>

#define PROBES_MAX 5

const char *tcp_timer_name(unsigned timer)
{
	static const char *const names[] = {
		[TCP_TIMER_NONE] = "none",
		[TCP_TIMER_RTO] = "rto",
		[TCP_TIMER_TLP] = "tlp",
		[TCP_TIMER_REORDER] = "reorder",
		[TCP_TIMER_PROBE] = "probe",
		[TCP_TIMER_PERSIST] = "persist",
	};

	return names[timer];
}

static inline uint64_t timer_rto(const struct tcp_conn *c, unsigned backoff)
{
	uint64_t max_ns = tcp_stack_of(c)->config.rto_max_ns;
	/*
	 * RFC 6298 section 2.3, with the minimum RTO in place of the granularity G. The margin thus
	 * applies at any RTT, and a delayed ACK on a path without jitter causes no timeout.
	 */
	uint64_t rto_ns = RP_MAX(c->rto_ns, c->srtt_ns + RP_MAX(c->rto_min_ns, RP_WHEEL_TICK_NS));

	if (backoff > 0)
		rto_ns = RP_MIN(rto_ns << RP_MIN(backoff, 20u), RP_MAX(max_ns, rto_ns));
	return rto_ns;
}

uint64_t tcp_rto_now(const struct tcp_conn *c)
{
	return timer_rto(c, c->backoff + c->persists);
}

/* Returns true if no loss is suspected and no probe is outstanding. */
static inline bool timer_no_loss(const struct tcp_conn *c)
{
	return !(c->flags & TCPF_TLP_OUT) && c->ca_state == TCP_CA_OPEN && c->sacked_count == 0;
}

/* Returns the deadline of the tail loss probe, or RP_NEVER (RFC 8985 section 7.2). */
static inline uint64_t timer_tlp_ns(const struct tcp_conn *c)
{
	uint64_t pto_ns;

	if (c->srtt_ns == 0 || c->probes_held || !tcp_synchronized(c) ||
		tcp_stack_of(c)->config.no_tail_probes)
		return RP_NEVER;
	pto_ns = RP_MAX(2 * c->srtt_ns, TCP_PTO_MIN_NS);
	/* The peer may delay the ACK of less than two full segments. */
	if (c->pipe < 2u * c->mss)
		pto_ns += c->peer_ack_delay_ns;
	return c->tlp_start_ns + pto_ns;
}

/*
 * Returns the deadline of a further loss probe, or RP_NEVER. RFC 8985 sends no probe during
 * recovery or after the first probe, so a lost retransmission would wait for the RTO. Near peers
 * are probed with exponential backoff instead, as in QUIC (RFC 9002 section 6.2).
 */
static uint64_t timer_probe_ns(const struct tcp_conn *c)
{
	uint64_t pto_ns;

	if (c->ca_state == TCP_CA_LOSS || c->pipe + c->lost_bytes == 0 || c->probes >= PROBES_MAX ||
		(c->probes_held && c->ca_state == TCP_CA_OPEN) || c->srtt_ns == 0 ||
		!tcp_synchronized(c) || !tcp_is_near(c) || tcp_stack_of(c)->config.no_tail_probes)
		return RP_NEVER;
	pto_ns = RP_MAX(2 * c->srtt_ns, TCP_PTO_MIN_NS) << c->probes;
	return RP_MAX(c->tlp_start_ns, c->sent_ns) + pto_ns + tcp_reo_window_ns(c);
}

/* Returns true if the peer's window is zero, or has shrunk too far for a retransmission. */
static bool timer_window_is_closed(const struct tcp_conn *c)
{
	if (c->snd_wnd >= c->mss)
		return false;
	return c->snd_wnd == 0 || c->snd_wnd < c->snd_nxt - c->snd_una;
}

/* Returns the time from which the user timeout is measured. */
static uint64_t timer_stalled_since(const struct tcp_conn *c)
{
	/*
	 * A closed window causes no timeout while the peer responds (RFC 9293 MUST-37 and SHLD-17),
	 * unless the application set the user timeout.
	 */
	if (timer_window_is_closed(c) && tcp_synchronized(c) && !(c->flags & TCPF_OPTION_TIMEOUT))
		return RP_MAX(c->progress_ns, c->received_ns);
	return c->progress_ns;
}

/*
 * Sets the timer when data is queued but none is in flight. The persist timer runs unless the
 * connection only waits for a poll or for mbufs.
 */
static void timer_set_unsent(struct tcp_conn *c, uint64_t now_ns)
{
	if (c->flags & TCPF_BLOCKED || !rp_list_empty(&c->dirty)) {
		c->timer = TCP_TIMER_NONE;
		c->timer_ns = RP_NEVER;
		c->persists = 0;
		return;
	}
	if (c->timer != TCP_TIMER_PERSIST) {
		c->timer = TCP_TIMER_PERSIST;
		c->rto_start_ns = now_ns;
	}
	c->timer_ns = RP_MIN(
		c->rto_start_ns + tcp_rto_now(c), timer_stalled_since(c) + c->user_timeout_ns);
}

static inline void timer_set_sent(struct tcp_conn *c)
{
	uint64_t timer_ns = c->rto_start_ns + timer_rto(c, c->backoff), probe_ns;
	enum tcp_timer timer = TCP_TIMER_RTO;

	if (c->flags & TCPF_SACK && timer_no_loss(c)) {
		/* A tail loss probe replaces the RTO, even if the RTO would be earlier. */
		probe_ns = timer_tlp_ns(c);
		if (probe_ns != RP_NEVER) {
			timer = TCP_TIMER_TLP;
			timer_ns = RP_MIN(probe_ns, timer_ns);
		}
	} else if (c->flags & TCPF_SACK) {
		probe_ns = timer_probe_ns(c);
		if (probe_ns < timer_ns || (probe_ns != RP_NEVER && c->probes == 0)) {
			timer = TCP_TIMER_PROBE;
			timer_ns = RP_MIN(probe_ns, timer_ns);
		}
	}
	/*
	 * The reordering timer takes precedence. The retransmission that follows restarts the RTO.
	 */
	if (c->reo_ns != RP_NEVER) {
		timer = TCP_TIMER_REORDER;
		timer_ns = c->reo_ns;
	}
	c->timer = (uint8_t)timer;
	c->timer_ns = RP_MIN(timer_ns, timer_stalled_since(c) + c->user_timeout_ns);
}

static inline void timer_set_xmit(struct tcp_conn *c, uint64_t now_ns)
{
	const struct tseg *head = tcp_head(c);

	if (!head) {
		c->timer = TCP_TIMER_NONE;
		c->timer_ns = RP_NEVER;
	} else if (head->flags & TSEG_SENT) {
		timer_set_sent(c);
	} else {
		timer_set_unsent(c, now_ns);
	}
}

static inline uint64_t timer_deadline(const struct tcp_conn *c)
{
	uint64_t d = RP_MIN(c->timer_ns, c->life_ns);

	return c->flags & TCPF_ACK_DELAYED ? RP_MIN(d, c->ack_deadline_ns) : d;
}

uint64_t tcp_deadline(const struct tcp_conn *c)
{
	return timer_deadline(c);
}

void tcp_arm(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	uint64_t d;

	timer_set_xmit(c, now_ns);
	d = timer_deadline(c);
	/*
	 * Keep an earlier wheel entry, which will fire and be rescheduled. With many connections,
	 * remove an entry that is not needed, because visiting a cold connection costs more.
	 */
	if (rp_wheel_armed(&c->wheel) && c->wheel.deadline_ns <= d &&
		(d != RP_NEVER || s->conn_count <= TCP_CONNS_CACHED))
		return;
	rp_wheel_del(&s->wheel, &c->wheel);
	if (d != RP_NEVER)
		rp_wheel_add(&s->wheel, &c->wheel, d);
}

static void timer_persist(struct tcp_conn *c, uint64_t now_ns)
{
	struct tseg *t = c->next_unsent;
	uint32_t space = c->snd_una + c->snd_wnd - c->snd_nxt;

	c->persists = (uint8_t)RP_MIN(c->persists + 1, 30);
	c->rto_start_ns = now_ns;
	if (t && (int32_t)space > 0 && t->length > 0) {
		/*
		 * Override silly window avoidance and send the bytes that fit (RFC 9293 section
		 * 3.8.6.2.1).
		 */
		space = RP_MIN(space, c->mss);
		if (t->length > space && !tcp_sendq_split(c, t, space))
			return;
		tcp_xmit(c, t, now_ns);
		return;
	}
	/*
	 * Probe the window with an old sequence number and no data, which forces the peer to send
	 * an ACK.
	 */
	tcp_stack_of(c)->counters->probes++;
	tcp_send_control(c, c->snd_una - 1, TCP_ACK, now_ns);
}

static bool timer_gave_up(struct tcp_conn *c, uint64_t now_ns)
{
	if (now_ns < timer_stalled_since(c) + c->user_timeout_ns)
		return false;
	if (c->state == TCPS_SYN_SENT && c->flags & TCPF_SOFT_ERROR)
		tcp_conn_close(c, RP_CLOSE_UNREACHABLE);
	else
		tcp_conn_close(c, RP_CLOSE_TIMEOUT);
	return true;
}

static void timer_xmit_fired(struct tcp_conn *c, uint64_t now_ns)
{
	enum tcp_timer timer = c->timer;

	if (timer_gave_up(c, now_ns))
		return;
	switch (timer) {
	case TCP_TIMER_NONE:
		break;
	case TCP_TIMER_RTO:
		tcp_on_rto(c, now_ns);
		break;
	case TCP_TIMER_TLP:
		tcp_on_tlp(c, now_ns);
		break;
	case TCP_TIMER_REORDER:
		tcp_on_reorder_timer(c, now_ns);
		break;
	case TCP_TIMER_PROBE:
		tcp_on_probe(c, now_ns);
		break;
	case TCP_TIMER_PERSIST:
		timer_persist(c, now_ns);
		break;
	}
}

void tcp_keepalive_start(struct tcp_conn *c, uint64_t now_ns)
{
	/* FIN-WAIT-2 after close() uses life_ns for its own timeout. */
	if (!tcp_synchronized(c) || (c->state == TCPS_FIN_WAIT_2 && !c->half_closed))
		return;
	c->life_ns = c->keepalive_idle_ns ? RP_MAX(c->received_ns + c->keepalive_idle_ns, now_ns)
					  : RP_NEVER;
}

/*
 * Handles the keepalive timer (RFC 9293 section 3.8.4). Returns false if the connection timed out.
 */
static bool timer_keepalive(struct tcp_conn *c, uint64_t now_ns)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	bool gave_up;

	/* The peer answered the last probe, even if that is longer ago than the idle time. */
	if (c->received_ns + c->keepalive_interval_ns >= c->life_ns)
		c->keepalive_sent = 0;
	gave_up = c->keepalive_sent >= c->keepalive_probes;
	/*
	 * No probe is needed after recent input, or while retransmissions or window probes test the
	 * peer.
	 */
	if (tcp_head(c) || c->received_ns + c->keepalive_idle_ns > now_ns) {
		c->keepalive_sent = 0;
		c->life_ns = (tcp_head(c) ? now_ns : c->received_ns) + c->keepalive_idle_ns;
		return true;
	}
	/* An explicit user timeout also limits keepalive probing. */
	if (c->flags & TCPF_OPTION_TIMEOUT && c->keepalive_sent > 0 &&
		now_ns - c->received_ns >= c->user_timeout_ns)
		gave_up = true;
	if (gave_up) {
		s->counters->closed_keepalive++;
		tcp_send_control(c, c->snd_nxt, TCP_RST | TCP_ACK, now_ns);
		tcp_conn_close(c, RP_CLOSE_TIMEOUT);
		return false;
	}
	/* An old sequence number without data forces the peer to send an ACK. */
	if (tcp_send_control(c, c->snd_nxt - 1, TCP_ACK, now_ns)) {
		s->counters->keepalive_probes++;
		c->keepalive_sent++;
	}
	c->life_ns = now_ns + c->keepalive_interval_ns;
	return true;
}

void tcp_timer_fired(struct tcp_conn *c, uint64_t now_ns)
{
	if (c->flags & TCPF_PMTU)
		tcp_pmtu_age(c, now_ns);
	/* An ACK received just before this poll may have moved the deadline. */
	timer_set_xmit(c, now_ns);
	if (tcp_deadline(c) > now_ns) {
		tcp_arm(c, now_ns);
		return;
	}
	if (c->flags & TCPF_ACK_DELAYED && c->ack_deadline_ns <= now_ns) {
		c->flags |= TCPF_ACK_NOW;
		tcp_stack_of(c)->counters->acks_delayed++;
	}
	if (c->life_ns <= now_ns) {
		if (c->state == TCPS_FIN_WAIT_2 && !c->half_closed) {
			tcp_conn_close(c, RP_CLOSE_TIMEOUT);
			return;
		}
		if (!timer_keepalive(c, now_ns))
			return;
	}
	if (c->timer_ns <= now_ns)
		timer_xmit_fired(c, now_ns);
	if (c->state != TCPS_CLOSED)
		tcp_mark_dirty(c);
}
