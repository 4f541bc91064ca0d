/* SPDX-License-Identifier: Apache-2.0 */

/* The deduplication window. See dedup.h. */

#include <base/util/assert.h>
#include <queue/log/dedup.h>
#include <queue/state.h>
#include <queue/journal.h>

/* Names of this size may remain in a window however large the tenant is. */
#define SMALL_WINDOW_BYTES 65536u
/* The number of keys in one RP_QUEUE_MERGE_KEYS. */
#define MERGE_KEYS_MAX 512
/* A longer time in a frame could overflow the clock. */
#define WINDOW_NS_MAX (1ull << 61)
/* Names stay only while their tenant could still grow by this multiple of their size. */
#define NAMES_HEADROOM 2
/* A message's name comes from a header, and therefore cannot start with a line feed. */
#define BOOKMARK_NAME DEDUP_NAME_PREFIX "\n"
/* The bookmark expires after 36 years. */
#define BOOKMARK_NS (WINDOW_NS_MAX / 2)

static bool is_name(struct rp_span key)
{
	return key.length > 0 && key.data[0] == DEDUP_NAME_PREFIX[0];
}

static struct rp_span key_text(const struct dedup_key *k)
{
	return (struct rp_span){k->key, k->length};
}

static uint64_t key_memory_bytes(const struct dedup_key *k)
{
	return memory_block_bytes(sizeof(*k) + k->length);
}

/*
 * Returns true if a window must forget the oldest key.
 *
 * Names outlive their messages, so the names alone could have a tenant's publishes refused, however
 * fast the consumers are. A queue that is full of messages keeps the names.
 */
static bool has_excess(const struct state *s)
{
	uint64_t bytes = s->dedup.name_bytes;

	if (bytes <= SMALL_WINDOW_BYTES || bytes <= s->memory->used_bytes / 2)
		return false;
	return !memory_fits(s->memory, NAMES_HEADROOM * bytes, MEMORY_NEW_WORK);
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
	k = memory_alloc(s->memory, sizeof(*k) + key.length);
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
		d->name_bytes += key_memory_bytes(k);
	/* A durable queue replicates its window. */
	if (s->journal && !d->unstored)
		s->qs->journal->key_add(s, k);
	return true;
}

/*
 * Removes the oldest key from a window that is not empty, without telling a durable queue's
 * journal.
 */
static void free_oldest(struct memory *m, struct dedup *d)
{
	struct dedup_key *k = d->oldest;

	d->oldest = k->next;
	if (!d->oldest)
		d->newest = NULL;
	/* A running transfer then continues with the new oldest key, which is the next one. */
	if (d->copied == k)
		d->copied = NULL;
	if (d->unstored == k)
		d->unstored = k->next;
	rp_hmap_delete(&d->by_key, &k->by_key);
	if (is_name(key_text(k)))
		d->name_bytes -= key_memory_bytes(k);
	memory_free(m, k, sizeof(*k) + k->length);
}

/* Frees the oldest key, and has a durable queue record that. */
static void drop_oldest(struct state *s)
{
	if (s->journal && s->dedup.oldest != s->dedup.unstored)
		s->qs->journal->key_drop(s, s->dedup.oldest);
	free_oldest(s->memory, &s->dedup);
}

static bool is_bookmark(const struct dedup_key *k, uint64_t now_ns)
{
	return k->expires_ns > now_ns && rp_span_is(key_text(k), BOOKMARK_NAME);
}

/* Works as drop_oldest(), but a bookmark that outlasts `now_ns` becomes the newest key instead. */
static void displace_oldest(struct state *s, uint64_t now_ns)
{
	uint64_t bookmark = is_bookmark(s->dedup.oldest, now_ns) ? s->dedup.oldest->id : 0;

	drop_oldest(s);
	if (bookmark != 0)
		dedup_add(s, rp_span_of(BOOKMARK_NAME), BOOKMARK_NS, bookmark);
}

