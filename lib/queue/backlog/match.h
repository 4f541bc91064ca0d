/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The two walks that put stored messages on the ready lists of a queue with filters.
 *
 * One cursor follows the end of the log and matches each new plain message once. A pass matches the
 * older ready messages again, for all the filters that have appeared since the previous pass. The
 * consumers of those filters get no message before the pass has ended.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** The result of match_step() if every message that may be delivered now is on its list. */
#define MATCH_COMPLETE UINT64_MAX

/** A pass goes through these stages in order, and pass_next_stage() is the only transition. */
enum pass_stage {
	PASS_ENTRIES,	/**< The pass matches the ready entries. */
	PASS_LOG,	/**< The pass matches the ready plain messages. */
	PASS_RELEASING, /**< The pass lets the consumers of its filters take messages. */
};

struct pass {
	struct rp_list filters; /**< The new filters, by filter.pending. */
	enum pass_stage stage;
	uint64_t next_id;    /**< The position within the stage. */
	uint64_t end_id;     /**< Newer entries have met the filters on arrival. */
	uint64_t log_end_id; /**< The same for plain messages. */
};

/**
 * Advances both walks with at most half of the work budget.
 *
 * @return MATCH_COMPLETE if the cursor has caught up. Otherwise the ready lists are complete only
 *   below the returned id.
 */
uint64_t match_step(struct state *s);

/** Returns true if a filter waits for the end of a pass. */
static inline bool match_is_pending(const struct state *s)
{
	return s->pass || !rp_list_empty(&s->pools.new_filters);
}

/** Frees the pass of a state that has no filters. */
void match_fini(struct state *s);
