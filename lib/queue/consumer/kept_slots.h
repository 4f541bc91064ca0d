/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The slots of a worker that are taken although the dispatcher has no delivery in them.
 *
 * A handler may run on after its delivery has been revoked. A worker with the setting `exact_slots`
 * therefore sends *reports*, each with the number of such handlers as of an event. A slot is kept:
 *
 * - for each handler in the last report;
 * - for each revocation after the event of that report, because the handler may still run;
 * - for each returned delivery, until a short time has passed. The worker has had no free slot,
 *   whatever its reports say, perhaps because of the deliveries of an earlier dispatcher. Without
 *   the wait, the message would travel to that worker and back in a loop.
 *
 * No slot is kept for good, because a worker answers every revocation with a report, and every
 * attach is a report. The counts are estimates that err towards a taken slot. A delivery that finds
 * no free slot nevertheless is returned by the worker, and does no harm.
 *
 * Invariants:
 * - `count` is `busy` + `revoked` + `returned`, and is 0 without the setting `exact_slots`.
 * - `marked` is at most `revoked`, and is 0 only together with `revoked`.
 *
 * The functions change only the struct. The caller updates the consumer's credit.
 */

#include <model/consumer_settings.h>

/** The longest time for which a returned delivery keeps its slot. */
#define KEPT_RETURN_NS (100 * RP_NS_PER_MS)

struct kept_slots {
	uint64_t count;	   /**< All kept slots. */
	uint32_t busy;	   /**< The handlers in the last report. */
	uint32_t returned; /**< The recently returned deliveries. */
	/**
	 * The revocations that no report has covered, up to `last_event`. The events of single
	 * revocations are not kept. The first `marked` ones, up to `mark_event`, are released
	 * together, so that reports free slots even while further revocations keep following.
	 */
	uint32_t revoked, marked;
	uint64_t mark_event, last_event;
};

/** Keeps the slots of `count` revoked deliveries, of which the last has the event `event`. */
void kept_slots_add_revoked(struct kept_slots *kept, const struct rp_consumer_settings *settings,
	uint32_t count, uint64_t event);

/** Keeps the slot of a delivery that a worker with the setting `exact_slots` has returned. */
void kept_slots_add_returned(struct kept_slots *kept);

/** Frees the slots of returned deliveries. */
void kept_slots_free_returned(struct kept_slots *kept);

/** Applies the report in a consumer's settings. */
void kept_slots_apply_report(struct kept_slots *kept, const struct rp_consumer_settings *settings);
