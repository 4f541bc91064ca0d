/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Decides whether the roles of a user permit access to a range of keys.
 *
 * The permissions of all of a user's roles are merged into two sorted lists of intervals, one for
 * reading and one for writing. A range is permitted if a single interval contains the whole range.
 * The lists are rebuilt on first use after any change to a user or a role.
 *
 * One queue key has several spellings (docs/reference/keys.md). Both the permissions and the
 * requested keys are converted to the canonical spelling, so that another spelling cannot bypass a
 * permission.
 */

#include <stdlib.h>
#include <string.h>

#include <api/rpc/alias.h>
#include <authpb/auth.pb-c.h>

#include "auth_priv.h"

/* Converts a range in etcd's notation to an interval. A single key K becomes [K, K + "\0"). */
static struct auth_interval interval_of(struct rp_arena *a, struct rp_span key, struct rp_span end)
{
	struct auth_interval v;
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
	v = (struct auth_interval){.start = key, .end = end};
	if (end.length == 1 && end.data[0] == 0)
		v.end.length = 0;
	return v;
}

static int interval_order(const void *x, const void *y)
{
	return span_compare(
		((const struct auth_interval *)x)->start, ((const struct auth_interval *)y)->start);
}

/* Returns true if interval `a` ends before `end`. An empty end means no upper bound. */
static bool ends_before(const struct auth_interval *a, struct rp_span end)
{
	if (a->end.length == 0)
		return false;
	return end.length == 0 || span_compare(a->end, end) < 0;
}

/* Sorts the intervals, and joins the intervals that overlap or touch. */
static void intervals_merge(struct auth_intervals *s)
{
	uint32_t kept = 0;

	if (s->count > 1)
		qsort(s->at, s->count, sizeof(s->at[0]), interval_order);
	for (uint32_t i = 0; i < s->count; i++) {
		struct auth_interval *last = kept > 0 ? &s->at[kept - 1] : NULL;

		if (!last || (last->end.length > 0 && span_compare(last->end, s->at[i].start) < 0))
			s->at[kept++] = s->at[i];
		else if (ends_before(last, s->at[i].end))
			last->end = s->at[i].end;
	}
	s->count = kept;
}

static void interval_add(
	struct auth_user *u, enum rp_api_access access, struct rp_span key, struct rp_span end)
{
	struct auth_intervals *s = &u->intervals[access];

	s->at = rp_array_grow(s->at, &s->size, (uint64_t)s->count + 1, sizeof(s->at[0]));
	s->at[s->count++] = interval_of(&u->arena, key, end);
}

/* Returns the end of the range of all keys that begin with `prefix`, in the arena. */
static struct rp_span prefix_end(struct rp_arena *a, struct rp_span prefix)
{
	uint8_t *end = rp_arena_alloc(a, prefix.length);
	size_t length = prefix.length;

	/* The prefix of a queue key begins with '/', so the loop terminates. */
	memcpy(end, prefix.data, length);
	while (end[length - 1] == 0xff)
		length--;
	end[length - 1]++;
	return (struct rp_span){.data = end, .length = length};
}

/* Adds a canonical queue key or a canonical prefix, and the record that the prefix covers. */
static void canonical_add(
	struct auth_user *u, enum rp_api_access access, struct rp_span key, bool prefix)
{
	struct rp_span record = rp_route_rule_record(key), none = {0};

	interval_add(u, access, key, prefix ? prefix_end(&u->arena, key) : none);
	if (record.length > 0)
		interval_add(u, access, record, none);
}

/*
 * Adds the intervals of one permission. A permission for a queue key, or for a prefix of queue
 * keys, also covers the canonical spelling, and the other name of a ClickHouse queue.
 */
static void intervals_add(
	struct auth_user *u, enum rp_api_access access, const Authpb__Permission *p)
{
	struct rp_span key = rp_rpc_span(p->key), end = rp_rpc_span(p->range_end);
	struct rp_span canonical, twin;

	interval_add(u, access, key, end);
	if (!span_starts_with(key, "/q/") && !span_starts_with(key, "/queue/"))
		return;
	if (end.length > 0 && span_compare(end, prefix_end(&u->arena, key)) != 0)
		return;
	canonical = rp_route_rule_prefix(key, rp_arena_alloc(&u->arena, RP_CANONICAL_BYTES_MAX));
	canonical_add(u, access, canonical, end.length > 0);
	twin = rp_route_rule_twin(canonical, rp_arena_alloc(&u->arena, RP_CANONICAL_BYTES_MAX));
	if (twin.length > 0)
		canonical_add(u, access, twin, end.length > 0);
}

void auth_user_build_intervals(struct rp_auth *auth, struct auth_user *u)
{
	if (u->built == auth->changes)
		return;
	auth_user_clear_intervals(u);
	u->built = auth->changes;
	u->root = auth_user_has_role(u, AUTH_ROOT);
	for (size_t i = 0; i < u->m->n_roles; i++) {
		const struct auth_role *r = auth_role_find(auth, u->m->roles[i]);

		for (size_t j = 0; r && j < r->m->n_keypermission; j++) {
			const Authpb__Permission *p = r->m->keypermission[j];

			if (p->permtype != AUTHPB__PERMISSION__TYPE__WRITE)
				intervals_add(u, RP_API_READ, p);
			if (p->permtype != AUTHPB__PERMISSION__TYPE__READ)
				intervals_add(u, RP_API_WRITE, p);
		}
	}
	intervals_merge(&u->intervals[RP_API_READ]);
	intervals_merge(&u->intervals[RP_API_WRITE]);
}

bool auth_intervals_cover(const struct auth_intervals *s, struct rp_span key, struct rp_span end)
{
	uint8_t canonical[RP_CANONICAL_BYTES_MAX];
	struct rp_arena arena = {0};
	struct auth_interval want;
	uint32_t low = 0, high;
	bool permitted = false;

	rp_route_rule_target(&key, &end, canonical);
	/* An interval that contains a single key also reaches the end of that key's interval. */
	want = end.length > 0 ? interval_of(&arena, key, end) : (struct auth_interval){key, key};
	high = s->count;
	while (low < high) {
		uint32_t mid = low + (high - low) / 2;

		if (span_compare(s->at[mid].start, want.start) <= 0)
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
			    span_compare(want.start, s->at[low - 1].end) < 0;
	rp_arena_free(&arena);
	return permitted;
}

bool auth_permitted(struct rp_auth *auth, struct auth_user *u, enum rp_api_access access,
	struct rp_span key, struct rp_span end)
{
	auth_user_build_intervals(auth, u);
	return u->root || auth_intervals_cover(&u->intervals[access], key, end);
}
