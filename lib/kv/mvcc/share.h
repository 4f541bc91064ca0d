/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Divides a store among tenants, each of which writes the keys with one prefix.
 *
 * The *weight* of a prefix is the memory of the keys with that prefix and of all their versions,
 * plus RP_KV_HISTORY_WEIGHT for each version that a compaction will free. The *share* of a prefix
 * is a thirty-second of the store's free space, so the heaviest tenants are refused first as the
 * store fills. That is too little in a small store. Fewer than 32 prefixes therefore divide the
 * free space evenly, up to a quarter and up to 64 MiB each.
 *
 * The weight follows from the contents of the store. The weight is thus the same after a restart,
 * and includes the writes of all nodes. The store does not enforce the shares: a writer asks first.
 *
 * All functions take logarithmic time, and run on the store's thread.
 */

#include <kv/mvcc/kv.h>

/** Bounds the number of a tenant's versions, which a snapshot of the store visits in one step. */
#define RP_KV_HISTORY_WEIGHT 1024u

/** Returns the weight of the visible keys that start with `prefix`, in bytes. */
uint64_t rp_kv_weight(const struct rp_kv *kv, struct rp_span prefix);

/**
 * Returns true if the keys that start with `prefix` may grow by `bytes`.
 *
 * @param share_count The number of prefixes that have a share of the store.
 */
bool rp_kv_share_allows(
	const struct rp_kv *kv, struct rp_span prefix, uint64_t bytes, uint32_t share_count);
