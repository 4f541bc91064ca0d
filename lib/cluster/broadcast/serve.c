/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Serves the replication calls of peers. An Apply call delivers records to merge. A Sync call
 * carries digests or a key list to compare with the local store; sync.c describes the protocol.
 *
 * The server keeps no state between calls. Every length, count and order in a request is validated,
 * and the work for a call is bounded.
 */

#include <errno.h>

#include <cluster/broadcast/broadcast_priv.h>

/** Processes a request's mandatory hello. Returns 0, -EINVAL, or -EPERM for another cluster. */
static int repl_request_hello(struct rp_repl *r, uint64_t from, struct rp_span bytes)
{
	struct rp_reader reader = rp_reader_of(bytes.data, bytes.length);
	struct repl_hello hello;
	struct rp_pb_field f;
	bool found = false;

	while (rp_pb_next(&reader, &f)) {
		if (f.number != REPL_F_HELLO || f.type != RP_PB_BYTES)
			continue;
		if (!repl_get_hello(f.bytes, &hello))
			return -EINVAL;
		found = true;
	}
	if (reader.bad || !found || hello.node != from)
		return -EINVAL;
	return repl_hello_receive(r, repl_peer_by_node(r, from), &hello);
}

static void repl_response_begin(struct rp_repl *r)
{
	struct repl_hello hello;

	r->response.length = 0;
	repl_hello_make(r, &hello);
	repl_put_hello(&r->response, REPL_F_HELLO, &hello);
}

int repl_serve_apply(struct rp_repl *r, uint64_t from, struct rp_span bytes)
{
	struct rp_reader reader = rp_reader_of(bytes.data, bytes.length);
	struct repl_merge m;
	struct rp_kv_record record;
	struct rp_pb_field f;
	int error = repl_request_hello(r, from, bytes);

	if (error)
		return error;
	/* Validate the whole request before applying any record. */
	while (rp_pb_next(&reader, &f))
		if (f.number == REPL_F_APPLY_RECORDS &&
			(f.type != RP_PB_BYTES || !repl_get_record(f.bytes, &record)))
			return -EINVAL;
	reader = rp_reader_of(bytes.data, bytes.length);
	repl_merge_begin(&m, r, from);
	while (rp_pb_next(&reader, &f))
		if (f.number == REPL_F_APPLY_RECORDS && repl_get_record(f.bytes, &record))
			repl_merge_add(&m, &record);
	repl_merge_end(&m);
	repl_response_begin(r);
	repl_put_uint(&r->response, REPL_F_APPLIED_TAKEN, m.taken);
	repl_put_uint(&r->response, REPL_F_APPLIED_SKEWED, m.skewed);
	return 0;
}

/**
 * Returns true if the local records in a range do not match the caller's count and digest. A range
 * also counts as different when `*budget`, the keys left to visit, runs out.
 */
static bool repl_range_differs(
	struct rp_repl *r, uint64_t from, const struct repl_range *range, uint32_t *budget)
{
	struct rp_kv_record page[64];
	struct rp_span at = range->begin;
	uint64_t digest = 0;
	uint32_t count = 0, n;
	bool after = false;

	do {
		n = rp_kv_record_page(r->kv, at, after, range->end, page, RP_ARRAY_SIZE(page));
		for (uint32_t i = 0; i < n; i++) {
			if (!repl_shared(r, from, &page[i]))
				continue;
			count++;
			digest += repl_digest(&page[i]);
		}
		if (count > range->count || *budget < n)
			return true;
		*budget -= n;
		if (n > 0)
			at = page[n - 1].key;
		after = true;
	} while (n == RP_ARRAY_SIZE(page));
	return count != range->count || digest != range->digest;
}

/** Adds the indexes of the differing ranges to the response. Returns 0 or -EINVAL. */
static int repl_serve_digests(struct rp_repl *r, uint64_t from, struct rp_span bytes)
{
	struct rp_reader reader = rp_reader_of(bytes.data, bytes.length);
	uint32_t number = 0, budget = REPL_SERVE_KEYS_MAX;
	struct rp_bytebuf *differ = &r->scratch[0];
	struct rp_pb_field f;

	differ->length = 0;
	while (rp_pb_next(&reader, &f)) {
		struct repl_range range;

		if (f.number != REPL_F_SYNC_RANGES)
			continue;
		if (f.type != RP_PB_BYTES || !repl_get_range(f.bytes, &range) || number == 64)
			return -EINVAL;
		if (range.end.length > 0 && repl_span_compare(range.begin, range.end) >= 0)
			return -EINVAL;
		if (repl_range_differs(r, from, &range, &budget))
			repl_put_varint(differ, number);
		number++;
	}
	repl_put_bytes(&r->response, REPL_F_REPLY_DIFFER, rp_bytebuf_span(differ));
	return 0;
}

