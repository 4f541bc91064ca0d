/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The store's interface to replication (lib/cluster/broadcast). A record is the latest state of a
 * key with the timestamp and node of the write. This file applies the records of peers by the
 * last-writer-wins rule, lists local records, removes old tombstones and rewinds the clock.
 */

#include "kv_priv.h"

/* Returns true if a record replaces the key's state. `k` is NULL for an unknown key. */
static bool record_wins(const struct rp_kv_record *r, const struct rp_kv_key *k)
{
	if (r->force || !k)
		return true;
	/* A purged tombstone no longer competes, even if the key still has history. */
	if (!k->live && !k->tombstone)
		return true;
	return r->stamp > k->stamp || (r->stamp == k->stamp && r->node > k->writer);
}

/* Applies a record to a hidden key. A delete of a missing key only updates the tombstone. */
static void record_hidden(struct rp_kv *kv, struct rp_kv_key *k, const struct rp_kv_record *r)
{
	if (k->live || !r->deleted) {
		kv_hidden_write(kv, k, r->value, r->deleted, r->stamp, r->node);
		return;
	}
	k->stamp = r->stamp;
	k->writer = r->node;
	kv_key_set_tombstone(kv, k, kv->config.keep_tombstones);
	kv_index_reap(kv, k);
}

static void record_put(struct rp_kv *kv, struct rp_kv_key *k, const struct rp_kv_record *r)
{
	struct rp_kv_version *prev = k->live ? k->versions[k->version_count - 1] : NULL;
	struct rp_kv_version *v = kv_version_new(kv, k, r->value);

	v->mod_revision = kv_write_revision(kv);
	v->create_revision = prev ? prev->create_revision : v->mod_revision;
	v->version = prev ? prev->version + 1 : 1;
	v->lease = r->lease;
	v->stamp = r->stamp;
	v->node = r->node;
	kv_key_append(kv, k, v);
	kv_event_add(kv, v, prev);
}

static void record_delete(struct rp_kv *kv, struct rp_kv_key *k, const struct rp_kv_record *r)
{
	if (k->live) {
		struct rp_kv_version *prev = k->versions[k->version_count - 1];
		struct rp_kv_version *v = kv_version_new(kv, k, (struct rp_span){0});

		v->deleted = true;
		v->mod_revision = kv_write_revision(kv);
		v->stamp = r->stamp;
		v->node = r->node;
		kv_key_append(kv, k, v);
		kv_event_add(kv, v, prev);
		return;
	}
	/* Clients see no change, but the tombstone must defeat an older put that arrives later. */
	k->stamp = r->stamp;
	k->writer = r->node;
	kv_key_set_tombstone(kv, k, kv->config.keep_tombstones);
	kv_index_reap(kv, k);
}

uint32_t rp_kv_apply_replicated(
	struct rp_kv *kv, const struct rp_kv_record *records, uint32_t count, uint64_t origin)
{
	uint32_t applied = 0;

	RP_ASSERT(kv->write_revision == 0);
	for (uint32_t i = 0; i < count; i++) {
		const struct rp_kv_record *r = &records[i];
		struct rp_kv_key *k = kv_any_find(kv, r->key);

		kv->stamp = RP_MAX(kv->stamp, r->stamp);
		if (r->key.length == 0 || !record_wins(r, k))
			continue;
		if (!k)
			k = kv_any_find_or_add(kv, r->key);
		k->epoch = r->epoch;
		if (k->hidden)
			record_hidden(kv, k, r);
		else if (r->deleted)
			record_delete(kv, k, r);
		else
			record_put(kv, k, r);
		applied++;
	}
	kv_commit_finish(kv, origin);
	return applied;
}

