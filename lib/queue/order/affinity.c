/* SPDX-License-Identifier: Apache-2.0 */

/* The table of affinity keys. See affinity.h. */

#include <queue/order/affinity.h>

/* A table grows to the first size however full the node is, and never beyond the second. */
#define AFFINITY_KEYS_MIN 256
#define AFFINITY_KEYS_MAX 65536
#define AFFINITY_IDLE_NS (600 * RP_NS_PER_S)
/* The keys outlive their messages, so all tables together get only this part of the memory. */
#define AFFINITY_MEMORY_SHARE 8
/* The approximate memory of a key, with its part of the table. */
#define AFFINITY_KEY_BYTES 80

static struct affinity_key *affinity_oldest(const struct affinity *a)
{
	return rp_list_entry(a->keys.next, struct affinity_key, link);
}

static void affinity_forget_oldest(struct state *s)
{
	struct affinity_key *oldest = affinity_oldest(s->affinity);

	rp_hmap_delete(&s->affinity->by_hash, &oldest->by_hash);
	rp_list_remove(&oldest->link);
	memory_free(s->memory, oldest, sizeof(*oldest));
	s->qs->affinity_key_count--;
}

/* Returns true if a new key of a queue must replace the oldest one. */
static bool affinity_is_full(const struct state *s)
{
	const struct rp_queues *qs = s->qs;
	uint64_t limit_bytes =
		__atomic_load_n(&qs->allocator.budget->limit_bytes, __ATOMIC_RELAXED);
	/* The other shards are assumed to have as many keys as this one. */
	uint64_t node_bytes = qs->affinity_key_count * AFFINITY_KEY_BYTES * qs->config.shards;
	size_t count = s->affinity->by_hash.count;

	if (count < AFFINITY_KEYS_MIN)
		return false;
	if (count == AFFINITY_KEYS_MAX || node_bytes >= limit_bytes / AFFINITY_MEMORY_SHARE)
		return true;
	return !memory_fits(s->memory, 0, MEMORY_NEW_WORK);
}

static struct affinity *affinity_new(struct memory *memory)
{
	struct affinity *table = memory_alloc(memory, sizeof(*table));

	table->by_hash = (struct rp_hmap){0};
	rp_list_init(&table->keys);
	return table;
}

struct affinity_key *affinity_find(const struct state *s, uint64_t hash)
{
	struct rp_hmap_node *n = s->affinity ? rp_hmap_find(&s->affinity->by_hash, hash) : NULL;

	return n ? RP_CONTAINER_OF(n, struct affinity_key, by_hash) : NULL;
}

/* Finds or creates the record of a key, and makes it the last one to be forgotten. */
struct affinity_key *affinity_open(struct state *s, struct rp_span key)
{
	struct memory *memory = s->memory;
	/* The key itself is not stored. Two keys with one hash merely share their consumer. */
	uint64_t hash = state_hash(s, key);
	struct affinity_key *record = affinity_find(s, hash);

	if (!s->affinity)
		s->affinity = affinity_new(memory);
	if (record) {
		rp_list_remove(&record->link);
	} else {
		if (affinity_is_full(s))
			affinity_forget_oldest(s);
		record = memory_alloc(memory, sizeof(*record));
		*record = (struct affinity_key){0};
		rp_hmap_add(&s->affinity->by_hash, &record->by_hash, hash);
		s->qs->affinity_key_count++;
	}
	record->used_ns = s->qs->now_ns;
	rp_list_push_back(&s->affinity->keys, &record->link);
	return record;
}

bool affinity_expire(struct state *s)
{
	bool has_consumers = !rp_list_empty(&s->consumers.all);
	struct affinity *table = s->affinity;

	if (!table)
		return true;
	while (table->by_hash.count > 0) {
		uint64_t idle_ns = s->qs->now_ns - affinity_oldest(table)->used_ns;

		if (has_consumers && idle_ns < AFFINITY_IDLE_NS)
			return true;
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_STEP);
		affinity_forget_oldest(s);
	}
	rp_hmap_free(&table->by_hash);
	memory_free(s->memory, table, sizeof(*table));
	s->affinity = NULL;
	return true;
}
