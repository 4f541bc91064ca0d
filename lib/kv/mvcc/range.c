/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Range reads, with etcd's rules for limits, filters and sorting. A read collects references to
 * versions and copies no values.
 */

#include <stdlib.h>

#include "kv_priv.h"

void rp_kv_range_result_clear(struct rp_kv_range_result *r)
{
	for (uint32_t i = 0; i < r->item_count; i++)
		rp_kv_version_unref(r->items[i]);
	free(r->items);
	r->items = NULL;
	r->item_count = 0;
}

static bool range_filtered(const struct rp_kv_range *r)
{
	return r->min_mod_revision != 0 || r->max_mod_revision != 0 ||
	       r->min_create_revision != 0 || r->max_create_revision != 0;
}

static bool range_passes(const struct rp_kv_range *r, const struct rp_kv_version *v)
{
	return (r->min_mod_revision == 0 || v->mod_revision >= r->min_mod_revision) &&
	       (r->max_mod_revision == 0 || v->mod_revision <= r->max_mod_revision) &&
	       (r->min_create_revision == 0 || v->create_revision >= r->min_create_revision) &&
	       (r->max_create_revision == 0 || v->create_revision <= r->max_create_revision);
}

struct range_order {
	int32_t target;
	bool descend;
};

/* Compares the sort targets of two versions. Returns 0 if the target is the key. */
static int target_compare(
	int32_t target, const struct rp_kv_version *a, const struct rp_kv_version *b)
{
	int c = 0;

	switch (target) {
	case RP_KV_SORT_VERSION:
		c = (a->version > b->version) - (a->version < b->version);
		break;
	case RP_KV_SORT_CREATE:
		c = (a->create_revision > b->create_revision) -
		    (a->create_revision < b->create_revision);
		break;
	case RP_KV_SORT_MOD:
		c = (a->mod_revision > b->mod_revision) - (a->mod_revision < b->mod_revision);
		break;
	case RP_KV_SORT_VALUE:
		c = kv_bytes_compare(a->value, a->value_length, b->value, b->value_length);
		break;
	}
	return c;
}

/* Orders two versions by the sort target, and then by key. */
static int range_compare(const void *pa, const void *pb, void *arg)
{
	const struct rp_kv_version *a = *(struct rp_kv_version *const *)pa;
	const struct rp_kv_version *b = *(struct rp_kv_version *const *)pb;
	const struct range_order *o = arg;
	int c = target_compare(o->target, a, b);

	if (c == 0)
		c = kv_bytes_compare(a->key->bytes, a->key->length, b->key->bytes, b->key->length);
	return o->descend ? -c : c;
}

/* The state of a scan that collects a range's result. */
struct range_walk {
	const struct kv_tree *tree;
	const struct rp_kv_range *r;
	struct rp_kv_range_result *out;
	uint32_t size;
	uint64_t fetch_max; /* see range_fetch_max() */
};

static void walk_take(struct range_walk *w, struct rp_kv_version *v)
{
	struct rp_kv_range_result *out = w->out;

	if (!range_passes(w->r, v))
		return;
	out->items = kv_grow(out->items, &w->size, (uint64_t)out->item_count + 1,
		sizeof(struct rp_kv_version *));
	out->items[out->item_count++] = rp_kv_version_ref(v);
}

/* Scans the current revision. The subtree counts give the total and skip deleted keys. */
static void walk_now(struct range_walk *w, const struct kv_selector *s)
{
	struct rp_kv_key *k;
	uint64_t fetched = 0;

	w->out->count = (int64_t)kv_tree_count_live(w->tree, s);
	if (w->r->count_only || w->out->count == 0)
		return;
	k = kv_tree_lower(w->tree, s->start, false);
	if (k && !k->live)
		k = kv_index_next_live(k);
	for (; k && kv_selector_below_end(s, k); k = kv_index_next_live(k)) {
		walk_take(w, k->versions[k->version_count - 1]);
		if (w->fetch_max > 0 && ++fetched >= w->fetch_max)
			break;
	}
}

/* Scans a past revision. Counting requires a visit to every key in the range. */
static void walk_past(struct range_walk *w, const struct kv_selector *s, int64_t revision)
{
	struct rp_kv_key *k = kv_tree_lower(w->tree, s->start, false);
	uint64_t fetched = 0;

	for (; k && kv_selector_below_end(s, k); k = kv_index_next(k)) {
		struct rp_kv_version *v = kv_key_at(k, revision);

		if (!v)
			continue;
		w->out->count++;
		if (w->r->count_only || (w->fetch_max > 0 && fetched >= w->fetch_max))
			continue;
		fetched++;
		walk_take(w, v);
	}
}

/*
 * Moves the item that sorts first to the front, in one pass. The items are in ascending key order,
 * so their positions break ties.
 */
static void range_select_first(const struct range_order *o, struct rp_kv_range_result *out)
{
	struct rp_kv_version *front = out->items[0];
	uint32_t best = 0;

	for (uint32_t i = 1; i < out->item_count; i++) {
		int c = target_compare(o->target, out->items[i], out->items[best]);

		if (o->descend ? c >= 0 : c < 0)
			best = i;
	}
	out->items[0] = out->items[best];
	out->items[best] = front;
}

static void range_sort_and_cut(const struct rp_kv_range *r, struct rp_kv_range_result *out)
{
	struct range_order o = {
		.target = r->sort_target,
		.descend = r->sort_order == RP_KV_SORT_DESCEND,
	};

	/* The scan produces ascending key order already. */
	if (out->item_count > 1 && (r->sort_target != RP_KV_SORT_KEY || o.descend)) {
		if (r->limit == 1)
			range_select_first(&o, out);
		else
			qsort_r(out->items, out->item_count, sizeof(out->items[0]), range_compare,
				&o);
	}
	if (r->limit > 0 && out->item_count > r->limit) {
		for (uint32_t i = (uint32_t)r->limit; i < out->item_count; i++)
			rp_kv_version_unref(out->items[i]);
		out->item_count = (uint32_t)r->limit;
		out->more = true;
	}
}

