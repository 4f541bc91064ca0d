/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Encodes and decodes the messages of proto/ringpost/v1/repl.proto.
 *
 * This code replaces protobuf-c for two reasons. Decoding allocates nothing and leaves keys and
 * values in place, and encoding can stop when a message reaches its size limit. A unit test checks
 * both directions against protobuf-c.
 */

#include <cluster/broadcast/broadcast_priv.h>

void repl_buf_set(struct rp_bytebuf *b, struct rp_span s)
{
	b->length = 0;
	rp_bytebuf_append(b, s.data, s.length);
}

void repl_put_varint(struct rp_bytebuf *b, uint64_t v)
{
	uint8_t *end = rp_bytebuf_reserve(b, RP_PB_VARINT_BYTES_MAX);

	b->length += rp_pb_write_varint(end, v);
}

static void repl_put_tag(struct rp_bytebuf *b, uint32_t field, uint32_t type)
{
	repl_put_varint(b, (uint64_t)field << 3 | type);
}

void repl_put_uint(struct rp_bytebuf *b, uint32_t field, uint64_t v)
{
	if (v == 0)
		return;
	repl_put_tag(b, field, RP_PB_VARINT);
	repl_put_varint(b, v);
}

void repl_put_fixed64(struct rp_bytebuf *b, uint32_t field, uint64_t v)
{
	uint8_t bytes[8];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	if (v == 0)
		return;
	rp_write_le64(&w, v);
	repl_put_tag(b, field, RP_PB_FIXED64);
	rp_bytebuf_append(b, bytes, sizeof(bytes));
}

void repl_put_bytes(struct rp_bytebuf *b, uint32_t field, struct rp_span s)
{
	if (s.length == 0)
		return;
	repl_put_tag(b, field, RP_PB_BYTES);
	repl_put_varint(b, s.length);
	rp_bytebuf_append(b, s.data, s.length);
}

size_t repl_put_begin(struct rp_bytebuf *b, uint32_t field)
{
	repl_put_tag(b, field, RP_PB_BYTES);
	return b->length;
}

void repl_put_end(struct rp_bytebuf *b, size_t mark)
{
	size_t length = b->length - mark;
	uint8_t bytes[RP_PB_VARINT_BYTES_MAX];
	size_t n = rp_pb_write_varint(bytes, length);

	rp_bytebuf_reserve(b, n);
	memmove(b->data + mark + n, b->data + mark, length);
	memcpy(b->data + mark, bytes, n);
	b->length += n;
}

void repl_put_record(struct rp_bytebuf *b, uint32_t field, const struct rp_kv_record *record)
{
	size_t mark = repl_put_begin(b, field);

	repl_put_bytes(b, 1, record->key);
	if (!record->deleted)
		repl_put_bytes(b, 2, record->value);
	repl_put_uint(b, 3, record->deleted);
	repl_put_uint(b, 4, (uint64_t)record->lease);
	repl_put_fixed64(b, 5, record->stamp);
	repl_put_fixed64(b, 6, record->node);
	repl_put_uint(b, 7, record->epoch);
	repl_put_end(b, mark);
}

/* Match on number and wire type. Protobuf treats a field with the wrong type as unknown. */
#define REPL_KEY(number, type) ((number) << 3 | (type))
#define REPL_FIELD_KEY(f) REPL_KEY((f)->number, (f)->type)

bool repl_get_record(struct rp_span bytes, struct rp_kv_record *record)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	struct rp_pb_field f;

	*record = (struct rp_kv_record){0};
	while (rp_pb_next(&r, &f)) {
		switch (REPL_FIELD_KEY(&f)) {
		case REPL_KEY(1, RP_PB_BYTES):
			record->key = f.bytes;
			break;
		case REPL_KEY(2, RP_PB_BYTES):
			record->value = f.bytes;
			break;
		case REPL_KEY(3, RP_PB_VARINT):
			record->deleted = f.value != 0;
			break;
		case REPL_KEY(4, RP_PB_VARINT):
			record->lease = (int64_t)f.value;
			break;
		case REPL_KEY(5, RP_PB_FIXED64):
			record->stamp = f.value;
			break;
		case REPL_KEY(6, RP_PB_FIXED64):
			record->node = f.value;
			break;
		case REPL_KEY(7, RP_PB_VARINT):
			record->epoch = (uint32_t)f.value;
			break;
		default:
			break;
		}
	}
	if (record->deleted) {
		record->value = (struct rp_span){0};
		record->lease = 0;
	}
	return !r.bad;
}

