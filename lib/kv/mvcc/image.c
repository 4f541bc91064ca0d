/* SPDX-License-Identifier: Apache-2.0 */

/* Takes, writes and loads images of a store; see image.h. All numbers are little-endian. */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/bytes.h>
#include <kv/mvcc/image.h>

#include "kv_priv.h"

/* The first byte of an item. A charge assigns the lease `lease` to the user `node`. */
enum item_kind { ITEM_LIVE, ITEM_DELETED, ITEM_CHARGE };

#define ITEM_HEAD_BYTES 49

struct rp_kv_image {
	int64_t revision, compacted;
	struct rp_kv_version **versions;
	uint64_t version_count;
	struct image_charge {
		int64_t lease;
		uint64_t user;
	} * charges;
	uint32_t charge_count;
};

static void take_version(struct rp_kv_image *image, struct rp_kv_version *v)
{
	image->versions[image->version_count++] = rp_kv_version_ref(v);
}

static void take_charge(void *ctx, int64_t id, uint64_t user)
{
	struct rp_kv_image *image = ctx;

	image->charges[image->charge_count++] = (struct image_charge){id, user};
}

struct rp_kv_image *rp_kv_image_take(struct rp_kv *kv)
{
	struct rp_kv_image *image = rp_malloc(sizeof(*image));
	const struct rp_span first = {0};
	const struct kv_commit *c;

	*image = (struct rp_kv_image){
		.revision = kv->revision,
		.compacted = kv->log.compacted,
		.versions = rp_malloc((kv->stats.versions + 1) * sizeof(image->versions[0])),
		.charges = rp_malloc((kv->lease_charges.count + 1) * sizeof(image->charges[0])),
	};
	for (struct rp_kv_key *k = kv_hidden_lower(kv, first, false); k; k = kv_index_next(k))
		if (k->live)
			take_version(image, k->versions[k->version_count - 1]);
	for (struct rp_kv_key *k = kv_index_lower(kv, first, false); k; k = kv_index_next(k))
		if (k->version_count > 0 && k->versions[0]->mod_revision < image->compacted)
			take_version(image, k->versions[0]);
	for (uint64_t n = 0; (c = kv_log_at(&kv->log, n)); n++)
		for (uint32_t i = 0; i < c->count; i++)
			take_version(image, c->versions[i]);
	kv_lease_quota_each(kv, take_charge, image);
	return image;
}

void rp_kv_image_free(struct rp_kv_image *image)
{
	if (!image)
		return;
	for (uint64_t i = 0; i < image->version_count; i++)
		rp_kv_version_unref(image->versions[i]);
	free(image->versions);
	free(image->charges);
	free(image);
}

/* ---- writing ---- */

void rp_kv_image_write_head(
	int64_t revision, int64_t compacted, rp_kv_image_sink_fn sink, void *ctx)
{
	uint8_t bytes[16];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	rp_write_le64(&w, (uint64_t)revision);
	rp_write_le64(&w, (uint64_t)compacted);
	sink(ctx, bytes, sizeof(bytes));
}

static void item_write(enum item_kind kind, const struct rp_kv_image_item *item,
	rp_kv_image_sink_fn sink, void *ctx)
{
	uint8_t bytes[ITEM_HEAD_BYTES];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	rp_write_u8(&w, kind);
	rp_write_le64(&w, (uint64_t)item->create_revision);
	rp_write_le64(&w, (uint64_t)item->mod_revision);
	rp_write_le64(&w, (uint64_t)item->version);
	rp_write_le64(&w, (uint64_t)item->lease);
	rp_write_le64(&w, item->node);
	rp_write_le32(&w, (uint32_t)item->key.length);
	rp_write_le32(&w, (uint32_t)item->value.length);
	sink(ctx, bytes, sizeof(bytes));
	if (item->key.length > 0)
		sink(ctx, item->key.data, item->key.length);
	if (item->value.length > 0)
		sink(ctx, item->value.data, item->value.length);
}

void rp_kv_image_write_item(
	const struct rp_kv_image_item *item, rp_kv_image_sink_fn sink, void *ctx)
{
	item_write(item->deleted ? ITEM_DELETED : ITEM_LIVE, item, sink, ctx);
}

void rp_kv_image_write_lease(int64_t id, int64_t ttl_s, rp_kv_image_sink_fn sink, void *ctx)
{
	uint8_t key[KV_LEASE_KEY_BYTES], value[KV_LEASE_VALUE_BYTES];
	const struct rp_kv_image_item item = {.key = kv_lease_record_key(key, id),
		.value = kv_lease_record_value(value, ttl_s, 0)};

	item_write(ITEM_LIVE, &item, sink, ctx);
}

void rp_kv_image_write(const struct rp_kv_image *image, rp_kv_image_sink_fn sink, void *ctx)
{
	rp_kv_image_write_head(image->revision, image->compacted, sink, ctx);
	for (uint64_t i = 0; i < image->version_count; i++) {
		const struct rp_kv_version *v = image->versions[i];
		const struct rp_kv_image_item item = {
			.key = rp_kv_version_key(v),
			.value = rp_kv_version_value(v),
			.create_revision = v->create_revision,
			.mod_revision = v->mod_revision,
			.version = v->version,
			.lease = v->lease,
			.node = v->node,
			.deleted = v->deleted,
		};

		rp_kv_image_write_item(&item, sink, ctx);
	}
	for (uint32_t i = 0; i < image->charge_count; i++)
		item_write(ITEM_CHARGE,
			&(struct rp_kv_image_item){
				.lease = image->charges[i].lease, .node = image->charges[i].user},
			sink, ctx);
}

