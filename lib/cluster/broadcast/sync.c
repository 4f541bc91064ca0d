/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Anti-entropy, on the node that drives the round. serve.c is the other side.
 *
 * A round walks through all keys in order and repeats these steps:
 * 1. Send the digests of up to 16 ranges of 256 keys. The peer responds with the ranges that
 *    differ.
 * 2. For each such range, send a list of the local keys and their ranks. The peer responds with the
 *    records that are newer there, and requests the records that are newer here.
 * 3. Send the requested records in Apply calls.
 *
 * A single round therefore repairs both nodes, and every message has a bounded size. If the stores
 * are equal, only digests cross the network.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <cluster/broadcast/broadcast_priv.h>

void repl_round_free(struct repl_round *round)
{
	rp_bytebuf_free(&round->cursor);
	rp_bytebuf_free(&round->resume);
	rp_bytebuf_free(&round->list_end);
	rp_bytebuf_free(&round->list_keys);
	rp_bytebuf_free(&round->wanted);
	for (uint32_t i = 0; i < REPL_RANGES; i++) {
		rp_bytebuf_free(&round->ranges[i].begin);
		rp_bytebuf_free(&round->ranges[i].end);
	}
	*round = (struct repl_round){0};
}

void repl_round_start(struct rp_repl *r, struct repl_peer *p)
{
	struct repl_round *round = &p->round;

	RP_ASSERT(p->connected && !round->active);
	round->active = true;
	round->last = round->list_open = round->digests_open = false;
	round->resync = r->resyncing;
	round->resync_since_us = r->resync_since_us;
	round->started_ns = r->now.ns;
	round->started_wall_us = r->now.wall_us;
	round->cursor.length = round->resume.length = 0;
	round->range_count = round->differ = round->items_open = 0;
	round->list_keys.length = round->wanted.length = 0;
	round->wanted_at = 0;
}

void repl_round_stop(struct rp_repl *r, struct repl_peer *p, bool failed)
{
	if (p->round.active && failed)
		REPL_COUNT(r, sync_runs_failed, 1);
	repl_round_free(&p->round);
}

static void repl_sync_begin(struct rp_repl *r)
{
	struct repl_hello hello;

	r->out.length = 0;
	repl_hello_make(r, &hello);
	repl_put_hello(&r->out, REPL_F_HELLO, &hello);
}

/* Sends the digests of the next ranges, starting at the round's cursor. */
static void repl_send_digests(struct rp_repl *r, struct repl_peer *p)
{
	struct repl_round *round = &p->round;
	struct rp_kv_record page[REPL_RANGE_KEYS + 1];

	repl_sync_begin(r);
	round->range_count = 0;
	while (round->range_count < REPL_RANGES && !round->last) {
		struct repl_key_range *kept = &round->ranges[round->range_count++];
		uint32_t n = rp_kv_record_page(r->kv, rp_bytebuf_span(&round->cursor), false,
			(struct rp_span){0}, page, REPL_RANGE_KEYS + 1);
		struct repl_range range = {0};

		repl_buf_set(&kept->begin, rp_bytebuf_span(&round->cursor));
		kept->end.length = 0;
		if (n > REPL_RANGE_KEYS)
			repl_buf_set(&kept->end, page[--n].key);
		else
			round->last = true;
		for (uint32_t i = 0; i < n; i++) {
			if (!repl_shared(r, p->node, &page[i]))
				continue;
			range.count++;
			range.digest += repl_digest(&page[i]);
		}
		range.begin = rp_bytebuf_span(&kept->begin);
		range.end = rp_bytebuf_span(&kept->end);
		repl_put_range(&r->out, REPL_F_SYNC_RANGES, &range);
		repl_buf_set(&round->cursor, range.end);
	}
	round->digests_open = repl_call(r, p, REPL_FOR_DIGESTS, rp_bytebuf_span(&r->out), NULL);
}

