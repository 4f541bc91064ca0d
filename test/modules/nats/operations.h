/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Splits the output of a NATS listener into operations, for the rig and the simulator. */

#include <base/util/span.h>

struct operation {
	struct rp_span line; /**< The first line, without the line break. */
	struct rp_span data; /**< The headers and the payload of a MSG or an HMSG. */
	size_t bytes;	     /**< The size of the whole operation. */
};

/**
 * Reads the first operation of `output`, and aborts if that operation is malformed.
 *
 * @return False if the operation is incomplete.
 */
bool operation_read(struct operation *op, struct rp_span output);
