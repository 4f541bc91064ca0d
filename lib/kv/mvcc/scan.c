/* SPDX-License-Identifier: Apache-2.0 */

/* Scans of the store at one revision, which survive writes and compactions. See scan_priv.h. */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/cost.h>

#include "scan_priv.h"

/* A version that has left the store before the scan listed it. */
struct rescued {
	struct kv_node node;
	struct rp_kv_version *version; /* referenced */
};

static struct rescued *rescued_of(struct kv_node *n)
{
	return RP_CONTAINER_OF(n, struct rescued, node);
}

static void rescued_augment(struct kv_node *n)
{
	(void)n;
}

static int key_compare(const struct rp_kv_key *a, const struct rp_kv_key *b)
{
	return a == b ? 0 : kv_bytes_compare(a->bytes, a->length, b->bytes, b->length);
}

/* Adds a version behind the older versions of its key. */
static void rescued_add(struct kv_scan *s, struct rp_kv_version *v)
{
	struct rescued *r = rp_malloc(sizeof(*r));
	struct kv_node *parent = NULL;
	bool left = false;

	for (struct kv_node *n = s->rescued.root; n; n = left ? n->left : n->right) {
		parent = n;
		left = key_compare(v->key, rescued_of(n)->version->key) < 0;
	}
	r->version = rp_kv_version_ref(v);
	kv_tree_insert(&s->rescued, &r->node, parent, left);
}

/* Removes an entry, and returns the entry's reference. */
static struct rp_kv_version *rescued_take(struct kv_scan *s, struct kv_node *n)
{
	struct rp_kv_version *v = rescued_of(n)->version;

	kv_tree_remove(&s->rescued, n);
	free(rescued_of(n));
	return v;
}

/* Makes `k` the next key to visit. A NULL key or a key past the end leaves no key to visit. */
static void scan_move(struct kv_scan *s, struct rp_kv_key *k)
{
	if (k && !kv_selector_below_end(&s->selector, k))
		k = NULL;
	if (k)
		k->references++;
	if (s->key)
		kv_key_unref(s->key);
	s->key = k;
	/* A range can see only the newest version up to its revision. */
	s->index = k && s->kind == KV_SCAN_RANGE
			   ? RP_MAX(kv_key_versions_until(k, s->revision), 1u) - 1
			   : 0;
}

/* Returns true if the scan lists version number `i` of a key. */
static bool scan_sees(const struct kv_scan *s, const struct rp_kv_key *k, uint32_t i)
{
	const struct rp_kv_version *v = k->versions[i];
	int64_t oldest = s->revision;

	if (v->mod_revision > s->revision)
		return false;
	if (s->kind != KV_SCAN_RANGE) {
		bool is_short = kv_log_of(s->kv, k) == &s->kv->short_log;

		if (is_short && s->kind == KV_SCAN_HASH)
			return false;
		oldest = is_short ? s->short_compacted : s->compacted;
	}
	/* A watch that starts at the compacted revision receives all events of that revision. */
	if (v->mod_revision > oldest || (v->mod_revision == oldest && s->kind == KV_SCAN_DUMP))
		return true;
	return !v->deleted &&
	       (i + 1 == k->version_count || k->versions[i + 1]->mod_revision > oldest);
}

void kv_scan_init(struct kv_scan *s, struct rp_kv *kv, const struct kv_tree *tree,
	enum kv_scan_kind kind, const struct kv_selector *selector, int64_t revision)
{
	*s = (struct kv_scan){.kv = kv,
		.tree = tree,
		.kind = kind,
		.selector = *selector,
		.revision = revision,
		.compacted = kv->log.compacted,
		.short_compacted = kv->short_log.compacted,
		.rescued.augment = rescued_augment};
	rp_list_init(&s->link);
	scan_move(s, kv_tree_lower(tree, selector->start, false));
}

void kv_scan_keep(struct kv_scan *s)
{
	struct rp_span *end = &s->selector.end;

	RP_ASSERT(!s->selector.single && s->tree == &s->kv->index);
	if (!s->selector.endless) {
		s->end_copy = rp_malloc(end->length);
		end->data = memcpy(s->end_copy, end->data, end->length);
	}
	rp_list_push_back(&s->kv->scans, &s->link);
}

/* Returns the key after the current one. A range of the newest revision skips deleted keys. */
static struct rp_kv_key *scan_successor(const struct kv_scan *s)
{
	struct rp_kv_key *k = s->key;

	if (s->selector.single)
		return NULL;
	if (!k->indexed)
		return kv_tree_lower(s->tree, (struct rp_span){k->bytes, k->length}, true);
	if (s->kind == KV_SCAN_RANGE &&
		s->revision >= RP_MAX(s->kv->revision, s->kv->write_revision))
		return kv_index_next_live(k);
	return kv_index_next(k);
}

struct rp_kv_version *kv_scan_next(struct kv_scan *s, int64_t *work)
{
	while (*work > 0 && !kv_scan_done(s)) {
		struct kv_node *first = s->rescued.root ? kv_tree_first(&s->rescued) : NULL;
		struct rp_kv_key *k = s->key;

		*work -= RP_COST_STEP;
		if (first && (!k || key_compare(rescued_of(first)->version->key, k) <= 0))
			return rescued_take(s, first);
		if (s->index >= k->version_count ||
			k->versions[s->index]->mod_revision > s->revision) {
			*work -= RP_MIN((size_t)k->length, s->selector.end.length);
			s->visits++;
			scan_move(s, scan_successor(s));
		} else if (scan_sees(s, k, s->index++)) {
			return rp_kv_version_ref(k->versions[s->index - 1]);
		}
	}
	return NULL;
}

void kv_scan_clear(struct kv_scan *s)
{
	rp_list_unlink(&s->link);
	scan_move(s, NULL);
	while (s->rescued.root)
		rp_kv_version_unref(rescued_take(s, s->rescued.root));
	free(s->end_copy);
	s->end_copy = NULL;
}

void kv_scans_rescue(struct rp_kv *kv, const struct rp_kv_key *k, uint32_t count)
{
	struct rp_list *n;

	rp_list_foreach (n, &kv->scans) {
		struct kv_scan *s = rp_list_entry(n, struct kv_scan, link);

		if (!s->key || key_compare(k, s->key) < 0 ||
			!kv_selector_below_end(&s->selector, k))
			continue;
		for (uint32_t i = k == s->key ? s->index : 0; i < count; i++)
			if (scan_sees(s, k, i))
				rescued_add(s, k->versions[i]);
		if (k == s->key)
			s->index -= RP_MIN(s->index, count);
	}
}

void kv_scans_detach(struct rp_kv *kv)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&kv->scans)))
		scan_move(rp_list_entry(n, struct kv_scan, link), NULL);
}
