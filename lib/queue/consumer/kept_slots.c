/* SPDX-License-Identifier: Apache-2.0 */

/* Counts the slots that a worker's abandoned handlers may take. See kept_slots.h. */

#include <queue/consumer/kept_slots.h>

static void kept_slots_sum(struct kept_slots *kept)
{
	kept->count = (uint64_t)kept->busy + kept->revoked + kept->returned;
}

/* Makes all present revocations the group that is released next. */
static void kept_slots_mark(struct kept_slots *kept)
{
	kept->marked = kept->revoked;
	kept->mark_event = kept->last_event;
}

void kept_slots_add_revoked(struct kept_slots *kept, const struct rp_consumer_settings *settings,
	uint32_t count, uint64_t event)
{
	if (!settings->exact_slots)
		return;
	/* A faulty worker has reported an event in advance, and need not report it again. */
	if (event <= settings->busy_event)
		return;
	kept->revoked += RP_MIN(count, UINT32_MAX - kept->revoked);
	kept->last_event = event;
	if (kept->marked == 0)
		kept_slots_mark(kept);
	kept_slots_sum(kept);
}

void kept_slots_add_returned(struct kept_slots *kept)
{
	kept->returned++;
	kept_slots_sum(kept);
}

void kept_slots_free_returned(struct kept_slots *kept)
{
	kept->returned = 0;
	kept_slots_sum(kept);
}

void kept_slots_apply_report(struct kept_slots *kept, const struct rp_consumer_settings *settings)
{
	if (!settings->exact_slots) {
		*kept = (struct kept_slots){0};
		return;
	}
	if (settings->busy_event >= kept->last_event) {
		kept->revoked = 0;
		kept_slots_mark(kept);
	} else if (settings->busy_event >= kept->mark_event) {
		kept->revoked -= kept->marked;
		kept_slots_mark(kept);
	}
	kept->busy = settings->busy;
	kept_slots_sum(kept);
}
