/* SPDX-License-Identifier: Apache-2.0 */

/* The payload of the request LIST, and the JSON of its reply. See task_list_priv.h. */

#include <inttypes.h>
#include <stdio.h>

#include <modules/nats/conn/output_priv.h>
#include <modules/nats/jobs/session_priv.h>
#include <modules/nats/jobs/task_list_priv.h>

#define LIST_LIMIT_DEFAULT 100
#define LIST_LIMIT_MAX 1000
/* The space for a state's word or a cursor. */
#define LIST_WORD_BYTES 24

/*
 * Reads a cursor, which is a number in a JSON string, because many parsers would round the number.
 */
static bool list_cursor_read(struct rp_span value, uint64_t *id)
{
	uint8_t text[LIST_WORD_BYTES];
	struct rp_span digits = job_string_read(text, sizeof(text), value);

	return job_take_number(&digits, id) && digits.length == 0;
}

bool task_list_read(
	struct rp_span payload, struct rp_queue_task_list *page, struct job_error *error)
{
	enum { STATE, CURSOR, LIMIT, COUNT };
	static const char *const names[COUNT] = {"state", "cursor", "limit"};
	struct rp_span members[COUNT] = {0};
	struct rp_json_summary summary;
	uint64_t limit = LIST_LIMIT_DEFAULT, next_id = 0;
	uint8_t text[LIST_WORD_BYTES];
	struct rp_span state;

	if (payload.length > 0 && !rp_json_scan(payload, names, COUNT, members, &summary))
		return job_fail_with(error, "INVALID_ARGUMENT",
			"the payload of LIST must be empty, or a JSON object with state, limit and cursor");
	state = job_string_read(text, sizeof(text), members[STATE]);
	if (members[STATE].length > 0 && (state.length == 0 || !rp_task_states_of(state)))
		return job_fail_with(error, "INVALID_ARGUMENT",
			"state must be waiting, delayed, running, succeeded, failed or cancelled");
	if (members[CURSOR].length > 0 && !list_cursor_read(members[CURSOR], &next_id))
		return job_fail_with(error, "INVALID_ARGUMENT",
			"cursor must be the string from the previous page");
	if (members[LIMIT].length > 0 && !rp_json_unsigned(members[LIMIT], &limit))
		limit = 0;
	if (limit < 1 || limit > LIST_LIMIT_MAX)
		return job_fail_with(error, "INVALID_ARGUMENT",
			"limit must be a number from 1 to %d", LIST_LIMIT_MAX);
	*page = (struct rp_queue_task_list){.next_id = next_id,
		.rows_left = (uint32_t)limit,
		.states = rp_task_states_of(state),
		.wants_progress = true};
	return true;
}

void task_list_write(struct rp_bytebuf *out, struct rp_span data)
{
	struct rp_queue_task_list next = {0};
	const char *separator = "";
	struct rp_task_row row;
	char text[RP_TASK_JSON_BYTES_MAX + 2 * LIST_WORD_BYTES];

	if (data.length >= sizeof(next)) {
		memcpy(&next, data.data, sizeof(next));
		data = nats_span_after(data, sizeof(next));
	}
	nats_bytebuf_write(/* conn= */ NULL, out, SPAN("{\"tasks\":["));
	while (rp_task_row_take(&row, &data) && rp_task_report_fits(&row.report)) {
		uint8_t *p = (uint8_t *)text + sprintf(text, "%s{", separator);

		p = rp_task_json_write(p, row.id, &row.report);
		sprintf((char *)p, ",\"age_ms\":%" PRIu64 "}",
			(uint64_t)(row.age_ns / RP_NS_PER_MS));
		nats_bytebuf_write(/* conn= */ NULL, out, nats_span(text));
		separator = ",";
	}
	if (next.next_id != 0)
		sprintf(text, "],\"cursor\":\"%" PRIu64 "\"}", next.next_id);
	else
		strcpy(text, "]}");
	nats_bytebuf_write(/* conn= */ NULL, out, nats_span(text));
}
