/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The simulator's clock and event queue.
 *
 * The queue is a binary min-heap ordered by time. Events with the same time run in the order in
 * which they were scheduled, which makes a run deterministic.
 */

#include <stdlib.h>

#include <base/util/assert.h>

#include "sim_priv.h"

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
	const struct heap_entry d = {e.at_ns, ++s->serial, malloc(sizeof(e))};
	size_t i = s->count++;

	if (i == s->size) {
		s->size = s->size ? 2 * s->size : 4096;
		s->heap = realloc(s->heap, s->size * sizeof(*s->heap));
	}
	RP_ASSERT(s->heap && d.event);
	*d.event = e;
	d.event->incarnation = s->nodes[e.node].incarnation;
	for (; i > 0 && earlier(&d, &s->heap[(i - 1) / 2]); i = (i - 1) / 2)
		s->heap[i] = s->heap[(i - 1) / 2];
	s->heap[i] = d;
}

struct event sim_next_event(struct sim *s)
{
	const struct event top = *s->heap[0].event;
	const struct heap_entry last = s->heap[--s->count];
	size_t i = 0;

	free(s->heap[0].event);
	for (size_t child = 1; child < s->count; child = 2 * i + 1) {
		child += child + 1 < s->count && earlier(&s->heap[child + 1], &s->heap[child]);
		if (earlier(&last, &s->heap[child]))
			break;
		s->heap[i] = s->heap[child];
		i = child;
	}
	s->heap[i] = last;
	return top;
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
