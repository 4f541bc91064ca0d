/* SPDX-License-Identifier: Apache-2.0 */

/* Scores queues and consumers, and keeps the first rows. See ranking.h. */

#include <string.h>

#include <dataplane/shard/ranking.h>

/** A message that has been delivered this often counts as a poison message. */
#define POISON_DELIVERIES 5

/* The context of the listing's callbacks. */
struct step {
	struct rp_ranking *r;
	const struct rp_queues *queues;
	uint32_t shard;
};

/* Compares a name with a string as strcmp() does. A name contains no zero byte. */
static int name_compare(struct rp_span name, const char *text)
{
	for (size_t i = 0; i < name.length; i++)
		if (name.data[i] != (uint8_t)text[i])
			return name.data[i] - (uint8_t)text[i];
	return text[name.length] ? -1 : 0;
}

static bool name_contains(struct rp_span name, const struct rp_name_filter *f)
{
	for (size_t start = 0; start < name.length; start++) {
		const char *at = (const char *)name.data + start;
		size_t i = 0;

		while (start + i < name.length &&
			(at[i] == f->contains[i] || at[i] == f->other_case[i]))
			i++;
		if (f->contains[i] == '\0')
			return true;
	}
	return false;
}

const char *rp_name_filter_set(struct rp_name_filter *filter, const char *contains,
	const char *other_case, const char *after)
{
	if (strlen(contains) > RP_NAME_BYTES_MAX || strlen(after) > RP_NAME_BYTES_MAX)
		return "ringpost: contains and after may have at most 255 bytes";
	if (other_case[0] != '\0' && strlen(other_case) != strlen(contains))
		return "ringpost: other_case must be empty, or have as many bytes as contains";
	strcpy(filter->contains, contains);
	strcpy(filter->other_case, other_case[0] ? other_case : contains);
	strcpy(filter->after, after);
	return NULL;
}

bool rp_name_filter_selects(const struct rp_name_filter *filter, struct rp_span name)
{
	return name_compare(name, filter->after) > 0 &&
	       (filter->contains[0] == '\0' || name_contains(name, filter));
}

static inline bool name_selected(const struct step *s, struct rp_span name)
{
	const struct rp_ranking_query *q = &s->r->query;
	bool has_filter = q->names.contains[0] != '\0' || q->names.after[0] != '\0';

	return (!has_filter || rp_name_filter_selects(&q->names, name)) &&
	       (!q->dead_letters || rp_queues_is_dead_letter_queue(s->queues, name));
}

static bool precedes(uint64_t score, struct rp_span name, const struct rp_ranking_row *other)
{
	return score != other->score ? score > other->score
				     : name_compare(name, other->row.name) < 0;
}

/* Counts a selected row. Returns the row to fill, or NULL if the row is not among the first. */
static struct rp_datapath_view_row *offer(const struct step *s, uint64_t score, struct rp_span name)
{
	struct rp_ranking *r = s->r;
	struct rp_ranking_row *row;
	uint32_t low = 0, high;

	r->matched++;
	if (r->count < r->query.limit)
		row = &r->rows[r->count];
	else if (precedes(score, name, r->sorted[r->count - 1]))
		row = r->sorted[--r->count];
	else
		return NULL;
	for (high = r->count; low < high;) {
		uint32_t middle = (low + high) / 2;

		if (precedes(score, name, r->sorted[middle]))
			high = middle;
		else
			low = middle + 1;
	}
	memmove(r->sorted + low + 1, r->sorted + low, (r->count++ - low) * sizeof(r->sorted[0]));
	r->sorted[low] = row;
	row->score = score;
	row->shard = s->shard;
	*rp_span_write((uint8_t *)row->row.name, name) = '\0';
	return &row->row;
}

