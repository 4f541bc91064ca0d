/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The rate limit of the invariant checker, which a loop keeps without including check.h. */

#include <stdint.h>

struct check;

/** Spreads checks over the iterations of a loop, so that a large shard is checked less often. */
struct check_pace {
	/** The average number of conditions that an iteration may cost. 0 means no limit. */
	uint64_t conditions_per_call;
	uint64_t debt; /**< The cost of the last check that the calls since have not made up for. */
};
