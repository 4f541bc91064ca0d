/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The in-memory state of leases (see lease.h).
 *
 * The state follows the store's keys: index.c calls this file whenever a key gets a new version. A
 * change of a lease's record creates, updates or ends the lease, and a change of a visible key
 * attaches or detaches the key. Local and replicated writes therefore take the same path.
 */

#include <endian.h>
#include <stdlib.h>

#include <base/util/alloc.h>

#include "kv_priv.h"

#define LEASE_BITS_MIN 4
/** From the top, a generated id has 15 bits of node hash, a time in milliseconds and a counter. */
#define LEASE_ID_TIME_BITS 40
#define LEASE_ID_COUNT_BITS 8

static struct kv_lease *lease_of(struct rp_hmap_node *n)
{
	return n ? RP_CONTAINER_OF(n, struct kv_lease, by_id) : NULL;
}

static int64_t lease_id(const struct kv_lease *l)
{
	return (int64_t)l->by_id.key;
}

static void put_be64(uint8_t *to, uint64_t v)
{
	v = htobe64(v);
	memcpy(to, &v, sizeof(v));
}

static uint64_t get_be64(const uint8_t *from)
{
	uint64_t v;

	memcpy(&v, from, sizeof(v));
	return be64toh(v);
}

/* ---- table ---- */

static struct rp_hmap table_new(const struct rp_kv *kv, unsigned bits)
{
	size_t bytes = sizeof(struct rp_hmap_node *) << bits;
	struct rp_hmap h = {
		.chains = rp_malloc(bytes), .bits = bits, .secret = &kv->config.hash_key};

	memset(h.chains, 0, bytes);
	return h;
}

void kv_lease_init(struct rp_kv *kv)
{
	kv->leases = table_new(kv, LEASE_BITS_MIN);
	kv->lease_users.secret = kv->lease_charges.secret = &kv->config.hash_key;
}

/* Quadruples the number of chains when their average length reaches two. */
static void table_grow(struct rp_kv *kv)
{
	struct rp_hmap bigger;

	if (kv->leases.count >> kv->leases.bits < 2 || kv->leases.bits >= 24)
		return;
	bigger = table_new(kv, kv->leases.bits + 2);
	for (size_t i = 0; i < (size_t)1 << kv->leases.bits; i++)
		while (kv->leases.chains[i]) {
			struct rp_hmap_node *n = kv->leases.chains[i];

			rp_hmap_remove(&kv->leases, n);
			rp_hmap_insert(&bigger, n, n->key);
		}
	free(kv->leases.chains);
	kv->leases = bigger;
}

struct kv_lease *kv_lease_find(const struct rp_kv *kv, int64_t id)
{
	return lease_of(rp_hmap_find(&kv->leases, (uint64_t)id));
}

/* ---- min-heap by expiry time ---- */

static bool lease_before(const struct kv_lease *a, const struct kv_lease *b)
{
	if (a->expiry_ns != b->expiry_ns)
		return a->expiry_ns < b->expiry_ns;
	return lease_id(a) < lease_id(b);
}

static void heap_set(struct rp_kv *kv, uint32_t at, struct kv_lease *l)
{
	kv->lease_heap[at] = l;
	l->heap_at = at + 1;
}

static void heap_up(struct rp_kv *kv, uint32_t at, struct kv_lease *l)
{
	while (at > 0 && lease_before(l, kv->lease_heap[(at - 1) / 2])) {
		heap_set(kv, at, kv->lease_heap[(at - 1) / 2]);
		at = (at - 1) / 2;
	}
	heap_set(kv, at, l);
}

static void heap_down(struct rp_kv *kv, uint32_t at, struct kv_lease *l)
{
	for (;;) {
		uint32_t child = 2 * at + 1;

		if (child + 1 < kv->lease_heap_count &&
			lease_before(kv->lease_heap[child + 1], kv->lease_heap[child]))
			child++;
		if (child >= kv->lease_heap_count || lease_before(l, kv->lease_heap[child]))
			break;
		heap_set(kv, at, kv->lease_heap[child]);
		at = child;
	}
	heap_set(kv, at, l);
}

static void heap_remove(struct rp_kv *kv, struct kv_lease *l)
{
	uint32_t at = l->heap_at - 1;
	struct kv_lease *last;

	if (l->heap_at == 0)
		return;
	last = kv->lease_heap[--kv->lease_heap_count];
	l->heap_at = 0;
	if (last == l)
		return;
	heap_down(kv, at, last);
	heap_up(kv, last->heap_at - 1, last);
}

