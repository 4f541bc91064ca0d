/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Decodes requests within a memory budget (lib/node/control/control.h). A small protobuf
 * message can decode to a much larger structure, so protobuf-c gets an allocator that fails when
 * the budget is used up. The time for decoding grows with the number of fields, which is counted
 * first.
 */

#include <stdlib.h>

#include <api/rpc/rpc.h>
#include <base/util/protobuf.h>

/* A txn with all its nested txns has at most this many times max_txn_ops operations. */
#define TXN_TOTAL_FACTOR 8u

/* The cost of one allocation beyond its size: the allocator's header and the converted form. */
#define DECODE_BLOCK_BYTES 128
/* A request may decode to twice its size, plus this much, plus a share for each txn operation. */
#define DECODE_BASE_BYTES (1u << 20)
#define DECODE_OP_BYTES 2048

/* A request may have this many fields, plus a share for each txn operation. */
#define FIELDS_BASE 4096u
#define FIELDS_PER_OP 16u
/* The shortest field has a tag and a value of one byte each. */
#define FIELD_BYTES_MIN 2
/* Exceeds the nesting of the deepest txn, which has two messages on each level. */
#define FIELDS_DEPTH_MAX 300

uint32_t rp_rpc_txn_total_max(const struct rp_rpc *rpc)
{
	return rp_kv_txn_ops_max(rpc->kv) * TXN_TOTAL_FACTOR;
}

uint32_t rp_rpc_fields_max(const struct rp_rpc *rpc)
{
	return FIELDS_BASE + rp_rpc_txn_total_max(rpc) * FIELDS_PER_OP;
}

static bool is_packed_list(const ProtobufCFieldDescriptor *field)
{
	return field->label == PROTOBUF_C_LABEL_REPEATED && field->type != PROTOBUF_C_TYPE_STRING &&
	       field->type != PROTOBUF_C_TYPE_BYTES;
}

/* Subtracts the fields of a message from `*left`, and stops when the result is negative. */
static void count_fields(
	const ProtobufCMessageDescriptor *d, struct rp_span message, unsigned depth, int64_t *left)
{
	struct rp_reader r = rp_pb_reader(message);
	struct rp_pb_field f;

	if (depth > FIELDS_DEPTH_MAX)
		*left = -1;
	while (*left >= 0 && rp_pb_next(&r, &f)) {
		const ProtobufCFieldDescriptor *field =
			protobuf_c_message_descriptor_get_field(d, f.number);

		*left -= 1;
		if (!field || f.type != RP_PB_BYTES)
			continue;
		if (field->type == PROTOBUF_C_TYPE_MESSAGE)
			count_fields(field->descriptor, f.bytes, depth + 1, left);
		else if (is_packed_list(field))
			*left -= (int64_t)f.bytes.length;
	}
	/* protobuf-c skips some malformed fields, and would go on to decode the following bytes. */
	if (r.bad)
		*left -= (int64_t)message.length / FIELD_BYTES_MIN;
}

bool rp_rpc_has_too_many_fields(
	const struct rp_rpc *rpc, const ProtobufCMessageDescriptor *d, struct rp_span message)
{
	int64_t left = rp_rpc_fields_max(rpc);

	if ((int64_t)message.length / FIELD_BYTES_MIN <= left)
		return false;
	count_fields(d, message, 0, &left);
	return left < 0;
}

/*
 * The memory that one decoding has used. Frees are not subtracted, so the limit also bounds the
 * copying that merged fields cause.
 */
struct decode_budget {
	size_t used, limit;
};

static void *decode_alloc(void *ctx, size_t size)
{
	struct decode_budget *budget = ctx;

	budget->used += size + DECODE_BLOCK_BYTES;
	return budget->used <= budget->limit ? malloc(size) : NULL;
}

static void decode_free(void *ctx, void *p)
{
	free(p);
}

void *rp_rpc_decode(const struct rp_rpc *rpc, const ProtobufCMessageDescriptor *d,
	const uint8_t *data, size_t length, size_t *bytes)
{
	struct decode_budget budget = {
		.limit = 2 * length + DECODE_BASE_BYTES +
			 (size_t)rp_rpc_txn_total_max(rpc) * DECODE_OP_BYTES};
	ProtobufCAllocator allocator = {decode_alloc, decode_free, &budget};
	ProtobufCMessage *m = NULL;

	if (!rp_rpc_has_too_many_fields(rpc, d, (struct rp_span){data, length}))
		m = protobuf_c_message_unpack(d, &allocator, length, data);
	if (bytes)
		*bytes = budget.used;
	return m;
}
