/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The checks of Admin.Diagnose for the queues that this node dispatches. See diagnose_queue_priv.h.
 */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <base/util/escape.h>
#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_queue_priv.h>
#include <node/admin/diagnose_report_priv.h>
#include <node/admin/findings.h>

void diagnose_racks(struct rp_admin *admin, struct findings *all)
{
	char name[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];
	struct rp_span example;
	uint32_t count = admin->ops->shared_racks(admin->ctx, &example);
	struct finding *x;

	if (count == 0)
		return;
	x = finding_add(all, false, "shared_rack",
		"%u durable queue%s of this dispatcher, such as \"%s\", must keep several copies in one rack, because no node of another rack can take a copy",
		count, count == 1 ? "" : "s",
		rp_escape(name, sizeof(name), (const char *)example.data, example.length));
	REMEDY(x,
		"start or add nodes in further racks, lower `copies`, or correct the option rack");
}

static bool waits_for(const struct rp_queue_info *q, const char *cause)
{
	return q->waits_for && strcmp(q->waits_for, cause) == 0;
}

/* Returns the word for what waits in a queue. */
static const char *waiting_noun(const struct rp_queue_info *q)
{
	if (q->tasks[RP_TASK_WAITING] > 0)
		return "task";
	return q->has_jobs ? "job" : "message";
}

#define FULL_LINK_REMEDY "relieve the link that the finding link_full names"

/* Begins a remedy with what makes a queue deliver faster. More consumers do not always help. */
static void advise_delivery(struct finding *x, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	const char *noun = q->is_pool ? "worker" : "consumer";
	const char *word = finding_shell_word(row->name);

	if (q->paused)
		REMEDY(x, "end the pause with `ringpostctl queue resume %s`", word);
	else if (q->parked > q->depth / 2)
		REMEDY(x, "requeue the parked messages with `ringpostctl parked requeue %s`", word);
	else if (q->delayed > q->depth / 2)
		REMEDY(x, "use shorter delays");
	else if (q->lacks_worker && q->consumers_local + q->consumers_remote > 0)
		REMEDY(x, "find out with `ringpostctl consumers %s` why no worker is ready", word);
	else if (q->awaits_link)
		REMEDY(x, "%s", FULL_LINK_REMEDY);
	else if (waits_for(q, "rate limit"))
		REMEDY(x, "raise rate_limit");
	else if (waits_for(q, "group limit"))
		REMEDY(x, "raise group_limit");
	else if (waits_for(q, "trial"))
		REMEDY(x, "wait until the messages of crashed %ss have had their trials", noun);
	else if (q->unmatched && q->consumers_local + q->consumers_remote > 0)
		REMEDY(x, "start a %s with a suitable filter and capabilities", noun);
	else
		REMEDY(x, "add %ss", noun);
}

/* Writes the remedy for a failure code. No worker has seen a job that the queue has given up. */
static void advise_failure(
	struct finding *x, const struct rp_datapath_view_row *row, const char *code)
{
	if (strcmp(code, "DEADLINE_EXCEEDED") == 0) {
		advise_delivery(x, row);
		remedy_append(x, ", or give the jobs a longer deadline");
	} else if (strcmp(code, "OVERLOADED") == 0) {
		advise_delivery(x, row);
		remedy_append(x,
			", submit fewer jobs, or raise the limit that a failed job's error "
			"names, such as its deadline or wait_max_ms");
	} else if (strcmp(code, "TOO_LARGE") == 0) {
		REMEDY(x,
			"send smaller chunks, or raise the jobs' max_bytes or limits.message_bytes");
	} else if (strcmp(code, "WORKER_LOST") == 0) {
		REMEDY(x,
			"find out why the workers crash or lose their connections or their nodes");
	} else {
		REMEDY(x,
			"look for the cause in a failed job's error and in the logs of the workers");
	}
}

static struct finding *report_failing(struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_recent *recent = &row->queue.recent;
	const char *code = row->details.last_failure;
	bool is_error = (recent->failed - recent->declined) * 2ull >= recent->ended ||
			rp_queue_nearly_all_failed(*recent);
	struct finding *x = finding_add(all, is_error, "jobs_failing",
		"%u of the %u jobs that ended in queue \"%s\" during the last %u minutes have failed, "
		"for example with %s%s",
		recent->failed, recent->ended, ESCAPED(row->name), RP_QUEUE_RECENT_MINUTES,
		code[0] ? "the code " : "a response that its worker marked as a fault",
		ESCAPED(code));

	if (!code[0]) {
		REMEDY(x,
			"look for the cause in the logs of the workers, or of their HTTP servers, whose "
			"statuses from 500 on are faults; `ringpostctl consumers %s` counts the failures of each worker",
			finding_shell_word(row->name));
		return x;
	}
	advise_failure(x, row, code);
	remedy_append(x, "; `ringpostctl queue show %s` counts the jobs with each code",
		finding_shell_word(row->name));
	return x;
}

