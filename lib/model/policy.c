/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The prefix policy (policy.h). Each prefix is stored as a range of keys. Prefixes of queue keys
 * and the keys of requests are converted to the canonical form (model/key.h) before the comparison.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <model/key.h>
#include <model/policy.h>

/** The keys in [begin, end). An empty `end` means that the range has no upper bound. */
struct range {
	struct rp_span begin, end;
};

struct ranges {
	struct range *items;
	unsigned count;
};

struct rp_policy {
	_Atomic unsigned owners;
	struct ranges local, local_except, local_only, local_only_except, readonly, zone;
};

/* ---- creation ---- */

/* Copies `text` and appends a zero byte that the span's length does not include. */
static struct rp_span span_new(const char *text, size_t length)
{
	uint8_t *data = malloc(length + 1);

	if (data) {
		memcpy(data, text, length);
		data[length] = 0;
	}
	return (struct rp_span){data, data ? length : 0};
}

/*
 * Adds the range of all keys with a prefix, or of a single key if `exact`. Returns false if memory
 * runs out.
 */
static bool range_new(struct ranges *r, const char *text, size_t length, bool exact)
{
	struct range *grown = realloc(r->items, (r->count + 1) * sizeof(*grown));
	struct range *x;
	uint8_t *end;

	if (!grown)
		return false;
	r->items = grown;
	x = &r->items[r->count];
	x->begin = span_new(text, length);
	x->end = span_new(text, length);
	if (!x->begin.data || !x->end.data) {
		free((void *)(uintptr_t)x->begin.data);
		free((void *)(uintptr_t)x->end.data);
		return false;
	}
	r->count++;
	if (exact) {
		x->end.length++; /* The key plus a zero byte is the next possible key. */
		return true;
	}
	end = (uint8_t *)(uintptr_t)x->end.data;
	while (x->end.length > 0 && end[x->end.length - 1] == 0xff)
		x->end.length--;
	if (x->end.length > 0)
		end[x->end.length - 1]++;
	return true;
}

/* Adds a canonical queue key or prefix. A ranged request may name the same keys below /queue/. */
static bool queue_range_new(struct ranges *r, struct rp_span key, bool exact)
{
	char alias[RP_CANONICAL_BYTES_MAX + 8];
	int length = snprintf(alias, sizeof(alias), "/queue/%.*s", (int)key.length - 3,
		(const char *)key.data + 3);

	return range_new(r, (const char *)key.data, key.length, exact) &&
	       range_new(r, alias, (size_t)length, exact);
}

/* Adds a canonical prefix of queue keys, and the record that the prefix covers. */
static bool queue_prefix_add(struct ranges *r, struct rp_span prefix)
{
	struct rp_span record = rp_route_rule_record(prefix);

	return queue_range_new(r, prefix, false) &&
	       (record.length == 0 || queue_range_new(r, record, true));
}

/* Adds the other names of the ClickHouse queues that a canonical prefix covers. */
static bool twin_add(struct ranges *r, struct rp_span prefix)
{
	static const char *const heads[] = {"/q/ch:", "/q/clickhouse:"};
	uint8_t buffer[RP_CANONICAL_BYTES_MAX];
	struct rp_span twin;

	/* A prefix such as /q/ch covers one name of every table. /q/c covers both names already. */
	for (unsigned i = 0; i < RP_ARRAY_SIZE(heads); i++)
		if (prefix.length > strlen("/q/c") && prefix.length < strlen(heads[i]) &&
			memcmp(prefix.data, heads[i], prefix.length) == 0)
			prefix = (struct rp_span){(const uint8_t *)heads[i], strlen(heads[i])};
	twin = rp_route_rule_twin(prefix, buffer);
	return twin.length == 0 || queue_prefix_add(r, twin);
}

static bool prefix_add(struct ranges *r, const char *prefix)
{
	uint8_t buffer[RP_CANONICAL_BYTES_MAX];
	size_t length = strlen(prefix);
	struct rp_span canonical =
		rp_route_rule_prefix((struct rp_span){(const uint8_t *)prefix, length}, buffer);

	if (canonical.data == buffer)
		return queue_prefix_add(r, canonical) && twin_add(r, canonical);
	/* A prefix of "/queue/", such as "/que", covers all queues, so add the spelling /q/. */
	if (length > 2 && strncmp("/queue/", prefix, length) == 0 && !range_new(r, "/q/", 3, false))
		return false;
	return range_new(r, prefix, length, false);
}

