/* SPDX-License-Identifier: Apache-2.0 */

/* Applies the shares of the key stores to the quotas. See store_share.h. */

#include <stdio.h>

#include <base/util/span.h>
#include <kv/mvcc/share.h>
#include <model/key.h>
#include <node/control/catalog/store_share.h>

#define RECORD_PREFIX "/q/"
#define SHARES_PER_QUOTA 2
#define REVIEW_NS RP_NS_PER_S

static bool share_allows(const struct rp_kv *kv, const struct rp_catalog *catalog, const char *root,
	const struct rp_quota *quota, uint64_t bytes)
{
	uint32_t share_count = catalog->counts[RP_CATALOG_QUOTAS] * SHARES_PER_QUOTA;
	char prefix[RP_DEFINITION_KEY_BYTES];

	snprintf(prefix, sizeof(prefix), "%s%s", root, quota->prefix);
	return rp_kv_share_allows(kv, rp_span_of(prefix), bytes, share_count);
}

bool control_share_allows_definitions(const struct rp_kv *kv, const struct rp_catalog *catalog,
	const struct rp_quota *quota, uint64_t bytes)
{
	return share_allows(kv, catalog, RP_DEFINITION_PREFIX, quota, bytes);
}

bool control_share_is_any_half_used(const struct rp_kv *kv, const struct rp_catalog *catalog)
{
	const struct rp_definition *d =
		rp_catalog_next(catalog, RP_CATALOG_QUOTAS, (struct rp_span){0});
	char prefix[RP_DEFINITION_KEY_BYTES];

	for (; d; d = rp_catalog_next(catalog, RP_CATALOG_QUOTAS, d->key.path)) {
		uint64_t used_bytes;

		snprintf(prefix, sizeof(prefix), RP_DEFINITION_PREFIX "%s", d->quota->prefix);
		used_bytes = rp_kv_weight(kv, rp_span_of(prefix));
		if (!control_share_allows_definitions(kv, catalog, d->quota, used_bytes))
			return true;
	}
	return false;
}

bool control_share_allows_records(
	const struct control_record_shares *shares, const struct rp_quota *quota)
{
	return share_allows(shares->kv, shares->catalog, RECORD_PREFIX, quota, 0);
}

static void review_quota(struct control_record_shares *shares, const struct rp_quota *quota)
{
	bool has_too_many = !control_share_allows_records(shares, quota);

	__atomic_store_n(&quota->usage->has_too_many_records, has_too_many, __ATOMIC_RELAXED);
	/* A compaction calls no hook. */
	if (has_too_many && !rp_loop_timer_armed(&shares->timer))
		rp_loop_timer_in(shares->loop, &shares->timer, REVIEW_NS);
}

static void review_all_quotas(void *ctx)
{
	struct control_record_shares *shares = ctx;
	const struct rp_definition *d =
		rp_catalog_next(shares->catalog, RP_CATALOG_QUOTAS, (struct rp_span){0});

	for (; d; d = rp_catalog_next(shares->catalog, RP_CATALOG_QUOTAS, d->key.path))
		review_quota(shares, d->quota);
}

static void on_records_changed(void *ctx, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, uint64_t origin)
{
	struct control_record_shares *shares = ctx;
	const struct rp_quota *reviewed = NULL;

	if (shares->catalog->counts[RP_CATALOG_QUOTAS] == 0)
		return;
	for (uint32_t i = 0; i < count; i++) {
		struct rp_span key = rp_kv_version_key(events[i].kv);
		const struct rp_quota *quota;
		struct rp_route_key parsed;

		rp_route_key_parse(&parsed, key.data, key.length);
		if (!rp_route_key_is_registry(&parsed))
			continue;
		quota = rp_catalog_quota(shares->catalog, parsed.name);
		if (!quota || quota == reviewed)
			continue;
		review_quota(shares, quota);
		reviewed = quota;
	}
}

void control_record_shares_open(struct control_record_shares *shares, struct rp_loop *loop,
	struct rp_kv *kv, const struct rp_catalog *catalog)
{
	*shares = (struct control_record_shares){.loop = loop, .kv = kv, .catalog = catalog};
	shares->hook = (struct rp_kv_hook){.on_commit = on_records_changed, .ctx = shares};
	rp_kv_hook_add(kv, &shares->hook);
	rp_loop_timer_setup(&shares->timer, review_all_quotas, shares);
}

void control_record_shares_close(struct control_record_shares *shares)
{
	rp_kv_hook_remove(shares->kv, &shares->hook);
	rp_loop_timer_cancel(&shares->timer);
}
