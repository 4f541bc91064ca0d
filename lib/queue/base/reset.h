/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The history of the resets of streams, from which each object learns late that frames were lost.
 *
 * A reset can concern thousands of queues, subscriptions and consumers, so a reset only gets a
 * number. Each of these objects has a *stamp*, which is the number of the last reset that the
 * object has dealt with. Walks bring the objects up to date within the work budget.
 *
 * Invariants:
 * - A queue is up to date before its step, and before a frame for its publisher, its dispatcher or
 *   its transfers is handled. A durable queue is always up to date.
 * - A subscription takes no event from an attach that is older than a reset of its stream. The
 *   dispatcher may therefore go on sending to a consumer that the walk has not reached.
 * - A peer keeps its place in rp_queues.peers until all queues are up to date.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

/** Notes a reset of a peer's streams for a range of queue hashes, and gives it the next number. */
void reset_add(struct rp_queues *qs, struct peer *p, uint32_t first_hash, uint32_t last_hash);

/** Returns true if the stream of a queue to a peer has been reset after the stamp. */
bool reset_of_peer_follows(const struct peer *p, const struct queue *q, uint32_t stamp);

/** Works as reset_of_peer_follows() for any node. A forgotten peer counts as reset. */
static inline bool reset_follows(
	const struct rp_queues *qs, const struct queue *q, uint64_t node, uint32_t stamp)
{
	const struct peer *p;

	if (stamp == qs->last_reset || node == qs->config.node)
		return false;
	p = peer_find(qs, node);
	return !p || reset_of_peer_follows(p, q, stamp);
}