/* ---- loading ---- */

/* Reads the next item and returns its kind. A truncated item sets r->bad. */
static unsigned item_read(struct rp_reader *r, struct rp_kv_image_item *item)
{
	unsigned kind = rp_read_u8(r);

	item->deleted = kind == ITEM_DELETED;
	item->create_revision = (int64_t)rp_read_le64(r);
	item->mod_revision = (int64_t)rp_read_le64(r);
	item->version = (int64_t)rp_read_le64(r);
	item->lease = (int64_t)rp_read_le64(r);
	item->node = rp_read_le64(r);
	item->key.length = rp_read_le32(r);
	item->value.length = rp_read_le32(r);
	item->key.data = rp_read_bytes(r, item->key.length);
	item->value.data = rp_read_bytes(r, item->value.length);
	return kind;
}

bool rp_kv_image_is_valid(struct rp_span bytes)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	int64_t revision = (int64_t)rp_read_le64(&r), compacted = (int64_t)rp_read_le64(&r);
	struct rp_kv_image_item item;
	int64_t logged = 0;

	if (revision < 1 || revision > INT64_MAX / 2 || compacted < -1 || compacted > revision)
		return false;
	while (!r.bad && rp_reader_left(&r) > 0) {
		unsigned kind = item_read(&r, &item);

		if (r.bad || kind > ITEM_CHARGE)
			return false;
		if (kind == ITEM_CHARGE || rp_kv_is_hidden(item.key))
			continue;
		if (item.mod_revision < RP_MAX(logged, 1) || item.mod_revision > revision)
			return false;
		if (item.mod_revision >= compacted)
			logged = item.mod_revision;
	}
	return !r.bad;
}

/* Appends the versions of one revision, which kv->events holds, to the commit log. */
static void commit_flush(struct rp_kv *kv)
{
	kv_log_push(kv, &kv->log, kv->event_count);
	kv->event_count = 0;
	kv->write_revision = 0;
}

static void load_version(struct rp_kv *kv, const struct rp_kv_image_item *item)
{
	struct rp_kv_key *k = kv_index_find_or_add(kv, item->key);
	struct rp_kv_version *v = kv_version_new(kv, k, item->value);

	v->create_revision = item->create_revision;
	v->mod_revision = item->mod_revision;
	v->version = item->version;
	v->lease = item->lease;
	v->node = item->node;
	v->deleted = item->deleted;
	kv_key_append(kv, k, v);
	/* A database of etcd may still hold versions that its compaction has not removed yet. */
	if (item->mod_revision < kv->log.compacted) {
		kv_key_drop(kv, k, k->version_count - k->live);
		kv_index_reap(kv, k);
		return;
	}
	if (kv->write_revision != item->mod_revision)
		commit_flush(kv);
	kv->write_revision = item->mod_revision;
	kv_event_add(kv, v, NULL);
}

/* Returns the key of the next hidden record among the items, or an empty span after the last. */
static struct rp_span hidden_next(struct rp_reader *items)
{
	struct rp_kv_image_item item;

	while (rp_reader_left(items) > 0)
		if (item_read(items, &item) == ITEM_LIVE && rp_kv_is_hidden(item.key))
			return item.key;
	return (struct rp_span){0};
}

/*
 * Deletes the hidden keys that the items lack, and relies on the order of rp_kv_image_take(). The
 * hooks act on a deletion, so they must not see one for a key that stays.
 */
static void hidden_delete_missing(struct rp_kv *kv, struct rp_reader items)
{
	const struct rp_span none = {0};
	struct rp_span kept = hidden_next(&items);

	for (struct rp_kv_key *k = kv_hidden_lower(kv, none, false); k; k = kv_index_next(k)) {
		int order = 1;

		while (kept.length > 0 &&
			(order = kv_bytes_compare(kept.data, kept.length, k->bytes, k->length)) < 0)
			kept = hidden_next(&items);
		if (k->live && order != 0)
			kv_hidden_write(kv, k, none, true, 0, 0);
	}
	kv_hidden_commit(kv, 0);
}

int rp_kv_image_load(struct rp_kv *kv, struct rp_span bytes)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	int64_t revision = (int64_t)rp_read_le64(&r), compacted = (int64_t)rp_read_le64(&r);
	struct rp_kv_image_item item;
	struct rp_list *n;

	if (!rp_kv_image_is_valid(bytes))
		return -EINVAL;
	kv_watch_unsync_all(kv);
	hidden_delete_missing(kv, r);
	kv_clear(kv);
	kv_lease_init(kv);
	kv->stats.keys = kv->stats.bytes_in_use = 0;
	kv->revision = revision;
	kv->log.compacted = kv->log.trimmed = compacted;
	kv->short_log.compacted = kv->short_log.trimmed = kv->log.compacted;
	while (rp_reader_left(&r) > 0) {
		if (item_read(&r, &item) == ITEM_CHARGE)
			kv_lease_quota_charge(kv, item.lease, item.node);
		else if (!rp_kv_is_hidden(item.key))
			load_version(kv, &item);
		else if (!item.deleted)
			kv_hidden_write(kv, kv_any_find_or_add(kv, item.key), item.value, false, 0,
				item.node);
	}
	commit_flush(kv);
	kv_hidden_commit(kv, 0);
	rp_list_foreach (n, &kv->hooks) {
		struct rp_kv_hook *hook = rp_list_entry(n, struct rp_kv_hook, node);

		if (hook->on_load)
			hook->on_load(hook->ctx);
	}
	return 0;
}
