/* SPDX-License-Identifier: Apache-2.0 */

/* The end of a job in its own queue, and the calls to its reply queue. See job.h. */

#include <stdio.h>

#include <base/util/assert.h>
#include <queue/base/paths.h>
#include <queue/base/stats.h>
#include <queue/dispatch/job.h>
#include <queue/health/health.h>
#include <queue/redelivery/requeue.h>
#include <queue/state.h>

/* A client's own timer may fire this long before a job's deadline, plus a part of the timeout. */
#define EARLY_TIMER_NS (2 * RP_NS_PER_MS)
#define EARLY_TIMER_DIVISOR 32
/* How long a requester may block a job in a queue without ack_timeout_ms. */
#define BLOCKED_NS_DEFAULT (60 * RP_NS_PER_S)
/* An explanation quotes this much of a queue's name, which leaves space for the advice. */
#define QUOTED_NAME_BYTES_MAX 128u

/* ---- Calls to the reply queue ---- */

/* Says what would let a queue deliver a ready job sooner, as the end of a sentence. */
static const char *capacity_advice(const struct entry *e, const struct rp_fields *fields)
{
	const struct rp_queue_policy *policy = e->owner->policy;

	if (policy->paused)
		return "the queue is paused";
	if (policy->rate_limit)
		return "start more workers, or raise the queue's rate_limit";
	if (policy->group_limit && fields->attributes.group.length > 0)
		return "start more workers, or raise the queue's group_limit";
	return "start more workers";
}

/* Explains why a job has never been delivered, as the end of a sentence. */
static const char *undelivered_advice(const struct entry *e, const struct rp_fields *fields)
{
	uint64_t delay_ns =
		RP_MAX(e->owner->policy->delay_ns, fields->attributes.delay_ms * RP_NS_PER_MS);

	if (delay_ns / RP_NS_PER_US >= fields->ttl_us)
		return "the deadline must be later than the end of the delay";
	return capacity_advice(e, fields);
}

/* Returns why a job fails with OVERLOADED, as words that follow the queue's name, or else NULL. */
static const char *overload_cause(const struct entry *e)
{
	if (e->outcome == RP_QUEUE_OVERFLOWED)
		return "was full, and has overflow: drop-oldest";
	if (e->outcome != RP_QUEUE_SHED)
		return NULL;
	if (entry_wait_end_ns(e) <= e->owner->qs->now_ns)
		return "had no worker for it within wait_max_ms";
	return "had no worker for it while it could still finish";
}

/*
 * Returns the explanation of a job's failure for its requester. The result may lie in `text`. The
 * explanation is the worker's own reason, a note on a poison job, or advice for a job that the
 * queue has dropped or that no worker took before its deadline. It is empty in other cases.
 */
