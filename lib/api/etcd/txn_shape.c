/* SPDX-License-Identifier: Apache-2.0 */

/* Measures an encoded TxnRequest without decoding or allocating anything. See txn_shape_priv.h. */

#include "txn_shape_priv.h"

/* The protobuf field numbers in TxnRequest and RequestOp. */
#define TXN_COMPARE 1
#define TXN_SUCCESS 2
#define TXN_FAILURE 3
#define OP_TXN 4

/* Checks the nested txn in an encoded RequestOp, if the operation has one. */
static enum etcd_txn_shape op_shape(
	struct rp_span op, uint32_t ops_max, uint32_t depth_left, uint32_t *total_left)
{
	struct rp_reader w = rp_pb_reader(op);
	enum etcd_txn_shape shape = ETCD_TXN_OK;
	struct rp_pb_field f;

	/* protobuf merges a field that occurs twice, so every occurrence must be checked. */
	while (shape == ETCD_TXN_OK && rp_pb_next(&w, &f))
		if (f.number == OP_TXN && f.type == RP_PB_BYTES)
			shape = depth_left == 0 ? ETCD_TXN_TOO_MANY
						: etcd_txn_shape_check(f.bytes, ops_max,
							  depth_left - 1, total_left);
	return shape == ETCD_TXN_OK && w.bad ? ETCD_TXN_MALFORMED : shape;
}

enum etcd_txn_shape etcd_txn_shape_check(
	struct rp_span request, uint32_t ops_max, uint32_t depth_max, uint32_t *total_left)
{
	struct rp_reader w = rp_pb_reader(request);
	uint32_t counts[4] = {0};
	struct rp_pb_field f;

	while (rp_pb_next(&w, &f)) {
		enum etcd_txn_shape shape = ETCD_TXN_OK;

		if (f.number > TXN_FAILURE || f.type != RP_PB_BYTES)
			continue;
		if (++counts[f.number] > ops_max || *total_left == 0)
			return ETCD_TXN_TOO_MANY;
		--*total_left;
		if (f.number != TXN_COMPARE)
			shape = op_shape(f.bytes, ops_max, depth_max, total_left);
		if (shape != ETCD_TXN_OK)
			return shape;
	}
	return w.bad ? ETCD_TXN_MALFORMED : ETCD_TXN_OK;
}
