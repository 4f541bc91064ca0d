/* SPDX-License-Identifier: Apache-2.0 */

/* The histories of the tasks, and the rules for their outcomes. See outcomes.h. */

#include <stdlib.h>

#include <base/util/hash.h>

#include "outcomes.h"
#include "world.h"

/* The most offers for a task. Only a consumer that has lost the task leaves a further offer. */
#define OFFERS_MAX 64
/* A conversion or a move can hold up an answer, although neither is a failure. */
#define ANSWER_NS (5 * SEC)
/* A new dispatcher corrects the other copies during about this time. */
#define CORRECTION_NS (40 * MS)
#define CORRECTION_POLL_NS (MS / 2)

/* What the clients know about the outcome of a task. */
struct outcome {
	enum rp_task_state state;
	uint32_t result_bytes;
	uint64_t error;	 /* A digest of the code, the reason and the frame. */
	uint64_t result; /* A digest, or 0 if the reader has not asked for the result. */
};

struct task {
	struct message *message; /* NULL if the message is no task. */
	struct rp_task_fields fields;
	bool is_created; /* A submission has reported that it has created the task. */
	bool cancel_sent, rejection_sent, oversize_sent;
	bool is_purged;
	struct outcome offers[OFFERS_MAX];
	unsigned offer_count;

	struct milestone known;	   /* When a client first learned that the queue has the task. */
	uint64_t unfinished_ns;	   /* The task has not ended before this time. */
	struct milestone finished; /* When a client first learned of `outcome`. */
	struct outcome outcome;
	struct milestone forgotten; /* When the removal of the outcome was confirmed. */
	bool has_report;	    /* A reader has seen the outcome, with `attempt`. */
	uint32_t attempt;
};

static struct task tasks[MESSAGES_MAX];
static unsigned tasks_end;
static uint32_t last_serial;
static uint64_t correcting_until_ns;

#define FOR_TASKS(t, q)                                          \
	for (struct task *t = tasks; t < tasks + tasks_end; t++) \
		if (t->message && t->message->queue == (q))

void outcomes_init(void)
{
	memset(tasks, 0, tasks_end * sizeof(tasks[0]));
	tasks_end = last_serial = 0;
	correcting_until_ns = 0;
}

/* Returns the task of a message, or NULL. */
static struct task *task_of(const struct message *m)
{
	return m->attempts > 0 ? &tasks[m->number] : NULL;
}

static uint64_t digest(struct rp_span bytes)
{
	static const struct rp_hash_key key;

	return rp_hash(&key, bytes.data, bytes.length) | 1;
}

static uint64_t error_digest(struct rp_task_error error)
{
	return 3 * digest(error.code) + digest(error.reason) + 5 * digest(error.frame);
}

static bool is_same_outcome(struct outcome a, struct outcome b)
{
	if (a.state != b.state || a.result_bytes != b.result_bytes)
		return false;
	if (a.result && b.result && a.result != b.result)
		return false;
	return a.state == RP_TASK_SUCCEEDED || a.error == b.error;
}

static bool may_have_expired(const struct task *t)
{
	if (!t->message->may_leave)
		return false;
	return t->is_purged || now_ns() + MS >= t->unfinished_ns + t->fields.keep_ms * MS;
}

static bool lacks_space(enum rp_qstatus status)
{
	return status == RP_Q_QUEUE_DEPTH || status == RP_Q_QUEUE_BYTES ||
	       status == RP_Q_QUEUE_BUFFERS || status == RP_Q_OUTCOMES_FULL ||
	       status == RP_Q_DISK_FULL || rp_qstatus_is_quota(status);
}

static void note_known(struct task *t)
{
	if (t->known.at_ns == 0)
		t->known = checker_milestone(t->message);
}

/* Notes an outcome that a worker or a reader has learned of. */
static void note_outcome(struct task *t, struct outcome outcome)
{
	struct message *m = t->message;

	note_known(t);
	if (t->finished.at_ns == 0) {
		t->finished = checker_milestone(m);
		t->outcome = outcome;
	}
	EXPECT(is_same_outcome(t->outcome, outcome) || !checker_is_remembered(m),
		"G10: task %u has two outcomes", m->number);
	if (t->outcome.result == 0)
		t->outcome.result = outcome.result;
	/* checker.c then allows no further delivery. */
	if (m->settled_ns == 0)
		m->settled_ns = now_ns();
	/* Even a probe can outlive its TTL while the consumers stall. */
	m->acked |= outcome.state == RP_TASK_SUCCEEDED || m->queue->sheds_tasks;
}

