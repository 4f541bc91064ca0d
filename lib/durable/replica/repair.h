/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Fetches items from the copies on other nodes. Items never change, so any copy can supply them.
 *
 * A copy with damaged items still knows their ids, and stays in the copy set. The node asks the
 * other nodes in turn for those items. If a dispatcher finds no intact item anywhere, the
 * dispatcher drops the item and its copy gets a new incarnation, as a copy that has lost data does.
 *
 * An incomplete copy does not know which items it has lost. While the queue is offline, such a copy
 * *salvages*: the node asks the other nodes of the copy set for all ids that the copy lacks. An
 * operator who accepts the loss thus continues with every message that some copy still has.
 */

#include <durable/replica/record.h>

/** Asks and answers other nodes. Returns true if the dispatcher must call repair_give_up(). */
bool repair_step(struct durable_queue *dq);

/**
 * Drops the damaged items. Gives the copy a new incarnation, unless the queue is still a memory
 * queue, which may lose messages. The queue must have no leader.
 */
void repair_give_up(struct durable_queue *dq);

/**
 * Returns true if this node's copy is incomplete, and has yet to ask a reachable copy for items.
 */
bool repair_is_salvaging(const struct durable_queue *dq);

/** Handles DURABLE_FETCH and DURABLE_ITEMS. Returns false if the frame is malformed. */
bool repair_on_frame(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame);
