/* SPDX-License-Identifier: Apache-2.0 */

/* Shares the stack's buffers among guests. See guest.h. */

#include <net/tcp/guest.h>
#include <net/tcp/hot_priv.h>

/* A queue holds less than two round trips of data, so this leaves time for retransmissions. */
#define GUEST_LOAN_NS (2 * RP_NS_PER_S)
/* The guests of a large user leave this part of the shared mbufs to smaller users. */
#define GUEST_USERS_PART 8
/* The most guests that one call resets. */
#define GUEST_RESETS_MAX 16
/* The tcp_conn.want_bytes of a guest that waits until all its data is acknowledged. */
#define GUEST_WANTS_DRAIN UINT32_MAX

/* ---- Sending ---- */

static bool guest_gets_acks(const struct tcp_conn *c)
{
	return tcp_stack_of(c)->now_ns < c->guest.answers_until_ns;
}

/* Returns how many further mbufs a guest may queue. */
static uint32_t guest_mbufs_allowed(const struct tcp_conn *c)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t shared = s->config.guest_shared_mbufs;
	uint32_t own = c->guest.send_mbufs == 0 ? 1 : 0;
	uint32_t for_other_users =
		RP_MIN(s->guests.user_mbufs[c->guest.user], shared / GUEST_USERS_PART);
	/* The guest's loan must not exceed the amount that remains free. */
	uint32_t left_free = RP_MAX(tcp_guest_borrowed(c), for_other_users);
	uint32_t taken = s->guests.borrowed_mbufs + left_free;

	/* A message to many hosts that have vanished thus leaves mbufs for the live ones. */
	if (!guest_gets_acks(c))
		shared -= shared / 4;
	return own + (shared - RP_MIN(taken, shared)) / 2;
}

/* Returns how many further bytes a guest may queue. An empty queue always takes a segment. */
static uint32_t guest_bytes_allowed(const struct tcp_conn *c)
{
	uint32_t queued = tcp_queued(c);
	uint32_t unsent = c->queue_end - c->snd_nxt;
	/* cwnd grows only while data waits for it, so the queue exceeds cwnd. */
	uint32_t flight_max = c->cwnd + RP_MAX(c->cwnd / 2, 2u * c->mss);
	uint32_t for_network = flight_max - RP_MIN(c->pipe + unsent, flight_max);
	uint32_t for_peer = c->snd_wnd - RP_MIN(queued, c->snd_wnd);
	uint32_t bytes = RP_MIN(RP_MIN(for_network, for_peer), tcp_send_space(c));

	return queued == 0 ? RP_MAX(bytes, (uint32_t)c->mss) : bytes;
}

/* Works as rp_tcp_guest_space(), and applies all limits. */
static struct rp_tcp_guest_space guest_limited_space(const struct tcp_conn *c, size_t wanted_bytes)
{
	uint32_t bytes = guest_bytes_allowed(c);
	struct rp_tcp_guest_space space = {
		.mbufs = guest_mbufs_allowed(c),
		.first_segment_bytes = tcp_sendq_segment_space(c),
		.segment_bytes = c->mss,
	};

	if (space.mbufs == 0)
		return space;
	if (tcp_stack_of(c)->net_config.iface.tx_tso)
		space.large_bytes = tcp_large_bytes_max(tcp_stack_of(c));
	/* Data that has to be split ends with a full segment, which avoids silly windows. */
	if (wanted_bytes <= bytes)
		space.bytes = (uint32_t)wanted_bytes;
	else if (bytes >= space.first_segment_bytes)
		space.bytes = bytes - (bytes - space.first_segment_bytes) % c->mss;
	return space;
}

struct rp_tcp_guest_space rp_tcp_guest_space(const struct rp_conn *conn, size_t wanted_bytes)
{
	const struct tcp_conn *c = tcp_conn_of(conn);

	if (tcp_queued(c) > 0 || wanted_bytes > c->mss)
		return guest_limited_space(c, wanted_bytes);
	/* An empty queue takes a segment in the guest's own mbuf, whatever the limits are. */
	return (struct rp_tcp_guest_space){
		.bytes = (uint32_t)wanted_bytes,
		.mbufs = 1,
		.first_segment_bytes = c->mss,
		.segment_bytes = c->mss,
	};
}

bool tcp_guest_has_space(const struct tcp_conn *c)
{
	if (c->want_bytes == GUEST_WANTS_DRAIN)
		return tcp_queued(c) == 0;
	return guest_bytes_allowed(c) >= c->mss && guest_mbufs_allowed(c) > 0;
}

