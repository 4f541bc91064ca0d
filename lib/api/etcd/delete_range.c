/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Keeps ranged deletes away from the records of queues and consumers.
 *
 * The records below /q/ and /queue/ may be deleted only one at a time, because deleting a record
 * has side effects in the node. A ranged delete that covers these prefixes, such as a delete of all
 * keys, is therefore rewritten into deletes of the ranges before, between and after the prefixes.
 */

#include <string.h>

#include "kv_priv.h"

/* The ranges that a ranged delete must skip, in key order. */
static const struct {
	struct rp_span start, end;
} protected_ranges[] = {
	{{(const uint8_t *)"/q/", 3}, {(const uint8_t *)"/q0", 3}},
	{{(const uint8_t *)"/queue/", 7}, {(const uint8_t *)"/queue0", 7}},
};

static int span_compare(struct rp_span a, struct rp_span b)
{
	size_t n = RP_MIN(a.length, b.length);
	int c = n > 0 ? memcmp(a.data, b.data, n) : 0;

	return c != 0 ? c : (a.length > b.length) - (a.length < b.length);
}

/* Returns true if `op` is a ranged delete that reaches into a protected range from outside. */
static bool delete_overlaps_protected(const struct rp_kv_op *op)
{
	struct rp_span key = op->del.key, end = op->del.end;
	bool endless = end.length == 1 && end.data[0] == 0;

	if (op->type != RP_KV_OP_DELETE || end.length == 0)
		return false;
	for (size_t i = 0; i < RP_ARRAY_SIZE(protected_ranges); i++)
		if (span_compare(key, protected_ranges[i].start) < 0 &&
			(endless || span_compare(end, protected_ranges[i].start) > 0))
			return true;
	/* The delete may also begin inside a protected range and end after that range. */
	return rp_route_range_classify(key.data, key.length, end.data, end.length) ==
	       RP_RANGE_OVERLAPS;
}

/* Returns a nested txn that deletes the range of `op` except for the protected ranges. */
static struct rp_kv_op delete_split(struct rp_arena *a, const struct rp_kv_op *op)
{
	struct rp_kv_op *parts =
		rp_arena_alloc(a, (RP_ARRAY_SIZE(protected_ranges) + 1) * sizeof(parts[0]));
	struct rp_kv_txn *t = rp_arena_alloc(a, sizeof(*t));
	struct rp_span at = op->del.key, end = op->del.end;
	bool endless = end.length == 1 && end.data[0] == 0;
	uint32_t count = 0;

	for (size_t i = 0; i <= RP_ARRAY_SIZE(protected_ranges); i++) {
		bool last = i == RP_ARRAY_SIZE(protected_ranges);
		struct rp_span until = last ? end : protected_ranges[i].start;

		if (!last && !endless && span_compare(until, end) > 0)
			until = end;
		if ((last && endless) || span_compare(at, until) < 0) {
			parts[count] = *op;
			parts[count].del.key = at;
			parts[count++].del.end = until;
		}
		if (!last && span_compare(at, protected_ranges[i].end) < 0)
			at = protected_ranges[i].end;
	}
	t->success = parts;
	t->success_count = count;
	return (struct rp_kv_op){.type = RP_KV_OP_TXN, .txn = t};
}

static bool ops_need_split(const struct rp_kv_op *ops, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		const struct rp_kv_txn *t = ops[i].txn;

		if (delete_overlaps_protected(&ops[i]))
			return true;
		if (ops[i].type == RP_KV_OP_TXN &&
			(ops_need_split(t->success, t->success_count) ||
				ops_need_split(t->failure, t->failure_count)))
			return true;
	}
	return false;
}

static struct rp_kv_op *ops_split(struct rp_arena *a, const struct rp_kv_op *ops, uint32_t count)
{
	struct rp_kv_op *out = rp_arena_alloc(a, count * sizeof(out[0]));

	for (uint32_t i = 0; i < count; i++) {
		out[i] = ops[i];
		if (delete_overlaps_protected(&ops[i]))
			out[i] = delete_split(a, &ops[i]);
		else if (ops[i].type == RP_KV_OP_TXN)
			out[i].txn = etcd_txn_split_deletes(a, ops[i].txn);
	}
	return out;
}

const struct rp_kv_txn *etcd_txn_split_deletes(struct rp_arena *a, const struct rp_kv_txn *t)
{
	struct rp_kv_txn *out;

	if (!ops_need_split(t->success, t->success_count) &&
		!ops_need_split(t->failure, t->failure_count))
		return t;
	out = rp_arena_alloc(a, sizeof(*out));
	*out = *t;
	out->success = ops_split(a, t->success, t->success_count);
	out->failure = ops_split(a, t->failure, t->failure_count);
	return out;
}