static bool list_add(struct ranges *r, const struct rp_policy_list *list)
{
	for (unsigned i = 0; i < list->count; i++)
		if (!prefix_add(r, list->items[i]))
			return false;
	return true;
}

struct rp_policy *rp_policy_create(const struct rp_policy_config *c)
{
	struct rp_policy *p = calloc(1, sizeof(*p));

	if (!p)
		return NULL;
	p->owners = 1;
	if (list_add(&p->local, &c->local) && list_add(&p->local_except, &c->local_except) &&
		list_add(&p->local_only, &c->local_only) &&
		list_add(&p->local_only_except, &c->local_only_except) &&
		list_add(&p->readonly, &c->readonly) && list_add(&p->zone, &c->zone))
		return p;
	rp_policy_destroy(p);
	return NULL;
}

struct rp_policy *rp_policy_ref(struct rp_policy *p)
{
	p->owners++;
	return p;
}

void rp_policy_destroy(struct rp_policy *p)
{
	struct ranges *all[] = {p ? &p->local : NULL, p ? &p->local_except : NULL,
		p ? &p->local_only : NULL, p ? &p->local_only_except : NULL,
		p ? &p->readonly : NULL, p ? &p->zone : NULL};

	if (p && --p->owners > 0)
		return;
	for (unsigned i = 0; p && i < RP_ARRAY_SIZE(all); i++) {
		for (unsigned k = 0; k < all[i]->count; k++) {
			free((void *)(uintptr_t)all[i]->items[k].begin.data);
			free((void *)(uintptr_t)all[i]->items[k].end.data);
		}
		free(all[i]->items);
	}
	free(p);
}

/* ---- queries ---- */

static int compare(struct rp_span a, struct rp_span b)
{
	size_t n = RP_MIN(a.length, b.length);
	int c = n > 0 ? memcmp(a.data, b.data, n) : 0;

	return c ? c : (a.length > b.length) - (a.length < b.length);
}

static struct rp_span later(struct rp_span a, struct rp_span b)
{
	return compare(a, b) > 0 ? a : b;
}

/* Returns the lower of two range ends. An empty end is unbounded. */
static struct rp_span sooner_end(struct rp_span a, struct rp_span b)
{
	if (a.length == 0 || b.length == 0)
		return a.length == 0 ? b : a;
	return compare(a, b) < 0 ? a : b;
}

static bool is_empty(const struct range *r)
{
	return r->end.length > 0 && compare(r->begin, r->end) >= 0;
}

static bool is_inside(const struct range *r, const struct range *outer)
{
	if (compare(r->begin, outer->begin) < 0)
		return false;
	return outer->end.length == 0 || (r->end.length > 0 && compare(r->end, outer->end) <= 0);
}

/*
 * Returns true if `asked` overlaps a range of `in`, and no single range of `except` covers that
 * overlap.
 */
static bool meets(const struct ranges *in, const struct ranges *except, const struct range *asked)
{
	for (unsigned i = 0; i < in->count; i++) {
		struct range common = {later(in->items[i].begin, asked->begin),
			sooner_end(in->items[i].end, asked->end)};
		bool excepted = false;

		if (is_empty(&common))
			continue;
		for (unsigned k = 0; except && !excepted && k < except->count; k++)
			excepted = is_inside(&common, &except->items[k]);
		if (!excepted)
			return true;
	}
	return false;
}

static bool has_prefix_in(const struct ranges *in, struct rp_span key)
{
	for (unsigned i = 0; i < in->count; i++) {
		const struct range *r = &in->items[i];

		if (compare(key, r->begin) >= 0 && (r->end.length == 0 || compare(key, r->end) < 0))
			return true;
	}
	return false;
}

/* Returns true if the single key or the range of a request includes a key that `in` restricts. */
static bool touches(const struct ranges *in, const struct ranges *except, struct rp_span key,
	struct rp_span end)
{
	struct range asked = {key, end};

	if (in->count == 0)
		return false;
	if (end.length == 0)
		return has_prefix_in(in, key) && !(except && has_prefix_in(except, key));
	/* In etcd, a range_end of a single zero byte means no upper bound. */
	if (end.length == 1 && end.data[0] == 0)
		asked.end.length = 0;
	return meets(in, except, &asked);
}

enum rp_policy_verdict rp_policy_check(const struct rp_policy *p, bool write, struct rp_span key,
	struct rp_span end, bool loopback)
{
	uint8_t buffer[RP_CANONICAL_BYTES_MAX];

