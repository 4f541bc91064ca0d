/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Counts workers by their health, and limits how many of them are excluded. health.h defines the
 * terms.
 *
 * A *team* consists of the workers that have the same filter, whatever their capabilities. Any of
 * them can replace another for the messages that need no capability. A team is *overdrawn* if it
 * has more excluded members than serving ones, or if it has an excluded member while every serving
 * member is failing. No worker is excluded if that would overdraw its team.
 *
 * A team becomes overdrawn when serving members leave, stop or fail. The timer of an excluded
 * member then fires at once, and returns that member. Waiting for the timer lets a consumer attach
 * again without any effect, although the consumer does not serve for a moment.
 *
 * Invariants:
 * - A member's health.role is pool_role_of() the member, and the member's pool and team count that
 *   role. Whoever changes an input of the role calls pool_health_update().
 * - A pool and a team each sum the mean run times of those members that have completed a job.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct consumer;

enum pool_role {
	ROLE_ABSENT,  /**< The member is not judged, or takes no messages for another reason. */
	ROLE_SOUND,   /**< The member serves, and is not failing. */
	ROLE_FAILING, /**< The member serves, although it is failing. */
	ROLE_EXCLUDED,
	ROLE_COUNT
};

/** The mean run times of several workers. */
struct mean_sum {
	uint32_t count;
	uint64_t sum_ns;
};

struct team {
	struct rp_list held, ejected;
	uint32_t members[ROLE_COUNT];
	struct mean_sum means;
};

struct pool_health {
	struct team *team;    /**< Stale in a retired pool. */
	uint32_t sound_count; /**< The members with ROLE_SOUND. */
	struct mean_sum means;
};

/** Prepares a zeroed team. */
void team_init(struct team *t);

/** Returns the number of a team's members that take messages. */
static inline uint32_t team_serving(const struct team *t)
{
	return t->members[ROLE_SOUND] + t->members[ROLE_FAILING];
}

/** Returns true if a team must get an excluded member back. */
bool team_is_overdrawn(const struct team *t);

/** Returns true if a failing member that is not excluded yet may be excluded. */
bool team_can_spare(const struct consumer *c);

/** Returns the role that a consumer's state, settings and health give the consumer. */
enum pool_role pool_role_of(const struct consumer *c);

/** Counts a consumer that has joined its pool. */
void pool_health_add(struct consumer *c);

/** Stops counting a consumer that is about to leave its pool. */
void pool_health_remove(struct consumer *c);

/** Counts a consumer again after a change of its state, its settings or its health. */
void pool_health_update(struct consumer *c);

/** Counts a member's new mean run time, before the member's own times change. */
void pool_health_count_mean(struct consumer *c, uint64_t mean_ns);
