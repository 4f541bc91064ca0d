/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The recent removals of queues (RP_QUEUE_REMOVE).
 *
 * A node that is cut off during a removal keeps its memory queue. The other nodes therefore
 * remember the time of the removal while a split brain is possible, and tell that node when it
 * returns. The messages from before that time are then dropped, and are never merged. Every node
 * also needs the removal for a short while, to refuse the messages that were still on their way.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

/**
 * Remembers a removal that this dispatcher has just executed. A merge can arrive before the
 * requester has the result and announces the removal.
 */
void removal_note(struct rp_queues *qs, struct rp_span name);

/** Remembers a removal that this node has just completed, and tells the peers. */
void removal_add(struct rp_queues *qs, struct rp_span name);

/**
 * Handles FRAME_REMOVED.
 *
 * @return The age of the removal, or RP_NEVER if the removal was known.
 */
uint64_t removal_on_frame(struct rp_queues *qs, const struct frame *f);

/** Returns the time since the last removal of a queue, or RP_NEVER if none is remembered. */
uint64_t removal_age_ns(const struct rp_queues *qs, struct rp_span name);

/** Tells the reachable peers that may have missed removals, and forgets the old removals. */
void removals_step(struct rp_queues *qs);

/** Forgets all removals. */
void removals_fini(struct rp_queues *qs);
