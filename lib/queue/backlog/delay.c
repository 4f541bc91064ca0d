/* SPDX-License-Identifier: Apache-2.0 */

/* The delayed messages without an entry, and the heap of their times. See delay_priv.h. */

#include <base/util/rand.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/delay_priv.h>
#include <queue/backlog/entry_priv.h>
#include <queue/journal.h>
#include <queue/ready/ready.h>
#include <queue/state.h>

/* The most elements of the heap of delays that are checked for each new element. */
#define DELAYS_PRUNE_STEPS 4

static struct delay *delays_of(const struct state *s)
{
	return (struct delay *)s->backlog.delays.data;
}

static size_t delays_length(const struct state *s)
{
	return s->backlog.delays.length / sizeof(struct delay);
}

/* Fills the hole at position `at` of a heap with an element, which rises or sinks to its place. */
static void delays_place(struct delay *heap, size_t length, size_t at, struct delay element)
{
	while (at > 0) {
		size_t parent = (at - 1) / 2;

		if (heap[parent].at_ns <= element.at_ns)
			break;
		heap[at] = heap[parent];
		at = parent;
	}
	while (2 * at + 1 < length) {
		size_t child = 2 * at + 1;

		if (child + 1 < length && heap[child + 1].at_ns < heap[child].at_ns)
			child++;
		if (heap[child].at_ns >= element.at_ns)
			break;
		heap[at] = heap[child];
		at = child;
	}
	heap[at] = element;
}

void delay_heap_remove(struct vector *elements, size_t at)
{
	struct delay *heap = (struct delay *)elements->data;
	size_t last = elements->length / sizeof(*heap) - 1;

	elements->length -= sizeof(*heap);
	if (at < last)
		delays_place(heap, last, at, heap[last]);
}

/* Finds the message `id`. Returns false unless the message is in state DESC_DELAYED. */
static bool find_delayed(struct state *s, uint64_t id, struct log_ref *r)
{
	return log_find(&s->backlog.log, id, r) && log_desc(r)->state == DESC_DELAYED;
}

/*
 * Returns the time at which a delay ends. A message must be ready in order to expire, so the delay
 * ends at the TTL.
 */
static uint64_t delay_end_ns(const struct state *s, const struct log_desc *desc)
{
	uint64_t ttl_ns = s->backlog.delays_ttl_ns;

	if (ttl_ns == 0)
		return desc->until_ns;
	return RP_MIN(desc->until_ns, time_at_age(s->qs, desc->born_ns, ttl_ns));
}

/*
 * Removes stale elements faster than new elements arrive, because a message can leave long before
 * its time. While most elements are stale, random probes find them quickly.
 */
static void delays_prune(struct state *s, uint64_t seed)
{
	struct rp_rand rand = {seed};
	struct log_ref r;

	for (unsigned i = 0; i < DELAYS_PRUNE_STEPS; i++) {
		size_t at;

		if (delays_length(s) <= 2ull * s->backlog.delayed)
			return;
		at = rp_rand_below(&rand, delays_length(s));
		if (!find_delayed(s, delays_of(s)[at].id, &r))
			delay_heap_remove(&s->backlog.delays, at);
	}
}

void delay_heap_push(struct state *s, struct vector *heap, struct delay element)
{
	size_t at = heap->length / sizeof(element);

	vector_append(s->memory, heap, sizeof(element));
	delays_place((struct delay *)heap->data, at + 1, at, element);
	vector_trim(s->memory, heap);
}

void delays_add(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	struct backlog *b = &s->backlog;
	struct log_desc *desc = log_desc(r);
	struct delay element = {.id = log_id(r)};

	delays_prune(s, element.id);
	desc_set_state(desc, DESC_DELAYED);
	desc->until_ns = until_ns;
	b->delayed++;
	if (desc->is_task)
		task_table_count(s, RP_TASK_DELAYED, 1);
	b->delayed_id = RP_MIN(b->delayed_id, element.id);

	element.at_ns = delay_end_ns(s, desc);
	delay_heap_push(s, &b->delays, element);
	queue_wake_by(s->qs, s->queue, element.at_ns);
}

void backlog_delay(struct state *s, const struct log_ref *r, uint64_t until_ns)
{
	desc_leave_state(s, log_desc(r));
	delays_add(s, r, until_ns);
}

