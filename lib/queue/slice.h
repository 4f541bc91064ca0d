/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Lets a client read a large message in steps, none of which holds a shard for long. */

#include <stdint.h>

#include <queue/batch.h>

/**
 * May follow the struct rp_queue_message_ref of an RP_QUEUE_GET with RP_QUEUE_ANY_STATE. The result
 * then has only this part of the value. The last slice of a value is shorter than `bytes`, and is
 * the only one with the message's fields and flags.
 */
struct RP_PACKED rp_queue_slice {
	uint32_t offset, bytes;
};
