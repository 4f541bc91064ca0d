/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What a shard knows about the nodes' racks, disks and stops, and the choice of a node for a copy.
 */

#include <durable/replica/record.h>

/** Returns true if a node has one of these RP_PLACE_ flags. */
bool place_has(const struct rp_durable *d, uint64_t node, uint32_t flags);

/** Returns true if a queue is on disk, and a node reports that its disk is slow or full. */
bool place_is_impaired(const struct durable_queue *dq, uint64_t node);

/** Returns true if a node is neither impaired nor stopping. */
bool place_is_fit(const struct durable_queue *dq, uint64_t node);

/** Returns true if the record names a node for a present or a former copy. */
bool place_is_former(const struct durable_queue *dq, uint64_t node);

/** Names the former copies in `next`, which is a successor of the record with a new copy set. */
void place_keep_former(const struct durable_queue *dq, struct rp_durable_record *next);

/** Counts the present and former copies whose nodes are awaited, and are not in `nodes`. */
unsigned place_count_awaited(const struct durable_queue *dq, const uint64_t *nodes, unsigned count);

/** Counts the nodes that may have a copy and are reachable, including this node. */
unsigned place_count_reachable(const struct durable_queue *dq);

/** Returns true if every copy that the queue lacks is left to an awaited node other than this. */
bool place_is_reserved(const struct durable_queue *dq);

/** A bit above every result of place_cost(), with which a caller makes a node the last choice. */
#define PLACE_COST_LAST_RESORT (1ull << 63)

/**
 * Rates a node for a further copy beside the copies on `nodes`. The lowest cost is the best.
 *
 * @param index An index of rp_durable_settings.nodes.
 */
uint64_t place_cost(
	const struct durable_queue *dq, uint32_t index, const uint64_t *nodes, unsigned count);

/** Returns a number that orders the nodes at random for a queue, in the same way on all nodes. */
uint64_t place_tiebreak(const struct durable_queue *dq, uint64_t node);
