/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The status codes of queue operations. The functions have no state and run on any thread. */

#include <stdbool.h>

/**
 * The outcomes of a queue operation, each with its error text. The values appear on the wire and in
 * the ring messages between the shards and the control thread. The etcd API converts them to gRPC
 * statuses.
 */
#define RP_QSTATUSES(X)                                                                                                                                                                                             \
	X(OK, "ok")                                                                                                                                                                                                 \
	X(TOO_LARGE, "etcdserver: request is too large")                                                                                                                                                            \
	X(QUEUE_DEPTH, "queue is full: limits.queue_depth or the policy's depth_max")                                                                                                                               \
	X(QUEUE_BYTES, "queue is full: limits.queue_bytes or the policy's bytes_max")                                                                                                                               \
	X(NO_DISPATCHER, "no dispatcher can be reached")                                                                                                                                                            \
	X(NO_CONSUMER, "no consumer")                                                                                                                                                                               \
	X(NOT_HOLDER, "the message is in flight to another consumer")                                                                                                                                               \
	X(NOT_FOUND, "no such message")                                                                                                                                                                             \
	X(STALL, "a purge, a replay or a transfer is in progress; try again")                                                                                                                                       \
	X(STOPPING, "the node is stopping or draining")                                                                                                                                                             \
	X(LIMIT, "the node has too many queues, consumers or pending requests")                                                                                                                                     \
	X(UNREACHABLE, "the dispatcher became unreachable, so the outcome is unknown")                                                                                                                              \
	X(INVALID, "malformed")                                                                                                                                                                                     \
	X(QUEUE_BUFFERS, "queue is full: limits.queue_memory_bytes")                                                                                                                                                \
	X(EXISTS, "a running job has the same reply queue and message key")                                                                                                                                         \
	X(DEADLINE, "the deadline has passed")                                                                                                                                                                      \
	X(NOT_LIVE, "the job has ended")                                                                                                                                                                            \
	X(INCAPABLE, "no worker has the capabilities that the job needs")                                                                                                                                           \
	X(APART, "the dispatcher is unreachable from this zone; check peer_zones")                                                                                                                                  \
	X(FEW_COPIES,                                                                                                                                                                                               \
		"the durable queue has fewer than min_copies copies; start the missing nodes")                                                                                                                      \
	X(OFFLINE,                                                                                                                                                                                                  \
		"the durable queue is offline, because no reachable copy is known to be complete, or its disk has failed; see `ringpostctl copies` and `doctor`")                                                   \
	X(DISK_FULL,                                                                                                                                                                                                \
		"the disk of data_dir is full on a node with a copy, or has failed; consume messages, free more than queues.disk_reserve_bytes, see `ringpostctl doctor`, or accept losses with durability=memory") \
	X(DURABLE_LIMIT,                                                                                                                                                                                            \
		"the cluster has too many durable queues; find the forgotten ones with `ringpostctl doctor`, raise queues.durable_max, or accept losses with durability=memory")                                    \
	X(GAP, "an earlier chunk of the job is missing; send the chunks in the order of their numbers")                                                                                                             \
	X(NOT_A_JOB, "the message is not a job with a reply queue, so it cannot have chunks")                                                                                                                       \
	X(QUOTA_QUEUES,                                                                                                                                                                                             \
		"a quota in /ringpost/quotas/ allows no more queues with this prefix; use an existing queue, retry later or raise `queues`")                                                                        \
	X(QUOTA_MEMORY,                                                                                                                                                                                             \
		"a quota in /ringpost/quotas/ allows no more message memory for this prefix; consume messages or raise `memory_bytes`")                                                                             \
	X(QUOTA_DISK,                                                                                                                                                                                               \
		"a quota in /ringpost/quotas/ allows no more disk space for this prefix; consume messages, raise `disk_bytes`, or accept losses with durability=memory")                                            \
	X(CONVERTING,                                                                                                                                                                                               \
		"the queue does not have the new durability or copies yet, which takes a majority of the nodes; see `ringpostctl copies` and try again, or accept losses with durability=memory")                   \
	X(CHUNK_ATTRIBUTES,                                                                                                                                                                                         \
		"the message is a response chunk of a running job, and chunks are not scheduled; omit the priority, the delay, the group and the affinity")                                                         \
	X(GROUP_DEPTH,                                                                                                                                                                                              \
		"message group is full: the policy's group_depth_max; wait until the group's messages are done, or raise the limit")                                                                                \
	X(DENIED, "the task belongs to another user")                                                                                                                                                               \
	X(OUTCOMES_FULL,                                                                                                                                                                                            \
		"the kept outcomes of tasks take too much of the quota or the node, or the disk is full; retry or forget finished tasks, use a shorter keep, or raise the limit; see `ringpostctl doctor`")         \
	X(HAS_RUN,                                                                                                                                                                                                  \
		"the job has already run, and its response is in the reply queue, under the same message key; use another key to run the job again")                                                                \
	X(LINK_FULL,                                                                                                                                                                                                \
		"the link to the queue's dispatcher is overloaded; send less, or use a faster link; `ringpostctl doctor` names the link")

enum rp_qstatus {
#define X(name, text) RP_Q_##name,
	RP_QSTATUSES(X)
#undef X
		RP_QSTATUS_COUNT,
};

/**
 * Returns the static error text of a status, such as "no such message", or "?" for an unknown
 * value.
 */
const char *rp_qstatus_text(enum rp_qstatus status);

/** Returns true if a quota has caused the status. */
static inline bool rp_qstatus_is_quota(enum rp_qstatus status)
{
	return status >= RP_Q_QUOTA_QUEUES && status <= RP_Q_QUOTA_DISK;
}