/* ---- key lists ---- */

/** An iterator over the key list of a request. */
struct repl_list_reader {
	struct rp_reader reader;
	struct repl_meta meta;
	uint32_t index; /**< position of `meta` in the list */
	bool valid;
};

static void repl_list_next(struct repl_list_reader *l)
{
	struct rp_pb_field f;

	l->index += l->valid;
	l->valid = false;
	while (!l->valid && rp_pb_next(&l->reader, &f))
		if (f.number == REPL_F_SYNC_LIST)
			l->valid = repl_get_meta(f.bytes, &l->meta);
}

static void repl_list_first(struct repl_list_reader *l, struct rp_span bytes)
{
	*l = (struct repl_list_reader){.reader = rp_reader_of(bytes.data, bytes.length)};
	repl_list_next(l);
}

/**
 * Finds the range that the key list covers, if the request has a list. Returns -EINVAL unless the
 * keys are inside that range and strictly ascending.
 */
static int repl_list_check_order(struct rp_span bytes, struct repl_range *listed, bool *found)
{
	struct rp_reader reader = rp_reader_of(bytes.data, bytes.length);
	struct rp_span last = {0};
	struct rp_pb_field f;
	uint32_t count = 0;

	*found = false;
	while (rp_pb_next(&reader, &f)) {
		struct repl_meta meta;

		if (f.number == REPL_F_SYNC_LISTED) {
			if (f.type != RP_PB_BYTES || !repl_get_range(f.bytes, listed))
				return -EINVAL;
			*found = true;
		} else if (f.number == REPL_F_SYNC_LIST) {
			if (f.type != RP_PB_BYTES || !repl_get_meta(f.bytes, &meta) ||
				(count > 0 && repl_span_compare(meta.key, last) <= 0))
				return -EINVAL;
			last = meta.key;
			count++;
		}
	}
	if (count > REPL_LIST_KEYS || (count > 0 && !*found))
		return -EINVAL;
	if (!*found)
		return 0;
	if (listed->end.length > 0 &&
		(repl_span_compare(listed->begin, listed->end) >= 0 ||
			(count > 0 && repl_span_compare(last, listed->end) >= 0)))
		return -EINVAL;
	if (count > 0) {
		struct repl_list_reader l;

		repl_list_first(&l, bytes);
		if (l.valid && repl_span_compare(l.meta.key, listed->begin) < 0)
			return -EINVAL;
	}
	return 0;
}

/** An iterator over the local records in a range that the caller is eligible for. */
struct repl_store_reader {
	struct rp_repl *r;
	uint64_t node;
	struct rp_span end, at;
	struct rp_kv_record page[64];
	uint32_t count, next, visited;
	bool after, valid;
	struct rp_kv_record record;
};

static void repl_store_next(struct repl_store_reader *s)
{
	for (s->valid = false; !s->valid; s->next++) {
		const struct rp_kv_record *kv;

		if (s->next == s->count) {
			if (s->after && s->count < RP_ARRAY_SIZE(s->page))
				return;
			s->count = rp_kv_record_page(
				s->r->kv, s->at, s->after, s->end, s->page, RP_ARRAY_SIZE(s->page));
			s->next = 0;
			s->after = true;
			if (s->count == 0)
				return;
			s->at = s->page[s->count - 1].key;
		}
		kv = &s->page[s->next];
		s->visited++;
		if (!repl_eligible(s->r, s->node, kv->key))
			continue;
		s->record = *kv;
		s->valid = true;
	}
}

/** Returns true if a record that the caller lacks should be sent. */
static bool repl_should_send(const struct rp_repl *r, const struct rp_kv_record *kv)
{
	if (repl_expired(r, kv->deleted, kv->stamp))
		return false;
	/* During a full resync, an old record may have been deleted on the peers. */
	return !(r->resyncing && kv->stamp <= r->resync_since_us);
}