/* ---- Submitters ---- */

void outcomes_on_task(struct message *m, const struct rp_task_fields *fields)
{
	const struct queue *q = m->queue;

	tasks[m->number] =
		(struct task){.message = m, .fields = *fields, .unfinished_ns = now_ns()};
	tasks_end = m->number + 1;
	m->attempts = fields->attempts;
	/* The queue may end these tasks although no client has asked for that. */
	m->may_leave = fields->attempts < MANY_ATTEMPTS || q->changing || q->sheds_tasks;
	m->may_be_gone = q->sheds_tasks;
}

void outcomes_on_submitted(struct message *m, const struct sim_result *result)
{
	struct task *t = task_of(m);
	bool is_new = result->status == RP_Q_OK && result->count == 0;
	/* A node whose waiting commands fill the quota refuses a submission without asking. */
	bool is_unasked = result->status == RP_Q_QUOTA_MEMORY && result->node == 0;
	bool is_refused = lacks_space(result->status) && !is_unasked;

	counts.tasks_refused += lacks_space(result->status);
	counts.tasks_over_quota += rp_qstatus_is_quota(result->status);
	counts.tasks_known += result->status == RP_Q_OK && !is_new;
	if (checker_is_remembered(m)) {
		EXPECT(!is_new || !t->is_created, "G10: task %u was created twice", m->number);
		EXPECT(!is_refused || !m->confirmed || !checker_is_undisturbed(m),
			"G10: the known task %u is refused for lack of space", m->number);
	}
	t->is_created |= is_new;
	if (result->status == RP_Q_OK)
		note_known(t);
	checker_on_put_result(m, result);
}

/* ---- Workers ---- */

struct offer outcomes_draw_offer(const struct message *m, bool may_fail)
{
	uint32_t largest = RP_MIN(task_of(m)->fields.max_bytes, (uint32_t)VALUE_BYTES_MAX - 1);
	struct offer offer = {.serial = ++last_serial, .fails = may_fail && one_in(8)};

	if (offer.fails)
		offer.bytes = 8 + (uint32_t)random_below(RP_QUEUE_REASON_BYTES_MAX - 8);
	else if (may_fail && one_in(15))
		offer.bytes = largest + (uint32_t)random_below(2);
	else
		offer.bytes = (uint32_t)random_below(1 + RP_MIN(largest, one_in(6) ? 4000u : 100u));
	return offer;
}

struct rp_span outcomes_body(const struct message *m, struct offer offer)
{
	const struct message source = {.number = (m->number + offer.serial) % MESSAGES_MAX};

	return (struct rp_span){checker_value(&source), offer.bytes};
}

static bool is_oversized(const struct task *t, struct offer offer)
{
	return !offer.fails && offer.bytes > t->fields.max_bytes;
}

static struct outcome outcome_of_offer(const struct message *m, struct offer offer)
{
	struct rp_span body = outcomes_body(m, offer);

	/* The zero bytes in a body give some errors a frame and a traceback. */
	if (offer.fails)
		return (struct outcome){RP_TASK_FAILED,
			.error = error_digest(rp_task_error_of(span_of(WORKER_CODE), body))};
	return (struct outcome){RP_TASK_SUCCEEDED, offer.bytes, .result = digest(body)};
}

static bool was_offered(const struct task *t, struct outcome outcome)
{
	for (unsigned i = 0; i < t->offer_count; i++) {
		if (is_same_outcome(t->offers[i], outcome))
			return true;
	}
	return t->offer_count == OFFERS_MAX;
}

void outcomes_on_offer(struct message *m, struct offer offer)
{
	struct task *t = task_of(m);

	if (!t)
		return;
	if (is_oversized(t, offer))
		t->oversize_sent = true;
	else if (!was_offered(t, outcome_of_offer(m, offer)))
		t->offers[t->offer_count++] = outcome_of_offer(m, offer);
}