/* Sends the key list of the first differing range, or the next part of a long list. */
static void repl_send_list(struct rp_repl *r, struct repl_peer *p)
{
	struct repl_round *round = &p->round;
	struct rp_kv_record page[64];
	struct repl_range listed;
	struct rp_span end, from;
	uint32_t total = 0;
	bool after = false;
	size_t mark;

	round->listing = (uint32_t)__builtin_ctz(round->differ);
	if (round->resume.length == 0)
		repl_buf_set(&round->resume, rp_bytebuf_span(&round->ranges[round->listing].begin));
	end = rp_bytebuf_span(&round->ranges[round->listing].end);
	repl_buf_set(&round->list_end, end);
	round->list_end_is_range = true;
	round->list_keys.length = 0;
	repl_sync_begin(r);
	from = rp_bytebuf_span(&round->resume);
	for (uint32_t n = 1; n > 0 && round->list_end_is_range;) {
		n = rp_kv_record_page(r->kv, from, after, end, page, RP_ARRAY_SIZE(page));
		for (uint32_t i = 0; i < n; i++) {
			struct repl_meta meta = {.key = page[i].key, .deleted = page[i].deleted};

			from = page[i].key;
			if (total == REPL_LIST_KEYS || r->out.length > r->config.message_bytes) {
				repl_buf_set(&round->list_end, page[i].key);
				round->list_end_is_range = false;
				break;
			}
			if (!repl_eligible(r, p->node, page[i].key))
				continue;
			repl_rank_of(r, &page[i], &meta.rank);
			repl_put_meta(&r->out, REPL_F_SYNC_LIST, &meta);
			repl_put_varint(&round->list_keys, meta.key.length);
			rp_bytebuf_append(&round->list_keys, meta.key.data, meta.key.length);
			total++;
		}
		after = true;
	}
	listed = (struct repl_range){.begin = rp_bytebuf_span(&round->resume),
		.end = rp_bytebuf_span(&round->list_end),
		.count = total};
	mark = r->out.length;
	repl_put_range(&r->out, REPL_F_SYNC_LISTED, &listed);
	RP_ASSERT(r->out.length > mark);
	REPL_COUNT(r, ranges_differ, 1);
	round->list_open = repl_call(r, p, REPL_FOR_LIST, rp_bytebuf_span(&r->out), NULL);
}

/** Reads the length-prefixed key at offset `*at`, and advances. Returns false at the end. */
static bool repl_key_next(const struct rp_bytebuf *b, size_t *at, struct rp_span *key)
{
	struct rp_reader r;

	if (*at >= b->length)
		return false;
	r = rp_reader_of(b->data + *at, b->length - *at);
	key->length = rp_pb_read_varint(&r);
	key->data = rp_read_bytes(&r, key->length);
	*at = (size_t)(r.pos - b->data);
	return true;
}

/**
 * Queues the records that the peer requested, and returns true when none remain. Fills at most half
 * of the peer's queue, which leaves space for new writes.
 */
static bool repl_send_wanted(struct rp_repl *r, struct repl_peer *p)
{
	struct repl_round *round = &p->round;
	struct rp_span key;

	while (p->fault == REPL_FAULT_NONE && p->queued_bytes < r->config.queue_bytes / 2 &&
		p->queued_writes < (r->config.queue_writes + 1) / 2 &&
		repl_key_next(&round->wanted, &round->wanted_at, &key)) {
		struct rp_kv_record record;

		if (rp_kv_record_get(r->kv, key, &record) && repl_eligible(r, p->node, key))
			repl_enqueue_sync(r, p, &record);
	}
	repl_send_queued(r, p);
	if (round->wanted_at < round->wanted.length)
		return false;
	round->wanted.length = round->wanted_at = 0;
	return true;
}

void repl_round_step(struct rp_repl *r, struct repl_peer *p)
{
	struct repl_round *round = &p->round;

	if (!round->active || p->fault != REPL_FAULT_NONE)
		return;
	if (!repl_send_wanted(r, p) || p->sync_call)
		return;
	if (round->differ != 0) {
		repl_send_list(r, p);
	} else if (!round->last) {
		repl_send_digests(r, p);
	} else if (round->items_open == 0) {
		p->synced_ns = round->started_ns;
		p->synced_wall_us = round->started_wall_us;
		REPL_COUNT(r, sync_runs, 1);
		repl_round_stop(r, p, false);
		repl_synced(r, p);
	}
}

/* ---- responses ---- */

/**
 * Sets a bit for each index in a repeated uint32 field, packed or not. Returns false if the field
 * is malformed or an index is not below `limit`.
 */
static bool repl_parse_indexes(uint64_t *bits, uint32_t limit, const struct rp_pb_field *f)
{
	struct rp_reader packed = rp_reader_of(f->bytes.data, f->bytes.length);
	uint64_t v = f->value;

	if (f->type == RP_PB_VARINT) {
		if (v >= limit)
			return false;
		bits[v / 64] |= 1ull << (v % 64);
		return true;
	}
	while (rp_reader_left(&packed) > 0) {
		v = rp_pb_read_varint(&packed);
		if (packed.bad || v >= limit)
			return false;
		bits[v / 64] |= 1ull << (v % 64);
	}
	return f->type == RP_PB_BYTES;
}

static int repl_on_digests_response(struct rp_repl *r, struct repl_peer *p, struct rp_span response)
{
	struct rp_reader reader = rp_reader_of(response.data, response.length);
	struct repl_round *round = &p->round;
	struct rp_pb_field f;
	uint64_t bits[1] = {0};

	while (rp_pb_next(&reader, &f))
		if (f.number == REPL_F_REPLY_DIFFER &&
			!repl_parse_indexes(bits, round->range_count, &f))
			return -EINVAL;
	if (reader.bad)
		return -EINVAL;
	round->digests_open = false;
	round->differ = (uint32_t)bits[0];
	round->resume.length = 0;
	REPL_COUNT(
		r, ranges_equal, round->range_count - (unsigned)__builtin_popcount(round->differ));
	return 0;
}

