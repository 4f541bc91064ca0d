/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The source's side of a transfer, which offers a queue, stops serving and grants the next epoch.
 */

#include <queue/transfer/transfer_priv.h>

/** Returns true if this node will never serve a transfer's state again. */
bool transfer_has_stopped(const struct transfer *t);

/** Returns true if frames of the target, and their loss, still matter to a transfer. */
bool transfer_involves_target(const struct transfer *t);

/** Returns the transfer of the state that is still being served, or NULL. */
struct transfer *copying_transfer(const struct queue *q);

/** Creates the transfer of a queue's served state. */
struct transfer *transfer_new(struct rp_queues *qs, struct state *s);

/** Frees a transfer. A transfer that has stopped owns its state, which is freed too. */
void transfer_free(struct rp_queues *qs, struct transfer *t);

/** Frees a transfer that has not stopped. The source keeps serving, and retries after `wait_ns`. */
void transfer_abort(struct rp_queues *qs, struct transfer *t, uint64_t wait_ns);

/**
 * Asks the target to prepare for a copy, and tells it how much memory to reserve and which epoch it
 * would get. After a grant, the offer names the target's incarnation, which makes it a regrant.
 */
void source_send_offer(struct rp_queues *qs, struct transfer *t);

/**
 * Sends the attached consumers to the dispatcher in this node's view. Unless `all` is set, the
 * function returns false when the work budget runs out.
 */
bool source_redirect_consumers(struct state *s, bool all);

/**
 * Continues the last part of a transfer within the work budget: redirects the consumers, sends the
 * delivery state, and finally sends the grant. Each step calls this function until the grant is
 * sent.
 */
void source_send_grant(struct rp_queues *qs, struct transfer *t);

/** Sends the rest of a frozen state's log at once, and starts on the delivery state. */
void grant_start(struct rp_queues *qs, struct transfer *t);

/** Stops serving a state. The view must already name the successor. */
void source_retire(struct rp_queues *qs, struct queue *q);

/** Passes the point of no return: gives the target the next epoch, and stops serving. */
void source_stop_and_grant(struct rp_queues *qs, struct transfer *t);
