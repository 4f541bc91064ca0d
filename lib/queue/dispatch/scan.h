/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that visit many messages: RP_QUEUE_STAT, RP_QUEUE_SEARCH, RP_QUEUE_PURGE,
 * RP_QUEUE_REMOVE and RP_QUEUE_CANCEL.
 *
 * Each of these commands may be interrupted, as progress.h describes.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/dispatch/progress.h>

struct state;

/** Executes RP_QUEUE_STAT, and appends the result's data to rp_queues.found. */
enum rp_qstatus scan_stat(struct state *s, const struct rp_queue_stat *in, struct rp_span body);

/** Returns the id of the message with a sequence number, in any epoch, or 0. */
uint64_t scan_id_of_sequence(struct state *s, uint64_t sequence);

/** Executes RP_QUEUE_SEARCH, and appends the result's data to rp_queues.found. */
enum rp_qstatus scan_search(struct state *s, const struct rp_queue_search *in, struct rp_span body);

/**
 * Executes RP_QUEUE_PURGE, and appends the result's data to rp_queues.found.
 *
 * @param result Its `changed` receives the number of messages that were removed.
 */
enum rp_qstatus scan_purge(struct state *s, const struct rp_queue_purge *in, struct rp_span body,
	struct frame_result *result);

/** Executes RP_QUEUE_REMOVE for the messages of at least `age_ns`, or for all with 0. */
void scan_remove(struct state *s, uint64_t age_ns);

/** Executes RP_QUEUE_CANCEL. `result->changed` receives the number of jobs that were cancelled. */
enum rp_qstatus scan_cancel(struct state *s, const struct rp_queue_cancel *in, struct rp_span body,
	struct frame_result *result);
