/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the comparisons of key_range.h. */

#include <string.h>

#include <node/admin/key_range.h>
#include <node/admin/keys.h>

int admin_key_compare(struct rp_span a, struct rp_span b)
{
	int order = memcmp(a.data, b.data, RP_MIN(a.length, b.length));

	return order != 0 ? order : (a.length > b.length) - (a.length < b.length);
}

bool admin_range_is_own(const struct rp_kv_range *r)
{
	if (!rp_kv_is_node_record(r->key))
		return false;
	return r->end.length == 0 || rp_kv_is_node_record(r->end) ||
	       rp_span_is(r->end, RP_KV_NODES_END);
}

bool admin_range_has(const struct rp_kv_range *r, struct rp_span key)
{
	if (r->end.length == 0)
		return rp_span_equal(r->key, key);
	return admin_key_compare(r->key, key) <= 0 && admin_key_compare(key, r->end) < 0;
}

/* A range that meets a prefix either starts within the prefix, or includes the prefix itself. */
bool admin_range_meets(const struct rp_kv_range *r, const char *prefix)
{
	return rp_span_starts_with(r->key, prefix) || admin_range_has(r, rp_span_of(prefix));
}

bool admin_range_meets_state(const struct rp_kv_range *r)
{
	return admin_range_meets(r, ADMIN_KEY_LINKS) || admin_range_meets(r, ADMIN_KEY_PORTS) ||
	       admin_range_meets(r, ADMIN_KEY_QUEUES);
}

/* Returns the length of the start that all keys of a range have in common. */
static size_t range_common_bytes(const struct rp_kv_range *r)
{
	size_t n = 0;

	if (r->end.length == 0)
		return r->key.length;
	while (n < r->key.length && n < r->end.length && r->key.data[n] == r->end.data[n])
		n++;
	/* The range of a prefix ends with the successor of the prefix's last byte. */
	if (n < r->key.length && r->end.length == n + 1 && r->end.data[n] == r->key.data[n] + 1)
		n++;
	return n;
}

struct rp_span admin_range_stem(const struct rp_kv_range *r, const char *prefix)
{
	const struct rp_span common = {r->key.data, range_common_bytes(r)};
	size_t skip = strlen(prefix);

	if (!rp_span_starts_with(common, prefix))
		return rp_span_of("");
	return (struct rp_span){common.data + skip, common.length - skip};
}

bool rp_admin_range_is_unstored(struct rp_span key, struct rp_span end)
{
	const struct rp_kv_range r = {.key = key, .end = end};

	if (!admin_range_is_own(&r) || admin_range_meets(&r, RP_QUEUE_PROXY_NODE_PREFIX))
		return false;
	return admin_range_meets_state(&r) || admin_range_meets(&r, RP_ADMIN_COMMAND_PREFIX);
}