/* Describes a key as a record. Returns false if replication no longer tracks the key. */
static bool record_of(const struct rp_kv_key *k, struct rp_kv_record *out)
{
	const struct rp_kv_version *v =
		k->version_count > 0 ? k->versions[k->version_count - 1] : NULL;

	/* After the tombstone is purged, the key remains only as history. */
	if (!k->live && !k->tombstone)
		return false;
	*out = (struct rp_kv_record){
		.key = {.data = k->bytes, .length = k->length},
		.deleted = !k->live,
		.epoch = k->live ? 0 : k->epoch,
		.stamp = k->stamp,
		.node = k->writer,
	};
	if (v) {
		out->lease = v->lease;
		out->mod_revision = v->mod_revision;
	}
	if (k->live)
		out->value = rp_kv_version_value(v);
	return true;
}

bool rp_kv_record_get(const struct rp_kv *kv, struct rp_span key, struct rp_kv_record *out)
{
	const struct rp_kv_key *k = kv_any_find(kv, key);

	return k && record_of(k, out);
}

uint32_t rp_kv_record_page(const struct rp_kv *kv, struct rp_span from, bool after,
	struct rp_span end, struct rp_kv_record *out, uint32_t max)
{
	const struct rp_kv_key *visible = kv_index_lower(kv, from, after);
	const struct rp_kv_key *hidden = kv_hidden_lower(kv, from, after), *k;
	uint32_t n = 0;

	/* Merge the two trees in key order. */
	while (n < max && (visible || hidden)) {
		bool first =
			!hidden || (visible && kv_bytes_compare(visible->bytes, visible->length,
						       hidden->bytes, hidden->length) < 0);

		k = first ? visible : hidden;
		*(first ? &visible : &hidden) = kv_index_next(k);
		if (end.length > 0 &&
			kv_bytes_compare(k->bytes, k->length, end.data, end.length) >= 0)
			break;
		if (record_of(k, &out[n]))
			n++;
	}
	return n;
}

void rp_kv_tombstone_set_epoch(const struct rp_kv_version *deleted, uint32_t epoch)
{
	deleted->key->epoch = epoch;
}

uint32_t rp_kv_tombstone_purge(struct rp_kv *kv, uint64_t stamp_end, uint32_t budget)
{
	uint32_t purged = 0;

	for (; budget > 0 && !rp_list_empty(&kv->tombstones); budget--) {
		struct rp_kv_key *k =
			rp_list_entry(kv->tombstones.next, struct rp_kv_key, tombstone_link);

		if (k->stamp < stamp_end) {
			kv_key_set_tombstone(kv, k, false);
			kv_index_reap(kv, k);
			purged++;
		} else {
			/* The list is in order of arrival, not of age, so rotate and continue. */
			rp_list_unlink(&k->tombstone_link);
			rp_list_push_back(&kv->tombstones, &k->tombstone_link);
		}
	}
	return purged;
}

/* Returns the next key after `k` in either index: the visible keys first, then the hidden ones. */
static struct rp_kv_key *key_after(const struct rp_kv *kv, const struct rp_kv_key *k)
{
	const struct rp_span first = {0};
	struct rp_kv_key *next = k ? kv_index_next(k) : kv_index_lower(kv, first, false);

	return next || (k && k->hidden) ? next : kv_hidden_lower(kv, first, false);
}

uint32_t rp_kv_rewind(struct rp_kv *kv, uint64_t wall_us, uint64_t skew_us)
{
	uint64_t limit = wall_us + skew_us, own = wall_us;
	uint64_t foreign = wall_us > skew_us ? wall_us - skew_us : 1;
	uint32_t count = 0;

	for (struct rp_kv_key *k = key_after(kv, NULL); k; k = key_after(kv, k))
		if (k->stamp <= limit)
			own = RP_MAX(own, k->stamp);
	kv->stamp = own + 1;
	for (struct rp_kv_key *k = key_after(kv, NULL); k; k = key_after(kv, k)) {
		if (k->stamp <= limit)
			continue;
		k->stamp = k->writer == kv->config.node ? kv->stamp : foreign;
		if (k->version_count > 0)
			k->versions[k->version_count - 1]->stamp = k->stamp;
		count++;
	}
	return count;
}
