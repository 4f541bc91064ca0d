/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Encodes and decodes the commands of the Raft log. The log outlives the program, so a change of
 * this format needs a new command type.
 */

#include <stdlib.h>

#include <base/util/alloc.h>

#include "machine_priv.h"

/* The API allows 128 nested txns, and the split of a ranged delete adds one. */
#define TXN_DEPTH_MAX 130

/* ---- encoding ---- */

static void txn_encode(struct rp_bytebuf *b, const struct rp_kv_txn *t);

static void op_encode(struct rp_bytebuf *b, const struct rp_kv_op *op)
{
	const struct rp_kv_range *r = &op->range;

	rp_raft_put8(b, op->type);
	switch (op->type) {
	case RP_KV_OP_NONE:
		break;
	case RP_KV_OP_RANGE:
		rp_raft_put_span(b, r->key);
		rp_raft_put_span(b, r->end);
		rp_raft_put64(b, (uint64_t)r->limit);
		rp_raft_put64(b, (uint64_t)r->revision);
		rp_raft_put32(b, (uint32_t)r->sort_order);
		rp_raft_put32(b, (uint32_t)r->sort_target);
		rp_raft_put8(b, r->keys_only | r->count_only << 1);
		rp_raft_put64(b, (uint64_t)r->min_mod_revision);
		rp_raft_put64(b, (uint64_t)r->max_mod_revision);
		rp_raft_put64(b, (uint64_t)r->min_create_revision);
		rp_raft_put64(b, (uint64_t)r->max_create_revision);
		break;
	case RP_KV_OP_PUT:
		rp_raft_put_span(b, op->put.key);
		rp_raft_put_span(b, op->put.value);
		rp_raft_put64(b, (uint64_t)op->put.lease);
		rp_raft_put8(
			b, op->put.prev_kv | op->put.ignore_value << 1 | op->put.ignore_lease << 2);
		break;
	case RP_KV_OP_DELETE:
		rp_raft_put_span(b, op->del.key);
		rp_raft_put_span(b, op->del.end);
		rp_raft_put8(b, op->del.prev_kv);
		break;
	case RP_KV_OP_TXN:
		txn_encode(b, op->txn);
		break;
	}
}

static void txn_encode(struct rp_bytebuf *b, const struct rp_kv_txn *t)
{
	rp_raft_put32(b, t->compare_count);
	for (uint32_t i = 0; i < t->compare_count; i++) {
		const struct rp_kv_compare *c = &t->compares[i];

		rp_raft_put32(b, (uint32_t)c->result);
		rp_raft_put32(b, (uint32_t)c->target);
		rp_raft_put_span(b, c->key);
		rp_raft_put_span(b, c->end);
		rp_raft_put64(b, (uint64_t)c->number);
		rp_raft_put_span(b, c->value);
	}
	rp_raft_put32(b, t->success_count);
	for (uint32_t i = 0; i < t->success_count; i++)
		op_encode(b, &t->success[i]);
	rp_raft_put32(b, t->failure_count);
	for (uint32_t i = 0; i < t->failure_count; i++)
		op_encode(b, &t->failure[i]);
}

void raft_command_encode(struct rp_bytebuf *b, const struct rp_raft_command *c, uint64_t origin,
	uint64_t auth_version)
{
	const struct rp_kv_txn *t = c->txn;

	rp_raft_put8(b, c->type);
	rp_raft_put64(b, origin);
	rp_raft_put64(b, c->checked ? auth_version : 0);
	if (c->type != RP_RAFT_TXN) {
		rp_raft_put64(b, c->member);
		rp_raft_put64(b, c->number);
		rp_raft_put_text(b, c->name);
		rp_raft_put_text(b, c->urls);
		rp_raft_put_span(b, c->bytes);
		return;
	}
	txn_encode(b, t);
	rp_raft_put8(b, t->single);
	rp_raft_put64(b, t->result_bytes_max);
	rp_raft_put32(b, t->system_count);
	for (uint32_t i = 0; i < t->system_count; i++) {
		rp_raft_put8(b, t->system[i].type);
		rp_raft_put_span(b, t->system[i].key);
		rp_raft_put_span(b, t->system[i].value);
		rp_raft_put64(b, (uint64_t)t->system[i].lease);
		rp_raft_put64(b, (uint64_t)t->system[i].ttl_s);
		rp_raft_put64(b, t->system[i].user);
	}
}

/* ---- decoding ---- */

static void *block_new(struct raft_decoded *d, size_t bytes)
{
	void **block = rp_zalloc(sizeof(void *) + bytes);

	*block = d->blocks;
	d->blocks = block;
	return block + 1;
}

/* Reads a count and allocates that many items. The encoding of an item has at least 9 bytes. */
static void *array_new(struct raft_decoded *d, struct rp_reader *r, uint32_t *count, size_t item)
{
	*count = rp_read_le32(r);
	r->bad |= *count > rp_reader_left(r) / 9;
	if (r->bad)
		*count = 0;
	return *count > 0 ? block_new(d, *count * item) : NULL;
}

