/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Limits the space that the outcomes of tasks take from a quota and from a node, in memory and on
 * disk. Nothing is reserved for a running task.
 *
 * 1. While outcomes take more than half of a limit, no task is accepted or started.
 * 2. From three quarters on, no result is stored either.
 * 3. Results may overdraw a limit that messages have filled. Tasks and results both stop when that
 *    overdraft is used up.
 *
 * A node applies these rules only to the tenants (base/tenant.h) with the most outcomes. No rule
 * stops a tenant without outcomes, and every outcome expires, so every task ends.
 *
 * Old failures (lib/queue/task.h) leave before any of these rules, or a full limit, stops anybody.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** Charges the present size of a dispatcher's outcomes to the tenant and to the node. */
void outcome_space_update(struct state *s);

/** Returns true if the queue may accept and start tasks. */
bool outcome_space_admits_tasks(const struct state *s);

/** Returns true if the queue may store a further result. */
bool outcome_space_admits_results(const struct state *s);

/** Returns true if outcomes take over three quarters of the space at which tasks stop. */
bool outcome_space_is_low(const struct state *s);

/** Returns true if a queue that has old failures must drop one, because space is getting short. */
bool outcome_space_needs_old_failure(const struct state *s);

/**
 * Returns true if a disk of the queue is full. Outcomes stop before they fill a disk, so they are
 * then not the cause of a refusal.
 */
bool outcome_space_disk_is_full(const struct state *s);
