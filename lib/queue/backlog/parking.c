/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parks messages, and folds the entries of parked and delayed messages into their descriptors. See
 * parking_priv.h.
 */

#include <base/util/assert.h>
#include <queue/backlog/backlog.h>
#include <queue/backlog/delay_priv.h>
#include <queue/backlog/entry_priv.h>
#include <queue/backlog/parking_priv.h>
#include <queue/backlog/trace.h>
#include <queue/journal.h>
#include <queue/state.h>

/* Memory is plentiful while this many quarters are free. */
#define PLENTIFUL_FREE_QUARTERS 3

void desc_park(struct state *s, struct log_desc *desc)
{
	desc_set_state(desc, DESC_PARKED);
	desc->owner = NULL;
	desc->keeps_summary = false;
	s->backlog.parked++;
}

/* Returns true if the node and the tenant can afford to keep data that is only informative. */
static bool memory_is_plentiful(const struct memory *memory)
{
	uint64_t limit_bytes = memory->allocator->budget->limit_bytes;

	return memory_free_bytes(memory) >= limit_bytes / 4 * PLENTIFUL_FREE_QUARTERS &&
	       memory_fits(memory, 0, MEMORY_NEW_WORK);
}

/* Returns true if a message group or a consumer group needs the entry of a delayed retry. */
static bool entry_is_needed_by_group(const struct entry *e)
{
	/* A retry holds back its message group through its entry, of which a group has only one. */
	if (e->message_group && e->owner->policy->group_limit == 1)
		return true;
	if (e->seeks_group)
		return true;
	/* A consumer group's limit counts the entries, and also bounds their number. */
	return entry_group(e) && e->group->settings.pending_max;
}

/* Returns true if an entry is a delayed retry of which a descriptor can store everything. */
static bool entry_fits_delayed_desc(const struct entry *e)
{
	if (e->state != ENTRY_DELAYED || e->kind != ENTRY_PLAIN)
		return false;
	if (entry_is_suspect(e) || entry_is_orphan(e) || e->rejectors.length > 0)
		return false;
	if (e->deliveries == 0 || e->deliveries > DESC_DELIVERIES_MAX)
		return false;
	/* The descriptor has only a few bits for the deliveries that were no failures. */
	return e->deliveries - e->failures <= DESC_FORGIVEN_MAX;
}

/*
 * Saves memory by replacing the entry of a parked or delayed message with its descriptor. Does
 * nothing if the entry has state that is needed and that a descriptor cannot keep.
 */
void entry_fold(struct entry *e)
{
	struct state *s = e->owner;
	struct log_ref r = entry_ref(e);
	struct log_desc *desc = log_desc(&r);
	uint64_t until_ns = e->until_ns;

	/* The text of the last retry is only informative, and is kept while memory is plentiful. */
	if (e->reason.length > 0 && memory_is_plentiful(s->memory))
		return;
	/* The descriptor of a parked message has its mark already. */
	if (e->state == ENTRY_PARKED) {
		entry_free(e);
		desc_park(s, desc);
		return;
	}
	if (entry_is_needed_by_group(e) || !entry_fits_delayed_desc(e))
		return;
	log_mark(&r, mark_word(e->deliveries, e->failures, e->backoffs));
	desc->keeps_summary = false;
	entry_free(e);
	delays_add(s, &r, until_ns);
}

void entry_park(struct entry *e)
{
	struct state *s = e->owner;
	struct log_ref r = entry_ref(e);

	if (entry_task(e)) {
		backlog_discard(s, &r, RP_QUEUE_REJECTED);
		return;
	}
	STATE_COUNT(s, parkings, 1);
	TRACE(s, e->id, 1, .step = "parked", .deliveries = e->deliveries);
	entry_set_state(e, ENTRY_PARKED);
	/* A durable queue records the parking, which must survive a failover. */
	if (s->journal)
		s->qs->journal->mark(s, &r, desc_mark(log_desc(&r)));
	entry_fold(e);
}

void backlog_unpark(struct state *s, const struct log_ref *r)
{
	struct log_desc *desc = log_desc(r);
	/* A count of 0 would stand for a first delivery. */
	uint32_t mark = mark_word(/* deliveries= */ 1, /* failures= */ 0, /* backoffs= */ 0);

	RP_ASSERT(message_is_parked(r));
	if (desc->state == DESC_ENTRY)
		entry_free(desc->owner);
	else
		desc_leave_state(s, desc);
	if (s->journal)
		s->qs->journal->mark(s, r, mark);
	else
		log_mark(r, mark);
	/*
	 * A delay of zero lets backlog_end_delays() wait for the key and for memory if necessary.
	 */
	delays_add(s, r, s->qs->now_ns);
}
