/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps the copy set complete. The leader recruits and drops followers, and proposes a new record
 * when a copy has to leave the set or may join it. Two rules protect the committed changes:
 *
 * - A copy joins only when the copy has every committed change.
 * - The copy set never shrinks below min_copies.
 */

#include <durable/replica/leader_state.h>

/** A copy that was dropped for being slow does not return to the copy set for this long. */
#define REJOIN_NS RP_NS_PER_S

/** Returns the storage that the dispatcher aims for, which may have more copies than the policy. */
struct rp_queue_storage copy_set_target(const struct durable_queue *dq);

/** Returns the record's move, or a zeroed move if the dispatcher gives the move up. */
struct rp_durable_move copy_set_move_of(const struct durable_queue *dq);

/** Drops useless followers, and adds followers while too few look promising. */
void copy_set_choose_followers(struct durable_queue *dq, struct rp_queue_storage target);

/** Proposes the sound copies of the set and the copies that have caught up, if there are enough. */
void copy_set_propose(struct durable_queue *dq, struct rp_queue_storage target);

/** Returns true if the record should state another `size` or `shortage` now. */
bool copy_set_has_outdated_size(const struct durable_queue *dq);

/** Makes the next proposal state the present `size` and `shortage`, and wakes the queue. */
void copy_set_update_size(struct durable_queue *dq);

/** Asks for the move of all copies to disk. The answers also report the progress. */
void copy_set_move_to_disk(struct durable_queue *dq);
