/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Removes messages, tasks and outcomes from the backlog when they end or expire. */

#include <queue/state.h>

/** Ends the accounts of the log's messages, which all leave the state with `outcome`. */
void backlog_count_end_of_log(struct state *s, enum rp_queue_outcome outcome);
