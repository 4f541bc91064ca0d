/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Compaction, which discards old versions. A compaction request only raises a log's `compacted`
 * revision, so that older reads fail at once. kv_compact_step() then frees the versions in bounded
 * steps, and a large compaction does not block the thread.
 */

#include "scan_priv.h"

enum rp_kv_error rp_kv_compact(struct rp_kv *kv, int64_t revision)
{
	if (revision > kv->revision)
		return RP_KV_FUTURE_REVISION;
	if (revision <= kv->log.compacted)
		return RP_KV_COMPACTED;
	kv->log.compacted = revision;
	kv->short_log.compacted = RP_MAX(kv->short_log.compacted, revision);
	return RP_KV_OK;
}

void rp_kv_compact_short_history(struct rp_kv *kv, int64_t revision)
{
	struct kv_log *log = &kv->short_log;
	/* A watcher that never reads must not make the history use up the shares of others. */
	int64_t needed =
		kv_short_history_is_heavy(kv) ? INT64_MAX : kv_watch_short_history_needed(kv);
	/*
	 * Stay below the revision that a watcher needs next, because prev_kv reads the revision
	 * before.
	 */
	uint64_t old = kv_log_below(log, RP_MIN(revision + 1, needed));

	/*
	 * Compact only up to the last commit that is affected. A client that has seen all
	 * short-history events can then still resume from an old revision.
	 */
	if (old > 1)
		log->compacted = RP_MAX(log->compacted, kv_log_at(log, old - 1)->revision);
}

bool rp_kv_compact_done(const struct rp_kv *kv)
{
	return kv->log.trimmed >= kv->log.compacted &&
	       kv->short_log.trimmed >= kv->short_log.compacted;
}

/*
 * Frees up to `max` unreachable versions of a key, and returns their number. Sets `*all` if none
 * remain. Versions at the compacted revision itself stay, for watchers that start there.
 */
static uint32_t compact_key(
	struct rp_kv *kv, struct rp_kv_key *k, int64_t compacted, uint32_t max, bool *all)
{
	uint32_t until = kv_key_versions_until(k, compacted);
	uint32_t older = kv_key_versions_until(k, compacted - 1);
	uint32_t drop = older;

	/* Without a write at that revision, a read there sees the newest older version. */
	if (older == until && older > 0 && !k->versions[older - 1]->deleted)
		drop--;
	*all = drop <= max;
	drop = RP_MIN(drop, max);
	kv_scans_rescue(kv, k, drop);
	kv_key_drop(kv, k, drop);
	if (k->version_count == 0)
		kv_index_reap(kv, k);
	return drop;
}

/* Compacts each key of a commit. Returns false if the budget ran out first. */
static bool compact_commit(
	struct rp_kv *kv, const struct kv_commit *c, int64_t compacted, uint32_t *budget)
{
	for (uint32_t i = 0; i < c->count; i++) {
		struct rp_kv_key *k = c->versions[i]->key;
		uint32_t work;
		bool all;

		if (!k->indexed)
			continue;
		work = compact_key(kv, k, compacted, RP_MAX(*budget, 1u), &all);
		if (!all) {
			*budget = 0;
			return false;
		}
		*budget -= RP_MIN(*budget, work);
	}
	*budget -= RP_MIN(*budget, 1 + c->count);
	return true;
}

/*
 * Compacts the keys of the log's old commits, and returns true if work remains. Every version to
 * free is either superseded or a tombstone, and in both cases a commit in the log names the key. No
 * scan of the index is needed.
 */
static bool compact_log(struct rp_kv *kv, struct kv_log *log, uint32_t *budget)
{
	while (log->trimmed < log->compacted) {
		const struct kv_commit *c = kv_log_at(log, 0);

		if (c && c->revision <= log->compacted &&
			(*budget == 0 || !compact_commit(kv, c, log->compacted, budget)))
			return true;
		if (c && c->revision < log->compacted)
			kv_log_pop(kv, log);
		else
			log->trimmed = log->compacted;
	}
	return false;
}

bool kv_compact_step(struct rp_kv *kv, uint32_t *budget)
{
	uint64_t bytes = kv->stats.bytes;
	bool has_more =
		compact_log(kv, &kv->log, budget) || compact_log(kv, &kv->short_log, budget);

	kv->compacted_bytes += bytes - kv->stats.bytes;
	return has_more;
}

struct rp_kv_mark rp_kv_mark_take(const struct rp_kv *kv)
{
	const struct rp_kv_key *hidden = kv_key_of(kv->hidden.root);
	uint64_t kept_bytes = kv->stats.bytes_in_use + (hidden ? hidden->weight_below : 0);
	uint64_t history_bytes = kv->stats.bytes - RP_MIN(kept_bytes, kv->stats.bytes);

	return (struct rp_kv_mark){kv->revision, kv->compacted_bytes + history_bytes};
}

uint64_t rp_kv_mark_freeable_bytes(const struct rp_kv *kv, struct rp_kv_mark mark)
{
	return mark.history_bytes - RP_MIN(kv->compacted_bytes, mark.history_bytes);
}

void rp_kv_compact_step(struct rp_kv *kv, uint32_t budget)
{
	kv_compact_step(kv, &budget);
}
