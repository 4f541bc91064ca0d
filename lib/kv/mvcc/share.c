/* SPDX-License-Identifier: Apache-2.0 */

/* Weighs ranges of keys, and compares the weights with the free space. See share.h. */

#include <kv/mvcc/share.h>

#include "kv_priv.h"

/* A prefix may weigh this part of the free space. */
#define SHARE_FREE_DIVISOR 32
/* The limits of an even share. The size bounds the number of versions; see RP_KV_HISTORY_WEIGHT. */
#define EVEN_SHARE_DIVISOR_MIN 4u
#define EVEN_SHARE_BYTES_MAX (64ull << 20)
/* A prefix may always weigh this part of the quota, even if other keys have filled the store. */
#define SHARE_FLOOR_DIVISOR 4096
#define SHORT_HISTORY_DIVISOR 64
/* The size that a store without a quota is assumed to have, in addition to the contents. */
#define UNLIMITED_FREE_BYTES (2ull << 30)

/*
 * Sums the weights of the keys that sort before a prefix, and optionally of the keys with that
 * prefix too.
 */
static uint64_t weight_up_to(const struct rp_kv *kv, struct rp_span prefix, bool includes_prefix)
{
	uint64_t sum = 0;

	for (struct rp_kv_key *k = kv_key_of(kv->index.root); k;) {
		size_t length = RP_MIN((size_t)k->length, prefix.length);
		int order = kv_bytes_compare(k->bytes, length, prefix.data, prefix.length);
		bool counts = order == 0 ? includes_prefix : order < 0;
		struct rp_kv_key *left = kv_key_of(k->node.left);

		if (counts)
			sum += k->weight + (left ? left->weight_below : 0);
		k = counts ? kv_key_of(k->node.right) : left;
	}
	return sum;
}

uint64_t rp_kv_weight(const struct rp_kv *kv, struct rp_span prefix)
{
	return weight_up_to(kv, prefix, true) - weight_up_to(kv, prefix, false);
}

uint64_t kv_free_bytes(const struct rp_kv *kv)
{
	uint64_t quota = kv->config.quota_bytes;

	if (quota == 0)
		return UNLIMITED_FREE_BYTES;
	return quota - RP_MIN(kv->stats.bytes, quota);
}

static uint64_t share_bytes(const struct rp_kv *kv, uint32_t share_count)
{
	uint64_t free_bytes = kv_free_bytes(kv);
	uint64_t even_bytes = free_bytes / RP_MAX(share_count, EVEN_SHARE_DIVISOR_MIN);
	uint64_t least_bytes = RP_MAX(
		free_bytes / SHARE_FREE_DIVISOR, kv->config.quota_bytes / SHARE_FLOOR_DIVISOR);

	return RP_MAX(RP_MIN(even_bytes, EVEN_SHARE_BYTES_MAX), least_bytes);
}

bool rp_kv_share_allows(
	const struct rp_kv *kv, struct rp_span prefix, uint64_t bytes, uint32_t share_count)
{
	return rp_kv_weight(kv, prefix) + bytes <= share_bytes(kv, share_count);
}

bool kv_short_history_is_heavy(const struct rp_kv *kv)
{
	uint64_t weight = weight_up_to(kv, kv->config.short_history_end, false) -
			  weight_up_to(kv, kv->config.short_history_key, false);

	return weight > (kv->config.quota_bytes ?: UNLIMITED_FREE_BYTES) / SHORT_HISTORY_DIVISOR;
}
