/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The definitions of the queues with `changing`.
 *
 * The operator spreads the settings of each queue over an exact definition and a pattern. Each node
 * has a catalog of its own, and learns of a change after a delay of its own. A node that is frozen
 * or has no Raft leader learns later, and a node that starts has the latest definitions. The
 * daemon's feed (node/queue_proxy/catalog_feed.h) carries the definitions over the rings to the
 * shards.
 */

#include "scenario.h"

/** Draws the first definitions of a seed. Call this function before any node starts. */
void definitions_init(void);

/** Gives the definitions to a node that has just started. */
void definitions_on_started(unsigned node);

/** Draws another durability, other copies or other limits for a queue. */
void definitions_change(const struct queue *q);

/** Removes the limits that could refuse a put. */
void definitions_lift_limits(void);

/** Returns true if all shards of a running node have the latest definitions. */
bool definitions_are_known(unsigned node);
