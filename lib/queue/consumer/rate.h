/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Enforces a queue's rate_limit with the generic cell rate algorithm: each delivery moves
 * `state.rate_ns` one interval ahead, and no delivery happens before that time.
 *
 * Only the shard's thread may call these functions. Apart from rate_on_policy() and
 * rate_inherit(), they require a policy that has a rate_limit.
 */

#include <queue/state.h>

/** A queue that is late, because of its node or its consumers, makes up for at most this time. */
#define RATE_SLACK_NS (50 * RP_NS_PER_MS)

/** Returns the time between two deliveries. */
static inline uint64_t rate_interval_ns(const struct state *s)
{
	return (RP_NS_PER_S + s->policy->rate_limit - 1) / s->policy->rate_limit;
}

/** Returns the time at which the next delivery was or will be due. */
static inline uint64_t rate_next_ns(const struct state *s)
{
	bool is_very_late = s->rate_ns + RATE_SLACK_NS < s->qs->now_ns;

	return is_very_late ? s->qs->now_ns - RATE_SLACK_NS : s->rate_ns;
}

/** Returns how many messages may be delivered now. */
static inline uint32_t rate_allowance(const struct state *s)
{
	if (s->rate_ns > s->qs->now_ns)
		return 0;
	return (uint32_t)((s->qs->now_ns - rate_next_ns(s)) / rate_interval_ns(s)) + 1;
}

/** Counts deliveries, of which there must be no more than rate_allowance(). */
static inline void rate_spend(struct state *s, uint32_t count)
{
	s->rate_ns = rate_next_ns(s) + count * rate_interval_ns(s);
}

/** Shortens the present wait to one interval of a new policy. */
static inline void rate_on_policy(struct state *s)
{
	if (s->policy->rate_limit)
		s->rate_ns = RP_MIN(s->rate_ns, s->qs->now_ns + rate_interval_ns(s));
	else
		s->rate_ns = 0;
}

/** Makes a new dispatcher wait for one interval, since its predecessor may just have delivered. */
static inline void rate_inherit(struct state *s)
{
	if (s->policy->rate_limit)
		s->rate_ns = s->qs->now_ns + rate_interval_ns(s);
}