void outcomes_on_offer_result(
	struct message *m, struct offer offer, const struct sim_result *result)
{
	struct task *t = task_of(m);

	if (!t)
		return;
	if (result->status == RP_Q_OUTCOMES_FULL && offer.bytes > 0 && !offer.fails)
		return;
	EXPECT(!lacks_space(result->status) && result->status != RP_Q_TOO_LARGE,
		"G10: the result of task %u is refused with %s", m->number,
		sim_status_name(result->status));
	/* A reload can make any result too large. */
	if (result->deleted && !is_oversized(t, offer) && !checker_meets_reload(m))
		note_outcome(t, outcome_of_offer(m, offer));
}

/* Returns true if only a worker's result or failure can have ended a task. */
static bool ends_only_by_offer(const struct task *t)
{
	const struct queue *q = t->message->queue;

	if (t->cancel_sent || t->rejection_sent || t->oversize_sent)
		return false;
	return t->fields.attempts == MANY_ATTEMPTS && !q->changing && !q->sheds_tasks;
}

void outcomes_on_offer_confirmed(struct message *m, struct offer offer)
{
	const struct task *t = task_of(m);

	if (t && t->offer_count == 1 && ends_only_by_offer(t) && checker_is_remembered(m))
		outcomes_on_offer_result(m, offer, &(struct sim_result){RP_Q_OK, .deleted = 1});
}

void outcomes_on_rejection(struct message *m)
{
	struct task *t = task_of(m);

	if (t)
		t->rejection_sent = m->may_leave = true;
}

/* ---- Readers ---- */

void outcomes_on_reading(struct message *m, const struct reading *reading)
{
	NOTE("message %u: a %s sends command %d at node %u, and waits for %u ms", m->number,
		reading->is_stranger ? "stranger" : "reader", reading->type, reading->node,
		reading->wait_ms);
	if (reading->is_stranger)
		return;
	if (reading->type == RP_QUEUE_TASK_CANCEL)
		task_of(m)->cancel_sent = m->may_leave = m->may_be_gone = true;
	else if (reading->type == RP_QUEUE_TASK_RETRY)
		m->may_rerun = true;
	else if (reading->type == RP_QUEUE_TASK_FORGET)
		task_of(m)->is_purged = true;
}

static bool has_code(const struct rp_task_report *report, const char *code)
{
	return rp_span_equal(report->code, span_of(code));
}

/* Returns true if a failed task has had as many deliveries as one of its limits allows. */
static bool is_exhausted(const struct task *t, const struct rp_task_report *report)
{
	uint32_t limit = checker_had_deliveries_max(t->message->queue) ? 1 : t->fields.attempts;

	return report->attempt >= limit;
}

/* Returns the counter for the cause of an outcome, or NULL if nothing has caused the outcome. */
static uint64_t *find_cause(
	const struct task *t, const struct rp_task_report *report, struct outcome outcome)
{
	const struct message *m = t->message;

	if (report->state == RP_TASK_CANCELLED)
		return t->cancel_sent && has_code(report, "CANCELLED") ? &counts.tasks_cancelled
								       : NULL;
	if (report->state == RP_TASK_SUCCEEDED)
		return was_offered(t, outcome) ? &counts.tasks_succeeded : NULL;
	if (has_code(report, WORKER_CODE))
		return was_offered(t, outcome) ? &counts.tasks_failed : NULL;
	if (has_code(report, "TOO_LARGE"))
		return t->oversize_sent || checker_meets_reload(m) ? &counts.tasks_too_large : NULL;
	if (has_code(report, "REJECTED") && t->rejection_sent)
		return &counts.tasks_failed;
	if (m->queue->sheds_tasks &&
		(has_code(report, "OVERLOADED") || has_code(report, "DEADLINE_EXCEEDED")))
		return &counts.tasks_shed;
	return report->code.length > 0 && is_exhausted(t, report) ? &counts.tasks_exhausted : NULL;
}

/* Returns true if the dispatcher that has answered a reader must have known of a milestone. */
static bool follows(const struct task *t, const struct reading *reading, struct milestone milestone)
{
	if (milestone.at_ns == 0 || reading->asked_ns <= milestone.at_ns)
		return false;
	return checker_is_remembered(t->message);
}

