/* SPDX-License-Identifier: Apache-2.0 */

/* Read-only snapshots of the stack and its connections, for `show tcp` and the metrics. */

#include <net/tcp/tcp_priv.h>

void rp_tcp_usage(const struct rp_tcp_stack *s, struct rp_tcp_usage *usage)
{
	*usage = (struct rp_tcp_usage){
		.connections = s->conn_count,
		.half_open = s->half_open,
		.time_wait = s->tw_count,
		.segments = s->tseg_count,
		.ranges = s->ooo_count,
		.timers = s->wheel.count,
	};
}

static void info_sizes(const struct tcp_conn *c, struct rp_tcp_info *i)
{
	i->mss = c->mss;
	i->sack = c->flags & TCPF_SACK;
	i->timestamps = c->flags & TCPF_TS;
	i->ecn = (c->ecn & (TCP_ECN_ON | TCP_ECN_ECT)) == (TCP_ECN_ON | TCP_ECN_ECT);
	i->congestion = c->cc->name;
	i->path_mtu = c->flags & TCPF_PMTU ? (uint16_t)(c->mss + rp_net_overhead(&c->key.remote) +
							(i->timestamps ? TCP_TS_BYTES : 0))
					   : 0;
	i->keepalive_idle_ns = c->keepalive_idle_ns;
	i->keepalive_interval_ns = c->keepalive_interval_ns;
	i->keepalive_probes = c->keepalive_probes;
	i->keepalive_sent = c->keepalive_sent;
	i->send_shift = c->snd_shift;
	i->receive_shift = c->rcv_shift;
	i->cwnd = c->cwnd;
	i->ssthresh = c->ssthresh;
	i->pipe = c->pipe;
	i->send_window = c->snd_wnd;
	i->receive_window = rp_seq_gt(c->rcv_adv, c->rcv_nxt) ? c->rcv_adv - c->rcv_nxt : 0;
	i->unsent = c->queue_end - c->snd_nxt;
	i->unacked = c->snd_nxt - c->snd_una;
	i->unconsumed = c->unconsumed;
	i->ooo = c->ooo_bytes;
}

/* Returns the name of the timer that expires at tcp_deadline(). */
static const char *info_timer(const struct tcp_conn *c)
{
	uint64_t d = tcp_deadline(c);

	if (d == RP_NEVER)
		return tcp_timer_name(TCP_TIMER_NONE);
	if (d == c->timer_ns)
		return tcp_timer_name(c->timer);
	if (c->flags & TCPF_ACK_DELAYED && d == c->ack_deadline_ns)
		return "ack";
	return c->state == TCPS_FIN_WAIT_2 && !c->half_closed ? "fin-wait" : "keepalive";
}

void rp_tcp_conn_info(const struct rp_conn *conn, struct rp_tcp_info *info)
{
	const struct tcp_conn *c = tcp_conn_of(conn);
	const union rp_ip *local = rp_net_local(tcp_stack_of(c)->net, c->key.local);

	*info = (struct rp_tcp_info){
		.local = rp_ip_to_endpoint(local, c->key.local_port),
		.peer = rp_ip_to_endpoint(&c->key.remote, c->key.remote_port),
		.state = tcp_state_name(c->state),
		.passive = c->flags & TCPF_PASSIVE,
		.srtt_ns = c->srtt_ns,
		.rttvar_ns = c->rttvar_ns,
		.rtt_min_ns = c->rtt_min_ns == RP_NEVER ? 0 : c->rtt_min_ns,
		.rto_ns = tcp_rto_now(c),
		.rto_floor_ns = c->rto_min_ns,
		.reo_window_ns = tcp_reo_window_ns(c),
		.backoff = c->backoff + c->persists,
		.recovery = c->ca_state != TCP_CA_OPEN,
		.reduced = c->ecn & TCP_ECN_ON && rp_seq_lt(c->snd_una, c->ecn_recover),
		.reordering = c->flags & TCPF_REORDERING,
		.rtx_segments = c->stat_rtx,
		.rtos = c->stat_rto,
		.tlps = c->stat_tlp,
		.undos = c->stat_undo,
		.bytes_sent = c->stat_sent,
		.bytes_received = c->stat_received,
		.opened_ns = c->opened_ns,
		.deadline_ns = tcp_deadline(c),
		.timer = info_timer(c),
	};
	info_sizes(c, info);
}

uint32_t rp_tcp_foreach(const struct rp_tcp_stack *s, uint32_t count_max,
	void (*cb)(void *ctx, const struct rp_tcp_info *info), void *ctx)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < s->conn_top && count < count_max; i++) {
		struct rp_tcp_info info;

		if (!tcp_conn_live(&s->conns[i]))
			continue;
		rp_tcp_conn_info(&s->conns[i].base, &info);
		cb(ctx, &info);
		count++;
	}
	return count;
}
