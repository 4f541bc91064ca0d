/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Builds the commands for one message, for tests that choose the type at run time. */

#include <queue/base/frame.h>

/**
 * Returns a command's struct, which is valid until the next call.
 *
 * @param time_ms The delay of a retry, or the ack timeout of an extension.
 */
static inline struct rp_span message_command(
	enum rp_queue_command type, struct rp_queue_message_ref ref, uint32_t time_ms)
{
	static uint8_t bytes[UINT8_MAX];

	memset(bytes, 0, sizeof(bytes));
	memcpy(bytes, &ref, sizeof(ref));
	if (type == RP_QUEUE_RETRY)
		((struct rp_queue_retry *)bytes)->delay_ms = time_ms;
	if (type == RP_QUEUE_EXTEND)
		((struct rp_queue_extend *)bytes)->ack_timeout_ms = time_ms;
	return (struct rp_span){bytes, rp_command_bytes(type)};
}