static struct finding *report_no_worker(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	uint32_t workers = q->consumers_local + q->consumers_remote;
	struct finding *x = finding_add(all, false, "no_worker_ready",
		"no worker is ready for queue \"%s\", which has %u worker%s; its oldest %s has waited for %" PRIu64
		" s",
		ESCAPED(row->name), workers, workers == 1 ? "" : "s", waiting_noun(q),
		(uint64_t)(q->ready_oldest_ns / RP_NS_PER_S));

	if (workers == 0)
		REMEDY(x, "start a worker, unless an autoscaler is starting one");
	else
		REMEDY(x,
			"unless the workers are still starting, look for the cause in their logs and in "
			"those of their HTTP servers; `ringpostctl consumers %s` shows the state of each worker",
			finding_shell_word(row->name));
	return x;
}

/* Clients with short timeouts leave a dead pool's queue empty, and none of their jobs fails. */
static struct finding *report_unanswered(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	struct finding *x = finding_add(all, false, "jobs_unanswered",
		"queue \"%s\" has completed no job during the last %u minutes, and %u jobs were cancelled%s",
		ESCAPED(row->name), RP_QUEUE_RECENT_MINUTES, q->recent.cancelled,
		q->workers_ready == 0 ? "; no worker is ready" : "");

	REMEDY(x,
		"unless the requesters always leave their streams early, check with `ringpostctl consumers "
		"%s` whether the workers are missing, and in their logs whether they or their HTTP servers hang",
		finding_shell_word(row->name));
	return x;
}

static struct finding *report_saturated(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	const struct rp_queue_tally *largest = &row->details.groups[0];
	const char *noun = q->is_pool ? "worker" : "consumer";
	uint64_t keyed = q->counters.affinity_hits + q->counters.affinity_misses;
	char group[64] = "", affinity[64] = "";
	struct finding *x;

	/* A monitor reads the findings, and must not learn the name of a group. */
	if (row->details.group_count > 0)
		snprintf(group, sizeof(group), "; the largest group has %" PRIu64, largest->count);
	if (keyed > 0)
		snprintf(affinity, sizeof(affinity), "; the affinity hit rate is %u %%",
			(unsigned)(q->counters.affinity_hits * 100 / keyed));
	x = finding_add(all, false, "pool_saturated",
		"the %ss of queue \"%s\" have no free slot for %u ready %s%s, and the oldest "
		"has waited for %" PRIu64 " s%s%s",
		noun, ESCAPED(row->name), q->ready, waiting_noun(q), q->ready == 1 ? "" : "s",
		(uint64_t)(q->ready_oldest_ns / RP_NS_PER_S), group, affinity);
	if (q->awaits_link)
		REMEDY(x, "%s", FULL_LINK_REMEDY);
	else
		REMEDY(x,
			"add %ss, or give the %ss more slots; `ringpostctl consumers %s -x` shows "
			"their prefetch",
			noun, noun, finding_shell_word(row->name));
	return x;
}

static struct finding *report_crashes(struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	const char *word = finding_shell_word(row->name);
	struct finding *x = finding_add(all, false, "poison_message",
		"message %" PRIu64 " of queue \"%s\" keeps crashing its consumers; it has been "
		"delivered %u times, and pauses for up to 15 minutes after each crash",
		q->poison_id, ESCAPED(row->name), q->poison_deliveries);

	REMEDY(x,
		"fix the consumers, and end the pause with `ringpostctl parked requeue %s %" PRIu64
		"`, or discard the message with `ringpostctl queue remove %s %" PRIu64
		"`; a policy with deliveries_max parks such messages by itself",
		word, q->poison_id, word, q->poison_id);
	return x;
}

static struct finding *report_trials(struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	bool has_tasks = rp_queue_has_tasks(q);
	struct finding *x = finding_add(all, false, "awaiting_trials",
		"%s of queue \"%s\" wait for their trials: after a crash of their worker, each runs "
		"alone on a worker, so that the one that causes crashes fails no other; the queue has %u "
		"ready, and the oldest has waited for %" PRIu64 " s",
		has_tasks ? "tasks" : "messages", ESCAPED(row->name), q->ready,
		(uint64_t)(q->ready_oldest_ns / RP_NS_PER_S));

	REMEDY(x, "let the trials finish, which more slots do not speed up, and find out why the "
		  "workers have crashed");
	if (has_tasks)
		remedy_append(
			x, "; only a last attempt is a trial, so give later tasks more attempts");
	return x;
}

