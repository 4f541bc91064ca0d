/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The deduplication window. See dedup.h.
 *
 * Terms:
 * - window: the keys of the recent messages of one queue, oldest first. It detects a duplicate.
 * - name: a key that a producer has given a message just for that purpose. It begins with
 *   DEDUP_NAME_PREFIX. The names of all queues share a part of the node's memory budget.
 */

#include <stdlib.h>

#include <base/util/assert.h>
#include <queue/log/dedup.h>
#include <queue/state.h>
#include <queue/journal.h>

/* A shard updates the node's total only when its names have changed by this much. */
#define NAMES_REPORT_BYTES 16384
/* Names of this size may remain in a window however large the node's total is. */
#define SMALL_WINDOW_BYTES 65536u
/* The number of keys in one RP_QUEUE_MERGE. */
#define MERGE_KEYS_MAX 512
/* A longer time in a frame could overflow the clock. */
#define WINDOW_NS_MAX (1ull << 61)
/* The work of adding or freeing a key. */
#define KEY_WORK 2
/* The windows shrink when all names take the first share of the budget; see has_excess(). */
#define NAMES_SHRINK_SHARE 4
#define NAMES_LIMIT_SHARE 3

static bool is_name(struct rp_span key)
{
	return key.length > 0 && key.data[0] == DEDUP_NAME_PREFIX[0];
}

static struct rp_span key_text(const struct dedup_key *k)
{
	return (struct rp_span){k->key, k->length};
}

static int64_t key_memory_bytes(const struct dedup_key *k)
{
	return (int64_t)memory_block_bytes(sizeof(*k) + k->length);
}

/* Counts the memory that a name has taken or released, for its window and for the node. */
static void count_name(struct rp_queues *qs, struct dedup *d, int64_t delta)
{
	int64_t queues = 0; /* The change in the number of windows that have a name. */

	if (d->name_bytes == 0)
		queues++;
	d->name_bytes += (uint64_t)delta;
	qs->name_bytes_delta += delta;
	if (d->name_bytes == 0)
		queues--;
	/* All shards write the node's totals, so small changes are collected first. */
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
	uint64_t bytes = s->dedup.name_bytes, windows;

	if (bytes == 0 || total <= limit / NAMES_SHRINK_SHARE)
		return false;
	windows = __atomic_load_n(&budget->name_queues, __ATOMIC_RELAXED);
	if (bytes * windows > limit / NAMES_SHRINK_SHARE)
		return true;
	/* The window is within its share, and only must not grow. */
	return total > limit / NAMES_LIMIT_SHARE &&
	       bytes > RP_MAX(before_bytes, SMALL_WINDOW_BYTES);
}

const struct dedup_key *dedup_find(const struct state *s, struct rp_span key)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->dedup.by_key, state_hash(s, key));

	for (; n; n = n->next) {
		const struct dedup_key *k = RP_CONTAINER_OF(n, struct dedup_key, by_key);

		/* An expired key stays in the table until dedup_expire() reaches it. */
		if (k->expires_ns > s->qs->now_ns && rp_span_equal(key_text(k), key))
			return k;
	}
	return NULL;
}

bool dedup_add(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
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
	if (d->newest)
		d->newest->next = k;
	else
		d->oldest = k;
	d->newest = k;
	if (is_name(key))
		count_name(s->qs, d, key_memory_bytes(k));
	/* A durable queue replicates its window. */
	if (s->journal)
		s->qs->journal->key_add(s, k);
	return true;
}

/*
 * Removes the oldest key from a window that is not empty, without telling a durable queue's
 * journal.
 */
static void free_oldest(struct rp_queues *qs, struct dedup *d)
{
	struct dedup_key *k = d->oldest;

	d->oldest = k->next;
	if (!d->oldest)
		d->newest = NULL;
	/* A running transfer then continues with the new oldest key, which is the next one. */
	if (d->copied == k)
		d->copied = NULL;
	rp_hmap_remove(&d->by_key, &k->by_key);
	if (is_name(key_text(k)))
		count_name(qs, d, -key_memory_bytes(k));
	memory_free(&qs->memory, k, sizeof(*k) + k->length);
}

/* Frees the oldest key, and has a durable queue record that. */
static void drop_oldest(struct state *s)
{
	if (s->journal)
		s->qs->journal->key_drop(s, s->dedup.oldest);
	free_oldest(s->qs, &s->dedup);
}

void dedup_move(struct dedup *to, struct dedup *from)
{
	RP_ASSERT(to->oldest == NULL);
	rp_hmap_free(&to->by_key);
	*to = *from;
	*from = (struct dedup){0};
}

void dedup_discard(struct rp_queues *qs, struct dedup *d)
{
	while (d->oldest)
		free_oldest(qs, d);
	rp_hmap_free(&d->by_key);
	*d = (struct dedup){0};
}

/* A new name displaces at most this many keys. The sweep drops the rest of an excess. */
#define DROPS_MAX 64

void dedup_add_name(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
{
	struct dedup *d = &s->dedup;
	uint64_t before_bytes = d->name_bytes;
	bool is_new = dedup_add(s, key, for_ns, id);

	if (!is_new || !is_name(key))
		return;
	/* The new name itself always stays. */
	for (unsigned i = 0; i < DROPS_MAX && d->oldest != d->newest; i++) {
		if (d->by_key.count <= RP_QUEUE_ONCE_COUNT_MAX && !has_excess(s, before_bytes))
			return;
		drop_oldest(s);
	}
}

struct dedup_key *dedup_encode(const struct state *s, struct dedup_key *after, struct vector *out)
{
	struct dedup_key *k = after ? after->next : s->dedup.oldest;
	uint64_t now_ns = s->qs->now_ns;

	for (unsigned i = 0; k && i < MERGE_KEYS_MAX; k = k->next, i++) {
		struct frame_merged_key *head =
			vector_append(&s->qs->memory, out, sizeof(*head) + k->length);

		head->left_ns = RP_MAX(k->expires_ns, now_ns) - now_ns;
		head->id = k->id;
		head->key_bytes = k->length;
		memcpy(head + 1, k->key, k->length);
		after = k;
	}
	return after;
}

bool dedup_merge(struct state *s, struct rp_span keys, uint64_t age_ns)
{
	for (unsigned i = 0; keys.length > 0; i++) {
		const struct frame_merged_key *head = span_take(&keys, sizeof(*head));
		const uint8_t *key;

		if (!head || i == MERGE_KEYS_MAX)
			return false;
		key = span_take(&keys, head->key_bytes);
		if (!key || head->key_bytes == 0 || head->left_ns > WINDOW_NS_MAX)
			return false;
		work_spend(s->qs, KEY_WORK);
		/* The key may have expired while its command was on the way. */
		if (head->left_ns > age_ns)
			dedup_add_name(s, (struct rp_span){key, head->key_bytes},
				head->left_ns - age_ns, head->id);
	}
	return true;
}

bool dedup_fini(struct state *s)
{
	while (s->dedup.oldest) {
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, KEY_WORK);
		drop_oldest(s);
	}
	rp_hmap_free(&s->dedup.by_key);
	return true;
}

bool dedup_expire(struct state *s, uint64_t now_ns)
{
	struct dedup *d = &s->dedup;

	work_allow(s->qs);
	while (d->oldest && (d->oldest->expires_ns <= now_ns || has_excess(s, d->name_bytes))) {
		if (!work_is_left(s->qs))
			return false;
		drop_oldest(s);
		work_spend(s->qs, 1);
	}
	/* An empty window needs no hash table. */
	if (!d->oldest)
		dedup_fini(s);
	return true;
}
