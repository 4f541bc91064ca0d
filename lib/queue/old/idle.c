/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Queues that nobody uses. All that are awake are looked at in turn. One that is empty, has no
 * consumer and was not touched since the last look becomes dormant: it has nothing but numbers, and
 * those that are not zero are packed into some dozen bytes. Whoever finds it by its name wakes it,
 * as it was. After `idle_ns` it ends (docs/internals/queues.md).
 */

#include <string.h>

#include <base/util/bytes.h>

#include "queue_priv.h"

/* Between two looks at a queue; it ends that much late at most. */
#define LOOK_MAX_NS (5 * RP_NS_PER_S)
#define LOOKS_MIN 8

#define KEPT_FIELDS(X) X(dispatcher) X(epoch) X(epoch_seen) X(own) X(pinned) X(sequence) X(order)

/* All that an unused queue knows. */
struct kept {
#define X(field) uint64_t field;
	KEPT_FIELDS(X)
#undef X
	struct rp_queue_times wait, accept;
	__typeof__(((struct queue *)0)->counters) counters;
	uint64_t has_more, rival, took[TOOK_MAX];
	__typeof__(((struct queue_more *)0)->counters) more_counters;
};

union kept_words {
	struct kept kept;
	uint64_t words[sizeof(struct kept) / sizeof(uint64_t)];
};
_Static_assert(sizeof(struct kept) / sizeof(uint64_t) <= 256, "a word's place is one byte");
_Static_assert(sizeof(struct queue_entry) <= 64, "a dormant queue is small");

void queue_set_idle(struct rp_queues *qs, uint64_t idle_ns)
{
	qs->config.idle_ns = idle_ns;
	qs->look_ns = RP_MIN(idle_ns / LOOKS_MIN + 1, LOOK_MAX_NS);
}

/* Of each word that is not zero its place, and its value by seven bits a byte. */
static void kept_pack(const struct queue *q, struct rp_writer *w)
{
	union kept_words u = {
		.kept = {.wait = q->wait, .accept = q->accept, .counters = q->counters}};

#define X(field) u.kept.field = q->field;
	KEPT_FIELDS(X)
#undef X
	if (q->more) {
		u.kept.has_more = 1;
		u.kept.rival = q->more->rival;
		memcpy(u.kept.took, q->more->took, sizeof(u.kept.took));
		u.kept.more_counters = q->more->counters;
	}
	for (unsigned i = 0; i < RP_ARRAY_SIZE(u.words); i++) {
		if (u.words[i])
			rp_write_u8(w, (uint8_t)i);
		for (uint64_t v = u.words[i]; v; v >>= 7)
			rp_write_u8(w, (uint8_t)(v > 0x7f ? v | 0x80 : v));
	}
}

static struct kept kept_unpack(const struct queue_entry *e)
{
	struct rp_reader r = rp_reader_of(e->packed, e->packed_length);
	union kept_words u = {0};

	while (rp_reader_left(&r) > 0) {
		uint64_t *word = &u.words[rp_read_u8(&r)];

		for (unsigned shift = 0, byte = 0x80; byte & 0x80; shift += 7) {
			byte = rp_read_u8(&r);
			*word |= (uint64_t)(byte & 0x7f) << shift;
		}
	}
	return u.kept;
}

static void kept_restore(struct queue *q, const struct queue_entry *e, const struct kept *k)
{
	q->name = e->name;
	q->name_length = e->name_length;
	q->producers = e->producers;
	q->active_ns = e->active_ns;
#define X(field) q->field = k->field;
	KEPT_FIELDS(X)
#undef X
	q->wait = k->wait;
	q->accept = k->accept;
	q->counters = k->counters;
	if (q->more) {
		q->more->rival = k->rival;
		memcpy(q->more->took, k->took, sizeof(k->took));
		q->more->counters = k->more_counters;
	}
}

/* What another node dispatches ends there; until then a put here has to know. */
static bool ends_here(const struct rp_queues *qs, const struct queue *q)
{
	return !q->dispatcher || is_self(qs, q->dispatcher);
}

