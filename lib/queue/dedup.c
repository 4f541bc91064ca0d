/* SPDX-License-Identifier: Apache-2.0 */

/* The deduplication window. See dedup.h. */

#include <stdlib.h>

#include <queue/dedup.h>
#include <queue/journal.h>

/* A shard updates the node's total only when its names have changed by this much. */
#define NAMES_REPORT_BYTES 16384
/* Names of this size may remain in a window however large the node's total is. */
#define SMALL_WINDOW_BYTES 65536u

/* Counts the memory that a key has taken or released, if the key is a name. */
static void count_name(struct state *s, uint8_t first_byte, int64_t delta)
{
	struct rp_queues *qs = s->qs;
	uint64_t before = s->dedup.name_bytes;
	int64_t queues;

	if (first_byte != DEDUP_NAME_PREFIX[0])
		return;
	s->dedup.name_bytes += (uint64_t)delta;
	qs->name_bytes_delta += delta;
	queues = (before == 0) - (s->dedup.name_bytes == 0);
	if (queues == 0 && llabs(qs->name_bytes_delta) < NAMES_REPORT_BYTES)
		return;
	__atomic_fetch_add(&qs->memory.budget->name_queues, queues, __ATOMIC_RELAXED);
	__atomic_fetch_add(&qs->memory.budget->name_bytes, qs->name_bytes_delta, __ATOMIC_RELAXED);
	qs->name_bytes_delta = 0;
}

/*
 * Returns true if a window must forget its oldest key.
 *
 * Names outlive their messages, and the limits of their queue do not count them. When all names
 * take a quarter of the budget, the windows with more than an equal share shrink. An idle window
 * shrinks only at its next sweep, so the other windows stop growing at a third of the budget.
 *
 * @param before_bytes The size of the window's names before the latest addition.
 */
static bool has_excess(const struct state *s, uint64_t before_bytes)
{
	const struct rp_queue_budget *budget = s->qs->memory.budget;
	uint64_t limit = __atomic_load_n(&budget->limit_bytes, __ATOMIC_RELAXED);
	uint64_t total = __atomic_load_n(&budget->name_bytes, __ATOMIC_RELAXED) +
			 (uint64_t)s->qs->name_bytes_delta;
	uint64_t bytes = s->dedup.name_bytes;

	if (bytes == 0 || total <= limit / 4)
		return false;
	return bytes * __atomic_load_n(&budget->name_queues, __ATOMIC_RELAXED) > limit / 4 ||
	       (total > limit / 3 && bytes > RP_MAX(before_bytes, SMALL_WINDOW_BYTES));
}

const struct dedup_key *dedup_find(const struct state *s, struct rp_span key)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->dedup.by_key, state_hash(s, key));

	for (; n; n = n->next) {
		const struct dedup_key *k = RP_CONTAINER_OF(n, struct dedup_key, by_key);

		if (k->expires_ns > s->qs->now_ns &&
			rp_span_equal((struct rp_span){k->key, k->length}, key))
			return k;
	}
	return NULL;
}

bool dedup_add(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
{
	uint64_t used_bytes = s->qs->memory.used_bytes;
	struct dedup *d = &s->dedup;
	struct dedup_key *k;

	if (dedup_find(s, key))
		return false;
	k = memory_alloc(&s->qs->memory, sizeof(*k) + key.length);
	*k = (struct dedup_key){
		.expires_ns = s->qs->now_ns + for_ns, .id = id, .length = (uint8_t)key.length};
	memcpy(k->key, key.data, key.length);
	rp_hmap_add(&d->by_key, &k->by_key, state_hash(s, key));
	*(d->newest ? &d->newest->next : &d->oldest) = k;
	d->newest = k;
	count_name(
		s, key.length ? key.data[0] : 0, (int64_t)(s->qs->memory.used_bytes - used_bytes));
	if (s->journal)
		s->qs->journal->key_add(s, k);
	return true;
}

static void drop_oldest(struct state *s)
{
	struct dedup *d = &s->dedup;
	struct dedup_key *k = d->oldest;
	uint8_t first_byte = k->length ? k->key[0] : 0;
	uint64_t used_bytes;

	d->oldest = k->next;
	if (s->journal)
		s->qs->journal->key_drop(s, k);
	if (d->copied == k)
		d->copied = NULL;
	rp_hmap_remove(&d->by_key, &k->by_key);
	used_bytes = s->qs->memory.used_bytes;
	memory_free(&s->qs->memory, k, sizeof(*k) + k->length);
	count_name(s, first_byte, (int64_t)(s->qs->memory.used_bytes - used_bytes));
}

/* A new name displaces at most this many keys. The sweep drops the rest of an excess. */
#define DROPS_MAX 64

void dedup_add_name(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
{
	struct dedup *d = &s->dedup;
	uint64_t before_bytes = d->name_bytes;

	if (!dedup_add(s, key, for_ns, id) || key.length == 0 ||
		key.data[0] != DEDUP_NAME_PREFIX[0])
		return;
	for (unsigned i = 0;
		i < DROPS_MAX && d->oldest != d->newest &&
		(d->by_key.count > RP_QUEUE_ONCE_COUNT_MAX || has_excess(s, before_bytes));
		i++)
		drop_oldest(s);
}

bool dedup_fini(struct state *s)
{
	while (s->dedup.oldest && work_take(s->qs, 2))
		drop_oldest(s);
	if (s->dedup.oldest)
		return false;
	s->dedup.newest = NULL;
	rp_hmap_free(&s->dedup.by_key);
	return true;
}

RP_NOINLINE bool dedup_expire(struct state *s, uint64_t now_ns)
{
	struct dedup *d = &s->dedup;

	work_allow(s->qs);
	while (d->oldest && (d->oldest->expires_ns <= now_ns || has_excess(s, d->name_bytes))) {
		if (!work_is_left(s->qs))
			return false;
		drop_oldest(s);
		work_spend(s->qs, 1);
	}
	if (!d->oldest)
		dedup_fini(s);
	return true;
}
