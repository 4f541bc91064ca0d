/* SPDX-License-Identifier: Apache-2.0 */

/* Sets of keys. See key_set.h. */

#include <stdlib.h>
#include <string.h>

#include <model/alias.h>
#include <model/key.h>
#include <model/key_set.h>

/* Converts a range in etcd's notation to an interval. A single key K becomes [K, K + "\0"). */
static struct rp_key_interval interval_of(
	struct rp_arena *a, struct rp_span key, struct rp_span end)
{
	struct rp_key_interval v;
	uint8_t *p;

	if (end.length == 0) {
		p = rp_arena_alloc(a, key.length + 1);
		if (key.length > 0)
			memcpy(p, key.data, key.length);
		v.start = (struct rp_span){.data = p, .length = key.length};
		v.end = (struct rp_span){.data = p, .length = key.length + 1};
		return v;
	}
	rp_alias_range(a, &key, &end);
	v = (struct rp_key_interval){.start = key, .end = end};
	if (end.length == 1 && end.data[0] == 0)
		v.end.length = 0;
	return v;
}

static int interval_order(const void *x, const void *y)
{
	return rp_key_compare(((const struct rp_key_interval *)x)->start,
		((const struct rp_key_interval *)y)->start);
}

/* Returns true if interval `a` ends before `end`. An empty end means no upper bound. */
static bool ends_before(const struct rp_key_interval *a, struct rp_span end)
{
	if (a->end.length == 0)
		return false;
	return end.length == 0 || rp_key_compare(a->end, end) < 0;
}

void rp_key_set_add(
	struct rp_key_set *s, struct rp_arena *a, struct rp_span key, struct rp_span end)
{
	s->at = rp_array_grow(s->at, &s->size, (uint64_t)s->count + 1, sizeof(s->at[0]));
	s->at[s->count++] = interval_of(a, key, end);
}

void rp_key_set_merge(struct rp_key_set *s)
{
	uint32_t kept = 0;

	if (s->count > 1)
		qsort(s->at, s->count, sizeof(s->at[0]), interval_order);
	for (uint32_t i = 0; i < s->count; i++) {
		struct rp_key_interval *last = kept > 0 ? &s->at[kept - 1] : NULL;

		if (!last ||
			(last->end.length > 0 && rp_key_compare(last->end, s->at[i].start) < 0))
			s->at[kept++] = s->at[i];
		else if (ends_before(last, s->at[i].end))
			last->end = s->at[i].end;
	}
	s->count = kept;
}

bool rp_key_set_covers(const struct rp_key_set *s, struct rp_span key, struct rp_span end)
{
	uint8_t canonical[RP_CANONICAL_BYTES_MAX];
	struct rp_arena arena = {0};
	struct rp_key_interval want;
	uint32_t low = 0, high;
	bool permitted = false;

	rp_route_rule_target(&key, &end, canonical);
	/* An interval that contains a single key also reaches the end of that key's interval. */
	want = end.length > 0 ? interval_of(&arena, key, end) : (struct rp_key_interval){key, key};
	high = s->count;
	while (low < high) {
		uint32_t mid = low + (high - low) / 2;

		if (rp_key_compare(s->at[mid].start, want.start) <= 0)
			low = mid + 1;
		else
			high = mid;
	}
	/*
	 * `low - 1` is the last interval that starts at or before the range. The start is checked
	 * separately, because an empty range can end before its own start.
	 */
	if (low > 0 && (end.length == 0 || !ends_before(&s->at[low - 1], want.end)))
		permitted = s->at[low - 1].end.length == 0 ||
			    rp_key_compare(want.start, s->at[low - 1].end) < 0;
	rp_arena_free(&arena);
	return permitted;
}

struct rp_span rp_key_set_next(const struct rp_key_set *s, struct rp_span key)
{
	uint32_t low = 0, high = s->count;

	/* The search finds the first interval that ends after the key. */
	while (low < high) {
		uint32_t mid = low + (high - low) / 2;
		struct rp_span end = s->at[mid].end;

		if (end.length > 0 && rp_key_compare(end, key) <= 0)
			low = mid + 1;
		else
			high = mid;
	}
	if (low == s->count)
		return (struct rp_span){0};
	return rp_key_compare(s->at[low].start, key) > 0 ? s->at[low].start : key;
}