/* It stays awake while something is to be done for it, or where it has counted too much to fit. */
static void dormant_begin(struct rp_queues *qs, struct queue *q)
{
	struct queue_entry *e = q->entry, **bucket = &qs->dormant_table[q->hash & qs->queue_mask];
	uint8_t bytes[255];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	if (q->move || q->traced || q->pin_wanted || !rp_list_empty(&q->work) || is_leaving(qs))
		return;
	kept_pack(q, &w);
	if (w.bad)
		return;
	*e = (struct queue_entry){
		.packed = blob_get(&qs->packs, bytes, (uint32_t)(w.pos - bytes)),
		.packed_length = (uint8_t)(w.pos - bytes),
		.hash_next = *bucket,
		.producers = q->producers,
		.name = q->name,
		.name_length = q->name_length,
		.hash = q->hash,
		.active_ns = q->active_ns,
		.dormant = true,
	};
	RP_ASSERT(e->packed != NULL); /* as many as queues */
	*bucket = e;
	rp_list_init(&e->link);
	if (ends_here(qs, q))
		rp_list_push_back(&qs->dormant, &e->link);
	queue_body_free(qs, q);
}

struct queue_entry *dormant_find(const struct rp_queues *qs, struct rp_span name, uint32_t hash)
{
	struct queue_entry *e = qs->dormant_table[hash & qs->queue_mask];

	while (e && !(e->hash == hash && e->name_length == name.length &&
			    memcmp(e->name, name.data, name.length) == 0))
		e = e->hash_next;
	return e;
}

struct queue *dormant_wake(struct rp_queues *qs, struct queue_entry *e)
{
	struct queue_entry **at = &qs->dormant_table[e->hash & qs->queue_mask];
	const struct kept k = kept_unpack(e);
	struct queue *q;

	while (*at != e)
		at = &(*at)->hash_next;
	*at = e->hash_next;
	rp_list_unlink(&e->link);
	blob_put(&qs->packs, e->packed, e->packed_length);
	e->dormant = false;
	q = queue_body_new(qs, e, e->hash);
	if (k.has_more)
		queue_more(qs, q);
	kept_restore(q, e, &k);
	queue_place(qs, q);
	return q;
}

const struct queue *entry_peek(
	const struct queue_entry *e, struct queue *room, struct queue_more *more)
{
	struct kept k;

	if (!e->dormant)
		return e->q;
	k = kept_unpack(e);
	*room = (struct queue){.more = more};
	*more = (struct queue_more){0};
	queue_init(room);
	queue_more_init(room);
	kept_restore(room, e, &k);
	return room;
}

const struct queue *queue_peek(const struct rp_queues *qs, struct rp_span name, struct queue *room,
	struct queue_more *more)
{
	const struct queue *q = queue_find_awake(qs, name);
	const struct queue_entry *e =
		q ? NULL : dormant_find(qs, name, rp_queue_hash(name.data, name.length));

	return e ? entry_peek(e, room, more) : q;
}

static void idle_look(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	q->looked_ns = now_ns;
	rp_list_unlink(&q->awake);
	rp_list_push_back(&qs->awake, &q->awake);
	if (!queue_is_unused(q))
		queue_touch(q, now_ns);
	else if (q->active_ns + qs->config.idle_ns <= now_ns && ends_here(qs, q))
		queue_end(qs, q);
	else if (q->active_ns + qs->look_ns <= now_ns)
		dormant_begin(qs, q);
}

static uint64_t idle_look_at_ns(const struct rp_queues *qs)
{
	if (rp_list_empty(&qs->awake))
		return RP_NEVER;
	return rp_list_entry(qs->awake.next, struct queue, awake)->looked_ns + qs->look_ns;
}

static uint64_t idle_end_at_ns(const struct rp_queues *qs)
{
	if (rp_list_empty(&qs->dormant))
		return RP_NEVER;
	return rp_list_entry(qs->dormant.next, struct queue_entry, link)->active_ns +
	       qs->config.idle_ns;
}

bool idle_poll(struct rp_queues *qs, uint64_t now_ns)
{
	for (unsigned i = 0; i < POLL_BUDGET; i++) {
		if (idle_next_ns(qs) > now_ns || records_are_behind(qs, now_ns))
			return false;
		if (idle_look_at_ns(qs) <= now_ns)
			idle_look(qs, rp_list_entry(qs->awake.next, struct queue, awake), now_ns);
		else
			queue_end(qs, dormant_wake(qs, rp_list_entry(qs->dormant.next,
							       struct queue_entry, link)));
	}
	return true;
}

uint64_t idle_next_ns(const struct rp_queues *qs)
{
	return RP_MIN(idle_look_at_ns(qs), idle_end_at_ns(qs));
}