uint64_t dedup_bookmark(const struct state *s)
{
	const struct dedup_key *k = dedup_find(s, rp_span_of(BOOKMARK_NAME));

	return k ? k->id : 0;
}

void dedup_set_bookmark(struct state *s, uint64_t value)
{
	struct dedup_key *k = (struct dedup_key *)dedup_find(s, rp_span_of(BOOKMARK_NAME));

	RP_ASSERT(!s->journal || !s->dedup.unstored);
	if (!k) {
		if (value != 0)
			dedup_add(s, rp_span_of(BOOKMARK_NAME), BOOKMARK_NS, value);
		return;
	}
	k->id = value;
	if (value == 0)
		k->expires_ns = s->qs->now_ns;
	/* A stored key never changes, so the journal replaces the key. */
	if (s->journal) {
		s->qs->journal->key_drop(s, k);
		s->qs->journal->key_add(s, k);
	}
}

void dedup_move(struct dedup *to, struct dedup *from)
{
	RP_ASSERT(to->oldest == NULL);
	rp_hmap_free(&to->by_key);
	*to = *from;
	to->unstored = NULL;
	*from = (struct dedup){0};
}

void dedup_store(struct state *s)
{
	struct dedup *d = &s->dedup;

	work_allow(s->qs);
	while (d->unstored && work_is_left(s->qs)) {
		s->qs->journal->key_add(s, d->unstored);
		d->unstored = d->unstored->next;
		work_spend(s->qs, RP_COST_ITEM);
	}
}

void dedup_discard(struct memory *m, struct dedup *d)
{
	while (d->oldest)
		free_oldest(m, d);
	rp_hmap_free(&d->by_key);
	*d = (struct dedup){0};
}

/* A new name displaces at most this many keys. The sweep drops the rest of an excess. */
#define DROPS_MAX 64

void dedup_add_name(struct state *s, struct rp_span key, uint64_t for_ns, uint64_t id)
{
	struct dedup *d = &s->dedup;
	bool is_new = dedup_add(s, key, for_ns, id);

	if (!is_new || !is_name(key))
		return;
	/* The new name itself always stays. */
	for (unsigned i = 0; i < DROPS_MAX && d->oldest != d->newest; i++) {
		if (d->by_key.count <= RP_QUEUE_ONCE_COUNT_MAX && !has_excess(s))
			return;
		displace_oldest(s, s->qs->now_ns);
	}
}

struct dedup_key *dedup_encode(const struct state *s, struct dedup_key *after, struct vector *out)
{
	struct dedup_key *k = after ? after->next : s->dedup.oldest;
	uint64_t now_ns = s->qs->now_ns;

	for (unsigned i = 0; k && i < MERGE_KEYS_MAX; k = k->next, i++) {
		struct frame_merged_key *head =
			vector_append(s->memory, out, sizeof(*head) + k->length);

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
		work_spend(s->qs, RP_COST_ITEM);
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
		work_spend(s->qs, RP_COST_ITEM);
		drop_oldest(s);
	}
	rp_hmap_free(&s->dedup.by_key);
	return true;
}

/* Returns true if the oldest key has expired. The bookmark must not hold up the keys behind it. */
static bool begins_with_expired(const struct dedup *d, uint64_t now_ns)
{
	const struct dedup_key *k = d->oldest;

	if (is_bookmark(k, now_ns) && k->next)
		k = k->next;
	return k->expires_ns <= now_ns;
}

bool dedup_expire(struct state *s, uint64_t now_ns)
{
	struct dedup *d = &s->dedup;

	work_allow(s->qs);
	while (d->oldest && (begins_with_expired(d, now_ns) || has_excess(s))) {
		if (!work_is_left(s->qs))
			return false;
		displace_oldest(s, now_ns);
		work_spend(s->qs, RP_COST_ITEM);
	}
	/* An empty window needs no hash table. */
	if (!d->oldest)
		dedup_fini(s);
	return true;
}