/* Sets the expiry time of a lease. RP_NEVER takes the lease out of the heap. */
static void lease_expire_at(struct rp_kv *kv, struct kv_lease *l, uint64_t expiry_ns)
{
	heap_remove(kv, l);
	l->expiry_ns = expiry_ns;
	if (expiry_ns == RP_NEVER)
		return;
	kv->lease_heap = rp_array_grow(kv->lease_heap, &kv->lease_heap_size,
		(uint64_t)kv->lease_heap_count + 1, sizeof(kv->lease_heap[0]));
	heap_up(kv, kv->lease_heap_count++, l);
}

static uint64_t lease_expiry(const struct rp_kv *kv, int64_t ttl_s)
{
	return kv->now_ns + (uint64_t)ttl_s * RP_NS_PER_S;
}

/* ---- leases and their keys ---- */

static struct kv_lease *lease_get_or_add(struct rp_kv *kv, int64_t id)
{
	struct kv_lease *l = kv_lease_find(kv, id);

	if (l)
		return l;
	l = rp_malloc(sizeof(*l));
	memset(l, 0, sizeof(*l));
	l->expiry_ns = RP_NEVER;
	rp_list_init(&l->keys);
	table_grow(kv);
	rp_hmap_insert(&kv->leases, &l->by_id, (uint64_t)id);
	return l;
}

/*
 * Handles a lease without a record: starts the grace period, or frees the lease if no key is
 * attached.
 */
static void lease_settle(struct rp_kv *kv, struct kv_lease *l)
{
	if (l->known)
		return;
	if (l->key_count > 0) {
		if (l->heap_at == 0)
			lease_expire_at(kv, l, kv->now_ns + KV_LEASE_GRACE_NS);
		return;
	}
	heap_remove(kv, l);
	rp_hmap_remove(&kv->leases, &l->by_id);
	free(l);
}

void kv_lease_key_changed(struct rp_kv *kv, struct rp_kv_key *k)
{
	const struct rp_kv_version *v = k->versions[k->version_count - 1];
	int64_t id = k->live ? v->lease : 0;
	struct kv_lease *old = k->lease, *l;

	if (old ? id == lease_id(old) : id == 0)
		return;
	/* Attach the key before settling the old lease, which may be freed. */
	l = id != 0 ? lease_get_or_add(kv, id) : NULL;
	rp_list_unlink(&k->lease_link);
	k->lease = l;
	if (l) {
		rp_list_push_back(&l->keys, &k->lease_link);
		l->key_count++;
		lease_settle(kv, l);
	}
	if (old) {
		old->key_count--;
		lease_settle(kv, old);
	}
}

void kv_lease_destroy(struct rp_kv *kv)
{
	for (size_t i = 0; i < (size_t)1 << kv->leases.bits; i++)
		while (kv->leases.chains[i]) {
			struct kv_lease *l = lease_of(kv->leases.chains[i]);
			struct rp_list *n;

			while ((n = rp_list_pop_front(&l->keys)))
				rp_list_entry(n, struct rp_kv_key, lease_link)->lease = NULL;
			rp_hmap_remove(&kv->leases, &l->by_id);
			free(l);
		}
	free(kv->leases.chains);
	free(kv->lease_heap);
	kv->lease_heap = NULL;
	kv->lease_heap_count = kv->lease_heap_size = 0;
	kv->leases_known = 0;
}

static int attached_key_order(const void *a, const void *b)
{
	const struct rp_kv_key *x = *(struct rp_kv_key *const *)a;
	const struct rp_kv_key *y = *(struct rp_kv_key *const *)b;

	return kv_bytes_compare(x->bytes, x->length, y->bytes, y->length);
}

struct rp_kv_key **kv_lease_sorted(const struct kv_lease *l)
{
	struct rp_kv_key **keys = rp_malloc((l->key_count + 1) * sizeof(keys[0]));
	struct rp_list *n;
	uint32_t i = 0;

	rp_list_foreach (n, &l->keys)
		keys[i++] = rp_list_entry(n, struct rp_kv_key, lease_link);
	RP_ASSERT(i == l->key_count);
	if (i > 1)
		qsort(keys, i, sizeof(keys[0]), attached_key_order);
	return keys;
}

/* ---- records ---- */

struct rp_span kv_lease_record_key(uint8_t out[KV_LEASE_KEY_BYTES], int64_t id)
{
	memcpy(out, KV_LEASE_KEY, KV_LEASE_KEY_PREFIX_BYTES);
	put_be64(out + KV_LEASE_KEY_PREFIX_BYTES, (uint64_t)id);
	return (struct rp_span){.data = out, .length = KV_LEASE_KEY_BYTES};
}

