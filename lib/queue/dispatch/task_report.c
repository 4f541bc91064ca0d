/* SPDX-License-Identifier: Apache-2.0 */

/* Reports, lists, cancels, retries and forgets tasks. See task_report.h. */

#include <queue/backlog/history.h>
#include <queue/dispatch/ack.h>
#include <queue/dispatch/common.h>
#include <queue/dispatch/progress.h>
#include <queue/dispatch/task_report.h>
#include <queue/dispatch/task_retry.h>
#include <queue/journal.h>
#include <queue/redelivery/marks.h>
#include <queue/redelivery/orphan.h>
#include <queue/redelivery/poison.h>
#include <queue/task/attempts.h>
#include <queue/task/function.h>
#include <queue/task/outcome.h>

/* A report has a result of up to this size without RP_TASK_WANT_LONG. */
#define SHORT_RESULT_BYTES_MAX 16384
/* The limits of a page of a listing. */
#define LIST_VISITS_MAX 1024
#define LIST_BYTES_MAX 16384

/*
 * Completes the failure of a task that only waits for its input, and moves `r` to the outcome.
 * Returns RP_Q_STALL for an interrupted command.
 */
static enum rp_qstatus complete_failure(struct state *s, struct rp_span id, struct log_ref *r)
{
	const struct entry *e = entry_if_any(r);
	bool is_in_memory;

	if (!e || e->state != ENTRY_DISCARDING)
		return RP_Q_OK;
	is_in_memory = state_fetch(s, r, FETCH_ONE);
	if (!is_in_memory) {
		progress_await_read(s, NULL);
		return RP_Q_STALL;
	}
	backlog_remove(s, r, e->outcome);
	return task_table_find(s, id, r) ? RP_Q_OK : RP_Q_NOT_FOUND;
}

/* Finds the task or the outcome with an id, if the caller may know about that task. */
static enum rp_qstatus find_for_caller(
	struct state *s, const struct rp_task_caller *caller, struct rp_span id, struct log_ref *r)
{
	if (id.length == 0 || id.length > RP_MESSAGE_KEY_BYTES_MAX)
		return RP_Q_INVALID;
	if (!task_table_find(s, id, r))
		return RP_Q_NOT_FOUND;
	if (!task_is_visible(r, caller))
		return RP_Q_DENIED;
	return complete_failure(s, id, r);
}

/* Appends the texts of a report to the result data. The reason includes the frame. */
static void append_report_texts(struct state *s, const struct rp_task_report *report)
{
	size_t bytes = report->code.length + report->reason.length + report->progress.length +
		       report->history.length + report->result.length;
	uint8_t *out;

	out = vector_append(&s->qs->memory, &s->qs->found, bytes);
	out = rp_span_write(out, report->code);
	out = rp_span_write(out, report->reason);
	out = rp_span_write(out, report->progress);
	out = rp_span_write(out, report->history);
	rp_span_write(out, report->result);
	work_spend(s->qs, RP_COST_ITEM + rp_cost_copy(bytes));
}

/* Appends a report to the result data. */
static void append_report(struct state *s, const struct rp_task_report *report)
{
	const struct rp_task_report_header header = {
		.attempt = report->attempt,
		.result_bytes = report->result_bytes,
		.reason_bytes = (uint16_t)report->reason.length,
		.code_bytes = (uint8_t)report->code.length,
		.state = (uint8_t)report->state,
		.progress_bytes = (uint16_t)report->progress.length,
		.fingerprint = report->fingerprint,
		.history_bytes = (uint16_t)report->history.length,
		.attempts_max = report->attempts_max,
		.next_attempt_at_ms = report->next_attempt_at_ms,
	};

	found_append(s->qs, &header, sizeof(header));
	append_report_texts(s, report);
}

/* Returns true for an outcome whose value is the reason of its error. */
static bool has_reason_as_value(const struct rp_task_fields *fields)
{
	return fields->state > RP_TASK_SUCCEEDED && !fields->has_input;
}

/*
 * Returns a report without the history and the result. A value that is a reason must be in memory.
 * `brief` is the space for the reason of an unfinished task.
 */
