/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The simulator's clock and event queue.
 *
 * The queue is ordered by time. Events with the same time run in the order in which they were
 * scheduled, which makes a run deterministic. Most events are due within microseconds. Those events
 * have a heap of their own, which stays small however many timers are pending.
 */

#include <stdlib.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>

#include "sim_priv.h"

#define NEAR_NS (500 * RP_NS_PER_US)

uint64_t sim_now(const struct sim *s)
{
	return s->now_ns;
}

struct rp_repl_now sim_now_of(const struct sim_node *n)
{
	uint64_t ns = n->sim->now_ns;

	return (struct rp_repl_now){
		.ns = ns, .wall_us = WALL_US + (uint64_t)((int64_t)(ns / 1000) + n->skew_us)};
}

static bool earlier(const struct heap_entry *a, const struct heap_entry *b)
{
	return a->at_ns != b->at_ns ? a->at_ns < b->at_ns : a->serial < b->serial;
}

void sim_schedule(struct sim *s, struct event e)
{
	const struct heap_entry d = {e.at_ns, ++s->serial, s->spare ? s->spare : malloc(sizeof(e))};
	struct heap *h = e.at_ns - s->now_ns < NEAR_NS ? &s->near : &s->far;
	size_t i = h->count++;

	if (i == h->size) {
		h->size = h->size ? 2 * h->size : 4096;
		h->entries = realloc(h->entries, h->size * sizeof(*h->entries));
	}
	RP_ASSERT(h->entries && d.event);
	if (s->spare)
		s->spare = s->spare->next_spare;
	*d.event = e;
	d.event->incarnation = s->nodes[e.node].incarnation;
	for (; i > 0 && earlier(&d, &h->entries[(i - 1) / 2]); i = (i - 1) / 2)
		h->entries[i] = h->entries[(i - 1) / 2];
	h->entries[i] = d;
}

struct event *sim_next_event(struct sim *s, uint64_t until_ns)
{
	struct heap *h = &s->near;
	struct heap_entry *entries, last;
	struct event *top;
	size_t i = 0;

	if (h->count == 0 || (s->far.count > 0 && earlier(s->far.entries, h->entries)))
		h = &s->far;
	entries = h->entries;
	if (h->count == 0 || entries[0].at_ns > until_ns)
		return NULL;
	top = entries[0].event;
	last = entries[--h->count];
	for (size_t child = 1; child < h->count; child = 2 * i + 1) {
		child += child + 1 < h->count && earlier(&entries[child + 1], &entries[child]);
		if (earlier(&last, &entries[child]))
			break;
		entries[i] = entries[child];
		i = child;
	}
	entries[i] = last;
	return top;
}

void sim_event_done(struct sim *s, struct event *e)
{
	e->next_spare = s->spare;
	s->spare = e;
}

void sim_events_free(struct sim *s)
{
	struct event *e;

	while ((e = sim_next_event(s, RP_NEVER))) {
		rte_pktmbuf_free(e->frame);
		rp_ring_msg_free(&e->m);
		free(e->bytes);
		free(e);
	}
	while ((e = s->spare)) {
		s->spare = e->next_spare;
		free(e);
	}
	free(s->near.entries);
	free(s->far.entries);
}

void sim_wake_shard(struct sim_node *n, unsigned shard, uint64_t at_ns)
{
	struct sim *s = n->sim;

	at_ns = RP_MAX(at_ns, s->now_ns);
	if (at_ns >= n->shards[shard].wake_ns)
		return;
	n->shards[shard].wake_ns = at_ns;
	sim_schedule(s, (struct event){.at_ns = at_ns,
				.type = EVENT_WAKE_SHARD,
				.node = n->index,
				.shard = shard});
}

void sim_wake_control(struct sim_node *n, uint64_t at_ns)
{
	struct sim *s = n->sim;

	at_ns = RP_MAX(at_ns, s->now_ns);
	if (at_ns >= n->control_wake_ns)
		return;
	n->control_wake_ns = at_ns;
	sim_schedule(
		s, (struct event){.at_ns = at_ns, .type = EVENT_WAKE_CONTROL, .node = n->index});
}
