/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Decodes requests within a memory budget (docs/reference/limits.md). A small protobuf message can
 * decode to a much larger structure, so protobuf-c gets an allocator that fails when the budget is
 * used up.
 */

#include <stdlib.h>

#include <api/rpc/rpc.h>

/* A txn with all its nested txns has at most this many times max_txn_ops operations. */
#define TXN_TOTAL_FACTOR 8u

/* The cost of one allocation beyond its size: the allocator's header and the converted form. */
#define DECODE_BLOCK_BYTES 128
/* A request may decode to twice its size, plus this much, plus a share for each txn operation. */
#define DECODE_BASE_BYTES (1u << 20)
#define DECODE_OP_BYTES 2048

uint32_t rp_rpc_txn_total_max(const struct rp_rpc *rpc)
{
	return rp_kv_txn_ops_max(rpc->kv) * TXN_TOTAL_FACTOR;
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
	ProtobufCMessage *m = protobuf_c_message_unpack(d, &allocator, length, data);

	if (bytes)
		*bytes = budget.used;
	return m;
}