static struct rp_task_report report_of(const struct state *s, const struct log_ref *r,
	bool wants_progress, uint8_t brief[RP_TASK_BRIEF_BYTES_MAX])
{
	const struct rp_task_fields fields = task_fields(r);
	struct rp_task_report report = {.state = fields.state,
		.attempt = fields.last_attempt,
		.code = fields.code,
		.reason = fields.reason,
		.fingerprint = fields.fingerprint};

	if (log_desc(r)->state != DESC_KEPT) {
		struct rp_task_history history;
		struct rp_task_error error;

		task_get_history(task_at(s, r), &history);
		error = rp_task_history_error(&history);
		report.state = backlog_task_state(r);
		report.attempt = message_deliveries(r);
		report.code = error.code;
		report.reason = rp_task_error_brief(brief, error);
		if (wants_progress && report.state == RP_TASK_RUNNING)
			report.progress = task_get_progress(task_at(s, r));
	} else if (fields.state == RP_TASK_SUCCEEDED) {
		report.result_bytes = (uint32_t)log_summary(r).value.length;
	} else if (has_reason_as_value(&fields)) {
		report.reason = log_message(r).value;
		report.reason.length = RP_MIN(report.reason.length, RP_QUEUE_REASON_BYTES_MAX);
	}
	return report;
}

/*
 * Returns true if a report includes a result of `bytes` bytes. The asker's node sends only a few
 * requests for long results at a time, which bounds the memory that those reports take.
 */
static bool includes_result(const struct state *s, uint8_t flags, size_t bytes)
{
	if (!(flags & RP_TASK_WANT_RESULT))
		return false;
	if (flags & RP_TASK_WANT_LONG)
		return true;
	return bytes <= SHORT_RESULT_BYTES_MAX &&
	       memory_fits(s->client_memory, bytes, MEMORY_NEW_WORK);
}

/* Returns the message of a task, or of a failure's task, that is in memory, or an empty span. */
static struct rp_span encoded_task_of(const struct log_ref *r)
{
	return log_desc(r)->state == DESC_KEPT ? outcome_task(r) : log_bytes(r, 1);
}

/* Returns the input of a task or an outcome that is in memory, or an empty span. */
static struct rp_span input_of(const struct log_ref *r)
{
	struct rp_span task = encoded_task_of(r);

	return task.length > 0 ? rp_message_read(task.data).value : task;
}

/* Encodes the history of a task, or of an outcome that is in memory. */
static struct rp_span history_of(
	const struct state *s, const struct log_ref *r, uint8_t out[RP_TASK_HISTORY_BYTES_MAX])
{
	struct rp_task_history history;

	if (log_desc(r)->state == DESC_KEPT)
		outcome_history(&history, r);
	else
		attempts_describe(&history, s, r, message_deliveries(r), backlog_task_state(r));
	return rp_task_history_write(out, &history);
}

/* Returns the limit on the failed attempts of a task or an outcome. */
static uint16_t attempts_max_of(const struct state *s, const struct log_ref *r)
{
	bool is_finished = log_desc(r)->state == DESC_KEPT;
	uint16_t own = is_finished ? task_fields(r).attempts : task_at(s, r)->attempts;

	if (s->policy->deliveries_max == 0)
		return own;
	return (uint16_t)RP_MIN((uint32_t)own, s->policy->deliveries_max);
}

static bool is_delayed(const struct log_ref *r)
{
	return log_desc(r)->state != DESC_KEPT && backlog_task_state(r) == RP_TASK_DELAYED;
}

/* Returns the wall-clock time at which a delayed task becomes ready, or 0 for any other item. */
static uint64_t next_attempt_at_ms(const struct state *s, const struct log_ref *r)
{
	const struct entry *e = entry_if_any(r);
	uint64_t at_ns;

	if (!is_delayed(r))
		return 0;
	at_ns = e ? s->qs->now_ns + poison_delay_left_ns(e) : log_desc(r)->until_ns;
	return (at_ns + (uint64_t)s->qs->wall_offset_ns) / RP_NS_PER_MS;
}

/* Reports a task. Returns RP_Q_STALL for an interrupted command, whose value is being read. */
static enum rp_qstatus report_task(struct state *s, const struct log_ref *r, uint8_t flags)
{
	const struct rp_task_fields fields = task_fields(r);
	size_t value_bytes = log_summary(r).value.length;
	bool has_result = fields.state == RP_TASK_SUCCEEDED && value_bytes > 0;
	bool adds_result = has_result && includes_result(s, flags, value_bytes);
	bool adds_input = flags & RP_TASK_WANT_INPUT;
	bool adds_history = flags & RP_TASK_WANT_HISTORY;
	uint8_t brief[RP_TASK_BRIEF_BYTES_MAX], history[RP_TASK_HISTORY_BYTES_MAX];
	struct rp_task_report report;

