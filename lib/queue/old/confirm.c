/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A message that is handed over has one deliverable copy at any time (docs/internals/queues.md).
 *
 * The taker answers TOOK and keeps it pending: not indexed, and nobody's. The giver drops its own
 * copy at that answer, and then says CONFIRM. Where no answer came and the taker is out of reach,
 * the giver goes on with its copy, and says CONFIRM with NOT_FOUND as soon as it can. So a taker
 * that dies holds up nothing, and one that is cut off delivers nothing a second time.
 *
 * What is pending waits for that word. The taker asks for it, since a giver that has started again
 * does not know that it is due. Only the giver's death stands for it.
 *
 * A message is named by the giver's boot and its order there, which is never given twice.
 */

#include <string.h>

#include "queue_priv.h"

/* No producer's boot id has all of these set, but for one in 2^32. */
#define HANDED_BOOT 0xffffffff00000000ull

#define pending_of(l) rp_list_entry(l, struct message, link)

uint32_t confirm_boot(const struct rp_queues *qs)
{
	return (uint32_t)(qs->config.boot * 0x9e3779b97f4a7c15ull >> 32);
}

uint64_t confirm_giver(const struct rp_qmsg *m)
{
	return HANDED_BOOT | m->count;
}

/* ---- the giver ---- */

static bool is_in_doubt_at(const struct message *m, uint64_t node)
{
	return m->handed && m->target == node;
}

bool confirm_take_back(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct rp_list *n;

	/* So many were on their way at most. */
	if (!notices_fit(qs, q, qs->config.forward_window))
		return false;
	rp_list_foreach (n, &q->unsent) {
		struct message *m = rp_list_entry(n, struct message, link);

		if (is_in_doubt_at(m, node)) {
			notice_confirm(qs, q, node, m->order, m->order, RP_Q_NOT_FOUND);
			m->target = 0;
		}
		/* It may go there again, and that word is not about this. */
		m->order = ++q->order;
		if (!m->answered && !m->repeat)
			m->origin_seq = m->order;
	}
	return true;
}

/* The least order of what is handed over and not answered; or UINT64_MAX. */
static uint64_t first_open(const struct queue *q)
{
	const struct rp_list *lists[] = {&q->sent, &q->unsent}, *n;
	uint64_t least = UINT64_MAX;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists) && q->handing > 0; i++) {
		rp_list_foreach (n, lists[i]) {
			const struct message *m = rp_list_entry(n, struct message, link);

			if (m->handed)
				least = RP_MIN(least, m->order);
			if (m->handed && lists[i] == &q->unsent)
				break;
		}
	}
	return least;
}

/* Whatever was taken back has been said, so the rest is the asker's. `q` may be NULL. */
static void confirm_asked(struct rp_queues *qs, const struct queue *q, uint64_t from,
	const struct rp_qmsg *m, uint64_t now_ns)
{
	const struct peer *p = peer_find(qs, from);
	struct rp_qmsg yours = {
		.type = RP_QMSG_CONFIRM,
		.name = m->name,
		.name_length = m->name_length,
		.hash = m->hash,
		.idx = m->idx,
		.token = m->token,
		.count = m->count,
	};

	if (m->count == confirm_boot(qs)) {
		if (p && !rp_list_empty(&p->notices))
			return;
		if (q)
			yours.token = RP_MIN(yours.token, first_open(q) - 1);
	}
	if (yours.idx <= yours.token)
		peer_send(qs, from, &yours, now_ns);
}

/* ---- the taker ---- */

void pending_add(struct rp_queues *qs, struct message *m, uint64_t from,
	const struct rp_qmsg *forward, uint64_t now_ns)
{
	struct queue *q = m->q;
	struct queue_more *more = queue_more(qs, q);

	m->binding = slab_get(&qs->bindings); /* as many as messages */
	*m->binding = binding_read(forward);
	if (!forward->idx || !forward->alloc_node) {
		/* Its place is that of its coming. */
		*m->binding = (struct binding){
			.idx = dispatch_next_idx(qs, q, now_ns), .alloc_node = qs->config.node};
	} else if (forward->idx > rp_route_idx_pack(q->epoch, q->sequence)) {
		/* Its giver had claimed in the dark: what is newer needs a higher index. */
		q->epoch_seen = RP_MAX(q->epoch_seen, rp_route_idx_epoch(forward->idx));
		queue_claim(qs, q, now_ns);
	}
	m->state = MESSAGE_PENDING;
	m->target = from;
	m->order = forward->token;
	m->epoch = forward->count;
	if (!q->pending)
		more->ask_ns = now_ns + HANDOVER_RETRY_NS;
	rp_list_push_back(&more->pending, &m->link);
	qs->pending++;
	q->pending++;
	q->expects = true;
	more->expect_ns = now_ns + 2 * qs->config.dead_after_ns;
	foreign_check(qs, m, now_ns);
	queue_work(qs, q);
}

