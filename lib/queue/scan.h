/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that walk through a queue's log: RP_QUEUE_STAT and RP_QUEUE_PURGE. One command
 * visits a bounded number of messages. Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** Executes RP_QUEUE_STAT, and appends the result's data to rp_queues.found. */
enum rp_qstatus scan_stat(struct state *s, struct rp_span filter);

/**
 * Executes RP_QUEUE_PURGE, and appends the result's data to rp_queues.found.
 *
 * @param result Its `count` receives the number of messages that were removed.
 */
enum rp_qstatus scan_purge(struct state *s, struct rp_span body, struct frame_result *result);
