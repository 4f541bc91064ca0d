/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides when a spinning loop polls a set of kernel sockets. The system call takes longer than the
 * rest of an empty iteration, so polling idle sockets every time would delay the loop's other work.
 */

#include <stdbool.h>

#include <base/util/units.h>

/** Sockets are polled in every iteration for this long after their last traffic. */
#define RP_POLL_ACTIVE_NS (100 * RP_NS_PER_MS)
/** The time between two polls of idle sockets. */
#define RP_POLL_IDLE_NS (50 * RP_NS_PER_US)

/** The state of one set of sockets. A zeroed struct is due. */
struct rp_poll_pace {
	uint64_t due_ns; /**< 0 if the sockets have had traffic since the last poll began. */
	uint64_t active_until_ns;
};

/** Records traffic: an event, or a write, which a response is likely to follow. */
static inline void rp_poll_pace_wake(struct rp_poll_pace *p)
{
	p->due_ns = 0;
}

/** Returns true if the loop must poll the sockets now. */
static inline bool rp_poll_pace_is_due(const struct rp_poll_pace *p, uint64_t now_ns)
{
	return now_ns >= p->due_ns;
}

/** Records the start of a poll, and schedules the next one. */
static inline void rp_poll_pace_begin(struct rp_poll_pace *p, uint64_t now_ns)
{
	if (p->due_ns == 0)
		p->active_until_ns = now_ns + RP_POLL_ACTIVE_NS;
	p->due_ns = now_ns < p->active_until_ns ? now_ns : now_ns + RP_POLL_IDLE_NS;
}
