/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The counters of the Redis client. lib/node/metrics exports each entry as a metric. */

#include <stdint.h>

#define RP_STORE_COUNTERS(X)                                                              \
	X(gets, "get: messages asked for by their id")                                    \
	X(runs, "run: messages pushed to a program's queue")                              \
	X(forwards, "forward: messages put into the backlog")                             \
	X(replies, "reply: answers pushed to where they are waited for")                  \
	X(locals, "local: messages of programs of this host")                             \
	X(queued_forwards, "queued: messages to be forwarded")                            \
	X(queued_replies, "queued: answers")                                              \
	X(commands_dropped, "oldest messages of a program's queue that had to make room") \
	X(forwards_expired_dropped, "messages whose time was over when their turn came")  \
	X(senders_told, "senders that were told of it")                                   \
	X(refused_expired, "calls refused: the message's time was over")                  \
	X(refused_invalid, "calls refused: no id, or no queue to push to")                \
	X(malformed_dropped, "entries of the queues that were no message")                \
	X(cache_hits, "forwarded messages found in the cache")                            \
	X(cache_misses, "forwarded messages asked of the backlog")                        \
	X(failed, "calls that failed: not reached, no answer in time, full, or refused")  \
	X(connects, "connections to Redis made")                                          \
	X(disconnects, "connections to Redis lost or given up")                           \
	X(taken, "entries taken from queues")                                             \
	X(taken_again, "entries that an earlier connection or life had taken")            \
	X(returned, "entries put back to the head of their queue")                        \
	X(settled, "entries that were done with")

struct rp_redis_counters {
#define X(name, help) uint64_t name;
	RP_STORE_COUNTERS(X)
#undef X
};
