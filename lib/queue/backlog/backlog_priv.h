/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Appends to a queue's backlog, and counts and searches its messages. backlog.h describes the
 * backlog.
 */

#include <queue/state.h>

void backlog_count_outcome(
	struct state *s, uint64_t first_id, uint32_t count, enum rp_queue_outcome outcome);

/** Appends a batch to the log, and tells the journal. */
void backlog_store_batch(
	struct state *s, uint64_t first_id, struct rp_span batch, uint64_t born_ns);

/** Works as backlog_append(), but leaves the counter of enqueued messages alone. */
void backlog_append_ready(
	struct state *s, uint64_t first_id, struct rp_span batch, uint32_t count, uint64_t born_ns);
