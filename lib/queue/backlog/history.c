/* SPDX-License-Identifier: Apache-2.0 */

/* Updates the history in a message's entry. See history.h. */

#include <queue/backlog/history.h>
#include <queue/state.h>

/* A higher delivery count could grow into the flag of a mark. */
#define DELIVERIES_MAX (MARK_PARKED / 2)

void entry_count_delivery(struct entry *e)
{
	e->deliveries++;
	if (!entry_task(e))
		return;
	e->task->delivered_ns = e->owner->qs->now_ns;
	task_set_progress(e->owner, e->task, (struct rp_span){0});
}

void entry_undo_delivery(struct entry *e)
{
	if (e->deliveries > 0)
		e->deliveries--;
}

void entry_assume_deliveries(struct entry *e, uint32_t count)
{
	e->deliveries = RP_MAX(e->deliveries, count);
}

void entry_set_failures(struct entry *e, uint32_t failures, uint8_t crashes)
{
	e->failures = failures;
	e->crashes = crashes;
	if (e->kind == ENTRY_PLAIN && crashes == 0)
		e->is_culprit = false;
}

static uint32_t low_bits_of_acks(uint32_t acks)
{
	return acks & ((1u << ENTRY_ACKS_BITS) - 1);
}

void entry_blame(struct entry *e, uint32_t pauses, uint32_t acks)
{
	e->is_culprit = true;
	e->pauses = RP_MIN(RP_MAX(pauses, 1u), (1u << ENTRY_PAUSES_BITS) - 1);
	e->acks_at_crash = low_bits_of_acks(acks);
}

enum blame entry_blame_at(const struct entry *e, uint32_t acks)
{
	if (!e->is_culprit)
		return BLAME_NONE;
	return e->acks_at_crash == low_bits_of_acks(acks) ? BLAME_UNPROVEN : BLAME_OTHERS_SUCCEED;
}

void entry_acquit(struct entry *e)
{
	e->crashes = RP_MIN((unsigned)e->crashes, CRASHES_OF_SUSPECT - 1);
}

void entry_add_rejector(struct entry *e, const uint8_t uuid[RP_UUID_BYTES])
{
	void *rejector = vector_append(e->owner->memory, &e->rejectors, RP_UUID_BYTES);

	memcpy(rejector, uuid, RP_UUID_BYTES);
}

void entry_forget_rejectors(struct entry *e)
{
	e->rejectors.length = 0;
}

void entry_count_backoff(struct entry *e)
{
	e->backoffs = RP_MIN(e->backoffs + 1u, BACKOFFS_MAX);
}

void entry_keep_reason(struct entry *e, struct rp_span text)
{
	struct memory *memory = e->owner->memory;
	uint8_t *copy;

	vector_free(memory, &e->reason);
	if (text.length == 0)
		return;
	text.length = RP_MIN(text.length, RP_QUEUE_REASON_BYTES_MAX);
	copy = vector_append(memory, &e->reason, text.length + 1);
	rp_span_write(copy, text);
	copy[text.length] = '\0';
}

void entry_restore_history(struct entry *e, const struct frame_entry *in, struct rp_span rejectors,
	struct rp_span reason)
{
	struct memory *memory = e->owner->memory;

	e->deliveries = RP_MIN(in->deliveries, DELIVERIES_MAX);
	e->failures = in->failures;
	e->backoffs = RP_MIN(in->backoffs, BACKOFFS_MAX);
	e->outcome = in->outcome;
	e->crashes = RP_MIN(in->crashes, CRASHES_MAX);
	e->rejectors.length = 0;
	if (rejectors.length > 0)
		rp_span_write(vector_append(memory, &e->rejectors, rejectors.length), rejectors);
	entry_keep_reason(e, reason);
}
