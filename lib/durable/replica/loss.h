/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Brings an offline queue back after an operator has accepted the loss of messages.
 *
 * The best reachable copy becomes the whole copy set. Any other copy may have messages that the
 * best one lacks, so the record keeps the epoch of the loss. A node whose copy is from before that
 * epoch sets the copy aside, however late the node returns, and then gets a new copy.
 */

#include <durable/replica/durable_queue.h>

/** Implements rp_durable_plan_loss(). */
int loss_plan(const struct durable_queue *dq, struct rp_durable_loss *loss);

/** Implements rp_durable_accept_loss(). */
int loss_accept(struct durable_queue *dq);

/** Sets this node's copy aside if the queue is being served after a loss without that copy. */
void loss_step(struct durable_queue *dq);