static void pending_end(struct rp_queues *qs, struct message *m, bool confirmed, uint64_t now_ns)
{
	struct queue *q = m->q;

	rp_list_unlink(&m->link);
	qs->pending--;
	q->pending--;
	m->target = 0;
	queue_work(qs, q);
	if (confirmed) {
		forward_adopt(qs, m, now_ns);
		return;
	}
	COUNT(qs, q, transfers_aborted);
	message_free(qs, m);
}

/* It is older than all that waits; but a giver that is out of reach, or silent, stops no queue. */
static void expects_update(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	const struct rp_list *n = q->more->pending.next;

	while (n != &q->more->pending && !node_is_reachable(qs, pending_of(n)->target))
		n = n->next;
	q->expects = n != &q->more->pending && now_ns < q->more->expect_ns;
}

void confirm_receive(struct rp_queues *qs, struct queue *q, uint64_t from, const struct rp_qmsg *m,
	uint64_t now_ns)
{
	struct rp_list *n, *next;

	if (m->status == RP_Q_STALL) {
		confirm_asked(qs, q, from, m, now_ns);
		return;
	}
	if (!q || (m->status != RP_Q_OK && m->status != RP_Q_NOT_FOUND))
		return;
	if (m->status == RP_Q_NOT_FOUND) {
		struct producer *p = producer_get(qs, q, from, confirm_giver(m));

		/* What is on its way still is not taken when it comes. */
		for (uint64_t i = 0; i < DEDUPE_WINDOW && m->idx + i <= m->token; i++)
			producer_add(p, m->idx + i);
	}
	if (!q->pending)
		return;
	rp_list_foreach_safe (n, next, &q->more->pending) {
		struct message *msg = pending_of(n);

		if (msg->target == from && msg->epoch == m->count && msg->order >= m->idx &&
			msg->order <= m->token)
			pending_end(qs, msg, m->status == RP_Q_OK, now_ns);
	}
	expects_update(qs, q, now_ns);
}

/* Of those from `n` on that are of one life of a giver; returns what is behind them. */
static struct rp_list *pending_ask(
	struct rp_queues *qs, const struct queue *q, struct rp_list *n, uint64_t now_ns)
{
	const struct message *first = pending_of(n);
	struct rp_qmsg ask = qmsg_for(q, RP_QMSG_CONFIRM);

	ask.status = RP_Q_STALL;
	ask.idx = first->order;
	ask.count = first->epoch;
	for (; n != &q->more->pending && pending_of(n)->target == first->target &&
		pending_of(n)->epoch == first->epoch;
		n = n->next) {
		ask.idx = RP_MIN(ask.idx, pending_of(n)->order);
		ask.token = RP_MAX(ask.token, pending_of(n)->order);
	}
	if (node_is_reachable(qs, first->target))
		peer_send(qs, first->target, &ask, now_ns);
	return n;
}

void pending_look(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	struct rp_list *n = q->more->pending.next;

	if (now_ns < q->more->ask_ns)
		return;
	q->more->ask_ns = now_ns + HANDOVER_RETRY_NS;
	while (n != &q->more->pending) {
		struct message *m = pending_of(n);

		/* A node that stops cannot wait, and nothing that was accepted is lost. */
		if (node_may_live(qs, m->target) &&
			(!qs->stopping || node_is_reachable(qs, m->target))) {
			n = pending_ask(qs, q, n, now_ns);
			continue;
		}
		n = n->next;
		pending_end(qs, m, true, now_ns);
	}
	expects_update(qs, q, now_ns);
}

bool pending_has(const struct queue *q, uint64_t idx)
{
	const struct rp_list *n;

	if (!q->pending)
		return false;
	rp_list_foreach (n, &q->more->pending) {
		if (pending_of(n)->binding->idx == idx)
			return true;
	}
	return false;
}
