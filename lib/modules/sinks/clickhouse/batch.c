/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Batches of the ClickHouse sink. A batch stores the body of one INSERT, with a newline after each
 * message, and an index of the messages in that body.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <base/util/assert.h>
#include <base/util/fnv.h>
#include <modules/sinks/clickhouse/clickhouse_priv.h>

struct ch_batch *ch_batch_new(struct ch_queue *q)
{
	struct ch_batch *b = rp_zalloc(sizeof(*b));

	b->q = q;
	b->generation = q->generation;
	rp_list_init(&b->node);
	return b;
}

void ch_batch_free(struct ch_batch *b)
{
	rp_list_unlink(&b->node);
	ch_http_cancel(b->request);
	free(b->rows);
	rp_bytebuf_free(&b->body);
	rp_bytebuf_free(&b->rounded);
	free(b);
}

void ch_batch_add(struct ch_batch *b, uint64_t message_id, struct rp_span value)
{
	b->rows = rp_array_grow(b->rows, &b->size, b->count + 1, sizeof(*b->rows));
	b->rows[b->count++] = (struct ch_row){
		.message_id = message_id, .offset = b->body.length, .length = value.length + 1};
	rp_bytebuf_append(&b->body, value.data, value.length);
	rp_bytebuf_append(&b->body, "\n", 1);
}

struct rp_span ch_batch_insert_body(struct ch_batch *b)
{
	bool needs_rounding = false;

	for (uint32_t i = 0; i < b->count; i++)
		needs_rounding |= b->rows[i].needs_rounding;
	if (!needs_rounding)
		return rp_bytebuf_span(&b->body);
	b->rounded.length = 0;
	for (const struct ch_row *r = b->rows; r < b->rows + b->count; r++) {
		const struct rp_span text = {b->body.data + r->offset, r->length};

		if (r->needs_rounding)
			ch_rows_round(&b->q->schema, text, &b->rounded);
		else
			rp_bytebuf_append(&b->rounded, text.data, text.length);
	}
	return rp_bytebuf_span(&b->rounded);
}

/*
 * Appends the rows of `from`, starting at row `first`, to `to`. ch_batch_add() restores each row's
 * newline.
 */
static void copy_rows(struct ch_batch *to, const struct ch_batch *from, uint32_t first)
{
	for (uint32_t i = first; i < from->count; i++) {
		const struct ch_row *r = &from->rows[i];

		ch_batch_add(to, r->message_id,
			(struct rp_span){from->body.data + r->offset, r->length - 1});
		to->rows[to->count - 1].withdrawn = r->withdrawn;
		to->withdrawn += r->withdrawn;
	}
}

void ch_batch_halve(struct ch_batch *b)
{
	struct ch_batch *half = ch_batch_new(b->q);
	uint32_t first = b->count / 2;

	RP_ASSERT(b->count > 1);
	half->generation = b->generation;
	half->state = CH_BATCH_READY;
	half->first_ns = b->first_ns;
	copy_rows(half, b, first);
	b->withdrawn -= half->withdrawn;
	b->count = first;
	b->body.length = b->rows[first].offset;
	b->state = CH_BATCH_READY;
	b->sent = false;
	b->repeats_left = 0;
	rp_list_insert_between(&half->node, &b->node, b->node.next);
}

void ch_batch_join(struct ch_batch *b, struct ch_batch *next)
{
	RP_ASSERT(!b->sent && !next->sent);
	copy_rows(b, next, 0);
	ch_batch_free(next);
}

void ch_batch_remove_withdrawn(struct ch_batch *b)
{
	uint32_t kept = 0;
	size_t length = 0;

	RP_ASSERT(!b->sent);
	if (b->withdrawn == 0)
		return;
	b->q->pending -= b->withdrawn;
	b->q->pending_bytes -= b->body.length;
	for (uint32_t i = 0; i < b->count; i++) {
		struct ch_row r = b->rows[i];

		if (r.withdrawn)
			continue;
		memmove(b->body.data + length, b->body.data + r.offset, r.length);
		r.offset = length;
		length += r.length;
		b->rows[kept++] = r;
	}
	b->count = kept;
	b->body.length = length;
	b->withdrawn = 0;
	b->q->pending_bytes += length;
}

void ch_batch_token(const struct ch_batch *b, char *token, size_t size)
{
	uint64_t hash = RP_FNV1A_BASIS;

	/*
	 * A queue name and a message id identify a message permanently, so the values need not be
	 * hashed.
	 */
	for (uint32_t i = 0; i < b->count; i++) {
		const uint64_t row[] = {b->rows[i].message_id, b->rows[i].length};

		hash = rp_fnv1a(hash, row, sizeof(row));
	}
	hash = rp_fnv1a(hash, b->q->name, b->q->name_length);
	snprintf(token, size, "ringpost-%" PRIx64 "-%" PRIu64 "-%" PRIu32 "-%016" PRIx64,
		b->q->c->node, b->rows[0].message_id, b->count, hash);
}
