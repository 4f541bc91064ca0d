/* SPDX-License-Identifier: Apache-2.0 */

/* Counts the findings of each kind; see findings.h. */

#include <string.h>

#include <base/util/assert.h>
#include <node/admin/findings.h>

static const char *const problem_checks[RP_QUEUE_PROBLEM_COUNT] = {
	[RP_QUEUE_PROBLEM_FAILED_TASKS] = "failed_tasks",
	[RP_QUEUE_PROBLEM_OUTCOMES_NEARLY_FULL] = "outcomes_nearly_full",
	[RP_QUEUE_PROBLEM_TASKS_FAILING] = "tasks_failing",
	[RP_QUEUE_PROBLEM_UNANSWERED] = "jobs_unanswered",
	[RP_QUEUE_PROBLEM_SATURATED] = "pool_saturated",
	[RP_QUEUE_PROBLEM_TRIALS] = "awaiting_trials",
	[RP_QUEUE_PROBLEM_UNMATCHED] = "no_capable_consumer",
	[RP_QUEUE_PROBLEM_NO_CONSUMER] = "no_consumer",
	[RP_QUEUE_PROBLEM_NO_WORKER] = "no_worker_ready",
	[RP_QUEUE_PROBLEM_DEAD_LETTERS] = "dead_letters",
	[RP_QUEUE_PROBLEM_PARKED] = "parked_messages",
	[RP_QUEUE_PROBLEM_POISON] = "poison_message",
	[RP_QUEUE_PROBLEM_NEARLY_FULL] = "queue_full",
	[RP_QUEUE_PROBLEM_FAILING] = "jobs_failing",
	[RP_QUEUE_PROBLEM_FULL] = "queue_full",
	[RP_QUEUE_PROBLEM_OUTCOMES] = "outcomes_full",
};

const char *admin_check_of_problem(enum rp_queue_problem problem)
{
	return problem_checks[problem];
}

uint32_t admin_problems_of_check(const char *check)
{
	uint32_t problems = 0;

	if (strcmp(check, ADMIN_CHECK_CONSUMERS) == 0)
		return UINT32_MAX;
	for (unsigned p = RP_QUEUE_PROBLEM_NONE + 1; p < RP_QUEUE_PROBLEM_COUNT; p++) {
		if (strcmp(problem_checks[p], check) == 0)
			problems |= 1u << p;
	}
	return problems;
}

static struct admin_kind *kind_of(struct admin_kinds *kinds, const char *check)
{
	struct admin_kind *kind = kinds->at;

	for (; kind < kinds->at + kinds->count; kind++) {
		if (strcmp(kind->omitted.name, check) == 0)
			return kind;
	}
	RP_ASSERT(kinds->count < ADMIN_KINDS_MAX);
	kinds->count++;
	ringpost__v1__tally__init(&kind->omitted);
	kind->omitted.name = (char *)check;
	return kind;
}

bool admin_kinds_admit(struct admin_kinds *kinds, const char *check)
{
	struct admin_kind *kind = kind_of(kinds, check);

	if (kind->shown == kinds->shown_max) {
		kind->omitted.count++;
		return false;
	}
	kind->shown++;
	return true;
}

void admin_kinds_omit(struct admin_kinds *kinds, const char *check, uint32_t count)
{
	kind_of(kinds, check)->omitted.count += count;
}

void admin_kinds_fill(struct admin_kinds *kinds, Ringpost__V1__DiagnoseReply *reply)
{
	reply->omitted_by_check = kinds->list;
	for (struct admin_kind *kind = kinds->at; kind < kinds->at + kinds->count; kind++) {
		if (kind->omitted.count == 0)
			continue;
		kinds->list[reply->n_omitted_by_check++] = &kind->omitted;
		reply->omitted += (uint32_t)kind->omitted.count;
	}
}
