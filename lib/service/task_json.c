/* SPDX-License-Identifier: Apache-2.0 */

/* The status of a task as JSON, which all protocols share (docs/reference/tasks.md). */

#include <inttypes.h>
#include <stdio.h>

#include <service/service_priv.h>

/* Writes a further member with a text, unless the text is empty. */
static uint8_t *text_member_write(uint8_t *out, const char *name, struct rp_span text)
{
	if (text.length == 0)
		return out;
	out += sprintf((char *)out, ",\"%s\":", name);
	return rp_json_string_write(out, text);
}

/* Writes a further member with a time, unless the time is unknown. */
static uint8_t *time_member_write(uint8_t *out, const char *name, uint64_t at_ms)
{
	if (at_ms == 0)
		return out;
	return out + sprintf((char *)out, ",\"%s\":%" PRIu64, name, at_ms);
}

/* Writes the further member `error`, unless there is no error. */
static uint8_t *error_member_write(uint8_t *out, struct rp_task_error error)
{
	if (error.code.length == 0)
		return out;
	out = rp_span_write(out, rp_span_of(",\"error\":{\"code\":"));
	out = rp_json_string_write(out, error.code);
	out = rp_span_write(out, rp_span_of(",\"reason\":"));
	out = rp_json_string_write(out, error.reason);
	out = text_member_write(out, "frame", error.frame);
	out = text_member_write(out, "traceback", error.traceback);
	return rp_span_write(out, rp_span_of("}"));
}

static uint8_t *attempt_object_write(uint8_t *out, struct rp_task_attempt attempt)
{
	out += sprintf((char *)out, "{\"attempt\":%u", attempt.number);
	out = text_member_write(out, "worker", attempt.worker);
	out = time_member_write(out, "started_at_ms", attempt.started_ms);
	out = time_member_write(out, "ended_at_ms", attempt.ended_ms);
	out = text_member_write(out, "cause", rp_span_of(rp_attempt_cause_word(attempt.cause)));
	/* The task's own error has the traceback. */
	attempt.error.traceback.length = 0;
	out = error_member_write(out, attempt.error);
	return rp_span_write(out, rp_span_of("}"));
}

static uint8_t *history_member_write(
	uint8_t *out, const struct rp_task_report *report, const struct rp_task_history *history)
{
	out += sprintf((char *)out, ",\"history\":{\"incomplete\":%s",
		history->is_incomplete ? "true" : "false");
	out = time_member_write(out, "submitted_at_ms", history->submitted_ms);
	if (!history->is_incomplete)
		out += sprintf((char *)out, ",\"waited_ms\":%" PRIu64, history->waited_ms);
	if (report->attempts_max > 0)
		out += sprintf((char *)out, ",\"attempts_max\":%u", report->attempts_max);
	out = time_member_write(out, "next_attempt_at_ms", report->next_attempt_at_ms);
	out = rp_span_write(out, rp_span_of(",\"attempts\":["));
	for (unsigned i = 0; i < history->count; i++) {
		if (i > 0)
			*out++ = ',';
		out = attempt_object_write(out, history->attempts[i]);
	}
	return rp_span_write(out, rp_span_of("]}"));
}

uint8_t *rp_task_json_write(uint8_t *out, struct rp_span id, const struct rp_task_report *report)
{
	struct rp_task_error error = {report->code, report->reason, report->frame};
	uint8_t *p = rp_span_write(out, rp_span_of("\"id\":"));
	struct rp_task_history history;

	p = rp_json_string_write(p, id);
	p += sprintf((char *)p, ",\"state\":\"%s\",\"attempt\":%u",
		rp_task_state_word(report->state), report->attempt);
	/* Many parsers of JSON would round such a number. */
	if (report->fingerprint)
		p += sprintf((char *)p, ",\"fingerprint\":\"%" PRIu64 "\"", report->fingerprint);
	p = text_member_write(p, "progress", report->progress);
	if (report->history.length == 0)
		return error_member_write(p, error);
	rp_task_history_read(&history, report->history);
	error.traceback = rp_task_history_error(&history).traceback;
	p = error_member_write(p, error);
	return history_member_write(p, report, &history);
}
