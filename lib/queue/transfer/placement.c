/* SPDX-License-Identifier: Apache-2.0 */

/* Decides whether a queue in memory moves, and to which node. See placement_priv.h. */

#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/fast.h>
#include <queue/journal.h>
#include <queue/relay/ownership.h>
#include <queue/transfer/placement_priv.h>
#include <queue/transfer/source_priv.h>
#include <queue/transfer/stage_priv.h>
#include <queue/transfer/target.h>
#include <queue/transfer/transfer.h>
#include <queue/transfer/transfer_priv.h>

/* The number of transfers that a shard sends at a time. */
#define TRANSFERS_MAX 256
/* The pause before a queue that fits nowhere is offered again. */
#define MISFIT_RETRY_NS (250 * RP_NS_PER_MS)
/* Only this many of a queue's oldest consumers can attract the queue to their node. */
#define ATTRACTING_CONSUMERS_MAX 256
/* The active queues that one search for a movable queue examines. */
#define MOVABLE_SCAN_MAX 256

/* Returns true if a peer has been refusing every transfer for REFUSED_NS. */
static bool peer_keeps_refusing(const struct rp_queues *qs, const struct peer *p)
{
	return p->refusing_ns && qs->now_ns - p->refusing_ns >= REFUSED_NS;
}

/* Returns true if this node has a queue to pass on, which the zone policy allows on `node`. */
static bool is_movable_to(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	/* lib/durable chooses its own target. */
	if (q->durable)
		return qs->journal->is_movable(q);
	return q->ownership == OWNERSHIP_LOCAL && !queue_isolated(qs, q, node);
}

bool transfer_is_movable(const struct rp_queues *qs, const struct queue *q)
{
	for (uint32_t i = 0; i < qs->peer_count; i++) {
		if (peer_is_available(&qs->peers[i]) && is_movable_to(qs, q, qs->peers[i].node))
			return true;
	}
	return false;
}

/* Returns true if a list of queues has a queue that could move to `node`. */
static bool has_queue_for(const struct rp_queues *qs, const struct rp_list *list, uint64_t node)
{
	unsigned count = 0;

	for (const struct rp_list *n = list->prev; n != list; n = n->prev, count++) {
		const struct queue *q = rp_list_entry(n, struct queue, link);

		/* Every durable queue is active. The drain's own pass examines the older ones. */
		if (list == &qs->active && count == MOVABLE_SCAN_MAX)
			return qs->drain.found_movable;
		/* Only further inboxes precede an active inbox, and there may be thousands. */
		if (list == &qs->active && q->is_inbox && qs->local_inbox_count == 0)
			return false;
		if (is_movable_to(qs, q, node))
			return true;
	}
	return false;
}

bool transfer_has_peer(const struct rp_queues *qs)
{
	for (uint32_t i = 0; i < qs->peer_count; i++) {
		if (peer_is_available(&qs->peers[i]))
			return true;
	}
	return false;
}

bool transfer_has_movable(const struct rp_queues *qs, bool willing)
{
	/* A durable queue is no longer local while its dispatcher commits the last changes. */
	if (qs->local_count == 0 && !qs->journal)
		return false;
	for (uint32_t i = 0; i < qs->peer_count; i++) {
		const struct peer *p = &qs->peers[i];

		if (!peer_is_available(p) || (willing && peer_keeps_refusing(qs, p)))
			continue;
		if (qs->local_inbox_count > 0 && !qs->zones)
			return true;
		if (has_queue_for(qs, &qs->dormant, p->node) ||
			has_queue_for(qs, &qs->idle, p->node) ||
			has_queue_for(qs, &qs->active, p->node))
			return true;
	}
	return false;
}

/* Returns the first active consumer on a node that could take the queue, or NULL. */
static const struct consumer *remote_consumer(const struct state *s)
{
	const struct rp_list *all = &s->consumers.all;
	const struct rp_list *n = all->next;

	for (unsigned i = 0; i < ATTRACTING_CONSUMERS_MAX && n != all; i++, n = n->next) {
		const struct consumer *c = rp_list_entry(n, struct consumer, link);

		if (c->state == CONSUMER_ACTIVE && target_may_receive(s->qs, s->queue, c->node))
			return c;
	}
	return NULL;
}

/*
 * Returns the node that a draining node should move a queue to, or 0. The node of a consumer is
 * preferred, because deliveries are then local.
 */
static uint64_t drain_target(const struct rp_queues *qs, const struct queue *q)
{
	const struct consumer *c = queue_has_state(q) ? remote_consumer(queue_state(q)) : NULL;

	return c ? c->node : target_choose(qs, q);
}

