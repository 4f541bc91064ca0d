/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets a resubmitted job go before the other jobs of its message group and priority.
 *
 * A requester resubmits a job that was lost, and that has waited in the backlog once already. A
 * second wait could take the job beyond its deadline.
 *
 * The job does not change the order of the ready lists. When a list has its turn, a resubmitted job
 * of the same group and priority merely takes the place of the list's first job. A group therefore
 * gains no turn.
 *
 * Invariant: ready.resubmitted has exactly the entries that have `is_resubmitted` and are on a
 * list.
 *
 * The precedence does not move with a transfer, and is not stored. Only the shard's thread may call
 * these functions.
 */

#include <queue/base/tree.h>

struct entry;
struct ready_list;
struct state;

/** A place in ready.resubmitted, which is sorted by group, level, list and id. */
struct resubmitted_job {
	struct tree_node node;
	struct entry *entry;
};

/** Adds a resubmitted job that has just joined a ready list. */
void precedence_add(struct entry *e);

/** Removes a resubmitted job that is about to leave its ready list. */
void precedence_remove(struct entry *e);

/**
 * Finds the oldest resubmitted job on the next list that has the group and the level of `list`.
 *
 * @param earlier The previous result, or NULL to begin the search.
 * @return The job, or NULL if no further list has such a job.
 */
struct entry *precedence_next(
	const struct state *s, const struct ready_list *list, const struct entry *earlier);