/* Checks that a waiter has not been left waiting for long after the end of the task. */
static void check_told_in_time(const struct task *t, const struct reading *reading)
{
	uint64_t since_ns = now_ns() - RP_MIN(now_ns(), ANSWER_NS);

	if (t->finished.at_ns == 0 || !checker_is_remembered(t->message))
		return;
	EXPECT(RP_MAX(t->finished.at_ns, reading->asked_ns) > since_ns ||
			!checker_is_calm_since(since_ns),
		"G10: a waiter was not told the outcome of task %u", t->message->number);
}

static void on_finished(
	struct task *t, const struct reading *reading, const struct rp_task_report *report)
{
	const struct message *m = t->message;
	const struct outcome outcome = {report->state, report->result_bytes,
		error_digest((struct rp_task_error){report->code, report->reason, report->frame}),
		reading->wants_result ? digest(report->result) : 0};
	uint64_t *cause = find_cause(t, report, outcome);
	uint64_t expiry_ns = t->finished.at_ns + t->fields.keep_ms * MS;

	EXPECT(cause, "G10: task %u has an outcome that nothing has caused", m->number);
	EXPECT(!follows(t, reading, t->finished) || reading->asked_ns < expiry_ns + ANSWER_NS ||
			!checker_is_calm_since(reading->asked_ns),
		"G10: the outcome of task %u does not expire", m->number);
	if (t->finished.at_ns == 0 && report->state == RP_TASK_CANCELLED)
		t->message->cancelled_attempt = report->attempt;
	note_outcome(t, outcome);
	counts.waits_told += reading->wait_ms > 0;
	if (t->has_report) {
		EXPECT(report->attempt == t->attempt || !checker_is_remembered(m),
			"G10: the outcome of task %u has two attempts", m->number);
		counts.outcomes_reread +=
			checker_is_remembered(m) && world_epoch(m->queue) > t->finished.epoch;
		return;
	}
	t->has_report = true;
	t->attempt = report->attempt;
	if (cause)
		++*cause;
}

static void on_unfinished(struct task *t, const struct reading *reading)
{
	const struct message *m = t->message;

	EXPECT(reading->type != RP_QUEUE_TASK_CANCEL,
		"G10: task %u is unfinished after its cancellation", m->number);
	EXPECT(now_ns() + MS >= reading->asked_ns + reading->wait_ms * MS,
		"G10: a wait for task %u has ended early", m->number);
	/* A dispatcher that has been replaced may still report an outdated state. */
	EXPECT(!follows(t, reading, t->finished) ||
			checker_is_behind(reading->node, m, t->finished),
		"G10: task %u is unfinished after its outcome", m->number);
	counts.waits_timed_out += reading->wait_ms > 0;
	if (checker_is_undisturbed(m))
		t->unfinished_ns = RP_MAX(t->unfinished_ns, reading->asked_ns);
	/* A queue reports only what is committed, so the task is committed. */
	note_known(t);
}

/* Checks the answer to a retry or to a request to forget. Deliveries verify the kept input. */
static void on_change(
	struct task *t, const struct reading *reading, const struct sim_result *result)
{
	const struct message *m = t->message;
	enum rp_task_state state = result->report.state;
	bool has_changed = result->count > 0;

	if (reading->type == RP_QUEUE_TASK_RETRY) {
		EXPECT(state != RP_TASK_FAILED, "G10: the failed task %u was not retried",
			m->number);
		EXPECT(!has_changed || result->report.attempt == 0,
			"G11: the retried task %u lacks fresh attempts", m->number);
		counts.tasks_retried += has_changed;
	} else if (reading->type == RP_QUEUE_TASK_FORGET) {
		EXPECT(has_changed == rp_task_is_finished(state),
			"G10: task %u must be forgotten exactly if it is finished", m->number);
		counts.tasks_forgotten += has_changed;
		if (has_changed)
			t->forgotten = checker_milestone(m);
	}
}

/* Returns true if a reader must find a task, even a retried one, unless its outcome has ended. */
static bool was_known(const struct task *t, const struct reading *reading)
{
	return t->known.at_ns > 0 && reading->asked_ns > t->known.at_ns &&
	       checker_is_kept(t->message);
}