/* Returns true if a ready plain message is served from a list, and not by the cursor. */
static bool desc_needs_list(const struct state *s, const struct log_desc *desc)
{
	return s->pools.filters || desc->is_scheduled;
}

/*
 * Makes a delayed message ready. Returns false, and arranges for a later step, if the message has
 * to wait for its message key to be read from disk, or for the memory for a list.
 */
static bool delay_finish(struct state *s, const struct log_ref *r)
{
	struct backlog *b = &s->backlog;
	struct log_desc *desc = log_desc(r);
	uint64_t id = log_id(r);

	if (s->pools.filters) {
		bool has_key = state_fetch_summary(s, r, FETCH_ONE);

		if (!has_key)
			return false;
	}
	if (desc_needs_list(s, desc) && !ready_probe_space(s, r)) {
		queue_wake_by(s->qs, s->queue, s->qs->now_ns + READY_RETRY_NS);
		return false;
	}
	desc_leave_state(s, desc);
	log_set_ready(&b->log, r);
	b->head_id = b->ready > 0 ? RP_MIN(b->head_id, id) : id;
	b->ready++;

	/* If the cursor went back, it would have to pass all scheduled messages again. */
	if (s->ready.scheduled_count > 0)
		desc->is_scheduled = true;
	/* The cursor and the log's rank may have passed the message, and must go back to it. */
	if (!desc->is_scheduled) {
		b->cursor_id = RP_MIN(b->cursor_id, id);
		if (id < s->ready.log.rank.id)
			ready_announce(s, &s->ready.log, id, desc->born_ns);
	}
	if (desc_needs_list(s, desc))
		ready_add(s, r, /* needs= */ NULL);
	return true;
}

/*
 * Moves the last element of backlog.old_delays to the heap with a new time, unless the element
 * is stale.
 */
static void delays_renew_one(struct state *s)
{
	struct vector *old = &s->backlog.old_delays;
	struct delay element;
	struct log_ref r;

	old->length -= sizeof(element);
	memcpy(&element, old->data + old->length, sizeof(element));
	if (old->length == 0)
		vector_free(s->memory, old);
	else
		vector_trim(s->memory, old);
	if (!find_delayed(s, element.id, &r))
		return;
	element.at_ns = delay_end_ns(s, log_desc(&r));
	delay_heap_push(s, &s->backlog.delays, element);
}

/* Rebuilds the heap if the TTL has changed. Returns false if the work budget has run out first. */
static bool delays_apply_ttl(struct state *s)
{
	struct backlog *b = &s->backlog;

	while (b->old_delays.length > 0 || b->delays_ttl_ns != b->ttl_ns) {
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_ITEM);
		if (b->old_delays.length > 0) {
			delays_renew_one(s);
			continue;
		}
		b->old_delays = b->delays;
		b->delays = (struct vector){0};
		b->delays_ttl_ns = b->ttl_ns;
	}
	return true;
}

void backlog_end_delays(struct state *s)
{
	struct rp_queues *qs = s->qs;
	bool has_applied_ttl;

	work_allow(qs);
	has_applied_ttl = delays_apply_ttl(s);
	if (!has_applied_ttl) {
		queue_wake(qs, s->queue);
		return;
	}
	while (s->backlog.delayed > 0) {
		struct delay first = delays_of(s)[0];
		struct log_ref r;
		bool is_stale;

		if (first.at_ns > qs->now_ns) {
			queue_wake_by(qs, s->queue, first.at_ns);
			return;
		}
		if (!work_is_left(qs)) {
			queue_wake(qs, s->queue);
			return;
		}
		/*
		 * The heap keeps the element of a message that has left or has been delayed again.
		 */
		is_stale = !find_delayed(s, first.id, &r) ||
			   delay_end_ns(s, log_desc(&r)) > qs->now_ns;
		if (!is_stale && !delay_finish(s, &r))
			return;
		/* The heap was freed together with the last delay. */
		if (s->backlog.delayed == 0)
			return;
		delay_heap_remove(&s->backlog.delays, 0);
		vector_trim(s->memory, &s->backlog.delays);
		work_spend(qs, RP_COST_ITEM);
	}
}
