/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Range reads, with etcd's rules for limits, filters and sorting. A read collects references to
 * versions and copies no values. A read scans, sorts and then cuts its items to the limit, and can
 * pause anywhere in between.
 */

#include <stdlib.h>

#include "scan_priv.h"
#include <base/util/alloc.h>
#include <base/util/cost.h>

#include "sort_priv.h"

/* The progress of a read. */
struct kv_read {
	struct rp_kv_range r; /* the keys are not used after the start */
	enum { READ_SCAN, READ_SORT, READ_CUT } stage;
	struct kv_scan scan;
	struct kv_sort sort;
	bool counted;	   /* the result's count is known without the scan */
	uint32_t size;	   /* the capacity of the result's items */
	uint64_t fetched;  /* the versions that the scan has listed */
	int64_t pass_cost; /* the charge for one pass of the sort */
};

static void read_finish(struct rp_kv_range_result *out)
{
	struct kv_read *read = out->unfinished;

	if (!read)
		return;
	if (read->stage == READ_SCAN)
		kv_scan_clear(&read->scan);
	free(read->sort.merged);
	free(read);
	out->unfinished = NULL;
}

void rp_kv_range_result_clear(struct rp_kv_range_result *r)
{
	read_finish(r);
	rp_kv_versions_release(r->items, &r->item_count, &(int64_t){INT64_MAX});
	free(r->items);
	r->items = NULL;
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

/* Orders two versions by the sort target of the range `ctx`, and then by key. */
static int range_compare(const struct rp_kv_version *a, const struct rp_kv_version *b,
	const void *ctx, int64_t *work)
{
	const struct rp_kv_range *r = ctx;
	int c = target_compare(r->sort_target, a, b);

	if (r->sort_target == RP_KV_SORT_VALUE)
		*work -= RP_MIN(a->value_length, b->value_length);
	if (c == 0) {
		*work -= RP_COST_STEP + RP_MIN(a->key->length, b->key->length);
		c = kv_bytes_compare(a->key->bytes, a->key->length, b->key->bytes, b->key->length);
	}
	return r->sort_order == RP_KV_SORT_DESCEND ? -c : c;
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

/*
 * Returns the number of passes that a merge sort, or the search for the first item, makes over
 * the items.
 */
static int64_t sort_passes(const struct rp_kv_range *r, uint64_t count)
{
	return r->limit == 1 || count < 2 ? 1 : 64 - __builtin_clzll(count - 1);
}

void kv_range_measure(
	const struct rp_kv *kv, const struct rp_kv_range *r, struct rp_kv_read_budget *budget)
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

/*
 * Takes over the reference to the next version in key order, and keeps it if the result needs it.
 */
static void read_take(struct kv_read *read, struct rp_kv_version *v, struct rp_kv_range_result *out,
	struct rp_kv_read_budget *budget, int64_t *work)
{
	const struct rp_kv_range *r = &read->r;
	bool sorts = range_sorts(r), full = r->limit > 0 && out->item_count >= r->limit;

	out->more |= full;
	read->pass_cost += sorts ? sort_cost(r, v) : 0;
	if (!full || (sorts && r->limit > 1)) {
		/* Which items pass the limit of a sorted range is not known yet. */
		if (!sorts || r->limit <= 0)
			budget->bytes -= (int64_t)rp_kv_result_bytes(v, r->keys_only);
		out->items = rp_array_grow(out->items, &read->size, (uint64_t)out->item_count + 1,
			sizeof(out->items[0]));
		out->items[out->item_count++] = v;
		return;
	}
	/* The limit 1 needs no sort. Keys break ties, and `v` has the higher key. */
	if (sorts) {
		struct rp_kv_version *best = out->items[0];
		int c = target_compare(r->sort_target, v, best);

		*work -= sort_cost(r, v);
		if (r->sort_order == RP_KV_SORT_DESCEND ? c >= 0 : c < 0) {
			out->items[0] = v;
			v = best;
		}
	}
	rp_kv_version_unref(v);
}

/* Continues the scan of a read. Returns true when the read has all the items that it needs. */
static bool read_scan(struct kv_read *read, struct rp_kv_range_result *out,
	struct rp_kv_read_budget *budget, int64_t *work)
{
	const struct rp_kv_range *r = &read->r;
	uint64_t fetch_max = range_fetch_max(r);

	for (;;) {
		bool enough = r->count_only || (fetch_max > 0 && read->fetched >= fetch_max) ||
			      (out->more && !range_sorts(r));
		uint64_t visits = read->scan.visits;
		struct rp_kv_version *v;

		if (enough && read->counted)
			return true;
		v = kv_scan_next(&read->scan, work);
		/* A read of the current revision is not charged for keys that others delete. */
		budget->keys -= read->counted ? v != NULL : (int64_t)(read->scan.visits - visits);
		if (!v)
			return kv_scan_done(&read->scan);
		budget->compared -= kv_compare_cost(
			RP_MIN((size_t)v->key->length, read->scan.selector.end.length));
		out->count += !read->counted;
		read->fetched++;
		if (!enough && range_passes(r, v))
			read_take(read, v, out, budget, work);
		else
			rp_kv_version_unref(v);
		if (kv_budget_error(budget))
			return false;
	}
}

/* Advances a read through its stages. Returns true when the result is complete. */
static bool read_step(struct kv_read *read, struct rp_kv_range_result *out,
	struct rp_kv_read_budget *budget, int64_t *work)
{
	const struct rp_kv_range *r = &read->r;
	uint32_t extra;

	switch (read->stage) {
	case READ_SCAN:
		if (!read_scan(read, out, budget, work))
			return false;
		kv_scan_clear(&read->scan);
		read->stage = READ_SORT;
		/* Assume the worst case, in which all items are equal up to their last byte. */
		budget->compared -= read->pass_cost * sort_passes(r, read->fetched);
		if (!range_sorts(r))
			return true;
		/* fall through */
	case READ_SORT:
		if (kv_budget_error(budget) || !kv_sort_step(&read->sort, &out->items,
						       out->item_count, range_compare, r, work))
			return false;
		read->stage = READ_CUT;
		/* fall through */
	case READ_CUT:
		break;
	}
	if (!out->more)
		return true;
	extra = out->item_count - (uint32_t)r->limit;
	rp_kv_versions_release(out->items + r->limit, &extra, work);
	out->item_count = (uint32_t)r->limit + extra;
	return extra == 0;
}

bool kv_range_step(struct rp_kv_range_result *out, struct rp_kv_read_budget *budget, int64_t *work)
{
	if (out->unfinished && !read_step(out->unfinished, out, budget, work))
		return false;
	read_finish(out);
	return true;
}

static struct kv_read *read_new(const struct rp_kv_range *r, struct rp_kv_range_result *out)
{
	out->unfinished = rp_malloc(sizeof(*out->unfinished));
	*out->unfinished = (struct kv_read){.r = *r};
	return out->unfinished;
}

enum rp_kv_error kv_range_at(struct rp_kv *kv, const struct rp_kv_range *r, int64_t current,
	enum kv_range_mode mode, struct rp_kv_range_result *out)
{
	struct kv_selector s = kv_selector_of(r->key, r->end);
	int64_t revision = r->revision > 0 ? r->revision : current, work = INT64_MAX;
	bool nodes = selects_node_records(&s);
	const struct kv_tree *tree = nodes ? &kv->hidden : &kv->index;
	struct kv_read *read;

	*out = (struct rp_kv_range_result){.keys_only = r->keys_only};
	if (revision > current)
		return RP_KV_FUTURE_REVISION;
	if (revision < kv_compacted_for(kv, &s))
		return RP_KV_COMPACTED;
	kv->stats.ranges++;
	read = read_new(r, out);
	/* Node records have no history, so every revision reads the current records. */
	kv_scan_init(&read->scan, kv, tree, KV_SCAN_RANGE, &s, nodes ? INT64_MAX : revision);
	/* The subtree counts give the total of the current revision. */
	read->counted = revision == current || nodes;
	if (read->counted)
		out->count = (int64_t)kv_tree_count_live(tree, &s);
	/* A txn counts by the scan, because every release must charge its budget alike. */
	else if (mode == KV_RANGE_LATER && !s.single)
		read->counted = kv_index_count_at(kv, &s, revision, &out->count);
	if (mode == KV_RANGE_LATER && !nodes && !s.single) {
		kv_scan_keep(&read->scan);
	} else if (mode == KV_RANGE_SORT_LATER && range_sorts(r)) {
		read_scan(read, out, &KV_UNLIMITED, &work);
		kv_scan_clear(&read->scan);
		read->stage = READ_SORT;
	} else {
		kv_range_step(out, &KV_UNLIMITED, &work);
	}
	return RP_KV_OK;
}

enum rp_kv_error rp_kv_range(
	struct rp_kv *kv, const struct rp_kv_range *r, struct rp_kv_range_result *out)
{
	return kv_range_at(kv, r, kv->revision, KV_RANGE_WHOLE, out);
}

void rp_kv_range_begin(
	struct rp_kv *kv, const struct rp_kv_range *r, uint64_t bytes_max, struct rp_kv_result *out)
{
	struct rp_kv_op_result *op = rp_malloc(sizeof(*op));

	*op = (struct rp_kv_op_result){.type = RP_KV_OP_RANGE, .revision = kv->revision};
	*out = (struct rp_kv_result){.revision = kv->revision,
		.txn = {.op_count = 1, .ops = op},
		.budget = {.keys = INT64_MAX,
			.bytes = (int64_t)bytes_max,
			.compared = kv_compared_max(kv)}};
	out->error = kv_range_at(kv, r, kv->revision, KV_RANGE_LATER, &op->range);
}

void rp_kv_lease_read(const struct rp_kv *kv, int64_t id, struct rp_kv_result *out)
{
	const struct kv_lease *l = kv_lease_find(kv, id);
	struct rp_kv_range_result *range;
	struct rp_list *n;

	if (out->txn.op_count == 0) {
		out->txn = (struct rp_kv_txn_result){
			.op_count = 1, .ops = rp_malloc(sizeof(out->txn.ops[0]))};
		out->txn.ops[0] = (struct rp_kv_op_result){.type = RP_KV_OP_RANGE};
		read_new(&(struct rp_kv_range){0}, &out->txn.ops[0].range)->stage = READ_SORT;
	}
	if (!l)
		return;
	range = &out->txn.ops[0].range;
	range->items = rp_array_grow(range->items, &range->unfinished->size,
		(uint64_t)range->item_count + l->key_count, sizeof(range->items[0]));
	rp_list_foreach (n, &l->keys) {
		const struct rp_kv_key *k = rp_list_entry(n, struct rp_kv_key, lease_link);

		range->items[range->item_count++] =
			rp_kv_version_ref(k->versions[k->version_count - 1]);
	}
}
