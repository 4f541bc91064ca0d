/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Applies the records that a peer has sent, in an Apply call or in a Sync response. Each record is
 * validated and ranked against the local version (rules.c). The winners go to the store in batches,
 * and each batch creates a single revision.
 */

#include <inttypes.h>

#include <base/util/log.h>
#include <base/util/node_name.h>
#include <cluster/broadcast/broadcast_priv.h>
#include <model/key.h>
#include <model/record.h>

void repl_merge_begin(struct repl_merge *m, struct rp_repl *r, uint64_t from)
{
	m->r = r;
	m->from = from;
	m->count = m->taken = m->skewed = 0;
}

static void repl_merge_flush(struct repl_merge *m)
{
	uint32_t n;

	if (m->count == 0)
		return;
	n = rp_kv_apply_replicated(m->r->kv, m->batch, m->count, REPL_ORIGIN_PEER);
	m->taken += n;
	REPL_COUNT(m->r, records_applied, n);
	REPL_COUNT(m->r, records_stale, m->count - n);
	m->count = 0;
}

void repl_merge_end(struct repl_merge *m)
{
	repl_merge_flush(m);
}

/**
 * Returns true if the batch has the key. The rules for queue records read the store, so an earlier
 * record of the same key must be applied first.
 */
static bool repl_batch_contains(const struct repl_merge *m, struct rp_span key)
{
	for (uint32_t i = 0; i < m->count; i++)
		if (repl_span_compare(m->batch[i].key, key) == 0)
			return true;
	return false;
}

/* Returns true if the record is a live consumer record that names this node. */
static bool repl_names_this_node(const struct rp_repl *r, const struct rp_kv_record *kv)
{
	struct rp_consumer_record c;

	return !kv->deleted && rp_route_consumer_parse(&c, kv->value.data, kv->value.length) == 0 &&
	       c.node == r->config.node;
}

/** Writes and broadcasts a record with the timestamp that follows `stamp`. */
static void repl_overrule(
	struct rp_repl *r, struct rp_kv_record record, uint64_t stamp, uint64_t writer)
{
	record.stamp = stamp + 1;
	record.node = writer;
	rp_kv_apply_replicated(r->kv, &record, 1, REPL_ORIGIN_PEER);
	repl_broadcast_record(r, &record);
}

/*
 * Overrides a stale consumer record that names this node. If the consumer has settings, the record
 * is kept without a node, for the consumer's return. Otherwise the record is deleted. The new
 * timestamp is only just above the stale timestamp, so that a record that the consumer has since
 * written at another node wins.
 */
static void repl_disown(struct rp_repl *r, const struct rp_kv_record *kv, enum rp_key_kind kind)
{
	struct rp_kv_record record = {.key = kv->key, .deleted = true};
	uint8_t text[RP_RECORD_BYTES_MAX];
	struct rp_consumer_record c;
	int length;

	rp_route_consumer_parse(&c, kv->value.data, kv->value.length);
	c.node = 0;
	length = rp_route_consumer_format(&c, text, sizeof(text));
	if (kind == RP_KEY_CONSUMER && !rp_consumer_settings_are_default(&c.settings) && length > 0)
		record = (struct rp_kv_record){
			.key = kv->key, .value = {text, (size_t)length}, .lease = kv->lease};
	repl_overrule(r, record, kv->stamp, RP_REPL_WRITER_CLEANUP);
}

/**
 * Protects the consumer records of this node, which alone knows which consumers are connected to
 * it. `kv` is the incoming record, which outranks the local record `here` (NULL if none).
 *
 * - If the consumer is connected here, and `kv` is a cleanup or comes from an earlier incarnation
 *   of this node, then the local record is written again with a newer timestamp.
 * - If `kv` names this node but the consumer is not connected here, then `kv` is stale and is
 *   overridden on all nodes.
 *
 * Returns true in both cases, and the caller discards `kv`. All other records merge normally, so a
 * client's delete on another node does unregister the consumer.
 */
