/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The entries of messages: their creation, their states, and the jobs by key. */

#include <queue/backlog/backlog.h>
#include <queue/ready/group.h>
#include <queue/state.h>

bool entry_fits_group(const struct entry *e, const struct consumer_group *g);

void entry_leave_group(struct entry *e);

/** Counts that a message leaves the state DESC_READY, DESC_DELAYED or DESC_PARKED. */
void desc_leave_state(struct state *s, struct log_desc *desc);

/** Gives a message its entry. `job` is NULL for any message other than a job. */
struct entry *entry_new(
	struct state *s, const struct log_ref *r, struct rp_span key, const struct rp_fields *job);

/** Frees an entry. The caller must settle the message, or give its descriptor another state. */
void entry_free(struct entry *e);
