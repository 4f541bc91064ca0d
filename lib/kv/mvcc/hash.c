/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Computes the checksum of the store for etcd's Hash and HashKV calls. The checksum is an FNV-1a
 * hash of the readable versions in key order, folded to 32 bits.
 */

#include <base/util/fnv.h>

#include "kv_priv.h"

/* Adds a key's readable versions up to revision `until` to the hash `h`. */
static uint64_t hash_key(
	uint64_t h, const struct rp_kv *kv, const struct rp_kv_key *k, int64_t until)
{
	uint32_t end = kv_key_versions_until(k, until);
	uint32_t kept = kv_key_versions_until(k, kv->log.compacted);

	/* At or below the compacted revision, only the newest version counts, and only if live. */
	if (kept > 0)
		kept -= k->versions[kept - 1]->deleted ? 0 : 1;
	for (uint32_t i = kept; i < end; i++) {
		const struct rp_kv_version *v = k->versions[i];
		int64_t numbers[4] = {v->create_revision, v->mod_revision, v->version, v->lease};

		h = rp_fnv1a(h, k->bytes, k->length);
		h = rp_fnv1a(h, numbers, sizeof(numbers));
		h = rp_fnv1a(h, v->value, v->value_length);
	}
	return h;
}

enum rp_kv_error rp_kv_hash(struct rp_kv *kv, int64_t revision, uint32_t *hash)
{
	uint64_t h = RP_FNV1A_BASIS;

	if (revision > kv->revision)
		return RP_KV_FUTURE_REVISION;
	if (revision <= 0)
		revision = kv->revision;
	if (revision < kv->log.compacted)
		return RP_KV_COMPACTED;
	for (struct kv_node *n = kv_tree_first(&kv->index); n; n = kv_tree_next(n))
		if (kv_log_of(kv, kv_key_of(n)) == &kv->log)
			h = hash_key(h, kv, kv_key_of(n), revision);
	*hash = (uint32_t)(h ^ (h >> 32));
	return RP_KV_OK;
}
