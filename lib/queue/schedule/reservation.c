/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reserves memory for unacked messages, and delays deliveries. See reservation.h.
 *
 * Terms (lib/queue/state.h defines the general ones):
 * - entry: the larger record of a job, or of a message that is retried or being discarded.
 * - run: the record of consecutive events of one consumer, kept for acks and for a resume.
 * - parked: kept in the queue, but not delivered until an operator requeues the message.
 */

#include <queue/journal.h>
#include <queue/schedule/outcome.h>
#include <queue/schedule/reservation.h>

/* While the node has the memory, a queue may have this many deliveries open beyond its quota. */
#define DELIVERIES_BEYOND_QUOTA 256u
#define MEMORY_RETRY_NS (100 * RP_NS_PER_MS)
/* The outcomes of running tasks take at most this fraction of a limit. */
#define RUNNING_DIVISOR 2
/* Those outcomes may take a queue this fraction beyond its limit. */
#define OVERDRAFT_DIVISOR 4

RP_NOINLINE void reservation_set(struct state *s, uint32_t count)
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
static RP_COLD uint32_t guaranteed_deliveries(struct state *s, uint32_t open)
{
	uint32_t guaranteed = guaranteed_count(s);

	if (open < guaranteed)
		return guaranteed - open;
	queue_wake_by(s->qs, s->queue, s->qs->now_ns + MEMORY_RETRY_NS);
	return 0;
}

/* Works as reservation_admit() for more messages than have a spare reservation. */
static RP_NOINLINE uint32_t admit_growth(struct state *s, uint32_t count)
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

/* ---- The outcomes of running tasks ---- */

/* The space for one or more outcomes; see reservation.h. */
struct outcome_space {
	uint64_t promised_bytes, reserved_bytes;
};

static struct outcome_space space_for_task(const struct open_task *task)
{
	return (struct outcome_space){OUTCOME_BYTES_MAX + (uint64_t)task->max_bytes,
		OUTCOME_BYTES_MAX + RP_MIN(task->max_bytes, RESULT_RESERVATION_MAX)};
}

void reservation_count_outcome(struct state *s, const struct open_task *task, int sign)
{
	const struct outcome_space space = space_for_task(task);
	struct task_table *table = s->tasks;
	uint64_t memory_bytes;
	int64_t growth_bytes;

	table->promised_bytes += sign * space.promised_bytes;
	table->reserved_bytes += sign * space.reserved_bytes;
	/* A result only passes through the memory of a queue on disk. */
	if (s->backlog.log.pager)
		memory_bytes = (uint64_t)table->counts[RP_TASK_RUNNING] * OUTCOME_BYTES_MAX;
	else
		memory_bytes = table->reserved_bytes;
	growth_bytes = (int64_t)(memory_bytes - table->charged_bytes);
	memory_charge(s->memory, growth_bytes);
	__atomic_fetch_add(&s->qs->config.budget->outcome_bytes, growth_bytes, __ATOMIC_RELAXED);
	table->charged_bytes = memory_bytes;
}

uint64_t reservation_disk_bytes(const struct state *s)
{
	return s->tasks && s->backlog.log.pager ? s->tasks->reserved_bytes : 0;
}

uint64_t reservation_outcome_bytes(const struct state *s, uint64_t limit_bytes)
{
	uint64_t bytes;

	if (!s->tasks)
		return 0;
	bytes = s->policy->bytes_max ? s->tasks->promised_bytes : s->tasks->reserved_bytes;
	/* A single task may run with a larger promise, and must not keep new tasks out. */
	bytes = RP_MIN(bytes, limit_bytes / RUNNING_DIVISOR);
	return bytes - RP_MIN(bytes, limit_bytes / OVERDRAFT_DIVISOR);
}

static bool fits_bytes_limit(const struct state *s, uint64_t running_bytes, uint64_t limit_bytes)
{
	if (running_bytes > limit_bytes / RUNNING_DIVISOR)
		return false;
	return s->backlog.log.bytes + running_bytes <=
	       limit_bytes + limit_bytes / OVERDRAFT_DIVISOR;
}

