/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The life cycle of a connection: allocation, initial sequence numbers, state changes and teardown.
 * Teardown has two steps so that event handlers never see freed memory. tcp_conn_kill() marks a
 * connection dead, and tcp_conn_reap() frees the slot at the end of the poll.
 */

#include <errno.h>

#include <base/util/siphash.h>
#include <net/tcp/tcp_priv.h>

#define TO(name) (1u << TCPS_##name)

static const struct {
	const char *name;
	uint32_t next;
} tcp_states[] = {
#define X(name, text, next_mask) [TCPS_##name] = {text, next_mask},
#include <net/tcp/tcp_states.def>
#undef X
};

const char *tcp_state_name(unsigned state)
{
	return tcp_states[state].name;
}

void tcp_set_state(struct tcp_conn *c, enum tcp_state state)
{
	RP_ASSERT(tcp_states[c->state].next & 1u << state);
	c->state = (uint8_t)state;
}

void tcp_unblock(struct tcp_conn *c)
{
	c->flags &= ~TCPF_BLOCKED;
	rp_list_unlink(&c->dirty);
	if (!(c->flags & TCPF_DEAD))
		rp_list_push_back(&tcp_stack_of(c)->dirty, &c->dirty);
}

uint32_t tcp_isn(const struct rp_tcp_stack *s, const struct flow_key *key, uint64_t now_ns)
{
	/* A 4-microsecond clock plus a keyed hash of the flow (RFC 6528). */
	return (uint32_t)(now_ns >> 12) +
	       (uint32_t)rp_siphash24(s->config.secret, key, sizeof(*key));
}

uint32_t tcp_ts_offset(const struct rp_tcp_stack *s, const struct flow_key *key)
{
	/*
	 * Omit the ports, so that timestamps keep increasing across connections to the same peer.
	 */
	return (uint32_t)(rp_siphash24(s->config.secret, &key->remote, sizeof(key->remote)) >> 32);
}

void tcp_half_open_done(struct tcp_conn *c)
{
	if (!c->listener)
		return;
	c->listener->half_open--;
	tcp_stack_of(c)->half_open--;
	c->listener = NULL;
}

void tcp_conn_set_iss(struct tcp_conn *c, uint32_t iss)
{
	c->iss = c->snd_una = c->snd_nxt = c->queue_end = iss;
	c->rack_fack = c->rack_end = c->reo_round_end = c->recover = iss;
	c->ecn_recover = c->limited_end = c->hystart.round_end = c->snd_wl2 = iss;
}

struct tcp_conn *tcp_conn_new(struct rp_tcp_stack *s, const struct flow_key *key, uint64_t now_ns)
{
	uint32_t index = s->conn_free;
	struct rp_neigh *neigh;
	struct tcp_conn *c;
	struct rp_list user;

	/* Everything that can fail comes first, because a slot that is written to looks live. */
	if (index == FLOW_NONE) {
		errno = ENOBUFS;
		return NULL;
	}
	neigh = rp_neigh_ref(s->net, &key->remote, &user, now_ns);
	if (!neigh)
		return NULL;
	c = &s->conns[index];
	s->conn_free = c->next_free;
	s->conn_count++;
	s->conn_top = RP_MAX(s->conn_top, index + 1);
	memset(c, 0, sizeof(*c));
	c->neigh = neigh;
	/* The connection's own list node takes the place of the temporary node. */
	rp_list_insert_between(&c->neigh_user, user.prev, user.next);
	c->key = *key;
	c->base.transport = &s->transport;
	c->hash = flow_hash(&s->flows, key);
	c->state = TCPS_CLOSED;
	rp_list_init(&c->dirty);
	rp_list_init(&c->segs);
	rp_list_init(&c->xmit);
	rp_list_init(&c->lost);
	rp_list_init(&c->ooo);
	rp_list_init(&c->ooo_recent);
	rp_list_init(&c->guest.borrower);
	rp_list_init(&c->guest.hole);
	rp_wheel_node_init(&c->wheel);
	flow_insert(&s->flows, c->hash, index);
	c->flags = TCPF_IN_TABLE | TCPF_SACK | TCPF_TS | TCPF_SHIFT;
	tcp_conn_set_iss(c, tcp_isn(s, key, now_ns));
	c->ts_offset = tcp_ts_offset(s, key);
	c->rto_ns = TCP_RTO_INITIAL_NS;
	c->rtt_min_ns = c->rtt_period_min_ns = RP_NEVER;
	c->reo_mult = 1;
	c->window_plenty = INT32_MAX; /* until tcp_window_init() */
	c->ssthresh = TCP_SSTHRESH_INITIAL;
	c->cc = &tcp_cc_reno; /* until tcp_cc_select() */
	c->timer_ns = c->ack_deadline_ns = c->life_ns = c->reo_ns = RP_NEVER;
	c->opened_ns = c->received_ns = c->progress_ns = now_ns;
	tcp_conn_options(c, NULL);
	return c;
}

void tcp_conn_release(struct tcp_conn *c)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	tcp_half_open_done(c);
	if (s->recent == c)
		s->recent = NULL;
	if (c->flags & TCPF_IN_TABLE)
		flow_remove(&s->flows, c->hash, (uint32_t)(c - s->conns));
	c->flags &= ~(TCPF_IN_TABLE | TCPF_BLOCKED);
	rp_wheel_del(&s->wheel, &c->wheel);
	c->timer_ns = c->ack_deadline_ns = c->life_ns = c->reo_ns = RP_NEVER;
	tcp_sendq_free(c);
	tcp_ooo_free(c);
	if (c->neigh) {
		rp_neigh_unref(s->net, c->neigh, &c->neigh_user);
		c->neigh = NULL;
	}
}

void tcp_conn_kill(struct tcp_conn *c)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);
	const bool half_open = c->state == TCPS_SYN_RCVD;

	if (c->flags & TCPF_DEAD)
		return;
	if (c->state != TCPS_CLOSED)
		tcp_set_state(c, TCPS_CLOSED);
	tcp_conn_release(c);
	if (half_open)
		tcp_tw_restore(c);
	tcp_chain_free(&c->rx);
	rp_list_unlink(&c->dirty);
	c->flags |= TCPF_DEAD;
	s->dead[s->dead_count++] = c;
}

void tcp_conn_close(struct tcp_conn *c, enum rp_close_reason why)
{
	struct rp_tcp_counters *n = tcp_stack_of(c)->counters;

	if (c->flags & (TCPF_DEAD | TCPF_EV_CLOSE))
		return;
	if (c->state <= TCPS_SYN_RCVD)
		n->open_failed++;
	else if (why == RP_CLOSE_FIN)
		n->closed_fin++;
	else if (why == RP_CLOSE_RESET)
		n->closed_reset++;
	else if (why == RP_CLOSE_TIMEOUT)
		n->closed_timeout++;
	else
		n->closed_aborted++;
	if (!c->events) {
		tcp_conn_kill(c); /* not accepted yet, so there is no handler to notify */
		return;
	}
	tcp_mark_dirty(c);
	if (c->state != TCPS_CLOSED)
		tcp_set_state(c, TCPS_CLOSED);
	tcp_conn_release(c);
	c->flags |= TCPF_EV_CLOSE;
	c->close_reason = why;
}

void tcp_conn_reap(struct rp_tcp_stack *s)
{
	while (s->dead_count > 0) {
		struct tcp_conn *c = s->dead[--s->dead_count];

		c->next_free = s->conn_free;
		s->conn_free = (uint32_t)(c - s->conns);
		s->conn_count--;
	}
}