/* Returns true if the whole selection lies within the node records, which are otherwise hidden. */
static bool selects_node_records(const struct kv_selector *s)
{
	return rp_kv_is_node_record(s->start) &&
	       (s->single || (!s->endless && kv_bytes_compare(s->end.data, s->end.length,
						     (const uint8_t *)RP_KV_NODES_END,
						     RP_KV_NODES_PREFIX_BYTES) <= 0));
}

/*
 * Returns the most keys that a range fetches, or 0 for all. As in etcd, a sort order or a filter
 * fetches the whole range, and a sort target alone sorts only what the limit lets through.
 */
static uint64_t range_fetch_max(const struct rp_kv_range *r)
{
	bool bounded = r->limit > 0 && r->limit < INT64_MAX && r->sort_order == RP_KV_SORT_NONE &&
		       !range_filtered(r);

	return bounded ? (uint64_t)r->limit + 1 : 0;
}

static bool range_sorts(const struct rp_kv_range *r)
{
	return !r->count_only &&
	       (r->sort_target != RP_KV_SORT_KEY || r->sort_order == RP_KV_SORT_DESCEND);
}

/* Returns the charge for one comparison of a version during the sort. Keys break ties. */
static int64_t sort_cost(const struct rp_kv_range *r, const struct rp_kv_version *v)
{
	return (r->limit == 1 ? 0 : kv_compare_cost(v->key->length)) +
	       (r->sort_target == RP_KV_SORT_VALUE ? kv_compare_cost(v->value_length) : 0);
}

/* Returns the number of passes that a merge sort, or range_select_first(), makes over the items. */
static int64_t sort_passes(const struct rp_kv_range *r, uint64_t count)
{
	return r->limit == 1 || count < 2 ? 1 : 64 - __builtin_clzll(count - 1);
}

void kv_range_measure(
	const struct rp_kv *kv, const struct rp_kv_range *r, struct kv_read_budget *budget)
{
	struct kv_selector s = kv_selector_of(r->key, r->end);
	bool nodes = selects_node_records(&s), past = r->revision > 0 && !nodes;
	uint64_t fetch_max = past ? 0 : range_fetch_max(r), fetched = 0;
	int64_t returned = 0, pass_cost = 0;
	bool sorts = range_sorts(r);
	struct rp_kv_key *k;

	if (r->count_only && !past)
		return;
	k = kv_tree_lower(nodes ? &kv->hidden : &kv->index, s.start, false);
	if (k && !k->live && !past)
		k = kv_index_next_live(k);
	for (; k && kv_selector_below_end(&s, k) && budget->bytes >= 0 && budget->compared >= 0 &&
		--budget->keys >= 0;
		k = past ? kv_index_next(k) : kv_index_next_live(k)) {
		const struct rp_kv_version *v =
			past ? kv_key_at(k, r->revision) : k->versions[k->version_count - 1];

		if (v && !r->count_only && range_passes(r, v) &&
			(r->limit <= 0 || returned++ < r->limit))
			budget->bytes -= (int64_t)rp_kv_result_bytes(v, r->keys_only);
		budget->compared -= kv_compare_cost(RP_MIN((size_t)k->length, s.end.length));
		if (v && sorts && range_passes(r, v))
			pass_cost += sort_cost(r, v);
		if (++fetched == fetch_max)
			break;
	}
	/* Assume the worst case, in which all items are equal up to their last byte. */
	if (sorts && !s.single)
		budget->compared -=
			(pass_cost + (int64_t)budget->written) * sort_passes(r, fetched);
}

enum rp_kv_error rp_kv_range_check_sort(const struct rp_kv *kv, const struct rp_kv_range *r)
{
	struct kv_read_budget budget;

	if (!range_sorts(r))
		return RP_KV_OK;
	budget = (struct kv_read_budget){
		.keys = INT64_MAX, .bytes = INT64_MAX, .compared = kv_compared_max(kv)};
	kv_range_measure(kv, r, &budget);
	return budget.compared < 0 ? RP_KV_COMPARES_TOO_MUCH : RP_KV_OK;
}

enum rp_kv_error kv_range_at(struct rp_kv *kv, const struct rp_kv_range *r, int64_t current,
	struct rp_kv_range_result *out)
{
	struct kv_selector s = kv_selector_of(r->key, r->end);
	int64_t revision = r->revision > 0 ? r->revision : current;
	bool nodes = selects_node_records(&s);
	struct range_walk w = {.tree = nodes ? &kv->hidden : &kv->index, .r = r, .out = out};

	*out = (struct rp_kv_range_result){.keys_only = r->keys_only};
	if (revision > current)
		return RP_KV_FUTURE_REVISION;
	if (revision < kv_compacted_for(kv, &s))
		return RP_KV_COMPACTED;
	w.fetch_max = range_fetch_max(r);
	kv->stats.ranges++;
	/* Node records have no history, so every revision reads the current records. */
	if (revision == current || nodes)
		walk_now(&w, &s);
	else
		walk_past(&w, &s, revision);
	range_sort_and_cut(r, out);
	return RP_KV_OK;
}

enum rp_kv_error rp_kv_range(
	struct rp_kv *kv, const struct rp_kv_range *r, struct rp_kv_range_result *out)
{
	return kv_range_at(kv, r, kv->revision, out);
}