static struct rp_span explain_failure(
	const struct entry *e, const struct rp_fields *fields, char text[RP_QUEUE_REASON_BYTES_MAX])
{
	const struct rp_span name = queue_name(e->owner->queue);
	int name_bytes = (int)RP_MIN(name.length, QUOTED_NAME_BYTES_MAX);
	const char *cause = overload_cause(e);
	bool is_workers_failure = e->outcome == RP_QUEUE_REJECTED ||
				  e->outcome == RP_QUEUE_EXHAUSTED || e->outcome == RP_QUEUE_FAILED;

	/* The stored reason ends with a terminator, which is not sent. */
	if (is_workers_failure && e->reason.length > 0)
		return (struct rp_span){e->reason.data, e->reason.length - 1};
	if (e->outcome == RP_QUEUE_EXHAUSTED && e->crashes > 0) {
		snprintf(text, RP_QUEUE_REASON_BYTES_MAX,
			"the job seems to crash its workers, and was given up after delivery %u",
			e->deliveries);
		return (struct rp_span){(const uint8_t *)text, strlen(text)};
	}
	if (cause)
		snprintf(text, RP_QUEUE_REASON_BYTES_MAX, "queue \"%.*s\" %s; %s", name_bytes,
			name.data, cause, capacity_advice(e, fields));
	else if (e->outcome == RP_QUEUE_DEADLINE && e->deliveries == 0)
		snprintf(text, RP_QUEUE_REASON_BYTES_MAX, "no worker of queue \"%.*s\" took it; %s",
			name_bytes, name.data, undelivered_advice(e, fields));
	else
		return (struct rp_span){0};
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

/* Returns true if the end of a running job may let a waiting one start. */
static bool keeps_others_waiting(const struct entry *e)
{
	const struct state *s = e->owner;

	if (backlog_ready(s) == 0 || s->policy->paused)
		return false;
	/* The job also takes a place in its group's limit. */
	if (s->policy->group_limit && e->message_group)
		return true;
	/* If the worker has a free slot, the others wait for something else. */
	return e->run->consumer->credit != CREDIT_ANY;
}

/* Returns how long the requester of a running job may block the worker, or 0 for no limit. */
static uint32_t blocked_ms_max(const struct entry *e)
{
	uint64_t timeout_ns = e->owner->policy->ack_timeout_ns;

	if (!keeps_others_waiting(e))
		return 0;
	if (timeout_ns == 0)
		timeout_ns = BLOCKED_NS_DEFAULT;
	return (uint32_t)RP_MIN(timeout_ns / RP_NS_PER_MS, UINT32_MAX);
}

/*
 * Opens a call to the reply queue that a job names in its fields. The caller uses call_bind() if
 * the entry has to wait for the result.
 */
static struct call *call_reply_queue(
	struct entry *e, enum rp_queue_command type, struct rp_span head)
{
	struct log_ref r = entry_ref(e);
	struct rp_message job = log_summary(&r);
	char text[RP_QUEUE_REASON_BYTES_MAX];
	struct rp_span reason = {0};
	struct rp_fields fields;

	RP_ASSERT(e->has_reply);
	rp_fields_read(&fields, &job);
	if (type == RP_QUEUE_JOB_END)
		reason = explain_failure(e, &fields, text);
	return call_about_job(e->owner, type, fields.meta.reply_to, head, job.key, reason);
}

static struct call *report_end(struct entry *e)
{
	const struct rp_queue_job_end end = {
		.job.id = e->job_id, .outcome = e->outcome, .was_undelivered = e->deliveries == 0};

	return call_reply_queue(e, RP_QUEUE_JOB_END, RP_COMMAND_SPAN(end));
}

void job_announce_deadline(struct entry *e)
{
	struct state *s = e->owner;
	uint64_t left_us = (e->deadline_ns - s->qs->now_ns) / RP_NS_PER_US;
	/* The added 1 keeps a short time from being 0, which means that nothing has changed. */
	const struct rp_queue_job_check check = {.job.id = e->job_id, .left_us = left_us + 1};

	/* No call starts shortly before a transfer. */
	if (!e->has_reply || s->phase != PHASE_SERVING)
		return;
	call_reply_queue(e, RP_QUEUE_JOB_CHECK, RP_COMMAND_SPAN(check));
}

void job_start_call(struct entry *e)
{
	const struct rp_queue_job_redeliver redeliver = {
		.job.id = e->job_id, .attempt = e->deliveries};
	struct call *call;

	if (e->state == ENTRY_FENCING)
		call = call_reply_queue(e, RP_QUEUE_JOB_REDELIVER, RP_COMMAND_SPAN(redeliver));
	else
		call = report_end(e);
	call_bind(call, e);
}

/* ---- The end of a job ---- */

/*
 * Returns true if a job that ends with `outcome` has to stay assigned. A basic worker
 * (rp_consumer_settings.basic) is not notified of a cancellation, so only the worker's reply or the
 * deadline frees the slot.
 */
static bool stays_assigned(const struct entry *e, enum rp_queue_outcome outcome)
{
	return outcome == RP_QUEUE_CANCELLED && e->run && e->run->consumer->settings.basic;
}

/* Leaves a job with its worker until the deadline, and stops checking the job. */
static void mark_cancelled(struct entry *e)
{
	e->cancelled = true;
	/* The result of an open check is ignored. */
	entry_await_call(e, 0);
	queue_timer_set(e->owner->qs, &e->timer, entry_expiry(e));
}

/*
 * Returns true if a job has reached its deadline, or nearly so. The requester and the worker know
 * the deadline too, so a cancellation or an error at that time has the same cause.
 */
static bool ends_at_deadline(const struct entry *e)
{
	uint64_t early_ns = EARLY_TIMER_NS + (e->deadline_ns - e->born_ns) / EARLY_TIMER_DIVISOR;

	return e->owner->qs->now_ns + early_ns >= e->deadline_ns;
}

/* Returns true if the path from a running job's worker to its reply queue has broken. */
static bool response_is_cut_off(const struct entry *e)
{
	const struct rp_queues *qs = e->owner->qs;
	struct rp_message job;
	struct log_ref r;

	if (qs->paths.count == 0 || !e->has_reply)
		return false;
	r = entry_ref(e);
	job = log_summary(&r);
	return path_is_broken(qs, e->run->consumer->node, paths_reply_node(qs, &job));
}

/* Returns what the outcome of a job means for the worker that has the job. */
static enum delivery_result delivery_result_of(
	const struct entry *e, enum rp_queue_outcome outcome, bool is_fault)
{
	/* The duration of one of several legs says nothing about the worker. */
	if (outcome == RP_QUEUE_INTERRUPTED || e->mode == RP_JOB_REJOIN)
		return is_fault ? DELIVERY_FAULT : DELIVERY_ABANDONED;
	if (outcome == RP_QUEUE_COMPLETED)
		return is_fault ? DELIVERY_FAULT : DELIVERY_SUCCEEDED;
	if (response_is_cut_off(e))
		return DELIVERY_ABANDONED;
	if (outcome == RP_QUEUE_DEADLINE || ends_at_deadline(e))
		return DELIVERY_TIMED_OUT;
	if (is_fault)
		return DELIVERY_FAULT;
	return outcome == RP_QUEUE_FAILED ? DELIVERY_FAILED : DELIVERY_ABANDONED;
}

/* Learns from the end of a job's delivery. The release of the job updates the worker's credit. */
static inline void record_delivery(
	const struct entry *e, enum rp_queue_outcome outcome, bool is_fault)
{
	enum delivery_result result = delivery_result_of(e, outcome, is_fault);
	struct consumer *c = e->run->consumer;

	health_record(c, e->run, result);
	run_time_record(e, result);
	if (result == DELIVERY_TIMED_OUT)
		link_limit_on_timeout(c, e->deadline_ns - e->born_ns);
	else if (result == DELIVERY_SUCCEEDED && c->link_limit.jobs_max > 0)
		link_limit_on_success(c);
}

void job_fail(struct entry *e, enum rp_queue_outcome outcome)
{
	struct log_ref r = entry_ref(e);

	if (stays_assigned(e, outcome)) {
		mark_cancelled(e);
		entry_plan_outcome(e, outcome);
		/* The requester is notified now. The entry does not wait for this call. */
		if (e->has_reply)
			report_end(e);
		return;
	}
	if (e->run && e->kind == ENTRY_JOB)
		record_delivery(e, outcome, /* is_fault= */ false);
	/*
	 * The job was cancelled earlier and has only kept its worker's slot, so that outcome
	 * stands.
	 */
	if (e->cancelled)
		outcome = RP_QUEUE_CANCELLED;
	if (e->run) {
		entry_plan_outcome(e, outcome);
		consumer_release(e, /* revoke= */ true);
	}
	backlog_discard(e->owner, &r, outcome);
}

/* Returns true if a started job may go on running, and so keeps its place in group_limit. */
static bool may_be_rejoined_in_group(const struct entry *e)
{
	return e->message_group && e->mode != RP_JOB_PLAIN;
}

/* Keeps group_limit for a started job that is about to be interrupted, and may be rejoined. */
static void job_await_rejoin(const struct entry *e)
{
	struct state *s = e->owner;

	if (may_be_rejoined_in_group(e))
		ready_hold_group(s, e->message_group, s->qs->now_ns + consumer_resume_ns(s));
}

void job_await_all_rejoins(const struct entry *e)
{
	struct state *s = e->owner;

	if (may_be_rejoined_in_group(e))
		ready_hold_groups(s, s->qs->now_ns + consumer_resume_ns(s));
}

void job_lose_reply_stream(struct entry *e, enum rp_queue_outcome outcome)
{
	if (e->run->consumer->settings.recovers) {
		outcome = entry_loss_outcome(e, outcome);
		job_await_rejoin(e);
	}
	job_fail(e, outcome);
}

enum rp_qstatus job_settle(struct state *s, struct rp_span key,
	const struct rp_queue_job_settle *in, struct rp_span code)
{
	struct entry *e = in->job.id ? backlog_find_job(s, key, in->job.id) : NULL;
	enum rp_qstatus status;
	struct log_ref r;

	if (!e)
		return RP_Q_OK;
	if (stays_assigned(e, in->outcome)) {
		mark_cancelled(e);
		return RP_Q_OK;
	}
	status = e->deliveries == 0 ? RP_Q_NO_CONSUMER : RP_Q_OK;
	if (e->run) {
		/* A worker that has sent the final chunk needs no revocation. */
		bool by_worker =
			in->outcome == RP_QUEUE_COMPLETED || in->outcome == RP_QUEUE_FAILED;

		record_delivery(e, in->outcome, in->is_fault);
		if (by_worker)
			consumer_count_ack(e->run->consumer);
		else
			entry_plan_outcome(e, in->outcome);
		if (in->outcome == RP_QUEUE_INTERRUPTED)
			job_await_rejoin(e);
		consumer_release(e, !by_worker);
	}
	if (in->first_chunk_us)
		times_record(
			&s->queue->roles->jobs->first_chunk, in->first_chunk_us * RP_NS_PER_US);
	if (in->is_fault)
		e->is_fault = true;
	r = entry_ref(e);
	backlog_remove_entry(e, &r, in->outcome, code);
	return status;
}

static void note_throttled(struct state *s, struct rp_span key, uint64_t job_id)
{
	struct entry *e = job_id ? backlog_find_job(s, key, job_id) : NULL;

	if (e && e->run)
		e->run->was_throttled = true;
}

void job_note_response(struct state *s, const struct rp_queue_job_responded *in)
{
	struct log_ref r;
	struct entry *e;

	if (s->phase != PHASE_SERVING || !log_find(&s->backlog.log, in->message_id, &r))
		return;
	e = desc_entry(log_desc(&r));
	if (!e || e->kind != ENTRY_JOB || e->state != ENTRY_ASSIGNED)
		return;
	/* The job may have gone to another worker meanwhile. */
	if (e->deliveries != in->attempt)
		return;
	consumer_free_responded_slot(e->run);
	if (backlog_ready(s) > 0)
		queue_wake(s->qs, s->queue);
}

bool job_key_take(const struct rp_job_name *job, struct rp_span *body, struct rp_span *key)
{
	key->data = span_take(body, job->key_bytes);
	key->length = job->key_bytes;
	return key->data && key->length > 0;
}

enum rp_qstatus job_execute(struct state *s, enum rp_queue_command type, const void *fixed,
	struct rp_span body, uint64_t age_ns, struct frame_result *result)
{
	struct rp_span key;
	const struct rp_job_name *job = fixed;
	const struct rp_queue_job_settle *settle = fixed;

	if (!job_key_take(job, &body, &key))
		return RP_Q_INVALID;
	switch ((int)type) {
	case RP_QUEUE_JOB_SETTLE:
		if (settle->outcome >= RP_QUEUE_OUTCOME_COUNT)
			return RP_Q_INVALID;
		return job_settle(s, key, settle, body);
	case RP_QUEUE_JOB_SEEK:
		return backlog_find_job(s, key, job->id) ? RP_Q_OK : RP_Q_NOT_FOUND;
	case RP_QUEUE_JOB_THROTTLED:
		note_throttled(s, key, job->id);
		return RP_Q_OK;
	case RP_QUEUE_JOB_OPEN:
		return reply_open(s, fixed, key, body, age_ns, /* is_local= */ false);
	default:
		return reply_execute(s, type, fixed, key, body, result);
	}
}

/* ---- Checks and results ---- */

/* Returns how long after its first unanswered call a job gives up its reply queue. */
static uint64_t silence_ns_max(const struct state *s)
{
	/* The reply queue may fail over, and its requester may resume. One interval has passed. */
	return consumer_failover_ns(s) - job_check_interval_ns(s);
}

/* Arms the timer for the next call. The wait counts as unanswered in advance. */
static void ask_again_after(struct entry *e, uint64_t wait_ns)
{
	struct rp_queues *qs = e->owner->qs;
	uint32_t wait_ms = (uint32_t)((wait_ns + RP_NS_PER_MS - 1) / RP_NS_PER_MS);

	entry_set_unanswered(e, e->unanswered_ms + wait_ms);
	queue_timer_set(qs, &e->timer, RP_MIN(entry_expiry(e), qs->now_ns + wait_ns));
}

/*
 * Asks the reply queue whether a running job is still wanted, and cancels the job if that queue has
 * not answered for too long.
 */
void job_check(struct entry *e)
{
	struct state *s = e->owner;
	uint64_t unanswered_ns = e->unanswered_ms * RP_NS_PER_MS;
	uint64_t timeout_ns = silence_ns_max(s);

	if (unanswered_ns >= timeout_ns) {
		job_lose_reply_stream(e, RP_QUEUE_CANCELLED);
		return;
	}
	if (!e->call) {
		const struct rp_queue_job_check check = {
			.job.id = e->job_id, .blocked_ms_max = blocked_ms_max(e)};
		struct call *call = call_reply_queue(e, RP_QUEUE_JOB_CHECK, RP_COMMAND_SPAN(check));

		call_bind(call, e);
		work_spend(s->qs, RP_COST_ITEM);
	}
	ask_again_after(e, RP_MIN(job_check_interval_ns(s), timeout_ns - unanswered_ns));
}

/* Handles the answer that the reply queue no longer has a running job. */
static void on_forgotten(struct entry *e)
{
	const struct rp_queue_job_settle success = {
		.job.id = e->job_id, .outcome = RP_QUEUE_COMPLETED};
	struct state *s = e->owner;
	struct log_ref r = entry_ref(e);

	if (!e->run->is_forgotten) {
		/* The answer may have overtaken the settlement, so a second check decides. */
		run_set_forgotten(e->run);
		entry_set_unanswered(e, 0);
		queue_timer_set(
			s->qs, &e->timer, RP_MIN(entry_expiry(e), s->qs->now_ns + CALL_RETRY_NS));
	} else if (e->run->has_responded) {
		/* A failure or a refused response would have been reported. */
		STATE_COUNT(s, settlements_inferred, 1);
		job_settle(s, log_summary(&r).key, &success, (struct rp_span){0});
	} else {
		job_lose_reply_stream(e, RP_QUEUE_CANCELLED);
	}
}

/*
 * Handles the result of RP_QUEUE_JOB_CHECK. An answer resets `unanswered_ms`, by which job_check()
 * cancels the job, and updates the worker's reported silence. RP_Q_NOT_LIVE means that nobody wants
 * the job any more. Any other status counts as no answer.
 */
static void on_check_done(struct entry *e, enum rp_qstatus status)
{
	entry_await_call(e, 0);
	if (status == RP_Q_EXISTS) {
		/* The job has made progress since the last check. */
		run_set_silence(e->run, 0);
		entry_set_unanswered(e, 0);
	} else if (status == RP_Q_OK) {
		/* The job is still wanted, but its worker has sent nothing. */
		run_set_silence(e->run, e->run->silent_ms + e->unanswered_ms);
		entry_set_unanswered(e, 0);
	} else if (status == RP_Q_NOT_LIVE && state_is_served(e->owner)) {
		on_forgotten(e);
	}
}

/* Handles the result of RP_QUEUE_JOB_REDELIVER. Without a permission, the job must not start. */
static void on_fence_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct state *s = e->owner;

	if (status == RP_Q_OK) {
		consumers_requeue(e);
	} else if (status == RP_Q_NOT_LIVE) {
		backlog_discard(s, r, e->outcome);
	} else if (e->unanswered_ms * RP_NS_PER_MS < silence_ns_max(s)) {
		/* The reply queue's node may only be frozen. */
		entry_await_call(e, 0);
		ask_again_after(e, job_check_interval_ns(s));
	} else {
		/* If the reply queue returns even later, that queue seeks the job by itself. */
		entry_end_deadline(e);
		backlog_discard(s, r, entry_loss_outcome(e, e->outcome));
	}
}

/* Handles the result of RP_QUEUE_JOB_END. */
static void on_end_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	struct state *s = e->owner;
	bool is_reported = status == RP_Q_OK || status == RP_Q_NOT_FOUND;

	/* After the deadline, the reply queue ends the job by itself. */
	if (is_reported || s->qs->now_ns > e->deadline_ns + DEADLINE_GRACE_NS)
		backlog_remove(s, r, e->outcome);
	else
		call_retry_later(e);
}

/* The entry's state tells which of the three calls in job.h has completed. */
void job_on_call_done(struct entry *e, const struct log_ref *r, enum rp_qstatus status)
{
	if (e->state == ENTRY_ASSIGNED)
		on_check_done(e, status);
	else if (e->state == ENTRY_FENCING)
		on_fence_done(e, r, status);
	else
		on_end_done(e, r, status);
}