void outcomes_on_answer(
	struct message *m, const struct reading *reading, const struct sim_result *result)
{
	const struct rp_task_report *report = &result->report;
	enum rp_qstatus status = result->status;
	struct task *t = task_of(m);

	NOTE("message %u: the reader at node %u gets %s, attempt %u, %u bytes %.*s", m->number,
		reading->node,
		status == RP_Q_OK ? rp_task_state_word(report->state) : sim_status_name(status),
		report->attempt, report->result_bytes, (int)report->code.length,
		report->code.data ?: (uint8_t *)"");
	EXPECT(status != (reading->is_stranger ? RP_Q_OK : RP_Q_DENIED) && status != RP_Q_INVALID,
		"G10: a request for task %u returns %s", m->number, sim_status_name(status));
	counts.tasks_denied += status == RP_Q_DENIED;
	check_told_in_time(t, reading);
	if (status == RP_Q_NOT_FOUND && was_known(t, reading)) {
		EXPECT(may_have_expired(t), "G10: task %u of %s has vanished", m->number,
			m->queue->name);
		counts.outcomes_expired += !t->is_purged;
	}
	if (status != RP_Q_OK)
		return;
	EXPECT(m->maybe_stored || m->put_open, "G10: the refused task %u is known", m->number);
	EXPECT(!follows(t, reading, t->forgotten) ||
			checker_is_behind(reading->node, m, t->forgotten),
		"G10: the forgotten task %u is known", m->number);
	on_change(t, reading, result);
	if (rp_task_is_finished(report->state))
		on_finished(t, reading, report);
	else
		on_unfinished(t, reading);
}

void outcomes_on_purge(const struct queue *q)
{
	NOTE("the operator frees the outcomes of %s", q->name);
	FOR_TASKS (t, q)
		t->is_purged = true;
}

/* ---- The copies of durable queues ---- */

/* The tasks and outcomes of one copy. */
struct contents {
	bool has_key[MESSAGES_MAX];
	bool lacks_keys; /* Some key is only in the files, or is damaged and awaits its repair. */
};

static void note_key(void *ctx, struct rp_span key)
{
	const struct message *m = key.length > 0 ? checker_message(key) : NULL;
	struct contents *contents = ctx;

	if (m)
		contents->has_key[m->number] = true;
	else
		contents->lacks_keys = true;
}

static void check_copy(const struct queue *q, unsigned node)
{
	struct contents contents = {0};

	if (!world_is_up(node) || checker_lying_nodes() >> node & 1)
		return;
	if (!persist_visit_keys(node, q->name, note_key, &contents))
		return;
	/* A copy always has the keys of its tasks in memory, unless the files are damaged. */
	if (contents.lacks_keys && !persist_is_intact(node))
		return;
	FOR_TASKS (t, q) {
		const struct message *m = t->message;

		if (t->known.at_ns == 0 || !m->promised.durability || !checker_is_kept(m))
			continue;
		EXPECT(contents.has_key[m->number] || may_have_expired(t),
			"G10: the copy on node %u has neither task %u nor its outcome", node,
			m->number);
	}
}

void outcomes_check_copies(void)
{
	for (unsigned i = 0; has_raft() && i < scenario.queue_count * NODES_MAX; i++) {
		if (scenario.queues[i / NODES_MAX].has_tasks)
			check_copy(&scenario.queues[i / NODES_MAX], i % NODES_MAX);
	}
}

/* Each copy in the record must be able to take over at every moment of its correction. */
static void watch_correction(void *unused)
{
	outcomes_check_copies();
	if (now_ns() < correcting_until_ns)
		after(CORRECTION_POLL_NS, watch_correction, NULL);
	else
		correcting_until_ns = 0;
}

void outcomes_on_record_changed(const char *queue, const struct rp_durable_record *old)
{
	outcomes_check_copies();
	if (persist_record(queue)->epoch == old->epoch || tasks_end == 0)
		return;
	if (correcting_until_ns == 0)
		after(CORRECTION_POLL_NS, watch_correction, NULL);
	correcting_until_ns = now_ns() + CORRECTION_NS;
}
