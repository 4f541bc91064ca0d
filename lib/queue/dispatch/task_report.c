/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reports and cancels tasks. See task_report.h.
 *
 * Terms (lib/queue/state.h defines the general ones):
 * - interrupted command: a command that has saved its progress, and runs again in a later step.
 * - result data: the bytes that follow a result, which a command collects in rp_queues.found.
 */

#include <queue/dispatch/ack.h>
#include <queue/dispatch/common.h>
#include <queue/dispatch/progress.h>
#include <queue/dispatch/task_report.h>
#include <queue/journal.h>
#include <queue/schedule/marks.h>
#include <queue/schedule/orphan.h>

/* A report has a result of up to this size without RP_TASK_WANT_LONG. */
#define SHORT_RESULT_BYTES_MAX 16384
/* Work in the units of work_spend(). */
#define REPORT_WORK 4
#define REPORT_BYTES_PER_WORK 256

/* Finds the task or the outcome with an id, if the caller may know about that task. */
static enum rp_qstatus find_for_caller(struct state *s, const struct rp_task_request *request,
	struct rp_span id, struct log_ref *r)
{
	if (!request || id.length == 0 || id.length > RP_MESSAGE_KEY_BYTES_MAX)
		return RP_Q_INVALID;
	if (!task_table_find(s, id, r))
		return RP_Q_NOT_FOUND;
	return task_is_visible(r, request) ? RP_Q_OK : RP_Q_DENIED;
}

/* Makes a report the result data. */
static void append_report(struct state *s, const struct rp_task_report *report)
{
	const struct rp_task_report_header header = {
		.attempt = report->attempt,
		.result_bytes = report->result_bytes,
		.reason_bytes = (uint16_t)report->reason.length,
		.code_bytes = (uint8_t)report->code.length,
		.state = (uint8_t)report->state,
	};
	size_t bytes = report->code.length + report->reason.length + report->result.length;
	uint8_t *out;

	found_append(s->qs, &header, sizeof(header));
	out = vector_append(&s->qs->memory, &s->qs->found, bytes);
	out = rp_span_write(out, report->code);
	out = rp_span_write(out, report->reason);
	rp_span_write(out, report->result);
	work_spend(s->qs, REPORT_WORK + bytes / REPORT_BYTES_PER_WORK);
}

static void report_unfinished(struct state *s, const struct log_ref *r)
{
	struct rp_task_report report = {
		.state = backlog_task_state(r), .attempt = message_deliveries(r)};

	task_get_error(task_at(s, r), &report.code, &report.reason);
	append_report(s, &report);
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

/* Reports an outcome. Returns RP_Q_STALL for an interrupted command, whose value is being read. */
static enum rp_qstatus report_outcome(struct state *s, const struct log_ref *r, uint8_t flags)
{
	const struct rp_task_fields fields = task_fields(r);
	struct rp_task_report report = {
		.state = fields.state, .attempt = fields.last_attempt, .code = fields.code};
	bool has_succeeded = fields.state == RP_TASK_SUCCEEDED;
	size_t value_bytes = log_summary(r).value.length;
	struct rp_span value = {0};

	if (value_bytes > 0 && (!has_succeeded || includes_result(s, flags, value_bytes))) {
		enum rp_qstatus status = ack_admit_read(s, r);

		if (status != RP_Q_OK)
			return status;
		value = log_message(r).value;
		ack_count_read(s, value.length);
	}
	if (has_succeeded) {
		report.result = value;
		report.result_bytes = (uint32_t)value_bytes;
	} else {
		report.reason.data = value.data;
		report.reason.length = RP_MIN(value.length, RP_QUEUE_REASON_BYTES_MAX);
	}
	append_report(s, &report);
	return RP_Q_OK;
}

RP_NOINLINE enum rp_qstatus task_execute_get(struct state *s, uint64_t node, struct rp_span body)
{
	const struct rp_task_request *request = span_take(&body, sizeof(*request));
	enum rp_qstatus status;
	struct log_ref r;

	progress_forget(s);
	status = find_for_caller(s, request, body, &r);
	if (status != RP_Q_OK)
		return status;
	if (log_desc(&r)->state == DESC_KEPT)
		return report_outcome(s, &r, request->flags);
	/* No client sees the first answer to a wait. Any other state must outlast a crash. */
	if (request->wait_ms > 0)
		task_watch(s, task_at(s, &r), node);
	else if (s->journal)
		marks_hasten(&r);
	report_unfinished(s, &r);
	return RP_Q_OK;
}

RP_COLD enum rp_qstatus task_execute_cancel(struct state *s, struct rp_span body)
{
	const struct rp_task_request *request = span_take(&body, sizeof(*request));
	enum rp_qstatus status;
	struct log_ref r;

	progress_forget(s);
	status = find_for_caller(s, request, body, &r);
	if (status != RP_Q_OK)
		return status;
	if (log_desc(&r)->state != DESC_KEPT) {
		message_revoke(s, &r);
		backlog_remove(s, &r, RP_QUEUE_CANCELLED);
		task_table_find(s, body, &r);
	}
	return report_outcome(s, &r, /* flags= */ 0);
}