/** Returns true if the caller's version of a key is acceptable, and so worth requesting. */
static bool repl_should_request(struct rp_repl *r, uint64_t from, const struct repl_meta *meta)
{
	uint64_t ahead = r->config.max_skew_s * 1000000ull;

	if (!repl_eligible(r, from, meta->key))
		return false;
	if (meta->rank.stamp > r->now.wall_us && meta->rank.stamp - r->now.wall_us > ahead) {
		REPL_COUNT(r, records_skew, 1);
		return false;
	}
	return true;
}

/*
 * The comparison of a key list with the local records. `wanted` collects the list indexes to
 * request, and `unknown` collects the subset of those keys that this node lacks entirely.
 */
struct repl_list_work {
	struct repl_store_reader store;
	struct repl_list_reader list;
	struct rp_bytebuf *wanted, *unknown;
	bool sent_any;
};

static void repl_list_want(struct repl_list_work *w, bool unknown)
{
	repl_put_varint(w->wanted, w->list.index);
	if (unknown)
		repl_put_varint(w->unknown, w->list.index);
}

/**
 * Compares the next key of the two sorted sequences, and sends or requests the newer version.
 * Returns false if the response has no space for the next record.
 */
static bool repl_list_step(struct repl_list_work *w)
{
	struct rp_repl *r = w->store.r;
	const struct rp_kv_record *here = &w->store.record;
	const struct repl_meta *there = &w->list.meta;
	struct repl_rank rank;
	int c = !w->store.valid ? 1 : -1;

	if (w->store.valid && w->list.valid)
		c = repl_span_compare(here->key, there->key);
	if (c > 0) {
		if (!repl_expired(r, there->deleted, there->rank.stamp) &&
			repl_should_request(r, w->store.node, there))
			repl_list_want(w, true);
		repl_list_next(&w->list);
		return true;
	}
	if (c == 0) {
		repl_rank_of(r, here, &rank);
		c = repl_rank_compare(&there->rank, &rank);
		if (c > 0 && repl_should_request(r, w->store.node, there))
			repl_list_want(w, false);
	} else {
		c = repl_should_send(r, here) ? -1 : 0;
		there = NULL;
	}
	if (c < 0) {
		size_t size = here->key.length + here->value.length + 64;

		if (w->sent_any && r->response.length + size > r->config.message_bytes)
			return false;
		repl_put_record(&r->response, REPL_F_REPLY_NEWER, here);
		w->sent_any = true;
	}
	if (there)
		repl_list_next(&w->list);
	repl_store_next(&w->store);
	return true;
}

/**
 * Returns true if the call has visited too many keys and can stop here. The caller resumes at the
 * current local key, so all listed keys below that key must have been compared.
 */
static bool repl_list_over_budget(const struct repl_list_work *w)
{
	return w->store.valid && w->store.visited > REPL_SERVE_KEYS_MAX &&
	       (!w->list.valid || repl_span_compare(w->store.record.key, w->list.meta.key) <= 0);
}

static void repl_serve_list(
	struct rp_repl *r, uint64_t from, struct rp_span bytes, const struct repl_range *listed)
{
	struct repl_list_work w = {
		.store = {.r = r, .node = from, .at = listed->begin, .end = listed->end},
		.wanted = &r->scratch[0],
		.unknown = &r->scratch[1],
	};
	bool more = false;

	w.wanted->length = w.unknown->length = 0;
	repl_list_first(&w.list, bytes);
	repl_store_next(&w.store);
	while (!more && (w.store.valid || w.list.valid))
		more = !repl_list_step(&w) || repl_list_over_budget(&w);
	repl_put_bytes(&r->response, REPL_F_REPLY_WANTED, rp_bytebuf_span(w.wanted));
	repl_put_bytes(&r->response, REPL_F_REPLY_UNKNOWN, rp_bytebuf_span(w.unknown));
	if (more) {
		repl_put_uint(&r->response, REPL_F_REPLY_MORE, 1);
		repl_put_bytes(&r->response, REPL_F_REPLY_RESUME, w.store.record.key);
	}
}

int repl_serve_sync(struct rp_repl *r, uint64_t from, struct rp_span bytes)
{
	struct repl_range listed = {0};
	bool found;
	int error = repl_request_hello(r, from, bytes);

	if (!error)
		error = repl_list_check_order(bytes, &listed, &found);
	if (error)
		return error;
	repl_response_begin(r);
	error = repl_serve_digests(r, from, bytes);
	if (!error && found)
		repl_serve_list(r, from, bytes, &listed);
	return error;
}