static enum rp_queue_problem problem_of(const struct step *s, const struct rp_queue_info *q)
{
	bool unattended = q->consumers_local + q->consumers_remote == 0;
	/* A queue that drops its oldest messages is meant to be full. */
	bool refuses = q->counters.outcomes[RP_QUEUE_OVERFLOWED] == 0;
	uint64_t depth = q->depth, bytes = q->bytes;

	if (q->refuses_tasks)
		return RP_QUEUE_PROBLEM_OUTCOMES;
	if (depth == 0)
		return q->failing ? RP_QUEUE_PROBLEM_FAILING : RP_QUEUE_PROBLEM_NONE;
	/* The bytes never reach their limit exactly, so a refusal shows that the queue is full. */
	if (refuses && (depth >= q->depth_max ||
			       (bytes * 10 >= q->bytes_max * 9 && q->counters.refused_bytes > 0)))
		return RP_QUEUE_PROBLEM_FULL;
	if (q->failing)
		return RP_QUEUE_PROBLEM_FAILING;
	if (refuses && (depth * 10 >= q->depth_max * 9ull || bytes * 10 >= q->bytes_max * 9))
		return RP_QUEUE_PROBLEM_NEARLY_FULL;
	if (q->poison_id != 0 || q->oldest_deliveries >= POISON_DELIVERIES)
		return RP_QUEUE_PROBLEM_POISON;
	if (q->parked > 0)
		return RP_QUEUE_PROBLEM_PARKED;
	if (unattended && rp_queues_is_dead_letter_queue(s->queues, q->name))
		return RP_QUEUE_PROBLEM_DEAD_LETTERS;
	/* With the default deadline, a job would fail before it has waited for `stuck_ns`. */
	if (q->ready_oldest_ns < s->r->query.stuck_ns / 3)
		return RP_QUEUE_PROBLEM_NONE;
	if (q->lacks_worker)
		return RP_QUEUE_PROBLEM_NO_WORKER;
	if (unattended && q->ready > 0 && q->ready_oldest_ns >= s->r->query.stuck_ns)
		return RP_QUEUE_PROBLEM_NO_CONSUMER;
	if (q->unmatched && !unattended)
		return RP_QUEUE_PROBLEM_UNMATCHED;
	if (q->saturated && q->waits_for && strcmp(q->waits_for, "trial") == 0)
		return RP_QUEUE_PROBLEM_TRIALS;
	return q->saturated ? RP_QUEUE_PROBLEM_SATURATED : RP_QUEUE_PROBLEM_NONE;
}

/* Returns a bit for each enum rp_queue_problem that a queue reports. */
static uint32_t problems_of(const struct step *s, const struct rp_queue_info *q)
{
	enum rp_queue_problem worst = problem_of(s, q);
	uint32_t problems = 0;

	if (worst != RP_QUEUE_PROBLEM_NONE)
		problems |= 1u << worst;
	else if (q->is_unanswered && !q->paused)
		problems |= 1u << RP_QUEUE_PROBLEM_UNANSWERED;
	if (q->tasks_failing)
		problems |= 1u << RP_QUEUE_PROBLEM_TASKS_FAILING;
	if (q->outcomes_nearly_full && !q->refuses_tasks)
		problems |= 1u << RP_QUEUE_PROBLEM_OUTCOMES_NEARLY_FULL;
	if (q->tasks_to_repair > 0)
		problems |= 1u << RP_QUEUE_PROBLEM_FAILED_TASKS;
	return problems;
}

/* Counts a queue's problems. Returns the bits of those for which the ranking still needs rows. */
static uint32_t problems_count(struct rp_ranking *r, uint32_t problems)
{
	uint32_t needed = 0;

	for (; problems != 0; problems &= problems - 1) {
		unsigned problem = (unsigned)__builtin_ctz(problems);

		r->problem_counts[problem]++;
		if (r->problem_counts[problem] <= r->query.rows_per_problem)
			needed |= 1u << problem;
	}
	return needed;
}

