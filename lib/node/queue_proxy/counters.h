/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The queue proxy's counters. lib/node/metrics exports each entry of the list as a metric. */

#include <stdint.h>

#define RP_CONTROL_COUNTERS(X)                                                                       \
	X(queue_puts, "Puts that the control thread passed to a shard")                              \
	X(queue_acks, "Acks that the control thread passed to a shard")                              \
	X(queue_gets, "Reads of a queue message that the control thread passed to a shard")          \
	X(queue_rejects, "Rejects and retries that the control thread passed to a shard")            \
	X(queue_cancels, "Job cancellations that the control thread passed to a shard")              \
	X(queue_waits, "Queue operations delayed by backpressure from a shard")                      \
	X(deliveries, "Deliveries that the shards passed to the control thread")                     \
	X(dead_letters, "Dead letters that the control thread put into a dead-letter queue")         \
	X(dead_letters_refused,                                                                      \
		"Dead letters that the dead-letter queue refused; they will be retried")             \
	X(withdrawals, "Withdrawals of deliveries that the shards passed to the control thread")     \
	X(consumers_opened, "Consumer watches opened on this node")                                  \
	X(records_published,                                                                         \
		"Dispatcher and consumer records that the control thread passed to a shard")         \
	X(claims_written, "Dispatcher records written because a shard claimed a queue")              \
	X(grpc_fallback_sent, "Calls of the gRPC fallback (DeliverOne) sent to peers")               \
	X(grpc_fallback_failed, "Calls of the gRPC fallback (DeliverOne) to peers that failed")      \
	X(grpc_fallback_received, "Calls of the gRPC fallback (DeliverOne) received from peers")     \
	X(grpc_fallback_malformed,                                                                   \
		"Calls of the gRPC fallback (DeliverOne) refused because they carry no valid frame") \
	X(leases_expired, "Leases that expired on this node")                                        \
	X(leases_adopted, "Leases that this node took over from an unreachable node")                \
	X(lease_revoke_retries,                                                                      \
		"Attempts to revoke an expired lease that failed and will be retried")               \
	X(no_buffers, "Times the control thread could not allocate a message buffer")

struct rp_queue_proxy_counters {
#define X(name, help) uint64_t name;
	RP_CONTROL_COUNTERS(X)
#undef X
};
