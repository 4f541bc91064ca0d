/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What step.c offers to the other files at the top of this folder. */

#include <queue/base/directory.h>

/** The most queues that one sweep forgets or wakes. */
#define SWEEP_QUEUES 1024

/** Gives a step to a woken queue. A queue that is unused afterwards rests. */
void queue_step(struct rp_queues *qs, struct queue *q);

/**
 * Forgets the queues that have been idle for `idle_ns`, from a list that has the oldest queue
 * first. If a queue remains, the function schedules the sweep that continues.
 */
void expire_list(struct rp_queues *qs, struct rp_list *list, uint64_t idle_ns);
