/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The key index, and the versions of each key.
 *
 * Visible and hidden keys are in two AVL trees. Each node counts the live keys in its subtree, so a
 * range can be counted, and deleted keys skipped, in logarithmic time. Each node also sums the
 * weights (share.h) of its subtree, and knows the subtree's latest change. This file also does the
 * reference counting and the memory accounting of keys and versions.
 */

#include <stdlib.h>

#include <base/util/cost.h>
#include <kv/mvcc/share.h>

#include "kv_priv.h"

static void index_augment(struct kv_node *n)
{
	struct rp_kv_key *k = kv_key_of(n);

	k->live_below = k->live;
	k->weight_below = k->weight;
	k->changed_below = k->changed;
	if (n->left) {
		k->live_below += kv_key_of(n->left)->live_below;
		k->weight_below += kv_key_of(n->left)->weight_below;
		k->changed_below = RP_MAX(k->changed_below, kv_key_of(n->left)->changed_below);
	}
	if (n->right) {
		k->live_below += kv_key_of(n->right)->live_below;
		k->weight_below += kv_key_of(n->right)->weight_below;
		k->changed_below = RP_MAX(k->changed_below, kv_key_of(n->right)->changed_below);
	}
}

/* Adds `amount`, which may be negative, to the weight of a key that is in a tree. */
static void key_add_weight(struct rp_kv_key *k, int64_t amount)
{
	k->weight += (uint64_t)amount;
	for (struct kv_node *n = &k->node; n; n = n->parent)
		kv_key_of(n)->weight_below += (uint64_t)amount;
}

/* Records that a key in a tree has got a version with `revision`. */
static void key_set_changed(struct rp_kv_key *k, int64_t revision)
{
	k->changed = revision;
	for (; k && k->changed_below < revision; k = kv_key_of(k->node.parent))
		k->changed_below = revision;
}

void kv_index_init(struct rp_kv *kv)
{
	kv->index.root = NULL;
	kv->index.augment = index_augment;
	kv->hidden.root = NULL;
	kv->hidden.augment = index_augment;
	rp_list_init(&kv->tombstones);
}

struct kv_selector kv_selector_of(struct rp_span key, struct rp_span end)
{
	struct kv_selector s = {.start = key, .end = end};

	s.single = end.length == 0;
	s.endless = end.length == 1 && end.data[0] == 0;
	return s;
}

bool kv_selector_below_end(const struct kv_selector *s, const struct rp_kv_key *k)
{
	if (s->endless)
		return true;
	if (s->single)
		return kv_bytes_compare(k->bytes, k->length, s->start.data, s->start.length) == 0;
	return kv_bytes_compare(k->bytes, k->length, s->end.data, s->end.length) < 0;
}

static struct rp_kv_key *tree_find(const struct kv_tree *t, struct rp_span key)
{
	struct rp_kv_key *k = kv_key_of(t->root);

	while (k) {
		int c = kv_bytes_compare(key.data, key.length, k->bytes, k->length);

		if (c == 0)
			return k;
		k = kv_key_of(c < 0 ? k->node.left : k->node.right);
	}
	return NULL;
}

struct rp_kv_key *kv_index_find(const struct rp_kv *kv, struct rp_span key)
{
	return tree_find(&kv->index, key);
}

struct rp_kv_key *kv_any_find(const struct rp_kv *kv, struct rp_span key)
{
	return tree_find(rp_kv_is_hidden(key) ? &kv->hidden : &kv->index, key);
}

/*
 * The weights and the revisions do not count. The cost must not change, because every release must
 * reach the quota at the same write of a Raft log.
 */
static size_t key_cost(const struct rp_kv_key *k)
{
	size_t uncounted = sizeof(k->weight) + sizeof(k->weight_below) + sizeof(k->changed) +
			   sizeof(k->changed_below);

	return sizeof(*k) - uncounted + k->length + KV_MALLOC_OVERHEAD;
}

static size_t version_cost(const struct rp_kv_version *v)
{
	return sizeof(*v) + v->value_length + KV_MALLOC_OVERHEAD;
}

static struct rp_kv_key *tree_find_or_add(struct rp_kv *kv, struct kv_tree *t, struct rp_span key)
{
	struct kv_node *parent = NULL, *n = t->root;
	bool left = false;
	struct rp_kv_key *k;

