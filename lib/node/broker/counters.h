/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The broker's counters. lib/node/metrics exports each entry of the list as a metric. */

#include <stdint.h>

#define RP_CONTROL_COUNTERS(X)                                                             \
	X(queue_puts, "puts given to a shard")                                             \
	X(queue_acks, "acknowledges given to a shard")                                     \
	X(queue_gets, "gets given to a shard")                                             \
	X(queue_rejects, "rejects given to a shard")                                       \
	X(queue_cancels, "cancels given to a shard")                                       \
	X(requests, "process requests taken")                                              \
	X(requests_refused, "process requests refused")                                    \
	X(request_ends, "ends of process requests put into their reply queue")             \
	X(outputs, "outputs of workers of this node taken")                                \
	X(outputs_refused, "outputs of workers of this node refused")                      \
	X(outputs_waited, "times an output waited, since its requester did not read")      \
	X(outputs_replayed, "outputs shown again to a requester that came back")           \
	X(replays_refused, "requesters that came back for outputs that are kept no more")  \
	X(queue_waits, "queue operations that found no token or buffer")                   \
	X(deliveries, "deliveries handed to a consumer")                                   \
	X(deliveries_held, "deliveries that waited for a consumer's room")                 \
	X(deliveries_late, "deliveries whose consumer had gone")                           \
	X(dead_letters, "dead letters put into their queue")                               \
	X(dead_letters_refused, "dead letters that their queue did not take: tried again") \
	X(withdrawals, "deliveries taken back from a consumer")                            \
	X(consumers_opened, "consumer watches")                                            \
	X(records_published, "registry records told to a shard")                           \
	X(claims_written, "dispatcher records written for a shard")                        \
	X(unary_out, "DeliverOne calls made")                                              \
	X(unary_failed, "DeliverOne calls that failed")                                    \
	X(unary_in, "DeliverOne calls taken")                                              \
	X(unary_malformed, "DeliverOne calls refused: not a frame")                        \
	X(leases_expired, "leases whose time was over")                                    \
	X(leases_adopted, "leases taken over from a dead node")                            \
	X(leases_stuck, "leases that could not be revoked, tried again")                   \
	X(no_buffers, "times the pool was empty")

struct rp_broker_counters {
#define X(name, help) uint64_t name;
	RP_CONTROL_COUNTERS(X)
#undef X
};