static struct finding *report_unmatched(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_tally *need = &row->details.needs[0];
	struct finding *x;

	if (row->details.need_count > 0)
		x = finding_add(all, false, "no_capable_consumer",
			"queue \"%s\" has no capable worker for %" PRIu64
			" job%s with the need \"%s\"",
			ESCAPED(row->name), need->count, need->count == 1 ? "" : "s",
			ESCAPED(need->name));
	else
		x = finding_add(all, false, "no_capable_consumer",
			"no consumer of queue \"%s\" accepts the oldest message, which has waited for "
			"%" PRIu64 " s",
			ESCAPED(row->name), (uint64_t)(row->queue.ready_oldest_ns / RP_NS_PER_S));
	REMEDY(x,
		"start a consumer with a suitable filter and capabilities; `ringpostctl queue peek "
		"%s` shows the waiting messages",
		finding_shell_word(row->name));
	return x;
}

static struct finding *report_full(
	struct findings *all, const struct rp_datapath_view_row *row, bool full)
{
	const struct rp_queue_info *q = &row->queue;
	bool by_bytes = q->depth * 10ull < q->depth_max * 9ull;
	struct finding *x = finding_add(all, full, "queue_full",
		"queue \"%s\" %s: it has %" PRIu64 " of %" PRIu64 " %s", ESCAPED(row->name),
		full ? "is full and refuses puts" : "is nearly full",
		by_bytes ? q->bytes : q->depth, by_bytes ? q->bytes_max : q->depth_max,
		by_bytes ? "bytes" : "messages");

	if (q->unacked > q->depth / 2) {
		/* Neither a purge nor a further consumer takes a message that is in flight. */
		REMEDY(x,
			"raise depth_max or bytes_max in the queue's definition, or make the consumers "
			"ack sooner; `ringpostctl consumers %s -x` shows who has the unacked messages",
			finding_shell_word(row->name));
	} else {
		advise_delivery(x, row);
		remedy_append(x,
			", raise depth_max or bytes_max in the queue's definition, or remove "
			"messages with `ringpostctl queue purge %s`",
			finding_shell_word(row->name));
	}
	return x;
}

static void report_tasks_failing(struct findings *all, struct rp_datapath_view_row *row)
{
	const struct rp_queue_recent *recent = &row->queue.recent_attempts;
	struct finding *x = finding_add(all, true, "tasks_failing",
		"%u of the %u attempts of tasks in queue \"%s\" during the last %u minutes have failed",
		recent->failed, recent->ended, ESCAPED(row->name), RP_QUEUE_RECENT_MINUTES);

	REMEDY(x,
		"look for the cause in the logs of the workers, or of their HTTP servers; with read "
		"permission on /q/%s/t/, `ringpostctl task list %s` shows the last error of each task",
		ESCAPED(row->name), finding_shell_word(row->name));
	x->f.queue = row->name;
}

static void report_failed_tasks(struct findings *all, struct rp_datapath_view_row *row)
{
	uint32_t count = row->queue.tasks_to_repair;
	/* A declined task would only fail again, and its outcome is an answer that must stay. */
	bool has_declined = count + row->queue.old_failures < row->queue.tasks[RP_TASK_FAILED];
	const char *selection = has_declined ? "--code CODE" : "--all";
	const char *word = finding_shell_word(row->name);
	struct finding *x =
		finding_add(all, false, "failed_tasks", "queue \"%s\" has %u failed task%s",
			ESCAPED(row->name), count, count == 1 ? "" : "s");

	REMEDY(x,
		"with read permission on /q/%s/t/, see the errors with `ringpostctl task list --state "
		"failed %s`; with write permission too, run the tasks again with `ringpostctl task retry "
		"%s %s`, or forget them with `ringpostctl task forget %s %s`",
		ESCAPED(row->name), word, selection, word, selection, word);
	x->f.queue = row->name;
}

static void report_outcomes_nearly_full(struct findings *all, struct rp_datapath_view_row *row)
{
	struct finding *x = finding_add(all, false, "outcomes_nearly_full",
		"kept outcomes take over three quarters of the space at which queue \"%s\" stops "
		"accepting and starting tasks",
		ESCAPED(row->name));

	REMEDY(x,
		"keep later outcomes for less time, as with `ringpostctl queue set %s "
		"keep_success_ms=60000`, or raise the quota, limits.queue_memory_bytes or the disk's size",
		finding_shell_word(row->name));
	x->f.queue = row->name;
}