struct rp_span kv_lease_record_value(
	uint8_t out[KV_LEASE_VALUE_BYTES], int64_t ttl_s, uint64_t owner)
{
	put_be64(out, (uint64_t)RP_MAX(ttl_s, (int64_t)RP_KV_LEASE_TTL_MIN_S));
	put_be64(out + 8, owner);
	return (struct rp_span){.data = out, .length = KV_LEASE_VALUE_BYTES};
}

int64_t rp_kv_lease_of_record(struct rp_span key)
{
	if (key.length != KV_LEASE_KEY_BYTES ||
		memcmp(key.data, KV_LEASE_KEY, KV_LEASE_KEY_PREFIX_BYTES) != 0)
		return 0;
	return (int64_t)get_be64(key.data + KV_LEASE_KEY_PREFIX_BYTES);
}

void kv_lease_record_changed(struct rp_kv *kv, const struct rp_kv_key *k)
{
	const struct rp_kv_version *v = k->versions[k->version_count - 1];
	int64_t id = rp_kv_lease_of_record((struct rp_span){k->bytes, k->length}), ttl_s;
	struct kv_lease *l;

	if (id == 0)
		return;
	ttl_s = k->live && v->value_length == KV_LEASE_VALUE_BYTES ? (int64_t)get_be64(v->value)
								   : 0;
	/* A deleted record ends the lease. An invalid record from a peer has the same effect. */
	if (ttl_s <= 0 || ttl_s > RP_KV_LEASE_TTL_MAX_S) {
		l = kv_lease_find(kv, id);
		if (!l || !l->known)
			return;
		l->known = false;
		kv->leases_known--;
		lease_expire_at(kv, l, RP_NEVER);
		lease_settle(kv, l);
		return;
	}
	l = lease_get_or_add(kv, id);
	kv->leases_known += !l->known;
	l->known = true;
	l->ttl_s = ttl_s;
	l->owner = kv->config.replica ? kv->lease_owner : get_be64(v->value + 8);
	lease_expire_at(kv, l, l->owner == kv->config.node ? lease_expiry(kv, l->ttl_s) : RP_NEVER);
}

/* ---- public ---- */

void rp_kv_set_now(struct rp_kv *kv, uint64_t now_ns)
{
	kv->now_ns = RP_MAX(kv->now_ns, now_ns);
}

bool rp_kv_lease_get(const struct rp_kv *kv, int64_t id, uint64_t now_ns, struct rp_kv_lease *out)
{
	const struct kv_lease *l = kv_lease_find(kv, id);

	if (!l || !l->known || l->expiry_ns <= now_ns)
		return false;
	*out = (struct rp_kv_lease){
		.id = id,
		.ttl_s = l->ttl_s,
		.left_s = l->ttl_s,
		.owner = l->owner,
		.expiry_ns = l->expiry_ns,
		.key_count = l->key_count,
	};
	if (l->expiry_ns != RP_NEVER)
		out->left_s = (int64_t)((l->expiry_ns - now_ns) / RP_NS_PER_S);
	return true;
}

bool rp_kv_lease_is_in_use(const struct rp_kv *kv, int64_t id)
{
	return kv_lease_find(kv, id) != NULL;
}

enum rp_kv_lease_state rp_kv_lease_keepalive(struct rp_kv *kv, int64_t id, uint64_t now_ns)
{
	struct kv_lease *l = kv_lease_find(kv, id);

	rp_kv_set_now(kv, now_ns);
	if (!l || !l->known)
		return RP_KV_LEASE_NONE;
	if (l->expiry_ns == RP_NEVER)
		return RP_KV_LEASE_REMOTE;
	if (l->expiry_ns <= kv->now_ns)
		return RP_KV_LEASE_EXPIRED;
	lease_expire_at(kv, l, lease_expiry(kv, l->ttl_s));
	kv->stats.leases_renewed++;
	return RP_KV_LEASE_RENEWED;
}

void rp_kv_lease_keys(
	const struct rp_kv *kv, int64_t id, void (*fn)(void *ctx, struct rp_span key), void *ctx)
{
	const struct kv_lease *l = kv_lease_find(kv, id);
	struct rp_list *n;

	if (!l)
		return;
	rp_list_foreach (n, &l->keys) {
		const struct rp_kv_key *k = rp_list_entry(n, struct rp_kv_key, lease_link);

		fn(ctx, (struct rp_span){.data = k->bytes, .length = k->length});
	}
}

