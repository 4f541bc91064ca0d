/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Counts the members of each pool by their health, and limits how many of them are excluded.
 * health.h defines the terms.
 *
 * The members of a pool accept the same messages, so any of them can replace another. A pool is
 * *overdrawn* if it has more excluded members than serving ones, or if it has an excluded member
 * while every serving member is failing. No worker is excluded if that would overdraw its pool, so
 * the only worker with some capabilities or some filter is never excluded.
 *
 * A pool becomes overdrawn when serving members leave, stop or fail. The timer of an excluded
 * member then fires at once, and returns that member. Waiting for the timer lets a consumer attach
 * again without any effect, although the consumer does not serve for a moment.
 *
 * Invariants:
 * - A member's health.role is pool_role_of() the member, and the pool counts that role. Whoever
 *   changes an input of the role calls pool_health_update().
 * - A pool sums the mean run times of those members that have completed a job.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct consumer;

enum pool_role {
	ROLE_ABSENT,  /**< The member takes no messages for another reason than its health. */
	ROLE_SOUND,   /**< The member serves, and is not failing. */
	ROLE_FAILING, /**< The member serves, although it is failing. */
	ROLE_EXCLUDED,
	ROLE_COUNT
};

struct pool_health {
	struct rp_list held, ejected;
	uint32_t members[ROLE_COUNT];
	uint32_t mean_count;
	uint64_t mean_sum_ns;
};

/** Prepares the zeroed health of a pool. */
void pool_health_init(struct pool_health *p);

/** Returns the role that a consumer's state, settings and health give the consumer. */
enum pool_role pool_role_of(const struct consumer *c);

/** Counts a consumer that has joined its pool. */
void pool_health_add(struct consumer *c);

/** Stops counting a consumer that is about to leave its pool. */
void pool_health_remove(struct consumer *c);

/** Counts a consumer again after a change of its state, its settings or its health. */
void pool_health_update(struct consumer *c);

/** Returns true if a pool must get an excluded member back. */
bool pool_health_is_overdrawn(const struct pool_health *p);

/** Returns true if a failing member that is not excluded yet may be excluded. */
bool pool_health_can_spare(const struct consumer *c);