	while (n) {
		int c;

		k = kv_key_of(n);
		c = kv_bytes_compare(key.data, key.length, k->bytes, k->length);
		if (c == 0)
			return k;
		parent = n;
		left = c < 0;
		n = left ? n->left : n->right;
	}
	k = rp_slab_alloc(&kv->slab, sizeof(*k) + key.length);
	memset(k, 0, sizeof(*k));
	k->references = 1;
	k->length = (uint32_t)key.length;
	k->version_size = 1;
	k->versions = &k->one;
	k->indexed = true;
	k->hidden = t == &kv->hidden;
	rp_list_init(&k->tombstone_link);
	rp_list_init(&k->lease_link);
	if (key.length > 0)
		memcpy(k->bytes, key.data, key.length);
	kv_tree_insert(t, &k->node, parent, left);
	kv->stats.bytes += key_cost(k);
	key_add_weight(k, (int64_t)key_cost(k));
	if (k->hidden)
		kv_lease_quota_key_indexed(kv, k);
	return k;
}

struct rp_kv_key *kv_index_find_or_add(struct rp_kv *kv, struct rp_span key)
{
	return tree_find_or_add(kv, &kv->index, key);
}

struct rp_kv_key *kv_any_find_or_add(struct rp_kv *kv, struct rp_span key)
{
	return tree_find_or_add(kv, rp_kv_is_hidden(key) ? &kv->hidden : &kv->index, key);
}

struct rp_kv_key *kv_tree_lower(const struct kv_tree *t, struct rp_span key, bool after)
{
	struct rp_kv_key *k = kv_key_of(t->root), *best = NULL;

	while (k) {
		int c = kv_bytes_compare(k->bytes, k->length, key.data, key.length);

		if (c > 0 || (c == 0 && !after)) {
			best = k;
			k = kv_key_of(k->node.left);
		} else {
			k = kv_key_of(k->node.right);
		}
	}
	return best;
}

struct rp_kv_key *kv_index_lower(const struct rp_kv *kv, struct rp_span key, bool after)
{
	return kv_tree_lower(&kv->index, key, after);
}

struct rp_kv_key *kv_hidden_lower(const struct rp_kv *kv, struct rp_span key, bool after)
{
	return kv_tree_lower(&kv->hidden, key, after);
}

struct rp_kv_key *kv_index_next(const struct rp_kv_key *k)
{
	return kv_key_of(kv_tree_next(&k->node));
}

/* Returns the first live key in the subtree of `k`, which must contain a live key. */
static struct rp_kv_key *index_first_live(struct rp_kv_key *k)
{
	for (;;) {
		struct rp_kv_key *l = kv_key_of(k->node.left);

		if (l && l->live_below > 0)
			k = l;
		else if (k->live)
			return k;
		else
			k = kv_key_of(k->node.right);
	}
}

struct rp_kv_key *kv_index_next_live(struct rp_kv_key *k)
{
	for (;;) {
		struct kv_node *n = &k->node;
		struct rp_kv_key *r = kv_key_of(n->right);

		if (r && r->live_below > 0)
			return index_first_live(r);
		while (n->parent && n == n->parent->right)
			n = n->parent;
		k = kv_key_of(n->parent);
		if (!k || k->live)
			return k;
	}
}

/* Returns the number of live keys that are less than `key`. */
static uint64_t index_rank(const struct kv_tree *t, struct rp_span key)
{
	struct rp_kv_key *k = kv_key_of(t->root);
	uint64_t rank = 0;

	while (k) {
		struct rp_kv_key *l = kv_key_of(k->node.left);

		if (kv_bytes_compare(k->bytes, k->length, key.data, key.length) < 0) {
			rank += (l ? l->live_below : 0) + k->live;
			k = kv_key_of(k->node.right);
		} else {
			k = l;
		}
	}
	return rank;
}

uint64_t kv_tree_count_live(const struct kv_tree *t, const struct kv_selector *s)
{
	struct rp_kv_key *root = kv_key_of(t->root);
	uint64_t low, high;

	if (s->single) {
		struct rp_kv_key *k = tree_find(t, s->start);

		return k && k->live;
	}
	low = index_rank(t, s->start);
	high = s->endless ? (root ? root->live_below : 0) : index_rank(t, s->end);
	return high > low ? high - low : 0;
}