static int expiry_order(const void *a, const void *b)
{
	const struct kv_lease *x = *(struct kv_lease *const *)a, *y = *(struct kv_lease *const *)b;

	return lease_before(x, y) ? -1 : lease_before(y, x);
}

int64_t *rp_kv_lease_list(const struct rp_kv *kv, uint32_t *count)
{
	const struct kv_lease **all = rp_malloc((kv->leases.count + 1) * sizeof(all[0]));
	int64_t *ids = rp_malloc((kv->leases.count + 1) * sizeof(ids[0]));
	uint32_t n = 0;

	for (size_t i = 0; i < (size_t)1 << kv->leases.bits; i++)
		for (struct rp_hmap_node *h = kv->leases.chains[i]; h; h = h->next)
			if (lease_of(h)->known)
				all[n++] = lease_of(h);
	if (n > 1)
		qsort(all, n, sizeof(all[0]), expiry_order);
	for (uint32_t i = 0; i < n; i++)
		ids[i] = lease_id(all[i]);
	free(all);
	*count = n;
	return ids;
}

bool rp_kv_lease_expired(const struct rp_kv *kv, uint64_t now_ns, int64_t *id)
{
	if (rp_kv_lease_next_ns(kv) > now_ns)
		return false;
	*id = lease_id(kv->lease_heap[0]);
	return true;
}

uint64_t rp_kv_lease_next_ns(const struct rp_kv *kv)
{
	return kv->lease_heap_count > 0 ? kv->lease_heap[0]->expiry_ns : RP_NEVER;
}

int64_t rp_kv_lease_id_new(struct rp_kv *kv)
{
	uint64_t node = kv->config.node, time, id;

	node ^= node >> 32;
	node ^= node >> 16;
	time = (kv->stamp / 1000) << LEASE_ID_COUNT_BITS;
	do {
		kv->lease_id_last = RP_MAX(kv->lease_id_last + 1, time);
		id = kv->lease_id_last & ((1ull << (LEASE_ID_TIME_BITS + LEASE_ID_COUNT_BITS)) - 1);
		id |= (node & 0x7fff) << (LEASE_ID_TIME_BITS + LEASE_ID_COUNT_BITS);
	} while (id == 0 || kv_lease_find(kv, (int64_t)id));
	return (int64_t)id;
}

uint32_t rp_kv_lease_remote_count(const struct rp_kv *kv)
{
	/* The heap holds every lease except the remote leases. */
	return kv->leases.count - kv->lease_heap_count;
}

uint32_t rp_kv_lease_orphans(const struct rp_kv *kv, bool (*orphaned)(void *ctx, uint64_t owner),
	void *ctx, int64_t *ids, uint32_t max)
{
	uint32_t n = 0;

	if (rp_kv_lease_remote_count(kv) == 0)
		return 0;
	for (size_t i = 0; i < (size_t)1 << kv->leases.bits; i++)
		for (struct rp_hmap_node *h = kv->leases.chains[i]; h && n < max; h = h->next) {
			const struct kv_lease *l = lease_of(h);

			if (l->known && l->expiry_ns == RP_NEVER && orphaned(ctx, l->owner))
				ids[n++] = lease_id(l);
		}
	return n;
}

void rp_kv_lease_set_owner(struct rp_kv *kv, uint64_t owner, uint64_t now_ns)
{
	rp_kv_set_now(kv, now_ns);
	kv->lease_owner = owner;
	for (size_t i = 0; i < (size_t)1 << kv->leases.bits; i++)
		for (struct rp_hmap_node *h = kv->leases.chains[i]; h; h = h->next) {
			struct kv_lease *l = lease_of(h);

			if (!l->known)
				continue;
			l->owner = owner;
			lease_expire_at(kv, l,
				owner == kv->config.node ? lease_expiry(kv, l->ttl_s) : RP_NEVER);
		}
}

/* Appends the expired leases in the subtree of heap position `at`, and returns the new count. */
static uint32_t heap_collect(const struct rp_kv *kv, uint32_t at, uint64_t now_ns, int64_t *ids,
	uint32_t count, uint32_t max)
{
	if (count == max || at >= kv->lease_heap_count || kv->lease_heap[at]->expiry_ns > now_ns)
		return count;
	ids[count++] = lease_id(kv->lease_heap[at]);
	count = heap_collect(kv, 2 * at + 1, now_ns, ids, count, max);
	return heap_collect(kv, 2 * at + 2, now_ns, ids, count, max);
}

uint32_t rp_kv_lease_expired_list(
	const struct rp_kv *kv, uint64_t now_ns, int64_t *ids, uint32_t max)
{
	return heap_collect(kv, 0, now_ns, ids, 0, max);
}
