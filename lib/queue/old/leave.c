/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A node that leaves: it stops, or is drained. Both hand over what the node dispatches. Who stops
 * has little time and takes no put; who drains serves on for as long as it takes, forwards puts to
 * the new dispatchers, and ends its consumers once none of its queues is left, so that they go on
 * at another node with what they hold.
 */

#include "queue_priv.h"

/* So many moves are under way at once. */
#define MOVES_AT_ONCE 256
/* Queues that nobody took are looked at again after this. */
#define DRAIN_AGAIN_NS (1 * RP_NS_PER_S)
/* How long an eviction waits for deliveries to be written to the client's socket. */
#define FLUSH_NS (1 * RP_NS_PER_S)

void rp_queue_stop(struct rp_queues *qs, uint64_t now_ns)
{
	qs->stopping = true;
	qs->leave_cursor = 0;
}

static void host_close_evicted(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	qs->ops.consumer_ended(qs->ctx, h->handle, RP_QUEUE_END_DRAINING);
	h->open = false;
	h->flush_until_ns = 0;
	host_evict(qs, h, now_ns);
	consumer_update(qs, h->c);
}

/* Lets the consumers of this node claim the queues that they could not claim during the drain. */
static void hosts_recheck(struct rp_queues *qs, uint64_t now_ns)
{
	for (uint32_t i = 0; i < qs->hosts.fresh; i++) {
		struct host *h = slab_at(&qs->hosts, i);
		struct rp_list *n;

		if (!h)
			continue;
		rp_list_foreach (n, &h->holds)
			rp_list_entry(n, struct hold, link)->warned = false;
		if (h->open && h->flush_until_ns)
			host_close_evicted(qs, h, now_ns);
		if (!h->open)
			continue;
		h->c->q->recheck = true;
		queue_work(qs, h->c->q);
	}
}

void rp_queue_drain(struct rp_queues *qs, bool on, uint64_t now_ns)
{
	if (qs->draining == on)
		return;
	qs->draining = on;
	qs->leave_cursor = qs->leave_hosts = 0;
	qs->leave_again_ns = now_ns + DRAIN_AGAIN_NS;
	if (!on)
		hosts_recheck(qs, now_ns);
}

bool rp_queue_is_moving(const struct rp_queues *qs)
{
	return qs->stopping && (qs->leave_cursor <= qs->queue_mask || !rp_list_empty(&qs->moves));
}

static bool may_go_on(const struct rp_queues *qs)
{
	return is_leaving(qs) && qs->leave_cursor <= qs->queue_mask &&
	       qs->moves_slab.used < MOVES_AT_ONCE;
}

/* No queue of this node is left, and some consumers were not looked at since. */
static bool may_end_hosts(const struct rp_queues *qs)
{
	return qs->draining && !qs->stopping && qs->own_count == 0 &&
	       qs->leave_hosts < qs->hosts.fresh;
}

/*
 * What its client was shown is known to the dispatcher, so that it is not shown again elsewhere;
 * and nothing of a lost one is still to be taken back, which only this node would tell it.
 */
static bool host_may_go(struct rp_queues *qs, const struct host *h)
{
	const struct rp_list *n;

	rp_list_foreach (n, &h->holds) {
		const struct hold *hold = rp_list_entry(n, struct hold, link);

		if (hold->report || peer_find(qs, hold->from)->fence_ns != RP_NEVER)
			return false;
	}
	return true;
}

/* In so long a node that is cut off is known to be, and one that is back has said who is there. */
static void host_seek(const struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	h->sought_ns = RP_MIN(now_ns + 2 * qs->config.dead_after_ns, h->sought_until_ns);
}

void host_evict(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	h->sought_until_ns = now_ns + UNHEARD_NS;
	host_seek(qs, h, now_ns);
	host_await(qs, h, now_ns);
}

/* A request needs nobody to wait: it goes to no other worker on presumption. */
static bool host_holds_plain(const struct host *h)
{
	const struct rp_list *n;

	rp_list_foreach (n, &h->holds) {
		const struct hold *hold = rp_list_entry(n, struct hold, link);

		if (!hold->request && !hold->output)
			return true;
	}
	return false;
}

/* Some node was lost a moment ago, and is not taken for dead yet; or has only just come back. */
static bool is_somebody_unheard(const struct rp_queues *qs, uint64_t now_ns)
{
	for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
		if (qs->peers[i].offer_ns != RP_NEVER)
			return true;
	}
	return now_ns < qs->heard_ns;
}