/* Takes the later changes in the subtree of `k` out of `count`, while `work` lasts. */
static bool subtree_rewind_count(const struct rp_kv_key *k, const struct kv_selector *s,
	int64_t revision, int64_t *count, int64_t *work)
{
	for (; k && k->changed_below > revision; k = kv_key_of(k->node.right)) {
		*work -= KV_COMPARED_FREE + kv_compare_cost(k->length);
		if (*work < 0)
			return false;
		if (kv_bytes_compare(k->bytes, k->length, s->start.data, s->start.length) < 0)
			continue;
		if (!subtree_rewind_count(kv_key_of(k->node.left), s, revision, count, work))
			return false;
		if (!kv_selector_below_end(s, k))
			break;
		if (k->changed > revision)
			*count += (kv_key_at(k, revision) != NULL) - k->live;
	}
	return true;
}

bool kv_index_count_at(
	const struct rp_kv *kv, const struct kv_selector *s, int64_t revision, int64_t *count)
{
	int64_t found = (int64_t)kv_tree_count_live(&kv->index, s), work = KV_CONFINED_COMPARED;

	if (!subtree_rewind_count(kv_key_of(kv->index.root), s, revision, &found, &work))
		return false;
	*count = found;
	return true;
}

/* Appends a key's changes to `out`. Returns false if the list would be longer than `max`. */
static bool key_changes(
	const struct rp_kv_key *k, int64_t from, uint32_t max, struct kv_changes *out)
{
	uint32_t first;

	if (k->changed < from)
		return true;
	first = kv_key_versions_until(k, from - 1);
	if (k->version_count - first > max - out->count)
		return false;
	for (uint32_t i = first; i < k->version_count; i++)
		out->revisions[out->count++] = k->versions[i]->mod_revision;
	return true;
}

/* Calls key_changes() for the selected keys in the subtree of `k`, until that function fails. */
static bool subtree_changes(const struct rp_kv_key *k, const struct kv_selector *s, int64_t from,
	uint32_t max, struct kv_changes *out)
{
	for (; k && k->changed_below >= from; k = kv_key_of(k->node.right)) {
		out->visits++;
		if (kv_bytes_compare(k->bytes, k->length, s->start.data, s->start.length) < 0)
			continue;
		if (!subtree_changes(kv_key_of(k->node.left), s, from, max, out))
			return false;
		if (!kv_selector_below_end(s, k))
			break;
		if (!key_changes(k, from, max, out))
			return false;
	}
	return true;
}

static int revision_compare(const void *a, const void *b)
{
	int64_t first = *(const int64_t *)a, second = *(const int64_t *)b;

	return (first > second) - (first < second);
}

bool kv_index_changes(const struct rp_kv *kv, const struct kv_selector *s, int64_t from,
	uint32_t max, struct kv_changes *out)
{
	out->count = out->visits = 0;
	if (!subtree_changes(kv_key_of(kv->index.root), s, from, max, out))
		return false;
	qsort(out->revisions, out->count, sizeof(out->revisions[0]), revision_compare);
	return true;
}

void kv_key_unref(struct rp_kv_key *k)
{
	RP_ASSERT(k->references > 0);
	if (--k->references > 0)
		return;
	if (k->versions != &k->one)
		rp_slab_free(k->versions);
	rp_slab_free(k);
}

void kv_index_reap(struct rp_kv *kv, struct rp_kv_key *k)
{
	if (!k->indexed || k->version_count > 0 || k->tombstone)
		return;
	kv_tree_remove(k->hidden ? &kv->hidden : &kv->index, &k->node);
	k->indexed = false;
	kv->stats.bytes -= key_cost(k);
	if (k->hidden)
		kv_lease_quota_key_indexed(kv, k);
	kv_key_unref(k);
}

struct rp_kv_version *kv_version_new(struct rp_kv *kv, struct rp_kv_key *k, struct rp_span value)
{
	struct rp_kv_version *v = rp_slab_alloc(&kv->slab, sizeof(*v) + value.length);

	memset(v, 0, sizeof(*v));
	v->references = 1;
	v->key = k;
	k->references++;
	v->value_length = (uint32_t)value.length;
	if (value.length > 0)
		memcpy(v->value, value.data, value.length);
	return v;
}

struct rp_kv_version *rp_kv_version_ref(struct rp_kv_version *v)
{
	v->references++;
	return v;
}

void rp_kv_version_unref(struct rp_kv_version *v)
{
	RP_ASSERT(v->references > 0);
	if (--v->references > 0)
		return;
	kv_key_unref(v->key);
	rp_slab_free(v);
}

bool rp_kv_versions_release(struct rp_kv_version **items, uint32_t *count, int64_t *work)
{
	for (; *count > 0 && *work > 0; *work -= RP_COST_STEP)
		rp_kv_version_unref(items[--*count]);
	return *count == 0;
}

