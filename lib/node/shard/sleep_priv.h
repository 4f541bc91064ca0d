/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The rule for how long an idle shard sleeps. The rule is a pure function so that it can be tested.
 */

#include <stdbool.h>

#include <base/util/units.h>

/** The longest sleep of a shard that polls a port. An arriving frame does not wake the shard. */
#define SHARD_SLEEP_NS_POLLING (20 * RP_NS_PER_US)
/** The longest sleep of other shards, which rings and sockets do wake. */
#define SHARD_SLEEP_NS_MAX (100 * RP_NS_PER_MS)

/**
 * Computes how long to sleep after an iteration without work.
 *
 * @param at_ns The next deadline.
 * @param polls The shard polls a port.
 * @param full A device has refused frames. The deadline is then always in the past, but the shard
 *   sleeps anyway, because the reader of a virtual device may need this CPU to make space.
 * @return The duration in nanoseconds, or 0 to stay awake.
 */
static inline uint64_t shard_sleep_ns(uint64_t at_ns, uint64_t now_ns, bool polls, bool full)
{
	uint64_t most_ns = polls ? SHARD_SLEEP_NS_POLLING : SHARD_SLEEP_NS_MAX;

	if (full)
		return SHARD_SLEEP_NS_POLLING;
	return at_ns <= now_ns ? 0 : RP_MIN(at_ns - now_ns, most_ns);
}