bool host_is_sought(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	if (!host_holds_plain(h))
		return false;
	if (!h->sought_ns)
		return is_somebody_unheard(qs, now_ns);
	for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
		if (!peer_is_near(qs, h->c->q, &qs->peers[i]))
			host_seek(qs, h, now_ns);
	}
	return now_ns < h->sought_ns;
}

bool consumer_is_sought(struct rp_queues *qs, const struct consumer *c, uint64_t now_ns)
{
	if (!c->went_to || c->went_to != c->node || rp_list_empty(&c->bound) ||
		now_ns >= c->sought_ns)
		return false;
	for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
		const struct peer *p = &qs->peers[i];

		if (p->node != c->node && node_may_live(qs, p->node) && !peer_is_near(qs, c->q, p))
			return true;
	}
	return now_ns < qs->heard_ns;
}

/*
 * A dispatcher that loses this node counts on it to take back what the client holds, which it
 * cannot once that has gone. So each knows first. True: all do; else the next is being told.
 */
static bool host_warn(struct rp_queues *qs, const struct host *h, uint64_t now_ns)
{
	const struct rp_list *n;

	rp_list_foreach (n, &h->holds) {
		const struct hold *hold = rp_list_entry(n, struct hold, link);

		if (hold->warned || hold->request || hold->output || is_self(qs, hold->from))
			continue;
		request_warn(qs, h, hold->from, now_ns);
		return false;
	}
	return true;
}

static bool host_is_writing(const struct host *h)
{
	const struct rp_list *n;

	rp_list_foreach (n, &h->holds) {
		const struct hold *hold = rp_list_entry(n, struct hold, link);

		if (!hold->accepted && !hold->gated && !hold->returned)
			return true;
	}
	return false;
}

/*
 * Evicts a consumer, which keeps its unacked messages.
 *
 * A delivery that is still on its way to the client's socket would arrive without being reported,
 * and the consumer's next node would deliver the message again. The consumer therefore takes no
 * new deliveries, and its stream ends when the pending ones are written or FLUSH_NS has passed.
 */
void host_send_away(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	if (!h || !host_may_go(qs, h) || !host_warn(qs, h, now_ns) || !h->open)
		return;
	if (!h->flush_until_ns)
		h->flush_until_ns = now_ns + FLUSH_NS;
	if (now_ns >= h->flush_until_ns || !host_is_writing(h))
		host_close_evicted(qs, h, now_ns);
}

void host_warned(
	struct rp_queues *qs, struct queue *q, const uint8_t *uuid, uint64_t node, uint64_t now_ns)
{
	const struct consumer *c = consumer_find(qs, q, uuid);
	struct rp_list *n;

	if (!c || !c->host || !qs->draining)
		return;
	rp_list_foreach (n, &c->host->holds) {
		struct hold *hold = rp_list_entry(n, struct hold, link);

		hold->warned |= hold->from == node;
	}
	host_send_away(qs, c->host, now_ns);
}

void leave_step(struct rp_queues *qs, uint64_t now_ns)
{
	for (unsigned i = 0; i < POLL_BUDGET && may_go_on(qs); i++) {
		uint32_t bucket = qs->leave_cursor++;

		while (qs->dormant_table[bucket])
			dormant_wake(qs, qs->dormant_table[bucket]);
		for (struct queue *q = qs->queue_table[bucket]; q; q = q->hash_next) {
			if (q->own || (q->depth + q->pending + q->handing > 0 && q->dispatcher))
				move_begin(qs, q, now_ns);
		}
	}
	for (unsigned i = 0; i < POLL_BUDGET && may_end_hosts(qs); i++)
		host_send_away(qs, slab_at(&qs->hosts, qs->leave_hosts++), now_ns);
	if (qs->draining && !qs->stopping && now_ns >= qs->leave_again_ns) {
		qs->leave_again_ns = now_ns + DRAIN_AGAIN_NS;
		qs->leave_cursor = qs->own_count > 0 ? 0 : qs->leave_cursor;
		qs->leave_hosts = 0;
	}
}

uint64_t leave_next_ns(const struct rp_queues *qs)
{
	if (may_go_on(qs) || may_end_hosts(qs))
		return 0;
	return qs->draining && !qs->stopping ? qs->leave_again_ns : RP_NEVER;
}
