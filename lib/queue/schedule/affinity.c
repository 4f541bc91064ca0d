/* SPDX-License-Identifier: Apache-2.0 */

/* The table of affinity keys. See affinity.h. */

#include <queue/schedule/affinity.h>

/* A table grows to the first size however full the node is, and never beyond the second. */
#define AFFINITY_KEYS_MIN 256
#define AFFINITY_KEYS_MAX 65536
#define AFFINITY_IDLE_NS (600 * RP_NS_PER_S)
/* The keys outlive their messages, so all tables together get only this part of the memory. */
#define AFFINITY_MEMORY_SHARE 8
/* The approximate memory of a key, with its part of the table. */
#define AFFINITY_KEY_BYTES 80

struct affinity {
	struct rp_hmap by_hash;
	struct rp_list keys; /* The key that was used least recently comes first. */
};

static struct affinity_key *affinity_oldest(const struct affinity *a)
{
	return rp_list_entry(a->keys.next, struct affinity_key, link);
}

static void affinity_forget_oldest(struct state *s)
{
	struct affinity_key *k = affinity_oldest(s->affinity);

	rp_hmap_remove(&s->affinity->by_hash, &k->by_hash);
	rp_list_remove(&k->link);
	memory_free(&s->qs->memory, k, sizeof(*k));
	s->qs->affinity_key_count--;
}

/* Returns true if a new key of a queue must replace the oldest one. */
static bool affinity_is_full(const struct state *s)
{
	const struct rp_queues *qs = s->qs;
	uint64_t share = __atomic_load_n(&qs->memory.budget->limit_bytes, __ATOMIC_RELAXED) /
			 AFFINITY_MEMORY_SHARE;

	if (s->affinity->by_hash.count < AFFINITY_KEYS_MIN)
		return false;
	return s->affinity->by_hash.count == AFFINITY_KEYS_MAX ||
	       qs->affinity_key_count * AFFINITY_KEY_BYTES * qs->config.shards >= share ||
	       !memory_fits(&qs->memory, 0, false);
}

struct affinity_key *affinity_open(struct state *s, struct rp_span key)
{
	struct memory *memory = &s->qs->memory;
	uint64_t hash = state_hash(s, key);
	struct affinity *a = s->affinity;
	struct affinity_key *k;
	struct rp_hmap_node *n;

	if (!a) {
		a = s->affinity = memory_alloc(memory, sizeof(*a));
		a->by_hash = (struct rp_hmap){0};
		rp_list_init(&a->keys);
	}
	if ((n = rp_hmap_find(&a->by_hash, hash))) {
		k = RP_CONTAINER_OF(n, struct affinity_key, by_hash);
		rp_list_remove(&k->link);
	} else {
		if (affinity_is_full(s))
			affinity_forget_oldest(s);
		k = memset(memory_alloc(memory, sizeof(*k)), 0, sizeof(*k));
		rp_hmap_add(&a->by_hash, &k->by_hash, hash);
		s->qs->affinity_key_count++;
	}
	k->used_ns = s->qs->now_ns;
	rp_list_push_back(&a->keys, &k->link);
	return k;
}

RP_COLD bool affinity_expire(struct state *s)
{
	struct affinity *a = s->affinity;

	if (!a)
		return true;
	while (a->by_hash.count > 0) {
		if (!rp_list_empty(&s->consumers.all) &&
			s->qs->now_ns - affinity_oldest(a)->used_ns < AFFINITY_IDLE_NS)
			return true;
		if (!work_take(s->qs, 1))
			return false;
		affinity_forget_oldest(s);
	}
	rp_hmap_free(&a->by_hash);
	memory_free(&s->qs->memory, a, sizeof(*a));
	s->affinity = NULL;
	return true;
}
