/* SPDX-License-Identifier: Apache-2.0 */

/* Group prefetching of the queues' state. See warm.h. */

#include <queue/dispatch/session.h>
#include <queue/relay/publisher.h>
#include <queue/state.h>
#include <queue/relay/subscriber.h>
#include <queue/warm.h>

/* The parts of these structs that every publish uses. */
#define ROLES_BYTES offsetof(struct roles, counters.deduplicated)
#define STATE_BYTES offsetof(struct state, backlog.entry_list)
/* The amounts to load of a log. The hardware prefetches the rest of a longer run. */
#define APPEND_BYTES (2 * RP_CACHE_LINE)
#define DELIVER_BYTES (4 * RP_CACHE_LINE)

static void warm_roles(const struct queue **queues, unsigned count)
{
	for (unsigned i = 0; i < count; i++) {
		if (queues[i]->roles)
			memory_prefetch(queues[i]->roles, ROLES_BYTES);
	}
}

/* Loads the ends of the logs, where the next messages will be written. */
static void warm_tails(const struct state **states, unsigned count)
{
	const struct segment *tails[WARM_GROUP];
	unsigned tail_count = 0;

	/*
	 * Each loop follows one more pointer: the array of segments, the last segment, and the
	 * places for its next message and descriptor.
	 */
	for (unsigned i = 0; i < count; i++) {
		memory_prefetch(states[i]->sessions.next, sizeof(struct session));
		memory_prefetch(states[i]->backlog.log.segments, 1);
	}
	for (unsigned i = 0; i < count; i++) {
		const struct log *log = &states[i]->backlog.log;

		if (log->count == 0)
			continue;
		tails[tail_count] = log->segments[log->count - 1];
		memory_prefetch(tails[tail_count], sizeof(struct segment));
		tail_count++;
	}
	for (unsigned i = 0; i < tail_count; i++) {
		memory_prefetch(tails[i]->bytes + (uint16_t)tails[i]->data_bytes, APPEND_BYTES);
		memory_prefetch(segment_desc(tails[i], tails[i]->count), sizeof(struct log_desc));
	}
}

/* Loads what a command needs: the state of a local queue, and otherwise the publisher. */
static void warm_queues(const struct queue **queues, unsigned count)
{
	const struct state *states[WARM_GROUP];
	unsigned state_count = 0;

	warm_roles(queues, count);
	for (unsigned i = 0; i < count; i++) {
		const struct roles *r = queues[i]->roles;

		if (r && r->state) {
			states[state_count++] = r->state;
			memory_prefetch(r->state, STATE_BYTES);
		} else if (r) {
			publisher_warm(r->publisher);
		}
	}
	warm_tails(states, state_count);
}

/* Returns the queue that a command or a result probably addresses by its id, or NULL. */
static const struct queue *addressed_queue(const struct rp_queues *qs, const struct frame_header *h)
{
	uint32_t index = (uint32_t)h->to;

	if (h->type != FRAME_RESULT && !rp_frame_has(h->type, RP_TRAIT_COMMAND))
		return NULL;
	if (h->name_bytes > 0)
		return NULL;
	/* A comparison of the whole id would be the cache miss that the caller wants to avoid. */
	return index < directory_index_count(qs) ? directory_at(qs, index) : NULL;
}

size_t warm_frames(const struct rp_queues *qs, struct rp_span bytes)
{
	const struct queue *queues[WARM_GROUP], *previous = NULL;
	unsigned count = 0;
	size_t at = 0;

	while (count < WARM_GROUP && at + sizeof(struct frame_header) <= bytes.length) {
		const struct frame_header *h = (const void *)(bytes.data + at);
		const struct queue *q = addressed_queue(qs, h);

		/* The frames are not checked yet, and a size of 0 must not stop the walk. */
		at += RP_MAX(h->bytes, sizeof(*h));
		if (!q || q == previous)
			continue;
		memory_prefetch(q, sizeof(*q));
		queues[count++] = q;
		previous = q;
	}
	warm_queues(queues, count);
	return RP_MIN(at, bytes.length);
}

