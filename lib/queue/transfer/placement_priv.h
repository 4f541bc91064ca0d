/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Decides whether a queue in memory moves, and to which node. */

#include <queue/base/reset.h>

/** Offers a local memory queue to another node, if the queue belongs there. */
void transfer_place_queue(struct rp_queues *qs, struct queue *q);
