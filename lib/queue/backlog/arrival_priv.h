/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Gives a new message, job, task or outcome its place in the backlog. */

#include <queue/state.h>

/** Keeps the outcome at `r` for its time, under an id that is unknown so far. */
void backlog_keep_outcome(
	struct state *s, const struct log_ref *r, const struct rp_task_fields *fields);

/** Returns false if a new message with attributes has turned out to be no message. */
bool backlog_enter_if_task(struct state *s, const struct log_ref *r);