void warm_publishers(const struct rp_queues *qs, const struct rp_span *names, unsigned count)
{
	const struct queue *queues[WARM_GROUP];
	uint64_t keys[WARM_GROUP];
	unsigned found = 0;

	/* Each loop follows one more pointer: the chain, its first two queues, and the match. */
	for (unsigned i = 0; i < count; i++)
		keys[i] = rp_queue_hash(names[i].data, names[i].length);
	for (unsigned i = 0; i < count; i++)
		memory_prefetch(rp_hmap_chain(&qs->by_name, keys[i]), 1);
	for (unsigned i = 0; i < count; i++)
		memory_prefetch(*rp_hmap_chain(&qs->by_name, keys[i]), sizeof(struct queue));
	for (unsigned i = 0; i < count; i++) {
		const struct rp_hmap_node *n = *rp_hmap_chain(&qs->by_name, keys[i]);

		if (n && n->key != keys[i])
			memory_prefetch(n->next, sizeof(struct queue));
	}
	for (unsigned i = 0; i < count; i++) {
		const struct rp_hmap_node *n = rp_hmap_find(&qs->by_name, keys[i]);

		if (n)
			queues[found++] = RP_CONTAINER_OF(n, struct queue, by_name);
	}
	warm_queues(queues, found);
}

/* Loads what a state points to. Most of many busy queues have one consumer and few sessions. */
static void warm_state_parts(const struct rp_queues *qs, const struct state *s)
{
	const struct roles *r = s->queue->roles;

	memory_prefetch(s->consumers.all.next, sizeof(struct consumer));
	memory_prefetch((const void *)((uintptr_t)s->pools.unfiltered.all.next -
				       offsetof(struct pool, sibling)),
		offsetof(struct pool, edges));
	memory_prefetch(s->ready.log.active.next, 1);
	memory_prefetch(s->consumers.by_uuid.chains, RP_CACHE_LINE);
	memory_prefetch(s->sessions.prev, sizeof(struct session));
	memory_prefetch(s->backlog.log.segments, 1);
	memory_prefetch(rp_hmap_chain(&qs->by_name, s->queue->by_name.key), 1);
	publisher_warm(r->publisher);
	if (!rp_list_empty(&r->subscriptions))
		subscriber_warm(r->subscriptions.next);
}

void warm_steps(const struct rp_queues *qs)
{
	const struct line *line = rp_list_entry(qs->turns[LINE_STEPS].next, struct line, turn);
	const struct rp_list *n = line->items.next;
	const struct state *states[WARM_GROUP];
	unsigned count = 0;

	/*
	 * Each loop follows one more pointer: the states, their consumers and subscriptions, and
	 * finally the segment that was read last and the subscriptions' hash chains.
	 */
	for (unsigned i = 0; i < WARM_GROUP && n != &line->items; i++, n = n->next) {
		const struct roles *r = rp_list_entry(n, struct roles, work);

		if (!r->woken || !r->state)
			continue;
		states[count++] = r->state;
		memory_prefetch(r, sizeof(*r));
		memory_prefetch(r->queue, sizeof(*r->queue));
		memory_prefetch(r->state, sizeof(*r->state));
	}
	for (unsigned i = 0; i < count; i++)
		warm_state_parts(qs, states[i]);
	for (unsigned i = 0; i < count; i++) {
		const struct rp_list *subscriptions = &states[i]->queue->roles->subscriptions;
		const struct log *log = &states[i]->backlog.log;

		if (log->count > 0)
			memory_prefetch(log->segments[log->hint], DELIVER_BYTES);
		if (!rp_list_empty(subscriptions))
			subscriber_warm_tables(qs, subscriptions->next);
	}
}
