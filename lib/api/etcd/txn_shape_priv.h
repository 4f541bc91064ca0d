/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Checks the size of an encoded TxnRequest before the request is unpacked. protobuf-c unpacks
 * recursively and does not limit the nesting depth or the number of items.
 *
 * All functions run on the control thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/protobuf.h>

/** The result of the check. */
enum etcd_txn_shape {
	ETCD_TXN_OK,
	ETCD_TXN_MALFORMED,
	ETCD_TXN_TOO_MANY, /**< The txn has too many operations, or is nested too deeply. */
};

/**
 * Checks whether a TxnRequest may be decoded.
 * @param ops_max The most entries in one list of compares or operations.
 * @param depth_max The most txns that may be nested in each other.
 * @param total_left The most compares and operations of all txns together; it is counted down.
 */
enum etcd_txn_shape etcd_txn_shape_check(
	struct rp_span request, uint32_t ops_max, uint32_t depth_max, uint32_t *total_left);
