/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Derives etcd revisions from the wall clock, so that revisions keep increasing across restarts. */

#include <stdint.h>

/** 2026-01-01 00:00:00 UTC in microseconds since 1970. */
#define RP_REVISION_ORIGIN_US 1767225600000000ull
#define RP_REVISION_TICK_US 10

/**
 * The highest revision from which a consumer may resume. The consumer's events count upwards from
 * that revision, and the limit keeps them from overflowing.
 */
#define RP_REVISION_START_MAX (INT64_MAX / 2)

/**
 * Converts a wall-clock time to a revision.
 *
 * Nothing survives a restart, so the store and the consumers start their revisions from the clock.
 * A new run then starts above the previous one, provided that the previous run used fewer than
 * 100,000 revisions per second on average. The result has at most 14 digits until 2057. Lua's cjson
 * encodes longer numbers inexactly.
 *
 * @param wall_us Microseconds since 1970.
 * @return The revision, at least 2 even if the clock is not set.
 */
static inline int64_t rp_revision_at(uint64_t wall_us)
{
	uint64_t since_us = wall_us > RP_REVISION_ORIGIN_US ? wall_us - RP_REVISION_ORIGIN_US : 0;

	return (int64_t)(since_us / RP_REVISION_TICK_US) + 2;
}

/**
 * Returns the revision for a response without events on a consumer's watch.
 *
 * A consumer's events have even revisions. Some clients resume from the revision of such a response
 * and others from the next revision, and an odd revision makes both find the next event.
 *
 * @param last_revision The client has all events up to this revision; 0 if it has none.
 */
static inline int64_t rp_revision_of_progress(int64_t last_revision)
{
	return (last_revision > 0 ? last_revision : 0) | 1;
}
