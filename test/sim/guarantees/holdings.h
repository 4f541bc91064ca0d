/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Reads a dispatcher's state. The engine's private types have the same names as the scenario's. */

#include <queue/queue.h>

/** Receives a task's message id, and the event of its delivery, which is 0 after an adoption. */
typedef void holding_fn(void *ctx, uint64_t id, uint64_t event);

/** Calls `fn` for each task that the consumer `uuid` has, if that consumer is active at `qs`. */
void holdings_list(const struct rp_queues *qs, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], holding_fn *fn, void *ctx);

/** Returns true if a consumer is attached to this dispatcher, and has all its slots free. */
bool holdings_are_empty(
	const struct rp_queues *qs, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES]);

/** Calls `fn` with the key of each parked message of a queue, unless that key is only on disk. */
void holdings_list_parked(
	const struct rp_queues *qs, struct rp_span name, void (*fn)(struct rp_span key));