static uint64_t queue_score(const struct step *s, const struct rp_queue_info *q)
{
	switch (s->r->query.order) {
	case RP_RANKING_NAME:
		break;
	case RP_RANKING_UNACKED:
		return q->unacked;
	case RP_RANKING_OLDEST:
		return RP_MAX(q->ready_oldest_ns, q->unacked_oldest_ns);
	case RP_RANKING_PROBLEMS:
		return 31 - (unsigned)__builtin_clz(problems_of(s, q));
	case RP_RANKING_SILENT:
		return q->silent_ns;
	case RP_RANKING_FAILURES:
		return (uint64_t)q->recent.failed + q->recent_attempts.failed;
	case RP_RANKING_FAILED_TASKS:
		return q->tasks[RP_TASK_FAILED];
	case RP_RANKING_MESSAGES:
		return q->depth;
	case RP_RANKING_BYTES:
		return q->bytes;
	case RP_RANKING_CONSUMERS:
		return q->consumers_local + q->consumers_remote;
	case RP_RANKING_ENQUEUED:
		return q->counters.enqueued;
	}
	return 0;
}

static void on_queue(void *ctx, const struct rp_queue_info *info)
{
	const struct step *s = ctx;
	struct rp_datapath_view_row *row;
	uint32_t needed = 0;

	if (!info->local || !name_selected(s, info->name))
		return;
	if (s->r->query.problems != 0 && (problems_of(s, info) & s->r->query.problems) == 0)
		return;
	if (s->r->query.order == RP_RANKING_PROBLEMS) {
		needed = problems_count(s->r, problems_of(s, info));
		if (needed == 0)
			return;
	}
	row = offer(s, queue_score(s, info), info->name);
	if (!row)
		return;
	RP_CONTAINER_OF(row, struct rp_ranking_row, row)->problems = needed;
	row->queue = *info;
	rp_queue_describe(s->queues, info->name, &row->details);
}

static bool consumer_has_problem(const struct rp_queue_consumer_info *c, uint64_t stuck_ns)
{
	const struct rp_queue_worker_info *w = &c->worker;

	if (rp_ranking_is_stuck(c, stuck_ns) || c->recalls >= RP_RANKING_RECALLS)
		return true;
	if (rp_ranking_is_hung(w, stuck_ns) || rp_ranking_has_stuck_slot(w, stuck_ns))
		return true;
	return w->is_ejected || w->is_silent || w->is_slow;
}

static void on_consumer(void *ctx, const struct rp_queue_consumer_info *info)
{
	const struct step *s = ctx;
	enum rp_ranking_order order = s->r->query.order;
	bool needs_problem = order == RP_RANKING_PROBLEMS || s->r->query.problems != 0;
	struct rp_span match = info->match;
	struct rp_datapath_view_row *row;

	if (!info->dispatched || !name_selected(s, info->name))
		return;
	if (needs_problem && !consumer_has_problem(info, s->r->query.stuck_ns))
		return;
	row = offer(s,
		order == RP_RANKING_NAME      ? 0
		: order == RP_RANKING_UNACKED ? info->unacked
		: order == RP_RANKING_OLDEST  ? info->oldest_ns
					      : info->silent_ns,
		info->name);
	if (!row)
		return;
	row->consumer = *info;
	match.length = RP_MIN(match.length, sizeof(row->match) - 1);
	*rp_span_write((uint8_t *)row->match, match) = '\0';
}

void rp_ranking_step(struct rp_ranking *r, const struct rp_queues *queues, uint32_t shard)
{
	const struct rp_queue_page page = {.cursor = r->cursor, .rows_max = RP_RANKING_STEP_ROWS};
	struct step s = {.r = r, .queues = queues, .shard = shard};

	r->cursor = r->query.consumers ? rp_queue_list_consumers(queues, &page, on_consumer, &s)
				       : rp_queues_list(queues, &page, on_queue, &s);
}
