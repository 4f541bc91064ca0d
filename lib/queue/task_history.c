/* SPDX-License-Identifier: Apache-2.0 */

/* The encoding of a task's history. See task_history.h. */

#include <queue/task_history.h>

const char *rp_attempt_cause_word(enum rp_attempt_cause cause)
{
	static const char *const words[] = {
#define X(name, word) word,
		RP_ATTEMPT_CAUSES(X)
#undef X
	};

	return words[cause];
}

static uint8_t *history_number_write(uint8_t *out, uint64_t number)
{
	return out + rp_pb_write_varint(out, number);
}

static uint8_t *history_text_write(uint8_t *out, struct rp_span text)
{
	return rp_span_write(history_number_write(out, text.length), text);
}

static struct rp_span history_text_read(struct rp_reader *r)
{
	struct rp_pb_field field = {.type = RP_PB_BYTES};

	rp_pb_read_value(r, &field);
	return field.bytes;
}

/* Encodes an attempt at `out`, and returns the address after the attempt. */
static uint8_t *task_attempt_write(
	uint8_t *out, const struct rp_task_attempt *attempt, uint64_t first_start_ms)
{
	uint8_t space[RP_TASK_ERROR_BYTES_MAX];
	struct rp_span error = {0};

	if (attempt->error.code.length > 0)
		error = rp_task_error_write(space, attempt->error);
	out = history_number_write(out, attempt->number);
	out = history_number_write(out, attempt->cause);
	out = history_number_write(out, attempt->started_ms - first_start_ms);
	out = history_number_write(out, attempt->ended_ms - attempt->started_ms);
	out = history_text_write(out, attempt->worker);
	return history_text_write(out, error);
}

struct rp_span rp_task_history_write(
	uint8_t out[RP_TASK_HISTORY_BYTES_MAX], const struct rp_task_history *history)
{
	uint64_t first_start_ms = history->submitted_ms + history->waited_ms;
	uint8_t *end = out;

	end = history_number_write(end, history->submitted_ms);
	end = history_number_write(end, history->waited_ms);
	end = history_number_write(end, history->is_incomplete);
	for (unsigned i = 0; i < history->count; i++)
		end = task_attempt_write(end, &history->attempts[i], first_start_ms);
	return (struct rp_span){out, (size_t)(end - out)};
}

/* Reads an attempt. Returns false if the attempt is malformed. */
static bool task_attempt_read(
	struct rp_task_attempt *out, struct rp_reader *r, uint64_t first_start_ms)
{
	uint64_t number = rp_pb_read_varint(r);
	uint64_t cause = rp_pb_read_varint(r);
	uint64_t started_ms = first_start_ms + rp_pb_read_varint(r);
	uint64_t ended_ms = started_ms + rp_pb_read_varint(r);
	const struct rp_span worker = history_text_read(r);
	const struct rp_span error = history_text_read(r);

	if (r->bad || number > UINT16_MAX || cause >= RP_ATTEMPT_CAUSE_COUNT ||
		worker.length > RP_CONSUMER_NAME_BYTES_MAX)
		return false;
	*out = (struct rp_task_attempt){
		.number = (uint16_t)number,
		.cause = (enum rp_attempt_cause)cause,
		.started_ms = started_ms,
		.ended_ms = ended_ms,
		.worker = worker,
	};
	if (error.length > 0)
		out->error = rp_task_error_read(error);
	return true;
}

void rp_task_history_read(struct rp_task_history *out, struct rp_span bytes)
{
	struct rp_reader r = rp_pb_reader(bytes);
	uint64_t submitted_ms = rp_pb_read_varint(&r);
	uint64_t waited_ms = rp_pb_read_varint(&r);
	bool is_incomplete = rp_pb_read_varint(&r) != 0;

	*out = (struct rp_task_history){.is_incomplete = true};
	if (r.bad)
		return;
	out->submitted_ms = submitted_ms;
	out->waited_ms = waited_ms;
	while (rp_reader_left(&r) > 0 && out->count < RP_HISTORY_ATTEMPTS_MAX) {
		bool is_valid =
			task_attempt_read(&out->attempts[out->count], &r, submitted_ms + waited_ms);

		if (!is_valid)
			return;
		out->count++;
	}
	out->is_incomplete = is_incomplete;
}

struct rp_task_error rp_task_history_error(const struct rp_task_history *history)
{
	for (unsigned i = history->count; i > 0; i--) {
		if (history->attempts[i - 1].error.code.length > 0)
			return history->attempts[i - 1].error;
	}
	return (struct rp_task_error){0};
}
