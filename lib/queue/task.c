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

bool rp_task_report_read(struct rp_task_report *out, struct rp_span data)
{
	const struct rp_task_report_header *h = span_take(&data, sizeof(*h));

	if (!h || h->state >= RP_TASK_STATE_COUNT)
		return false;
	if (data.length < (size_t)h->code_bytes + h->reason_bytes + h->progress_bytes)
		return false;
	out->state = h->state;
	out->attempt = h->attempt;
	out->fingerprint = h->fingerprint;
	out->code = (struct rp_span){span_take(&data, h->code_bytes), h->code_bytes};
	out->reason = (struct rp_span){span_take(&data, h->reason_bytes), h->reason_bytes};
	out->progress = (struct rp_span){span_take(&data, h->progress_bytes), h->progress_bytes};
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
	out->id = (struct rp_span){span_skip(rows, h->id_bytes), h->id_bytes};
	out->report = (struct rp_task_report){
		.state = h->state, .attempt = h->attempt, .result_bytes = h->result_bytes};
	out->report.code = (struct rp_span){span_skip(rows, h->code_bytes), h->code_bytes};
	out->report.reason = (struct rp_span){span_skip(rows, h->reason_bytes), h->reason_bytes};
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

struct rp_span rp_task_error_write(
	uint8_t out[RP_TASK_ERROR_BYTES_MAX], struct rp_span code, struct rp_span reason)
{
	uint8_t *end = rp_span_write(out, text_cut(code, RP_TASK_CODE_BYTES_MAX));

	*end = '\n';
	end = rp_span_write(end + 1, text_cut(reason, RP_QUEUE_REASON_BYTES_MAX));
	return (struct rp_span){out, (size_t)(end - out)};
}

void rp_task_error_read(struct rp_span text, struct rp_span *code, struct rp_span *reason)
{
	const uint8_t *line_feed = text.length > 0 ? memchr(text.data, '\n', text.length) : NULL;

	*code = text;
	*reason = (struct rp_span){0};
	if (line_feed) {
		code->length = (size_t)(line_feed - text.data);
		*reason = (struct rp_span){line_feed + 1, text.length - code->length - 1};
	}
	if (code->length == 0)
		*code = rp_span_of(RP_CODE_WORKER_ERROR);
	*code = text_cut(*code, RP_TASK_CODE_BYTES_MAX);
	*reason = text_cut(*reason, RP_QUEUE_REASON_BYTES_MAX);
}