/* Returns the guest with the oldest loan if that loan is overdue, or NULL. */
static struct tcp_conn *guest_overdue(const struct rp_tcp_stack *s, uint64_t now_ns)
{
	struct tcp_conn *oldest;

	if (rp_list_empty(&s->guests.borrowers))
		return NULL;
	oldest = rp_list_entry(s->guests.borrowers.next, struct tcp_conn, guest.borrower);
	return now_ns >= oldest->guest.loan_ns + GUEST_LOAN_NS ? oldest : NULL;
}

/* Returns true if the other guests have borrowed enough to be the cause of a guest's shortage. */
static bool guest_is_crowded_out(const struct tcp_conn *c)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t others = s->guests.borrowed_mbufs - tcp_guest_borrowed(c);

	return guest_mbufs_allowed(c) == 0 && others >= s->config.guest_shared_mbufs / 4;
}

static void guest_reset(struct tcp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	tcp_send_control(c, c->snd_nxt, TCP_RST | TCP_ACK, now_ns);
	tcp_conn_close(c, why);
}

bool rp_tcp_guest_reset_all(struct rp_tcp_stack *s, uint64_t now_ns)
{
	uint32_t end = RP_MIN(s->guests.reset_cursor + GUEST_RESETS_MAX, s->conn_top);

	while (s->guests.reset_cursor < end) {
		struct tcp_conn *c = &s->conns[s->guests.reset_cursor++];
		bool is_open = c->base.transport && !(c->flags & (TCPF_DEAD | TCPF_EV_CLOSE));

		if (is_open && c->is_guest)
			guest_reset(c, RP_CLOSE_TIMEOUT, now_ns);
	}
	return end == s->conn_top;
}

void rp_tcp_guest_wait(struct rp_conn *conn, uint64_t now_ns)
{
	struct tcp_conn *c = tcp_conn_of(conn);
	struct rp_tcp_stack *s = tcp_stack_of(c);

	c->flags |= TCPF_WANT_WRITE;
	c->want_bytes = c->mss;
	/* During an outage no guest gets ACKs, and none is reset. */
	if (!guest_is_crowded_out(c) || !guest_gets_acks(c))
		return;
	for (unsigned i = 0; i < GUEST_RESETS_MAX; i++) {
		struct tcp_conn *debtor = guest_overdue(s, now_ns);

		if (!debtor)
			return;
		guest_reset(debtor, RP_CLOSE_ABORTED, now_ns);
		tcp_mark_dirty(c);
	}
}

void rp_tcp_guest_set_user(struct rp_conn *conn, uint64_t user)
{
	struct tcp_conn *c = tcp_conn_of(conn);
	uint32_t *user_mbufs = tcp_stack_of(c)->guests.user_mbufs;

	user_mbufs[c->guest.user] -= tcp_guest_borrowed(c);
	c->guest.user = user % TCP_GUEST_USERS;
	user_mbufs[c->guest.user] += tcp_guest_borrowed(c);
}

void rp_tcp_guest_report_drained(struct rp_conn *conn)
{
	struct tcp_conn *c = tcp_conn_of(conn);

	if (c->flags & TCPF_WANT_WRITE)
		return;
	c->flags |= TCPF_WANT_WRITE;
	c->want_bytes = GUEST_WANTS_DRAIN;
	tcp_mark_dirty(c);
}

uint32_t rp_tcp_guest_position(const struct rp_conn *conn)
{
	return tcp_conn_of(conn)->queue_end;
}

bool rp_tcp_guest_is_acked(const struct rp_conn *conn, uint32_t position)
{
	return rp_seq_geq(tcp_conn_of(conn)->snd_una, position);
}

struct rte_mempool *rp_tcp_guest_pool(const struct rp_tcp_stack *stack)
{
	return stack->config.guest_pool;
}

/* ---- Receiving ---- */

void rp_tcp_guest_set_receive_buffer(struct rp_conn *conn, uint32_t bytes)
{
	struct tcp_conn *c = tcp_conn_of(conn);
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	/* The stack offers no more than it can keep behind a hole. */
	uint32_t kept_bytes = tcp_guests_ooo_max(s) * s->mbuf_payload_bytes;

	bytes = RP_MIN(bytes, RP_MAX(kept_bytes, RP_TCP_GUEST_RECEIVE_BYTES));
	c->receive_buffer_bytes = RP_MIN(bytes, s->config.receive_buffer_bytes);
	tcp_window_init(c);
}
