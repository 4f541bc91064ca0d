/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates and destroys the store, gives access to settings, statistics and alarms, and drives the
 * background work. kv_priv.h describes the data structures.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>

#include "scan_priv.h"

const char *rp_kv_error_text(enum rp_kv_error error)
{
	static const char *const texts[] = {
#define X(name, text) [RP_KV_##name] = text,
		RP_KV_ERRORS(X)
#undef X
	};

	return (unsigned)error < RP_ARRAY_SIZE(texts) ? texts[error] : "etcdserver: unknown error";
}

struct rp_kv *rp_kv_create(const struct rp_kv_config *config)
{
	struct rp_kv *kv;

	if (config->initial_revision < 0) {
		errno = EINVAL;
		return NULL;
	}
	kv = rp_malloc(sizeof(*kv));
	memset(kv, 0, sizeof(*kv));
	kv->config = *config;
	if (kv->config.txn_ops_max == 0)
		kv->config.txn_ops_max = KV_TXN_OPS_MAX;
	kv->revision = config->initial_revision;
	/*
	 * Replicas share their clock, so each replica counts from a random number above the clock.
	 */
	if (config->replica)
		kv->lease_id_last = config->lease_id_seed >> 2 | 1ull << 62;
	/*
	 * Earlier revisions may belong to a previous run of the node. Report them as compacted, so
	 * that a resuming client reads the keys again and does not assume that nothing changed.
	 */
	kv->log.compacted = config->initial_revision > 1 ? config->initial_revision : -1;
	kv->log.trimmed = kv->log.compacted;
	kv->short_log = kv->log;
	rp_slab_init(&kv->slab);
	kv_index_init(kv);
	rp_list_init(&kv->hooks);
	rp_list_init(&kv->scans);
	kv_watch_init(kv);
	kv_lease_init(kv);
	return kv;
}

static void tree_clear(struct rp_kv *kv, struct kv_tree *t)
{
	while (t->root) {
		struct rp_kv_key *k = kv_key_of(t->root);

		if (!k->hidden)
			kv_scans_rescue(kv, k, k->version_count);
		kv_key_drop(kv, k, k->version_count);
		kv_key_set_tombstone(kv, k, false);
		kv_index_reap(kv, k);
	}
}

void kv_clear(struct rp_kv *kv)
{
	while (kv->log.count > 0)
		kv_log_pop(kv, &kv->log);
	while (kv->short_log.count > 0)
		kv_log_pop(kv, &kv->short_log);
	kv_lease_destroy(kv);
	kv_lease_quota_destroy(kv);
	tree_clear(kv, &kv->index);
	tree_clear(kv, &kv->hidden);
	kv_scans_detach(kv);
}

void rp_kv_destroy(struct rp_kv *kv)
{
	if (!kv)
		return;
	kv_watch_destroy(kv);
	kv_clear(kv);
	rp_slab_destroy(&kv->slab);
	free(kv->log.ring);
	free(kv->short_log.ring);
	free(kv->events);
	free(kv->hidden_events);
	free(kv->hidden_keys);
	free(kv->hits);
	free(kv->touched);
	free(kv->outgoing);
	free(kv);
}

int64_t rp_kv_revision(const struct rp_kv *kv)
{
	return kv->revision;
}

int64_t rp_kv_compacted_revision(const struct rp_kv *kv)
{
	return kv->log.compacted;
}

void rp_kv_set_limits(struct rp_kv *kv, uint64_t quota_bytes, uint32_t txn_ops_max)
{
	kv->config.quota_bytes = quota_bytes;
	kv->config.txn_ops_max = txn_ops_max > 0 ? txn_ops_max : KV_TXN_OPS_MAX;
}

uint64_t rp_kv_quota_bytes(const struct rp_kv *kv)
{
	return kv->config.quota_bytes;
}

uint32_t rp_kv_txn_ops_max(const struct rp_kv *kv)
{
	return kv->config.txn_ops_max;
}

void rp_kv_stats_get(const struct rp_kv *kv, struct rp_kv_stats *stats)
{
	*stats = kv->stats;
	stats->commits = kv->log.count + kv->short_log.count;
	stats->leases = kv->leases_known;
}

uint64_t rp_kv_stamp(const struct rp_kv *kv)
{
	return kv->stamp;
}

bool rp_kv_alarm_active(const struct rp_kv *kv, enum rp_kv_alarm alarm)
{
	switch (alarm) {
	case RP_KV_ALARM_NOSPACE:
		return kv->nospace;
	case RP_KV_ALARM_CORRUPT:
		return kv->corrupt;
	case RP_KV_ALARM_NONE:
		break;
	}
	return false;
}

bool rp_kv_alarm_set(struct rp_kv *kv, enum rp_kv_alarm alarm, bool active)
{
	bool *flag = alarm == RP_KV_ALARM_NOSPACE ? &kv->nospace : &kv->corrupt;

	if (alarm == RP_KV_ALARM_NONE || *flag == active)
		return false;
	*flag = active;
	return true;
}

bool rp_kv_step_wanted(const struct rp_kv *kv)
{
	return !rp_list_empty(&kv->unsynced) || (!kv->config.replica && !rp_kv_compact_done(kv));
}

bool rp_kv_step(struct rp_kv *kv, uint32_t budget)
{
	uint32_t left = budget;
	bool more = !kv->config.replica && kv_compact_step(kv, &left);

	/* Watchers get a separate budget, so that a long compaction cannot starve them. */
	left = budget;
	return kv_watch_step(kv, &left) || more;
}
