/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What drain.c offers to the other files at the top of this folder. */

#include <queue/base/directory.h>

/** Publishes the queues that a whole pass has found to fit on no peer. */
void drain_report_misfits(struct rp_queues *qs);

/** Moves one active queue of a draining node, or evicts its consumers. */
void drain_visit(struct rp_queues *qs, struct queue *q);

/** Deals with the unused queues of a draining node, after a pass over the active ones. */
void drain_unused(struct rp_queues *qs);

/**
 * Begins a pass that wakes the local queues of a draining node, or finally evicts the consumers.
 */
void drain_step(struct rp_queues *qs);
