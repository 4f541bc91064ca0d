/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Limits the rate of a log line that a remote caller can trigger, so that the caller cannot fill
 * the disk or hide other lines. Each limit belongs to one thread.
 */

#include <inttypes.h>

#include <base/util/log.h>
#include <base/util/units.h>

/** A limit allows RP_LOG_LIMIT_LINES lines in each interval of RP_LOG_LIMIT_NS. */
#define RP_LOG_LIMIT_LINES 10
#define RP_LOG_LIMIT_NS (10 * RP_NS_PER_S)

/** The state of one limit. A zeroed struct is ready for use. */
struct rp_log_limit {
	uint64_t interval_end_ns;
	uint64_t count; /**< The events in the current interval, logged or not. */
};

/**
 * Counts an event. The first event of an interval also logs a warning with the number of lines that
 * the previous interval suppressed.
 *
 * @param events Names the events in that warning, such as "refused links".
 * @param now_ns The monotonic time.
 * @return True if the caller may log the event.
 */
static inline bool rp_log_limit_allow(struct rp_log_limit *limit, enum rp_log_component component,
	const char *events, uint64_t now_ns)
{
	if (now_ns >= limit->interval_end_ns) {
		if (limit->count > RP_LOG_LIMIT_LINES)
			RP_LOG(component, RP_LOG_WARNING, "%" PRIu64 " earlier %s were not logged",
				limit->count - RP_LOG_LIMIT_LINES, events);
		*limit = (struct rp_log_limit){.interval_end_ns = now_ns + RP_LOG_LIMIT_NS};
	}
	return ++limit->count <= RP_LOG_LIMIT_LINES;
}