void repl_put_hello(struct rp_bytebuf *b, uint32_t field, const struct repl_hello *hello)
{
	size_t mark = repl_put_begin(b, field);

	repl_put_fixed64(b, 1, hello->node);
	repl_put_fixed64(b, 2, hello->cluster_high);
	repl_put_fixed64(b, 3, hello->cluster_low);
	repl_put_uint(b, 4, hello->ready);
	repl_put_fixed64(b, 5, hello->wall_us);
	repl_put_uint(b, 6, hello->isolated);
	repl_put_uint(b, 7, hello->is_edge);
	repl_put_end(b, mark);
}

bool repl_get_hello(struct rp_span bytes, struct repl_hello *hello)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	struct rp_pb_field f;

	*hello = (struct repl_hello){0};
	while (rp_pb_next(&r, &f)) {
		switch (REPL_FIELD_KEY(&f)) {
		case REPL_KEY(1, RP_PB_FIXED64):
			hello->node = f.value;
			break;
		case REPL_KEY(2, RP_PB_FIXED64):
			hello->cluster_high = f.value;
			break;
		case REPL_KEY(3, RP_PB_FIXED64):
			hello->cluster_low = f.value;
			break;
		case REPL_KEY(4, RP_PB_VARINT):
			hello->ready = f.value != 0;
			break;
		case REPL_KEY(5, RP_PB_FIXED64):
			hello->wall_us = f.value;
			break;
		case REPL_KEY(6, RP_PB_VARINT):
			hello->isolated = f.value != 0;
			break;
		case REPL_KEY(7, RP_PB_VARINT):
			hello->is_edge = f.value != 0;
			break;
		default:
			break;
		}
	}
	return !r.bad;
}

void repl_put_range(struct rp_bytebuf *b, uint32_t field, const struct repl_range *range)
{
	size_t mark = repl_put_begin(b, field);

	repl_put_bytes(b, 1, range->begin);
	repl_put_bytes(b, 2, range->end);
	repl_put_uint(b, 3, range->count);
	repl_put_fixed64(b, 4, range->digest);
	repl_put_end(b, mark);
}

bool repl_get_range(struct rp_span bytes, struct repl_range *range)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	struct rp_pb_field f;

	*range = (struct repl_range){0};
	while (rp_pb_next(&r, &f)) {
		switch (REPL_FIELD_KEY(&f)) {
		case REPL_KEY(1, RP_PB_BYTES):
			range->begin = f.bytes;
			break;
		case REPL_KEY(2, RP_PB_BYTES):
			range->end = f.bytes;
			break;
		case REPL_KEY(3, RP_PB_VARINT):
			range->count = (uint32_t)f.value;
			break;
		case REPL_KEY(4, RP_PB_FIXED64):
			range->digest = f.value;
			break;
		default:
			break;
		}
	}
	return !r.bad;
}

void repl_put_meta(struct rp_bytebuf *b, uint32_t field, const struct repl_meta *meta)
{
	size_t mark = repl_put_begin(b, field);

	repl_put_bytes(b, 1, meta->key);
	repl_put_fixed64(b, 2, meta->rank.stamp);
	repl_put_fixed64(b, 3, meta->rank.node);
	repl_put_uint(b, 4, meta->deleted);
	repl_put_uint(b, 5, meta->rank.epoch);
	repl_put_fixed64(b, 6, meta->rank.dispatcher);
	repl_put_end(b, mark);
}

bool repl_get_meta(struct rp_span bytes, struct repl_meta *meta)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	struct rp_pb_field f;

	*meta = (struct repl_meta){0};
	while (rp_pb_next(&r, &f)) {
		switch (REPL_FIELD_KEY(&f)) {
		case REPL_KEY(1, RP_PB_BYTES):
			meta->key = f.bytes;
			break;
		case REPL_KEY(2, RP_PB_FIXED64):
			meta->rank.stamp = f.value;
			break;
		case REPL_KEY(3, RP_PB_FIXED64):
			meta->rank.node = f.value;
			break;
		case REPL_KEY(4, RP_PB_VARINT):
			meta->deleted = f.value != 0;
			break;
		case REPL_KEY(5, RP_PB_VARINT):
			meta->rank.epoch = (uint32_t)f.value;
			break;
		case REPL_KEY(6, RP_PB_FIXED64):
			meta->rank.dispatcher = f.value;
			break;
		default:
			break;
		}
	}
	meta->rank.closes = meta->deleted && repl_key_is_dispatcher(meta->key);
	return !r.bad;
}
