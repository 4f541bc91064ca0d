/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Publishes the messages of a state that can no longer be served to the queue's present dispatcher.
 */

#include <queue/transfer/transfer_priv.h>

/** Reduces a frozen state to its plain messages and keys, which merge_step() then publishes. */
void merge_start(struct rp_queues *qs, struct transfer *t);

/** Submits the next merge command, or ends a merge that is complete. */
void merge_step(struct rp_queues *qs, struct transfer *t);

/** Reacts to a view that names a higher (epoch, node) while this node still dispatches. */
void merge_yield_to_winner(struct rp_queues *qs, struct queue *q);
