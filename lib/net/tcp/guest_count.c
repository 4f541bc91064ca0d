/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Counts the mbufs that guests hold (guest.h). A guest is on the list of borrowers exactly while it
 * has more than one mbuf queued, and on the list of holes exactly while it has out-of-order data.
 */

#include <net/tcp/tcp_priv.h>

/* A guest counts as getting ACKs for this long after an ACK has freed one of its mbufs. */
#define GUEST_ANSWER_NS (200 * RP_NS_PER_MS)

/* Starts the time in which a borrower has to return the mbufs that it holds now. */
static void guest_begin_loan(struct tcp_conn *c)
{
	struct rp_tcp_stack *s = tcp_stack_of(c);

	c->guest.owed_mbufs = c->guest.send_mbufs;
	c->guest.loan_ns = s->now_ns;
	rp_list_unlink(&c->guest.borrower);
	rp_list_push_back(&s->guests.borrowers, &c->guest.borrower);
}

static void guest_set_send_mbufs(struct tcp_conn *c, uint32_t mbufs)
{
	struct tcp_guests *guests = &tcp_stack_of(c)->guests;
	uint32_t before = tcp_guest_borrowed(c);
	uint32_t change;

	c->guest.send_mbufs = mbufs;
	change = tcp_guest_borrowed(c) - before;
	guests->borrowed_mbufs += change;
	guests->user_mbufs[c->guest.user] += change;
}

void tcp_guest_queued(struct tcp_conn *c, uint32_t mbufs)
{
	guest_set_send_mbufs(c, c->guest.send_mbufs + mbufs);
	if (c->guest.send_mbufs > 1 && rp_list_empty(&c->guest.borrower))
		guest_begin_loan(c);
}

void tcp_guest_released(struct tcp_conn *c, uint32_t mbufs)
{
	RP_ASSERT(mbufs <= c->guest.send_mbufs);
	guest_set_send_mbufs(c, c->guest.send_mbufs - mbufs);
	c->guest.answers_until_ns = tcp_stack_of(c)->now_ns + GUEST_ANSWER_NS;
	if (c->guest.send_mbufs <= 1)
		rp_list_unlink(&c->guest.borrower);
	else if (mbufs >= c->guest.owed_mbufs)
		guest_begin_loan(c);
	else
		c->guest.owed_mbufs -= mbufs;
}

void tcp_guest_count_ooo(struct tcp_conn *c, int32_t mbufs)
{
	struct tcp_guests *guests = &tcp_stack_of(c)->guests;

	guests->ooo_mbufs += (uint32_t)mbufs;
	if (c->ooo_mbufs == 0)
		rp_list_unlink(&c->guest.hole);
	else if (rp_list_empty(&c->guest.hole))
		rp_list_push_back(&guests->holes, &c->guest.hole);
}
