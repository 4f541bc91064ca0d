/* SPDX-License-Identifier: Apache-2.0 */

/* The deduplication window. See dedup.h. */

#include <queue/dedup.h>
#include <queue/journal.h>

const struct dedup_key *dedup_find(const struct state *s, struct rp_span key)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->dedup.by_key, state_hash(s, key));

	for (; n; n = n->next) {
		const struct dedup_key *k = RP_CONTAINER_OF(n, struct dedup_key, by_key);

		if (k->expires_ns > s->qs->now_ns &&
			span_equal((struct rp_span){k->key, k->length}, key))
			return k;
	}
	return NULL;
}

static bool add(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
{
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
	d->bytes += sizeof(*k) + key.length;
	if (s->journal)
		s->qs->journal->key_add(s, k);
	return true;
}

bool dedup_add(struct state *s, struct rp_span key, uint64_t for_ns)
{
	return add(s, key, for_ns, 0);
}

static void drop_oldest(struct state *s)
{
	struct dedup *d = &s->dedup;
	struct dedup_key *k = d->oldest;

	d->oldest = k->next;
	d->bytes -= sizeof(*k) + k->length;
	if (s->journal)
		s->qs->journal->key_drop(s, k);
	if (d->copied == k)
		d->copied = NULL;
	rp_hmap_remove(&d->by_key, &k->by_key);
	memory_free(&s->qs->memory, k, sizeof(*k) + k->length);
}

void dedup_add_name(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
{
	/* Names outlive their messages, and the queue's own limits do not count them. */
	uint64_t bytes_max =
		__atomic_load_n(&s->qs->memory.budget->limit_bytes, __ATOMIC_RELAXED) / 8;
	struct dedup *d = &s->dedup;

	if (!add(s, key, for_ns, id))
		return;
	while (id && d->oldest != d->newest &&
		(d->by_key.count > RP_QUEUE_ONCE_COUNT_MAX || d->bytes > bytes_max))
		drop_oldest(s);
}

RP_NOINLINE void dedup_expire(struct state *s, uint64_t now_ns)
{
	struct dedup *d = &s->dedup;

	while (d->oldest && d->oldest->expires_ns <= now_ns)
		drop_oldest(s);
	if (!d->oldest) {
		d->newest = NULL;
		rp_hmap_free(&d->by_key);
	}
}
