/* SPDX-License-Identifier: Apache-2.0 */

/* The encoding of a task's history. See task_history.h. */

#include <queue/base/frame.h>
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

/* Encodes an attempt at `out`, and returns the address after the attempt. */
static uint8_t *task_attempt_write(uint8_t *out, const struct rp_task_attempt *attempt)
{
	uint8_t *error =
		rp_span_write(out + sizeof(struct rp_task_attempt_header), attempt->worker);
	size_t error_bytes = 0;

	if (attempt->error.code.length > 0)
		error_bytes = rp_task_error_write(error, attempt->error).length;
	*(struct rp_task_attempt_header *)out = (struct rp_task_attempt_header){
		.started_ms = attempt->started_ms,
		.ended_ms = attempt->ended_ms,
		.number = attempt->number,
		.error_bytes = (uint16_t)error_bytes,
		.cause = (uint8_t)attempt->cause,
		.worker_bytes = (uint8_t)attempt->worker.length,
	};
	return error + error_bytes;
}

struct rp_span rp_task_history_write(
	uint8_t out[RP_TASK_HISTORY_BYTES_MAX], const struct rp_task_history *history)
{
	uint8_t *end = out + sizeof(struct rp_task_history_header);

	*(struct rp_task_history_header *)out = (struct rp_task_history_header){
		history->submitted_ms, history->waited_ms, history->is_incomplete};
	for (unsigned i = 0; i < history->count; i++)
		end = task_attempt_write(end, &history->attempts[i]);
	return (struct rp_span){out, (size_t)(end - out)};
}

/* Removes an attempt from `rest`. Returns false if the attempt is malformed. */
static bool task_attempt_take(struct rp_task_attempt *out, struct rp_span *rest)
{
	const struct rp_task_attempt_header *h = span_take(rest, sizeof(*h));

	if (!h || h->cause >= RP_ATTEMPT_CAUSE_COUNT ||
		h->worker_bytes > RP_CONSUMER_NAME_BYTES_MAX)
		return false;
	if (rest->length < (size_t)h->worker_bytes + h->error_bytes)
		return false;
	*out = (struct rp_task_attempt){
		.number = h->number,
		.cause = h->cause,
		.started_ms = h->started_ms,
		.ended_ms = h->ended_ms,
	};
	out->worker = (struct rp_span){span_skip(rest, h->worker_bytes), h->worker_bytes};
	if (h->error_bytes > 0)
		out->error = rp_task_error_read(
			(struct rp_span){span_skip(rest, h->error_bytes), h->error_bytes});
	return true;
}

void rp_task_history_read(struct rp_task_history *out, struct rp_span bytes)
{
	const struct rp_task_history_header *h = span_take(&bytes, sizeof(*h));

	*out = (struct rp_task_history){.is_incomplete = true};
	if (!h)
		return;
	out->submitted_ms = h->submitted_ms;
	out->waited_ms = h->waited_ms;
	while (bytes.length > 0 && out->count < RP_HISTORY_ATTEMPTS_MAX) {
		bool is_valid = task_attempt_take(&out->attempts[out->count], &bytes);

		if (!is_valid)
			return;
		out->count++;
	}
	out->is_incomplete = h->is_incomplete;
}

struct rp_task_error rp_task_history_error(const struct rp_task_history *history)
{
	for (unsigned i = history->count; i > 0; i--) {
		if (history->attempts[i - 1].error.code.length > 0)
			return history->attempts[i - 1].error;
	}
	return (struct rp_task_error){0};
}
