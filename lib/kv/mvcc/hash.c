/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Computes the checksum of the store for etcd's Hash and HashKV calls. The checksum is an FNV-1a
 * hash of the readable versions in key order, folded to 32 bits.
 */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/fnv.h>

#include "scan_priv.h"

struct rp_kv_hash {
	struct kv_scan scan;
	uint64_t sum;
};

enum rp_kv_error rp_kv_hash_begin(struct rp_kv *kv, int64_t revision, struct rp_kv_hash **out)
{
	struct rp_kv_hash *h;

	if (revision > kv->revision)
		return RP_KV_FUTURE_REVISION;
	if (revision <= 0)
		revision = kv->revision;
	if (revision < kv->log.compacted)
		return RP_KV_COMPACTED;
	*out = h = rp_malloc(sizeof(*h));
	h->sum = RP_FNV1A_BASIS;
	kv_scan_init(&h->scan, kv, &kv->index, KV_SCAN_HASH, &(struct kv_selector){.endless = true},
		revision);
	kv_scan_keep(&h->scan);
	return RP_KV_OK;
}

bool rp_kv_hash_step(struct rp_kv_hash *h, int64_t *work, uint32_t *hash)
{
	struct rp_kv_version *v;

	while ((v = kv_scan_next(&h->scan, work))) {
		int64_t numbers[4] = {v->create_revision, v->mod_revision, v->version, v->lease};

		h->sum = rp_fnv1a(h->sum, v->key->bytes, v->key->length);
		h->sum = rp_fnv1a(h->sum, numbers, sizeof(numbers));
		h->sum = rp_fnv1a(h->sum, v->value, v->value_length);
		*work -= (int64_t)rp_kv_result_bytes(v, false);
		rp_kv_version_unref(v);
	}
	*hash = (uint32_t)(h->sum ^ (h->sum >> 32));
	return kv_scan_done(&h->scan);
}

void rp_kv_hash_free(struct rp_kv_hash *h)
{
	if (h)
		kv_scan_clear(&h->scan);
	free(h);
}

enum rp_kv_error rp_kv_hash(struct rp_kv *kv, int64_t revision, uint32_t *hash)
{
	struct rp_kv_hash *h = NULL;
	enum rp_kv_error error = rp_kv_hash_begin(kv, revision, &h);

	if (!error)
		rp_kv_hash_step(h, &(int64_t){INT64_MAX}, hash);
	rp_kv_hash_free(h);
	return error;
}
