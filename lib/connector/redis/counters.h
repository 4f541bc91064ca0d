/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The counters of the Redis client. lib/node/metrics exports each entry as a metric. */

#include <stdint.h>

#define RP_STORE_COUNTERS(X)                                                                                              \
	X(gets, "Lookups of a message by its id in the Redis backend")                                                    \
	X(commands, "Messages pushed to the queue of a program in the Redis backend")                                     \
	X(forwards, "Messages stored in the Redis backend's backlog to be forwarded")                                     \
	X(replies, "Replies pushed to their return queue in the Redis backend")                                           \
	X(local_requests, "Messages from programs on this host taken from the Redis backend")                             \
	X(queued_forwards, "Messages taken from the Redis backend to be forwarded")                                       \
	X(queued_replies, "Replies taken from the Redis backend")                                                         \
	X(commands_dropped,                                                                                               \
		"Oldest messages dropped from a program's queue to make space for new ones")                              \
	X(forwards_expired_dropped,                                                                                       \
		"Messages dropped because they expired before they could be forwarded")                                   \
	X(senders_notified,                                                                                               \
		"Senders notified that their message expired before it could be forwarded")                               \
	X(refused_expired, "Calls to the Redis backend refused because the message had expired")                          \
	X(refused_invalid,                                                                                                \
		"Calls to the Redis backend refused because the message has no id or no destination queue")               \
	X(malformed_dropped,                                                                                              \
		"Entries of the Redis backend's queues dropped because they are not valid messages")                      \
	X(cache_hits, "Lookups of forwarded messages served from the local cache")                                        \
	X(cache_misses,                                                                                                   \
		"Lookups of forwarded messages that had to read the Redis backend's backlog")                             \
	X(failed,                                                                                                         \
		"Calls to the Redis backend that failed because it was unreachable, timed out, was full or refused them") \
	X(connects, "Connections established to Redis")                                                                   \
	X(disconnects, "Connections to Redis that were lost or abandoned")                                                \
	X(fetched, "Entries fetched from the Redis backend's queues")                                                     \
	X(recovered,                                                                                                      \
		"Unacknowledged entries recovered from an earlier connection or incarnation of this node")                \
	X(returned, "Entries returned to the head of their queue in the Redis backend")                                   \
	X(acked, "Entries acknowledged and removed from the Redis backend")

struct rp_redis_counters {
#define X(name, help) uint64_t name;
	RP_STORE_COUNTERS(X)
#undef X
};
