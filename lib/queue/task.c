/* SPDX-License-Identifier: Apache-2.0 */

/* The encoding of the reports and errors of tasks. See task.h. */

#include <base/util/hash.h>
#include <queue/base/frame.h>
#include <queue/task.h>

const char *rp_task_state_word(enum rp_task_state state)
{
	static const char *const words[] = {
#define X(name, word) word,
		RP_TASK_STATES(X)
#undef X
	};

	return words[state];
}

bool rp_task_id_is_valid(struct rp_span id)
{
	if (id.length == 0 || id.length > RP_MESSAGE_KEY_BYTES_MAX)
		return false;
	return !memchr(id.data, '/', id.length);
}

uint64_t rp_task_user(struct rp_span name)
{
	/*
	 * The hash is stored in files, so its key must never change. That key needs no secrecy,
	 * because only an administrator chooses the names of users.
	 */
	static const struct rp_hash_key key;

	return name.length > 0 ? rp_hash(&key, name.data, name.length) : 0;
}

/* Removes the reason and the frame of a report, which take `bytes` bytes, from checked data. */
static void report_take_brief(struct rp_task_report *out, struct rp_span *data, size_t bytes)
{
	const struct rp_span brief = {span_skip(data, bytes), bytes};
	const struct rp_task_error error = rp_task_error_of(out->code, brief);

	out->reason = error.reason;
	out->frame = error.frame;
}

bool rp_task_report_read(struct rp_task_report *out, struct rp_span data)
{
	const struct rp_task_report_header *h = span_take(&data, sizeof(*h));

	if (!h || h->state >= RP_TASK_STATE_COUNT)
		return false;
	if (data.length <
		(size_t)h->code_bytes + h->reason_bytes + h->progress_bytes + h->history_bytes)
		return false;
	out->state = h->state;
	out->attempt = h->attempt;
	out->fingerprint = h->fingerprint;
	out->attempts_max = h->attempts_max;
	out->next_attempt_at_ms = h->next_attempt_at_ms;
	out->code = (struct rp_span){span_take(&data, h->code_bytes), h->code_bytes};
	report_take_brief(out, &data, h->reason_bytes);
	out->progress = (struct rp_span){span_take(&data, h->progress_bytes), h->progress_bytes};
	out->history = (struct rp_span){span_take(&data, h->history_bytes), h->history_bytes};
	out->result = data;
	out->result_bytes = h->result_bytes;
	return data.length == 0 || data.length == h->result_bytes;
}

bool rp_task_row_take(struct rp_task_row *out, struct rp_span *rows)
{
	const struct rp_task_row_header *h = span_take(rows, sizeof(*h));

	if (!h || h->state >= RP_TASK_STATE_COUNT || rows->length < rp_task_row_text_bytes(h))
		return false;
	out->age_ns = h->age_ns;
	out->calls_function = h->calls_function;
	out->id = (struct rp_span){span_skip(rows, h->id_bytes), h->id_bytes};
	out->report = (struct rp_task_report){
		.state = h->state, .attempt = h->attempt, .result_bytes = h->result_bytes};
	out->report.code = (struct rp_span){span_skip(rows, h->code_bytes), h->code_bytes};
	report_take_brief(&out->report, rows, h->reason_bytes);
	out->report.progress =
		(struct rp_span){span_skip(rows, h->progress_bytes), h->progress_bytes};
	return true;
}

bool rp_task_is_valid(struct rp_span bytes, uint64_t submitter)
{
	struct rp_batch_summary summary;
	struct rp_fields fields;
	struct rp_message m;

	if (!rp_batch_check(bytes, 1, &summary) || (summary.flags & ~RP_TASK_MESSAGE_FLAGS))
		return false;
	m = rp_message_read(bytes.data);
	if (!rp_task_id_is_valid(m.key) || !rp_fields_read(&fields, &m))
		return false;
	if (!rp_fields_have_task(&fields) || rp_task_is_finished(fields.task.state))
		return false;
	return fields.task.submitter == submitter;
}

/* Cuts a text to at most `bytes_max` bytes, and not within a UTF-8 character. */
static struct rp_span text_cut(struct rp_span text, size_t bytes_max)
{
	const size_t character_bytes_max = 4;

	if (text.length <= bytes_max)
		return text;
	text.length = bytes_max;
	/* The first byte that is left out must not continue a character. */
	while (text.length > bytes_max - character_bytes_max &&
		(text.data[text.length] & 0xc0) == 0x80)
		text.length--;
	return text;
}

struct rp_span rp_task_progress_cut(struct rp_span value)
{
	return text_cut(value, RP_TASK_PROGRESS_BYTES_MAX);
}

/* Returns at most the last `bytes_max` bytes of a text, without a part of a UTF-8 character. */
static struct rp_span text_end(struct rp_span text, size_t bytes_max)
{
	if (text.length <= bytes_max)
		return text;
	span_skip(&text, text.length - bytes_max);
	while (text.length > 0 && (text.data[0] & 0xc0) == 0x80)
		span_skip(&text, 1);
	return text;
}

/* Removes the start of a text and the first separator, and returns that start. */
static struct rp_span text_take(struct rp_span *text, uint8_t separator)
{
	const uint8_t *end = text->length > 0 ? memchr(text->data, separator, text->length) : NULL;
	struct rp_span start = *text;

	*text = (struct rp_span){0};
	if (!end)
		return start;
	*text = (struct rp_span){end + 1, start.length - (size_t)(end + 1 - start.data)};
	start.length = (size_t)(end - start.data);
	return start;
}

struct rp_task_error rp_task_error_of(struct rp_span code, struct rp_span text)
{
	struct rp_task_error error;

	if (code.length == 0)
		code = rp_span_of(RP_CODE_WORKER_ERROR);
	error.code = text_cut(code, RP_TASK_CODE_BYTES_MAX);
	error.reason = text_cut(text_take(&text, '\0'), RP_QUEUE_REASON_BYTES_MAX);
	error.frame = text_cut(text_take(&text, '\0'), RP_FRAME_TEXT_BYTES_MAX);
	error.traceback = text_end(text, RP_TRACEBACK_BYTES_MAX);
	return error;
}

struct rp_span rp_task_error_brief(uint8_t out[RP_TASK_BRIEF_BYTES_MAX], struct rp_task_error error)
{
	uint8_t *end = rp_span_write(out, error.reason);

	if (error.frame.length > 0 || error.traceback.length > 0) {
		*end = '\0';
		end = rp_span_write(end + 1, error.frame);
	}
	return (struct rp_span){out, (size_t)(end - out)};
}

struct rp_span rp_task_error_write(uint8_t out[RP_TASK_ERROR_BYTES_MAX], struct rp_task_error error)
{
	uint8_t *end = rp_span_write(out, error.code);

	*end++ = '\n';
	end += rp_task_error_brief(end, error).length;
	if (error.traceback.length > 0) {
		*end = '\0';
		end = rp_span_write(end + 1, error.traceback);
	}
	return (struct rp_span){out, (size_t)(end - out)};
}

struct rp_task_error rp_task_error_read(struct rp_span text)
{
	const struct rp_span code = text_take(&text, '\n');

	return rp_task_error_of(code, text);
}