static void range_decode(struct rp_reader *r, struct rp_kv_range *range)
{
	uint8_t flags;

	range->key = rp_raft_read_span(r);
	range->end = rp_raft_read_span(r);
	range->limit = (int64_t)rp_read_le64(r);
	range->revision = (int64_t)rp_read_le64(r);
	range->sort_order = (int32_t)rp_read_le32(r);
	range->sort_target = (int32_t)rp_read_le32(r);
	flags = rp_read_u8(r);
	range->keys_only = flags & 1;
	range->count_only = flags & 2;
	range->min_mod_revision = (int64_t)rp_read_le64(r);
	range->max_mod_revision = (int64_t)rp_read_le64(r);
	range->min_create_revision = (int64_t)rp_read_le64(r);
	range->max_create_revision = (int64_t)rp_read_le64(r);
}

static void txn_decode(
	struct raft_decoded *d, struct rp_reader *r, struct rp_kv_txn *t, unsigned depth);

static const struct rp_kv_op *ops_decode(
	struct raft_decoded *d, struct rp_reader *r, uint32_t *count, unsigned depth)
{
	struct rp_kv_op *ops = array_new(d, r, count, sizeof(*ops));

	for (struct rp_kv_op *op = ops; !r->bad && op && op < ops + *count; op++) {
		struct rp_kv_txn *nested;
		uint8_t flags;

		op->type = rp_read_u8(r);
		if (op->type == RP_KV_OP_RANGE) {
			range_decode(r, &op->range);
		} else if (op->type == RP_KV_OP_PUT) {
			op->put.key = rp_raft_read_span(r);
			op->put.value = rp_raft_read_span(r);
			op->put.lease = (int64_t)rp_read_le64(r);
			flags = rp_read_u8(r);
			op->put.prev_kv = flags & 1;
			op->put.ignore_value = flags & 2;
			op->put.ignore_lease = flags & 4;
		} else if (op->type == RP_KV_OP_DELETE) {
			op->del.key = rp_raft_read_span(r);
			op->del.end = rp_raft_read_span(r);
			op->del.prev_kv = rp_read_u8(r);
		} else if (op->type == RP_KV_OP_TXN && depth < TXN_DEPTH_MAX) {
			op->txn = nested = block_new(d, sizeof(*nested));
			txn_decode(d, r, nested, depth + 1);
		} else {
			r->bad = true;
		}
	}
	return ops;
}

static void txn_decode(
	struct raft_decoded *d, struct rp_reader *r, struct rp_kv_txn *t, unsigned depth)
{
	struct rp_kv_compare *compares = array_new(d, r, &t->compare_count, sizeof(*compares));

	for (uint32_t i = 0; i < t->compare_count; i++) {
		compares[i].result = (int32_t)rp_read_le32(r);
		compares[i].target = (int32_t)rp_read_le32(r);
		compares[i].key = rp_raft_read_span(r);
		compares[i].end = rp_raft_read_span(r);
		compares[i].number = (int64_t)rp_read_le64(r);
		compares[i].value = rp_raft_read_span(r);
	}
	t->compares = compares;
	t->success = ops_decode(d, r, &t->success_count, depth);
	t->failure = ops_decode(d, r, &t->failure_count, depth);
}

static void system_decode(struct raft_decoded *d, struct rp_reader *r, struct rp_kv_txn *t)
{
	struct rp_kv_system_op *ops = array_new(d, r, &t->system_count, sizeof(*ops));

	for (uint32_t i = 0; i < t->system_count; i++) {
		ops[i].type = rp_read_u8(r);
		ops[i].key = rp_raft_read_span(r);
		ops[i].value = rp_raft_read_span(r);
		ops[i].lease = (int64_t)rp_read_le64(r);
		ops[i].ttl_s = (int64_t)rp_read_le64(r);
		ops[i].user = rp_read_le64(r);
		if (ops[i].type == RP_KV_SYSTEM_PUT || ops[i].type == RP_KV_SYSTEM_DELETE ||
			ops[i].type == RP_KV_SYSTEM_SWAP)
			r->bad |= !rp_kv_is_hidden(ops[i].key);
		else
			r->bad |= ops[i].type != RP_KV_SYSTEM_GRANT &&
				  ops[i].type != RP_KV_SYSTEM_REVOKE;
	}
	t->system = ops;
}

bool raft_command_decode(struct rp_span bytes, struct raft_decoded *out)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	struct rp_raft_command *c = &out->command;

	*out = (struct raft_decoded){0};
	c->type = rp_read_u8(&r);
	out->origin = rp_read_le64(&r);
	out->auth_version = rp_read_le64(&r);
	if (c->type == RP_RAFT_TXN) {
		c->txn = &out->txn;
		txn_decode(out, &r, &out->txn, 0);
		out->txn.single = rp_read_u8(&r);
		out->txn.result_bytes_max = rp_read_le64(&r) & INT64_MAX;
		system_decode(out, &r, &out->txn);
	} else {
		c->member = rp_read_le64(&r);
		c->number = rp_read_le64(&r);
		c->name = rp_raft_read_text(&r, RP_RAFT_NAME_BYTES);
		c->urls = rp_raft_read_text(&r, RP_RAFT_URLS_BYTES);
		c->bytes = rp_raft_read_span(&r);
	}
	return !r.bad && rp_reader_left(&r) == 0;
}

void raft_decoded_free(struct raft_decoded *d)
{
	while (d->blocks) {
		void **block = d->blocks;

		d->blocks = *block;
		free(block);
	}
}