/* Reports the most urgent problem of a queue, which is the row's score. */
static void report_queue(struct findings *all, struct rp_ranking_row *row)
{
	const char *name = ESCAPED(row->row.name), *word = finding_shell_word(row->row.name);
	const struct rp_queue_info *q = &row->row.queue;
	bool full = row->score == RP_QUEUE_PROBLEM_FULL;
	struct finding *x;

	if (full || row->score == RP_QUEUE_PROBLEM_NEARLY_FULL) {
		x = report_full(all, &row->row, full);
	} else if (row->score == RP_QUEUE_PROBLEM_OUTCOMES) {
		x = finding_add(all, true, "outcomes_full",
			"queue \"%s\" accepts and starts no tasks, because kept outcomes take too much "
			"of its quota or of the node; the queue's own outcomes have %" PRIu64
			" bytes",
			name, q->kept_bytes);
		REMEDY(x, "raise the quota or the node's space, ");
		if (q->tasks[RP_TASK_FAILED] > 0)
			remedy_append(x,
				"run `ringpostctl task retry --all %s`, free the inputs of the failed tasks "
				"with `ringpostctl task forget --all %s`, ",
				word, word);
		remedy_append(x,
			"or delete all results and the inputs of failed tasks with `ringpostctl queue "
			"purge %s --outcomes`; keep_success_ms and keep_max_ms limit later outcomes",
			word);
	} else if (row->score == RP_QUEUE_PROBLEM_FAILING) {
		x = report_failing(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_UNANSWERED) {
		x = report_unanswered(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_NO_WORKER) {
		x = report_no_worker(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_TRIALS) {
		x = report_trials(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_SATURATED) {
		x = report_saturated(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_UNMATCHED) {
		x = report_unmatched(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_POISON && q->poison_id != 0) {
		x = report_crashes(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_POISON) {
		x = finding_add(all, false, "poison_message",
			"a message of queue \"%s\" has been delivered %u times without an ack",
			name, q->oldest_deliveries);
		REMEDY(x,
			"find the message with `ringpostctl queue peek %s`, and discard the message with "
			"`ringpostctl queue remove %s ID`; a policy with deliveries_max parks such "
			"messages by itself",
			word, word);
	} else if (row->score == RP_QUEUE_PROBLEM_PARKED) {
		x = finding_add(all, false, "parked_messages",
			"queue \"%s\" has %u parked message%s, which no consumer receives", name,
			q->parked, q->parked == 1 ? "" : "s");
		REMEDY(x,
			"see the messages with `ringpostctl parked list %s`, and then requeue or drop "
			"them",
			word);
	} else if (row->score == RP_QUEUE_PROBLEM_DEAD_LETTERS) {
		x = finding_add(all, false, "dead_letters",
			"the dead-letter queue \"%s\" has %u message%s", name, q->depth,
			q->depth == 1 ? "" : "s");
		REMEDY(x,
			"see the reasons with `ringpostctl dead-letters list %s`, and then replay or "
			"drop the messages",
			word);
	} else {
		x = finding_add(all, false, "no_consumer",
			"queue \"%s\" has no consumer, and its oldest message has waited for %" PRIu64
			" s",
			name, (uint64_t)(q->ready_oldest_ns / RP_NS_PER_S));
		REMEDY(x,
			"start a consumer%s, or remove the messages with `ringpostctl queue purge %s`",
			q->paused ? " and resume the paused queue" : "", word);
	}
	x->f.queue = row->row.name;
}

static bool is_kept_for(const struct rp_ranking_row *row, uint64_t problem)
{
	return (row->problems & 1u << problem) != 0;
}

void diagnose_queues(struct findings *all, struct rp_ranking *queues)
{
	for (uint32_t i = 0; i < queues->count; i++) {
		struct rp_ranking_row *row = queues->sorted[i];

		if (row->score > RP_QUEUE_PROBLEM_TASKS_FAILING && is_kept_for(row, row->score))
			report_queue(all, row);
		if (is_kept_for(row, RP_QUEUE_PROBLEM_TASKS_FAILING))
			report_tasks_failing(all, &row->row);
		if (is_kept_for(row, RP_QUEUE_PROBLEM_FAILED_TASKS))
			report_failed_tasks(all, &row->row);
		if (is_kept_for(row, RP_QUEUE_PROBLEM_OUTCOMES_NEARLY_FULL))
			report_outcomes_nearly_full(all, &row->row);
	}
	for (enum rp_queue_problem p = RP_QUEUE_PROBLEM_NONE + 1; p < RP_QUEUE_PROBLEM_COUNT; p++) {
		uint32_t count = queues->problem_counts[p];

		admin_kinds_omit(&all->kinds, admin_check_of_problem(p),
			count - RP_MIN(count, queues->query.rows_per_problem));
	}
}