static bool repl_merge_own_consumer(struct rp_repl *r, const struct rp_kv_record *kv,
	enum rp_key_kind kind, const struct rp_kv_record *here)
{
	bool hosted = here && repl_names_this_node(r, here);

	if (hosted && (kv->node == r->config.node || kv->node == RP_REPL_WRITER_CLEANUP)) {
		struct rp_bytebuf *value = &r->scratch[1];
		struct rp_kv_record again = *here;

		/* Copy the value, because the write can free the version that holds the bytes. */
		repl_buf_set(value, here->value);
		again.value = rp_bytebuf_span(value);
		again.key = kv->key;
		repl_overrule(r, again,
			RP_MAX(rp_kv_stamp(r->kv), RP_MAX(kv->stamp, r->now.wall_us)),
			r->config.node);
		REPL_COUNT(r, consumer_records_restored, 1);
		return true;
	}
	if (!hosted && repl_names_this_node(r, kv)) {
		repl_disown(r, kv, kind);
		REPL_COUNT(r, consumer_records_removed, 1);
		return true;
	}
	return false;
}

/** Validates a record, and returns the kind of its key, or RP_KEY_INVALID to refuse the record. */
static enum rp_key_kind repl_merge_check(struct repl_merge *m, const struct rp_kv_record *kv)
{
	struct rp_repl *r = m->r;
	struct rp_route_key key;

	rp_route_key_parse(&key, kv->key.data, kv->key.length);
	if (kv->key.length == 0 || !rp_route_key_is_stored(&key) || kv->stamp == 0 ||
		kv->node == 0) {
		REPL_COUNT(r, records_invalid, 1);
		return RP_KEY_INVALID;
	}
	if (!repl_eligible(r, m->from, kv->key)) {
		REPL_COUNT(r, records_policy, 1);
		return RP_KEY_INVALID;
	}
	if (kv->stamp > r->now.wall_us &&
		kv->stamp - r->now.wall_us > r->config.max_skew_s * 1000000ull) {
		struct repl_peer *p = repl_peer_by_node(r, m->from);

		m->skewed++;
		REPL_COUNT(r, records_skew, 1);
		if (p && !p->skew_logged) {
			p->skew_logged = true;
			RP_LOG(RP_LOG_REPL, RP_LOG_ERROR,
				"refusing records from node %s at %s because their timestamps are %" PRIu64
				" s ahead of this node's clock; synchronize the clocks of both nodes",
				RP_NODE_TEXT(m->from), p->address,
				(kv->stamp - r->now.wall_us) / 1000000);
		}
		return RP_KEY_INVALID;
	}
	return key.kind;
}

void repl_merge_add(struct repl_merge *m, const struct rp_kv_record *kv)
{
	struct rp_repl *r = m->r;
	enum rp_key_kind kind = repl_merge_check(m, kv);
	struct rp_kv_record here;
	bool known;

	if (kind == RP_KEY_INVALID)
		return;
	if (kind != RP_KEY_ORDINARY && repl_batch_contains(m, kv->key))
		repl_merge_flush(m);
	known = rp_kv_record_get(r->kv, kv->key, &here);
	if (known) {
		struct repl_rank mine, theirs;

		repl_rank_of(r, &here, &mine);
		repl_rank_of(r, kv, &theirs);
		if (repl_rank_compare(&theirs, &mine) <= 0) {
			REPL_COUNT(r, records_stale, 1);
			return;
		}
	} else if (repl_expired(r, kv->deleted, kv->stamp)) {
		REPL_COUNT(r, records_stale, 1);
		return;
	}
	if ((kind == RP_KEY_CONSUMER || kind == RP_KEY_SINK) &&
		repl_merge_own_consumer(r, kv, kind, known ? &here : NULL))
		return;
	m->batch[m->count] = *kv;
	m->batch[m->count].force = kind == RP_KEY_DISPATCHER;
	if (++m->count == RP_ARRAY_SIZE(m->batch))
		repl_merge_flush(m);
}
