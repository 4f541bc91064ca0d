/* SPDX-License-Identifier: Apache-2.0 */

/* Reserves memory for unacked messages, and delays deliveries. See reservation.h. */

#include <queue/backlog/reservation.h>
#include <queue/state.h>

/* While the node has the memory, a queue may have this many deliveries open beyond its quota. */
#define DELIVERIES_BEYOND_QUOTA 256u
#define MEMORY_RETRY_NS (100 * RP_NS_PER_MS)

void reservation_set(struct state *s, uint32_t count)
{
	memory_charge(s->memory, ((int64_t)count - s->backlog.reserved) * RESERVATION_BYTES);
	s->backlog.reserved = count;
}

void reservation_use(struct state *s)
{
	if (reservation_spare(&s->backlog) > 0)
		reservation_set(s, s->backlog.reserved - 1);
}

/* Returns the number of open deliveries, or of dead letters, that a queue may always have. */
static uint32_t guaranteed_count(const struct state *s)
{
	uint64_t bytes = (uint64_t)DELIVERIES_BEYOND_QUOTA * RESERVATION_BYTES;
	bool node_has_memory = memory_fits_node(s->memory, bytes, MEMORY_PROGRESS);

	return node_has_memory ? DELIVERIES_BEYOND_QUOTA : DELIVERIES_MIN;
}

/*
 * Returns how many more deliveries a queue may begin without enough memory, so that a full queue
 * can be drained. `open` deliveries have begun. A result of 0 schedules another step.
 */
static uint32_t guaranteed_deliveries(struct state *s, uint32_t open)
{
	uint32_t guaranteed = guaranteed_count(s);

	if (open < guaranteed)
		return guaranteed - open;
	queue_wake_by(s->qs, s->queue, s->qs->now_ns + MEMORY_RETRY_NS);
	return 0;
}

/* Works as reservation_admit() for more messages than have a spare reservation. */
static uint32_t admit_growth(struct state *s, uint32_t count)
{
	const struct backlog *b = &s->backlog;
	uint32_t spare = reservation_spare(b);
	uint32_t parked = b->parked + b->entries[ENTRY_PARKED];
	/* These plain messages are unacked, or have come back and still have their entries. */
	uint32_t open = b->log.live - b->kept - b->ready - b->delayed - b->job_count - parked;
	uint32_t guaranteed;

	for (uint64_t more = count - spare; more > 0; more /= 2) {
		if (memory_fits_within_limit(s->memory, more * RESERVATION_BYTES))
			return spare + (uint32_t)more;
	}
	if (spare > 0)
		return spare;
	/* A full dead-letter queue must not stop the deliveries that would free memory. */
	if (memory_fits(s->memory, RESERVATION_BYTES, MEMORY_PROGRESS))
		open -= RP_MIN(open, b->entries[ENTRY_DISCARDING]);
	guaranteed = guaranteed_deliveries(s, open);
	return RP_MIN(count, guaranteed);
}

uint32_t reservation_admit(struct state *s, uint32_t count)
{
	if (count <= reservation_spare(&s->backlog))
		return count;
	return admit_growth(s, count);
}

bool reservation_may_expire(const struct state *s)
{
	uint32_t discarding = s->backlog.entries[ENTRY_DISCARDING];

	if (discarding < DELIVERIES_MIN)
		return true;
	if (discarding >= DISCARDING_MAX)
		return false;
	return memory_fits_within_limit(s->memory, ENTRY_BYTES) || discarding < guaranteed_count(s);
}

/* Returns true if the run for the delivery of an entry fits. */
static bool has_memory_for_run(const struct entry *e)
{
	/* A job has had no reservation, and waiting jobs must not keep the workers idle. */
	if (e->kind == ENTRY_JOB)
		return memory_fits(e->owner->memory, RESERVATION_RUN_BYTES, MEMORY_PROGRESS);
	return memory_fits_within_limit(e->owner->memory, RESERVATION_RUN_BYTES);
}

bool reservation_admit_entry(const struct entry *e)
{
	uint32_t open = e->owner->backlog.entries[ENTRY_ASSIGNED];

	if (open < DELIVERIES_MIN || has_memory_for_run(e))
		return true;
	return guaranteed_deliveries(e->owner, open) > 0;
}