	if (!rp_policy_limits_calls(p))
		return RP_POLICY_ALLOWED;
	rp_route_rule_target(&key, &end, buffer);
	if (!loopback && touches(&p->local_only, &p->local_only_except, key, end))
		return RP_POLICY_LOCAL_ONLY;
	if (write && touches(&p->readonly, NULL, key, end))
		return RP_POLICY_READONLY;
	return RP_POLICY_ALLOWED;
}

const char *rp_policy_text(enum rp_policy_verdict verdict)
{
	switch (verdict) {
	case RP_POLICY_ALLOWED:
		break;
	case RP_POLICY_LOCAL_ONLY:
		return "ringpost: local_only_prefix: only clients on the node's host may access the key";
	case RP_POLICY_READONLY:
		return "ringpost: readonly_prefix: the key is read-only for clients";
	}
	return "";
}

bool rp_policy_may_leave(const struct rp_policy *p, struct rp_span key, bool same_zone)
{
	uint8_t buffer[RP_CANONICAL_BYTES_MAX];

	if (!rp_policy_limits_leaving(p))
		return true;
	key = rp_route_rule_prefix(key, buffer);
	if (has_prefix_in(&p->local, key) && !has_prefix_in(&p->local_except, key))
		return false;
	return same_zone || !has_prefix_in(&p->zone, key);
}

bool rp_policy_queue_may_leave(const struct rp_policy *p, struct rp_span name, bool same_zone)
{
	uint8_t key[RP_NAME_BYTES_MAX + 6] = "/q/";
	struct rp_span at = {key, 3 + name.length};

	if (name.length > RP_NAME_BYTES_MAX)
		return false;
	memcpy(key + 3, name.data, name.length);
	if (!rp_policy_may_leave(p, at, same_zone))
		return false;
	memcpy(key + at.length, "/p/", 3);
	at.length += 3;
	if (!rp_policy_may_leave(p, at, same_zone))
		return false;
	key[at.length - 2] = 'c';
	return rp_policy_may_leave(p, at, same_zone);
}

bool rp_policy_is_local(const struct rp_policy *p, struct rp_span key, struct rp_span end)
{
	struct range asked = {key, end};

	if (end.length == 0)
		return !rp_policy_may_leave(p, key, true);
	if (end.length == 1 && end.data[0] == 0)
		asked.end.length = 0;
	for (unsigned i = 0; i < p->local.count; i++)
		if (is_inside(&asked, &p->local.items[i]))
			return !meets(&p->local_except, NULL, &asked);
	return false;
}

bool rp_policy_is_confined(const struct rp_policy *p, struct rp_span key, struct rp_span end)
{
	struct range asked = {key, end};

	if (end.length == 0)
		return !rp_policy_may_leave(p, key, false);
	if (end.length == 1 && end.data[0] == 0)
		asked.end.length = 0;
	for (unsigned i = 0; i < p->zone.count; i++)
		if (is_inside(&asked, &p->zone.items[i]))
			return true;
	return rp_policy_is_local(p, key, end);
}

static bool is_below(struct rp_span key, const char *prefix)
{
	return key.length >= strlen(prefix) && memcmp(key.data, prefix, strlen(prefix)) == 0;
}

/* Returns the first prefix of ordinary keys in `in` that restricts a key of the range, or NULL. */
static const char *first_met(const struct ranges *in, const struct ranges *except,
	struct rp_span key, struct rp_span end)
{
	for (struct range *r = in->items; r < in->items + in->count; r++)
		if (!is_below(r->begin, "/q/") && !is_below(r->begin, "/queue/") &&
			touches(&(struct ranges){r, 1}, except, key, end))
			return (const char *)r->begin.data;
	return NULL;
}

const char *rp_policy_dividing_prefix(
	const struct rp_policy *p, struct rp_span key, struct rp_span end)
{
	const char *prefix;

	if (end.length == 0 || !rp_policy_limits_leaving(p) || rp_policy_is_confined(p, key, end))
		return NULL;
	prefix = first_met(&p->local, &p->local_except, key, end);
	return prefix ? prefix : first_met(&p->zone, NULL, key, end);
}

bool rp_policy_limits_calls(const struct rp_policy *p)
{
	return p->local_only.count + p->readonly.count > 0;
}

bool rp_policy_limits_leaving(const struct rp_policy *p)
{
	return p->local.count + p->zone.count > 0;
}

bool rp_policy_has_zones(const struct rp_policy *p)
{
	return p->zone.count > 0;
}