/*
 * The response to a key list. The bitmaps are indexed by list position. With `more`, the peer
 * stopped early, and the next list starts at `resume`.
 */
struct repl_list_response {
	uint64_t wanted[REPL_LIST_KEYS / 64], unknown[REPL_LIST_KEYS / 64];
	struct rp_span resume;
	bool more;
};

static bool repl_list_check(struct rp_span response, struct repl_list_response *a)
{
	struct rp_reader reader = rp_reader_of(response.data, response.length);
	struct rp_pb_field f;

	*a = (struct repl_list_response){0};
	while (rp_pb_next(&reader, &f)) {
		struct rp_kv_record record;

		if (f.number == REPL_F_REPLY_WANTED) {
			if (!repl_parse_indexes(a->wanted, REPL_LIST_KEYS, &f))
				return false;
		} else if (f.number == REPL_F_REPLY_UNKNOWN) {
			if (!repl_parse_indexes(a->unknown, REPL_LIST_KEYS, &f))
				return false;
		} else if (f.number == REPL_F_REPLY_MORE) {
			a->more = f.value != 0;
		} else if (f.number == REPL_F_REPLY_RESUME) {
			a->resume = f.bytes;
		} else if (f.number == REPL_F_REPLY_NEWER) {
			if (f.type != RP_PB_BYTES || !repl_get_record(f.bytes, &record))
				return false;
		}
	}
	return !reader.bad;
}

/**
 * Handles a key that the peer lacks during a full resync. Returns true if the key must not be sent.
 *
 * This node was out of contact for longer than tombstones are kept. If the key is older than the
 * absence, the peers must have deleted the key and purged the tombstone. The key is therefore
 * deleted here too.
 */
static bool repl_resync_drop(struct rp_repl *r, const struct repl_round *round, struct rp_span key)
{
	struct rp_kv_record kv;
	struct repl_rank rank;

	if (!round->resync || !rp_kv_record_get(r->kv, key, &kv) ||
		kv.stamp > round->resync_since_us)
		return false;
	if (!kv.deleted) {
		struct rp_kv_record t = kv;

		repl_rank_of(r, &t, &rank);
		t.epoch = rank.epoch;
		t.deleted = true;
		t.force = true;
		t.stamp = kv.stamp + 1;
		t.node = r->config.node;
		t.key = key;
		t.value = (struct rp_span){0};
		t.lease = 0;
		rp_kv_apply_replicated(r->kv, &t, 1, REPL_ORIGIN_PEER);
		REPL_COUNT(r, resync_keys_dropped, 1);
	}
	return true;
}

static void repl_list_wanted(
	struct rp_repl *r, struct repl_round *round, const struct repl_list_response *a)
{
	struct rp_span key;
	size_t at = 0;

	for (uint32_t i = 0; repl_key_next(&round->list_keys, &at, &key); i++) {
		uint64_t bit = 1ull << (i % 64);

		if (!(a->wanted[i / 64] & bit))
			continue;
		if ((a->unknown[i / 64] & bit) && repl_resync_drop(r, round, key))
			continue;
		repl_put_varint(&round->wanted, key.length);
		rp_bytebuf_append(&round->wanted, key.data, key.length);
	}
}

static int repl_on_list_response(struct rp_repl *r, struct repl_peer *p, struct rp_span response)
{
	struct repl_round *round = &p->round;
	struct repl_list_response a;
	struct rp_reader reader = rp_reader_of(response.data, response.length);
	struct rp_span end = rp_bytebuf_span(&round->list_end);
	struct repl_merge m;
	struct rp_pb_field f;

	if (!repl_list_check(response, &a))
		return -EINVAL;
	/* The resume key must advance and stay inside the range, or the round would never end. */
	if (a.more && (repl_span_compare(a.resume, rp_bytebuf_span(&round->resume)) <= 0 ||
			      (end.length > 0 && repl_span_compare(a.resume, end) >= 0)))
		return -EINVAL;
	repl_merge_begin(&m, r, p->node);
	while (rp_pb_next(&reader, &f)) {
		struct rp_kv_record record;

		if (f.number == REPL_F_REPLY_NEWER && repl_get_record(f.bytes, &record))
			repl_merge_add(&m, &record);
	}
	repl_merge_end(&m);
	repl_list_wanted(r, round, &a);
	round->list_open = false;
	if (a.more) {
		repl_buf_set(&round->resume, a.resume);
	} else if (!round->list_end_is_range) {
		repl_buf_set(&round->resume, end);
	} else {
		round->differ &= round->differ - 1;
		round->resume.length = 0;
	}
	return 0;
}

int repl_round_on_response(
	struct rp_repl *r, struct repl_peer *p, enum repl_purpose purpose, struct rp_span response)
{
	if (!p->round.active)
		return 0;
	if (purpose == REPL_FOR_DIGESTS && p->round.digests_open)
		return repl_on_digests_response(r, p, response);
	if (purpose == REPL_FOR_LIST && p->round.list_open)
		return repl_on_list_response(r, p, response);
	return 0;
}