struct rp_span rp_kv_version_key(const struct rp_kv_version *v)
{
	return (struct rp_span){.data = v->key->bytes, .length = v->key->length};
}

/* Returns the memory of a live key and its newest version, in bytes. */
static size_t key_in_use(const struct rp_kv_key *k)
{
	return key_cost(k) + version_cost(k->versions[k->version_count - 1]);
}

void kv_key_set_tombstone(struct rp_kv *kv, struct rp_kv_key *k, bool on)
{
	if (k->tombstone == on)
		return;
	k->tombstone = on;
	if (on) {
		rp_list_push_back(&kv->tombstones, &k->tombstone_link);
		kv->stats.tombstones++;
	} else {
		rp_list_unlink(&k->tombstone_link);
		kv->stats.tombstones--;
	}
}

void kv_key_append(struct rp_kv *kv, struct rp_kv_key *k, struct rp_kv_version *v)
{
	/* A tombstone is history at once, and so is the version that `v` replaces. */
	size_t history_count = (size_t)v->deleted + k->live;

	key_add_weight(k, (int64_t)(version_cost(v) + history_count * RP_KV_HISTORY_WEIGHT));
	key_set_changed(k, v->mod_revision);
	if (k->live && !k->hidden)
		kv->stats.bytes_in_use -= key_in_use(k);
	if (k->version_count == k->version_size) {
		uint32_t size = k->version_size * 2;
		struct rp_kv_version **versions =
			rp_slab_alloc(&kv->slab, size * sizeof(struct rp_kv_version *));

		memcpy(versions, k->versions, k->version_count * sizeof(*versions));
		if (k->versions != &k->one)
			rp_slab_free(k->versions);
		k->versions = versions;
		k->version_size = size;
	}
	k->versions[k->version_count++] = v;
	kv->stats.versions++;
	kv->stats.bytes += version_cost(v);
	k->stamp = v->stamp;
	k->writer = v->node;
	if (k->live == v->deleted) {
		k->live = !v->deleted;
		if (!k->hidden)
			kv->stats.keys += k->live ? 1 : (uint64_t)-1;
		kv_tree_touch(k->hidden ? &kv->hidden : &kv->index, &k->node);
	}
	if (k->live && !k->hidden)
		kv->stats.bytes_in_use += key_in_use(k);
	kv_key_set_tombstone(kv, k, v->deleted && kv->config.keep_tombstones);
	if (k->hidden)
		kv_lease_record_changed(kv, k);
	else
		kv_lease_key_changed(kv, k);
}

void kv_key_drop(struct rp_kv *kv, struct rp_kv_key *k, uint32_t count)
{
	size_t weight = 0;

	if (count == 0)
		return;
	RP_ASSERT(count <= k->version_count);
	for (uint32_t i = 0; i < count; i++) {
		bool is_history = !k->live || i + 1 < k->version_count;

		weight += version_cost(k->versions[i]) + (is_history ? RP_KV_HISTORY_WEIGHT : 0);
		kv->stats.versions--;
		kv->stats.bytes -= version_cost(k->versions[i]);
		rp_kv_version_unref(k->versions[i]);
	}
	key_add_weight(k, -(int64_t)weight);
	memmove(k->versions, k->versions + count,
		(k->version_count - count) * sizeof(struct rp_kv_version *));
	k->version_count -= count;
	/* Free the array when the inline slot is enough again. */
	if (k->version_count <= 1 && k->versions != &k->one) {
		k->one = k->version_count > 0 ? k->versions[0] : NULL;
		rp_slab_free(k->versions);
		k->versions = &k->one;
		k->version_size = 1;
	}
}

uint32_t kv_key_versions_until(const struct rp_kv_key *k, int64_t revision)
{
	uint32_t low = 0, high = k->version_count;

	if (high > 0 && k->versions[high - 1]->mod_revision <= revision)
		return high;
	while (low < high) {
		uint32_t mid = low + (high - low) / 2;

		if (k->versions[mid]->mod_revision <= revision)
			low = mid + 1;
		else
			high = mid;
	}
	return low;
}

struct rp_kv_version *kv_key_at(const struct rp_kv_key *k, int64_t revision)
{
	uint32_t n = kv_key_versions_until(k, revision);

	return n > 0 && !k->versions[n - 1]->deleted ? k->versions[n - 1] : NULL;
}