/* Checks the limit on the queue's bytes for the outcomes of all running tasks. */
static bool fits_queue(const struct state *s, struct outcome_space all)
{
	if (s->policy->bytes_max)
		return fits_bytes_limit(s, all.promised_bytes, s->policy->bytes_max);
	/* The node's default limit does not apply to a queue on disk. */
	if (s->backlog.log.pager)
		return true;
	return fits_bytes_limit(s, all.reserved_bytes, s->qs->config.limits.bytes_max);
}

/* Returns true if the outcomes of all running tasks leave new messages their part of the quota. */
static bool fits_quota_share(const struct state *s, struct outcome_space all)
{
	const struct rp_quota *quota = s->policy->quota;
	enum rp_quota_resource resource =
		s->backlog.log.pager ? RP_QUOTA_disk_bytes : RP_QUOTA_memory_bytes;

	return !quota || all.reserved_bytes <= (uint64_t)quota->limits[resource] / RUNNING_DIVISOR;
}

/*
 * Returns true if a queue in memory may reserve `more_bytes` beside the other queues of the node.
 * All reservations share half of the node's memory, and a queue takes no more than it leaves of
 * that half. A lone queue thus gets a quarter of the memory, and busy queues approach equal shares.
 */
static bool fits_node_share(const struct state *s, uint64_t more_bytes)
{
	const struct rp_queue_budget *budget = s->qs->config.budget;
	uint64_t node_bytes =
		__atomic_load_n(&budget->outcome_bytes, __ATOMIC_RELAXED) + more_bytes;
	uint64_t own_bytes = s->tasks->reserved_bytes + more_bytes;
	uint64_t shared_bytes = memory_budget_bytes(s->memory) / RUNNING_DIVISOR;

	/* The long tasks of other queues must not keep this queue from running a few tasks. */
	if (s->tasks->counts[RP_TASK_RUNNING] < DELIVERIES_MIN)
		node_bytes = own_bytes;
	return node_bytes + own_bytes <= shared_bytes;
}

/* Returns true if there is space for further outcomes beside those of the running tasks. */
static bool has_outcome_space(const struct state *s, struct outcome_space more)
{
	const struct task_table *table = s->tasks;
	const struct outcome_space all = {table->promised_bytes + more.promised_bytes,
		table->reserved_bytes + more.reserved_bytes};
	/* The accounts of the node and of the quota include the present reservations. */
	uint64_t uncharged_bytes = all.promised_bytes - table->reserved_bytes;

	if (!fits_queue(s, all) || !fits_quota_share(s, all))
		return false;
	if (s->journal && !s->qs->journal->has_space(s, uncharged_bytes))
		return false;
	if (s->backlog.log.pager)
		return memory_fits(s->memory, OUTCOME_BYTES_MAX, MEMORY_PROGRESS);
	if (!fits_node_share(s, more.reserved_bytes))
		return false;
	return memory_fits_own(s->memory, uncharged_bytes, MEMORY_PROGRESS) &&
	       memory_fits_node(s->memory, more.reserved_bytes, MEMORY_PROGRESS);
}

bool reservation_fits_task(const struct state *s, const struct log_ref *r)
{
	const struct backlog *b = &s->backlog;

	if (has_outcome_space(s, space_for_task(task_at(s, r))))
		return true;
	if (s->tasks->counts[RP_TASK_RUNNING] > 0)
		return false;
	/* A task whose `max_bytes` is too large for the limits runs alone. */
	if (has_outcome_space(s, (struct outcome_space){0}))
		return true;
	/* If waiting messages have filled the queue, only running a task can free any space. */
	return b->kept_bytes <= b->log.bytes - b->kept_bytes;
}

RP_NOINLINE bool reservation_admit_task(struct state *s, const struct log_ref *r)
{
	s->tasks->lacks_space = !reservation_fits_task(s, r);
	if (s->tasks->lacks_space)
		queue_wake_by(s->qs, s->queue, s->qs->now_ns + MEMORY_RETRY_NS);
	return !s->tasks->lacks_space;
}
