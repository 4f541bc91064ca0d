/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a log and of a deduplication window. */

#include <inttypes.h>

#include <check/queue/check.h>

/*
 * Adds a segment's memory to the sums that the engine has charged. The log's account pays for all
 * but the cached messages. What stays of a segment in a file also counts for the pager's index.
 */
static void add_segment_memory(struct check *c, const struct log *log, struct segment *s)
{
	const struct rp_buffer *buffer = log_buffer(&(struct log_ref){s});
	uint64_t bytes;

	if (!s->data) {
		CHECK(c, log->pager, "only a log with a pager is paged out: segment %" PRIu64,
			s->first_id);
		c->memory_bytes += s->size;
		c->index_bytes += s->size;
		return;
	}
	bytes = memory_block_bytes(s->size) + (buffer ? buffer->size : 0);
	c->memory_bytes += bytes - s->cached_bytes;
	if (s->cached_bytes == 0)
		return;
	CHECK(c, s->block, "only a segment in a file is cached: segment %" PRIu64, s->first_id);
	c->body_bytes += s->cached_bytes;
	c->index_bytes += bytes - s->cached_bytes;
}

/* Checks the segment at `position`. `last_id` is the highest id so far, and is updated. */
static void check_segment(
	struct check *c, const struct log *log, uint32_t position, uint64_t *last_id)
{
	struct segment *s = log->segments[position];
	bool is_last = position + 1 == log->count;
	uint32_t live = 0, live_bytes = 0, kept = 0;

	CHECK(c, s->live > 0 || is_last, "only the last segment is empty: segment %u", position);
	CHECK(c, !s->is_transient || !s->block, "no file has a transient segment: segment %u",
		position);
	CHECK(c, is_last || log_first_ids(log)[position] == s->first_id,
		"a search sees the first id of a segment: segment %u", position);
	for (struct log_ref r = {s, position, 0}; r.index < s->count; r.index++) {
		const struct log_desc *desc = log_desc(&r);
		uint64_t id = log_id(&r);

		CHECK(c, id > *last_id, "the ids of a log ascend: %" PRIu64 " follows %" PRIu64, id,
			*last_id);
		*last_id = id;
		if (desc->state == DESC_SETTLED)
			continue;
		live++;
		if (desc->state == DESC_KEPT)
			kept++;
		live_bytes += log_size(&r, 1);
		if (desc_mark(desc) > 0)
			CHECK(c, s->is_marked, "a segment with a mark is marked: message %" PRIu64,
				id);
		if (desc->state == DESC_READY)
			CHECK(c, !log_unready_flags(log)[position],
				"no search skips a ready message: message %" PRIu64, id);
	}
	CHECK_EQUAL(c, "a segment counts its live messages", s->live, live);
	CHECK_EQUAL(c, "a segment counts its live messages", s->live_bytes, live_bytes);
	CHECK_EQUAL(c, "a segment counts its outcomes", s->kept, kept);
}

void check_log(struct check *c, const struct log *log)
{
	uint64_t live = 0, bytes = 0, last_id = 0, other_bytes;

	CHECK(c, log->front + log->count <= log->capacity, "the segments fit their array");
	CHECK(c, log->hint == 0 || log->hint < log->count, "the hint of a log is a segment");
	check_add_block(c, log->segments, log->capacity * LOG_PLACE_BYTES);
	other_bytes = c->memory_bytes;
	for (uint32_t i = 0; i < log->count; i++) {
		check_segment(c, log, i, &last_id);
		add_segment_memory(c, log, log->segments[i]);
		live += log->segments[i]->live;
		bytes += log->segments[i]->live_bytes;
	}
	CHECK_EQUAL(c, "a log counts the memory of its segments", log->memory_bytes,
		c->memory_bytes - other_bytes);
	/* log_discard() resets the totals first, and may need several calls for the segments. */
	if (log->live == 0 && log->bytes == 0)
		return;
	CHECK_EQUAL(c, "a log counts its live messages", log->live, live);
	CHECK_EQUAL(c, "a log counts its live messages", log->bytes, bytes);
}

void check_dedup(struct check *c, const struct dedup *d)
{
	const struct dedup_key *last = NULL;
	uint64_t count = 0, name_bytes = 0;
	bool has_copied = false, has_unstored = false;

	for (const struct dedup_key *k = d->oldest; k; k = k->next) {
		uint64_t bytes = memory_block_bytes(sizeof(*k) + k->length);

		count++;
		/* The limit on the count also ends the walk through a chain with a cycle. */
		CHECK(c, count <= d->by_key.count && check_is_in_map(&d->by_key, &k->by_key),
			"each key of the deduplication window is in its table: key %" PRIu64,
			count);
		c->memory_bytes += bytes;
		if (k->length > 0 && k->key[0] == DEDUP_NAME_PREFIX[0])
			name_bytes += bytes;
		if (k == d->copied)
			has_copied = true;
		if (k == d->unstored)
			has_unstored = true;
		last = k;
	}
	CHECK(c, d->newest == last, "the newest key ends the deduplication window");
	CHECK(c, !d->copied || has_copied, "the last copied key is in the deduplication window");
	CHECK(c, !d->unstored || has_unstored,
		"the first unstored key is in the deduplication window");
	CHECK_EQUAL(c, "the deduplication window counts its keys", d->by_key.count, count);
	CHECK_EQUAL(c, "the deduplication window counts its names", d->name_bytes, name_bytes);
}
