/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A scan lists the versions that a range of keys had at one revision, ordered by key and then by
 * age. A scan can pause while the store changes.
 *
 * Later writes are invisible to a scan, because their revisions are higher. A compaction does not
 * wait for a scan, because all replicas must free the same versions between the same writes.
 * Instead, the scan rescues the versions that it has yet to list, and merges them with the index.
 *
 * All functions run on the thread that owns the store.
 */

#include "kv_priv.h"

enum kv_scan_kind {
	/** Lists the version of each key that exists at the revision. */
	KV_SCAN_RANGE,
	/**
	 * Lists the versions that a read up to the revision can see, without short-history keys.
	 */
	KV_SCAN_HASH,
	/** Lists the versions that a read or a watch up to the revision can see. */
	KV_SCAN_DUMP,
};

struct kv_scan {
	struct rp_list link; /**< entry in kv->scans after kv_scan_keep() */
	struct rp_kv *kv;
	const struct kv_tree *tree;
	enum kv_scan_kind kind;
	struct kv_selector selector; /**< only the end is used after kv_scan_init() */
	uint8_t *end_copy;
	int64_t revision;
	int64_t compacted, short_compacted; /**< the state of the logs at the start of the scan */
	struct rp_kv_key *key;		    /**< the referenced key to visit next, or NULL */
	uint32_t index;			    /**< the next version of `key` to examine */
	struct kv_tree rescued;
	uint64_t visits; /**< the keys that the scan has left behind */
};

/** Starts a scan of `tree`, which is one of the store's two trees. The scan borrows `selector`. */
void kv_scan_init(struct kv_scan *s, struct rp_kv *kv, const struct kv_tree *tree,
	enum kv_scan_kind kind, const struct kv_selector *selector, int64_t revision);

/**
 * Lets a scan of a range of visible keys pause while the store changes. The scan no longer borrows
 * its selector afterwards, and the struct must not move.
 */
void kv_scan_keep(struct kv_scan *s);

/**
 * Finds the next version, and subtracts the cost from `*work`.
 *
 * @return A new reference, or NULL if the scan is complete or no work is left.
 */
struct rp_kv_version *kv_scan_next(struct kv_scan *s, int64_t *work);

/** Returns true if the scan has listed all its versions. */
static inline bool kv_scan_done(const struct kv_scan *s)
{
	return !s->key && !s->rescued.root;
}

/** Releases everything that a scan holds, and leaves the scan complete. The store may be gone. */
void kv_scan_clear(struct kv_scan *s);

/** Lets the paused scans rescue what they need of a key's `count` oldest versions. */
void kv_scans_rescue(struct rp_kv *kv, const struct rp_kv_key *k, uint32_t count);

/** Detaches the paused scans from a store whose versions have all been rescued and dropped. */
void kv_scans_detach(struct rp_kv *kv);