/* Chooses the target for a queue of a draining node. Returns 0 if the queue has to wait. */
static uint64_t search_drain_target(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	uint64_t node;
	bool fits_nowhere;

	target_ask_peers(qs, q);
	if (target_awaits_peers(qs, RETRY_NS)) {
		queue_wake_by(qs, q, qs->now_ns + RETRY_SOON_NS);
		return 0;
	}
	node = drain_target(qs, q);
	if (node || !queue_has_state(q))
		return node;
	fits_nowhere = target_next_round(queue_state(q));
	if (fits_nowhere)
		r->transfer_after_ns = qs->now_ns + MISFIT_RETRY_NS;
	return drain_target(qs, q);
}

/* Fulfils or drops the request in state.pin_node, unless that request needs a transfer. */
static void review_pin_request(struct rp_queues *qs, struct queue *q, struct state *s)
{
	if (s->pin_node == qs->config.node && !q->pinned)
		ownership_take(qs, q, q->epoch, /* pinned= */ true);
	/* The first pin wins. */
	if (q->pinned)
		s->pin_node = 0;
	/* While consumers are connected here, the request waits. */
	if (s->pin_node && s->consumers.local == 0 && !target_may_receive(qs, q, s->pin_node))
		s->pin_node = 0;
}

/* Returns true if a queue may follow a consumer. A pinned queue needs an idle and lasting one. */
static bool attracts_queue(
	const struct rp_queues *qs, const struct queue *q, const struct consumer *c)
{
	if (!q->pinned)
		return true;
	return c->unacked == 0 && qs->now_ns - c->attached_ns >= qs->config.pin_ns;
}

/*
 * Chooses the node that a serving dispatcher should move the queue to, or returns 0. If a consumer
 * may attract the queue later, the function schedules another step.
 */
static uint64_t choose_better_node(struct rp_queues *qs, struct queue *q, struct state *s)
{
	const struct consumer *c;

	if (qs->now_ns >= s->escape.until_ns)
		s->escape.node = 0;
	if (s->escape.node)
		return s->escape.node;
	review_pin_request(qs, q, s);
	/* A queue stays with its local consumers, even if another node has asked for it. */
	if (s->consumers.local > 0)
		return 0;
	if (s->pin_node)
		return s->pin_node;
	if (s->consumers.attracting == 0)
		return 0;
	/* A pinned queue follows only its sole consumer. */
	if (q->pinned && s->consumers.by_uuid.count > 1)
		return 0;
	c = remote_consumer(s);
	if (c && attracts_queue(qs, q, c))
		return c->node;
	queue_wake_by(qs, q, qs->now_ns + RP_MIN(qs->config.pin_ns / 4, REFUSED_NS));
	return 0;
}

/* Returns true if a transfer of a queue should not start just now. */
static bool must_postpone_transfer(const struct rp_queues *qs, const struct roles *r)
{
	if (qs->now_ns < r->transfer_after_ns || qs->transfers.count >= TRANSFERS_MAX)
		return true;
	/* A purge or a replay would fail. */
	if (queue_has_state(r->queue) && queue_state(r->queue)->clearing)
		return true;
	/* Each transfer writes an ownership record. */
	return qs->ops->records_congested(qs->ctx);
}

void transfer_place_queue(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	bool is_draining = qs->mode != RP_QUEUES_SERVING;
	struct state *s = queue_state(q);
	uint64_t node = 0;
	struct transfer *t;

	if (s)
		target_review_search(s);
	if (is_draining)
		node = search_drain_target(qs, q);
	else if (s && q->owner == qs->config.node)
		node = choose_better_node(qs, q, s);
	if (!node)
		return;
	if (must_postpone_transfer(qs, r)) {
		queue_wake_by(qs, q, RP_MAX(r->transfer_after_ns, qs->now_ns + RETRY_SOON_NS));
		return;
	}
	t = transfer_new(qs, dispatcher_state(qs, q));
	t->to.node = node;
	if (!is_draining) {
		/*
		 * The queue is pinned at a target that has asked for that. After an escape, the pin
		 * keeps the consumers from attracting the queue back before its conversion.
		 */
		t->grant.pinned = node == t->state->pin_node || node == t->state->escape.node;
		if (q->pinned)
			COUNT(qs, q, pins, 1);
	}
	source_send_offer(qs, t);
	target_on_offer(peer_find(qs, node), t->offered_bytes);
}
