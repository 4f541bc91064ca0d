/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The rules for when an idle shard sleeps, and for how long. The rules are pure functions so that
 * they can be tested. See "Idle shards" in lib/net/port/README.md.
 */

#include <stdbool.h>

#include <base/util/units.h>

/** The range of a sleep while the shard has a port that cannot wake the shard. */
#define SHARD_SLEEP_NS_POLLING (20 * RP_NS_PER_US)
#define SHARD_SLEEP_NS_POLLING_MAX (250 * RP_NS_PER_US)
/** Within that range, a sleep lasts this fraction of the time for which the shard has been idle. */
#define SHARD_SLEEP_IDLE_PART 16
/**
 * Between those sleeps, the shard polls only its ports for at most this time. A whole iteration
 * then follows, because a port can have output that no deadline announces, such as the frames of
 * LACP.
 */
#define SHARD_DOZE_NS_MAX (4 * RP_NS_PER_MS)
/** The longest sleep of other shards, which rings, sockets and interrupts do wake. */
#define SHARD_SLEEP_NS_MAX (100 * RP_NS_PER_MS)

/** A sched_yield() that takes longer than this has let another thread run. */
#define SHARD_YIELD_NS_ALONE (10 * RP_NS_PER_US)
/** After such a yield, the shard does not spin for this multiple of the yield's duration. */
#define SHARD_NO_SPIN_FACTOR 100
#define SHARD_NO_SPIN_NS_MAX RP_NS_PER_S

/**
 * Computes how long to sleep after an iteration without work.
 *
 * @param at_ns The next deadline.
 * @param idle_ns The time since the shard last had work.
 * @param polls The shard has a port without a receive interrupt.
 * @param full A device has refused frames. The deadline is then always in the past, but the shard
 *   sleeps anyway, because the reader of a virtual device may need this CPU to make space.
 * @return The duration in nanoseconds, or 0 to stay awake.
 */
static inline uint64_t shard_sleep_ns(
	uint64_t at_ns, uint64_t now_ns, uint64_t idle_ns, bool polls, bool full)
{
	uint64_t most_ns = SHARD_SLEEP_NS_MAX;

	if (full)
		return SHARD_SLEEP_NS_POLLING;
	if (polls) {
		most_ns = RP_MAX(idle_ns / SHARD_SLEEP_IDLE_PART, SHARD_SLEEP_NS_POLLING);
		most_ns = RP_MIN(most_ns, SHARD_SLEEP_NS_POLLING_MAX);
	}
	return at_ns <= now_ns ? 0 : RP_MIN(at_ns - now_ns, most_ns);
}

/**
 * Computes for how long an idle shard sleeps at once instead of spinning, after a yield that took
 * `yield_ns`. Spinning would take the CPU from the other thread. Yielding again would also delay
 * the shard, because new work wakes only a shard that sleeps.
 */
static inline uint64_t shard_no_spin_ns(uint64_t yield_ns)
{
	if (yield_ns <= SHARD_YIELD_NS_ALONE)
		return 0;
	return RP_MIN(yield_ns * SHARD_NO_SPIN_FACTOR, SHARD_NO_SPIN_NS_MAX);
}