	if (adds_result || adds_input || has_reason_as_value(&fields)) {
		enum rp_qstatus status = ack_admit_read(s, r);

		if (status != RP_Q_OK)
			return status;
		ack_count_read(s, value_bytes);
	} else if (adds_history && rp_task_is_finished(fields.state)) {
		/* Such a report is short, so no limit on the clients' memory refuses it. */
		bool is_in_memory = state_fetch(s, r, FETCH_ONE);

		if (!is_in_memory) {
			progress_await_read(s, NULL);
			return RP_Q_STALL;
		}
	}
	report = report_of(s, r, flags & RP_TASK_WANT_PROGRESS, brief);
	if (adds_history) {
		report.history = history_of(s, r, history);
		report.attempts_max = attempts_max_of(s, r);
		report.next_attempt_at_ms = next_attempt_at_ms(s, r);
	}
	if (adds_result || adds_input) {
		report.result = adds_input ? input_of(r) : log_message(r).value;
		report.result_bytes = (uint32_t)report.result.length;
	}
	append_report(s, &report);
	if (fields.state == RP_TASK_FAILED)
		task_failure_at(s, r)->was_read = true;
	return RP_Q_OK;
}

/* Works as report_task() for a command that has left its task unchanged. */
static enum rp_qstatus report_unchanged(struct state *s, const struct log_ref *r, uint8_t flags)
{
	/* A state that a client sees must outlast a crash. */
	if (s->journal && log_desc(r)->state != DESC_KEPT)
		marks_hasten(r);
	return report_task(s, r, flags);
}

enum rp_qstatus task_execute_get(struct state *s, uint64_t node,
	const struct rp_queue_task_get *request, struct rp_span body)
{
	enum rp_qstatus status;
	struct log_ref r;

	progress_forget(s);
	status = find_for_caller(s, &request->caller, body, &r);
	if (status != RP_Q_OK)
		return status;
	if (log_desc(&r)->state == DESC_KEPT || request->wait_ms == 0)
		return report_unchanged(s, &r, request->flags);
	/* No client sees the first answer to a wait. */
	task_watch(s, task_at(s, &r), node);
	return report_task(s, &r, /* flags= */ 0);
}

enum rp_qstatus task_execute_cancel(
	struct state *s, const struct rp_queue_task_cancel *request, struct rp_span body)
{
	enum rp_qstatus status;
	struct log_ref r;

	progress_forget(s);
	status = find_for_caller(s, &request->caller, body, &r);
	if (status != RP_Q_OK)
		return status;
	if (log_desc(&r)->state != DESC_KEPT) {
		message_revoke(s, &r);
		backlog_remove(s, &r, RP_QUEUE_CANCELLED);
		task_table_find(s, body, &r);
	}
	return report_task(s, &r, /* flags= */ 0);
}

/* ---- Retrying and forgetting ---- */

static void end_delay(struct state *s, const struct log_ref *r)
{
	struct entry *e = backlog_entry(s, r);

	if (poison_is_waiting(e))
		entry_forget_blame(e);
	entry_ready_at(e, s->qs->now_ns);
	entry_record(e);
	queue_wake(s->qs, s->queue);
}

enum rp_qstatus task_execute_retry(struct state *s, const struct rp_queue_task_retry *request,
	struct rp_span body, struct frame_result *result)
{
	enum rp_qstatus status;
	struct log_ref r;

	progress_forget(s);
	status = find_for_caller(s, &request->caller, body, &r);
	if (status != RP_Q_OK)
		return status;
	if (request->ends_delay && is_delayed(&r)) {
		end_delay(s, &r);
		result->changed = 1;
		return report_task(s, &r, /* flags= */ 0);
	}
	if (!task_can_be_retried(s, &r))
		return report_unchanged(s, &r, /* flags= */ 0);
	status = task_prepare_retry(s, &r, /* progress= */ NULL);
	if (status != RP_Q_OK)
		return status;
	result->changed = backlog_retry_task(s, &r);
	task_table_find(s, body, &r);
	return report_task(s, &r, /* flags= */ 0);
}

/* Returns true for an outcome that meets the conditions of a request. */
static bool may_forget(const struct log_ref *r, const struct rp_queue_task_forget *request)
{
	const struct rp_task_fields fields = task_fields(r);

	if (log_desc(r)->state != DESC_KEPT)
		return false;
	if (request->only_failed && fields.state != RP_TASK_FAILED)
		return false;
	return request->code_hash == 0 || request->code_hash == rp_task_code_hash(fields.code);
}

enum rp_qstatus task_execute_forget(struct state *s, const struct rp_queue_task_forget *request,
	struct rp_span body, struct frame_result *result)
{
	enum rp_qstatus status;
	struct log_ref r;

	progress_forget(s);
	status = find_for_caller(s, &request->caller, body, &r);
	if (status != RP_Q_OK)
		return status;
	status = report_unchanged(s, &r, /* flags= */ 0);
	if (status != RP_Q_OK || !may_forget(&r, request))
		return status;
	backlog_forget_task(s, &r, RP_QUEUE_PURGED);
	result->changed = 1;
	/* A delivery may be waiting for the outcome's space. */
	queue_wake(s->qs, s->queue);
	return RP_Q_OK;
}

/* ---- Listing ---- */

static bool has_tasks_in(const struct state *s, uint8_t states)
{
	for (unsigned state = 0; s->tasks && state < RP_TASK_STATE_COUNT; state++) {
		if ((states & (1u << state)) && s->tasks->counts[state] > 0)
			return true;
	}
	return false;
}

static bool is_listed(const struct state *s, const struct log_ref *r, uint8_t states)
{
	const struct log_desc *desc = log_desc(r);

	if (desc->state == DESC_SETTLED || !desc->is_task)
		return false;
	if (desc->state != DESC_KEPT)
		return states & (1u << backlog_task_state(r));
	return (states & (1u << task_fields(r).state)) && task_item_at(s, r);
}

/* Returns true if a task, or a failure, that is in memory calls the function with a hash. */
static bool calls_function(struct state *s, const struct log_ref *r, uint64_t function_hash)
{
	const struct rp_span task = encoded_task_of(r);
	struct rp_fields fields;
	struct rp_message m;

	if (task.length == 0)
		return false;
	m = rp_message_read(task.data);
	rp_fields_read(&fields, &m);
	work_spend(s->qs, rp_cost_parse(fields.headers.length));
	return rp_task_code_hash(task_function_name(fields.headers)) == function_hash;
}

/* Appends the row of a task to the result data. Returns false while the task is being read. */
static bool append_row(
	struct state *s, const struct log_ref *r, const struct rp_queue_task_list *in)
{
	const struct rp_task_fields fields = task_fields(r);
	/* A success and a cancelled task keep no headers. */
	const bool has_headers = fields.has_input || !rp_task_is_finished(fields.state);
	const bool reads_headers = in->function_hash != 0 && has_headers;
	const struct rp_span id = log_summary(r).key;
	uint8_t brief[RP_TASK_BRIEF_BYTES_MAX];
	struct rp_task_row_header header;
	struct rp_task_report report;

	if (has_reason_as_value(&fields) || reads_headers) {
		bool is_in_memory = state_fetch(s, r, reads_headers ? FETCH_SCAN : FETCH_ONE);

		if (!is_in_memory)
			return false;
	}
	report = report_of(s, r, in->wants_progress, brief);
	header = (struct rp_task_row_header){
		.age_ns = s->qs->now_ns - log_desc(r)->born_ns,
		.attempt = report.attempt,
		.result_bytes = report.result_bytes,
		.reason_bytes = (uint16_t)report.reason.length,
		.code_bytes = (uint8_t)report.code.length,
		.id_bytes = (uint8_t)id.length,
		.state = (uint8_t)report.state,
		.progress_bytes = (uint16_t)report.progress.length,
	};
	if (reads_headers)
		header.calls_function = calls_function(s, r, in->function_hash);
	found_append(s->qs, &header, sizeof(header));
	found_append(s->qs, id.data, id.length);
	append_report_texts(s, &report);
	return true;
}

enum rp_qstatus task_execute_list(struct state *s, const struct rp_queue_task_list *in)
{
	struct rp_queue_task_list next;
	struct log_ref r;
	bool more;

	progress_forget(s);
	if (!work_is_left(s->qs)) {
		progress_save(s, NULL);
		return RP_Q_STALL;
	}
	next = *in;
	/* The head precedes the rows, but is complete only after them. */
	found_append(s->qs, &next, sizeof(next));
	more = has_tasks_in(s, in->states) && log_seek(&s->backlog.log, in->next_id, &r);
	for (unsigned visits = 0; more && visits < LIST_VISITS_MAX; visits++) {
		bool is_match = is_listed(s, &r, in->states);

		if (is_match && next.rows_to_skip > 0) {
			next.rows_to_skip--;
		} else if (is_match) {
			bool is_appended;

			if (next.rows_left == 0 || s->qs->found.length >= LIST_BYTES_MAX)
				break;
			is_appended = append_row(s, &r, in);
			if (!is_appended && visits > 0)
				break;
			if (!is_appended) {
				progress_await_read(s, NULL);
				return RP_Q_STALL;
			}
			next.rows_left--;
		}
		work_spend(s->qs, RP_COST_STEP);
		more = log_next(&s->backlog.log, &r);
	}
	next.next_id = more ? log_id(&r) : 0;
	memcpy(s->qs->found.data, &next, sizeof(next));
	return RP_Q_OK;
}
