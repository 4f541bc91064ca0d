/* SPDX-License-Identifier: Apache-2.0 */

/* The state, the error and the encoding of a task's outcome. See outcome.h. */

#include <queue/state.h>
#include <queue/task/attempts.h>
#include <queue/task/outcome.h>

/* The end of a task. `value` is the result, or the reason of the error. */
struct ending {
	enum rp_task_state state;
	struct rp_span code, value;
};

static uint64_t default_keep_ms(const struct state *s, enum rp_task_state state)
{
	if (state == RP_TASK_SUCCEEDED)
		return s->policy->keep_success_ms ?: RP_TASK_SUCCESS_KEEP_MS;
	if (state == RP_TASK_CANCELLED)
		return RP_TASK_CANCELLED_KEEP_MS;
	/* An older node could not make a failure give way. */
	if (!rp_catalog_has_version(s->qs->catalog, RP_TASK_YIELDS_VERSION))
		return RP_TASK_OLD_AGE_MS;
	return s->policy->keep_failure_ms ?: RP_TASK_FAILURE_KEEP_MS;
}

/* Decides how long an outcome is kept. `task->keep_ms` is the submitter's choice, or 0. */
static void choose_keep(const struct state *s, struct rp_task_fields *task)
{
	const bool is_default = task->keep_ms == 0;
	uint64_t keep_ms = is_default ? default_keep_ms(s, task->state) : task->keep_ms;

	if (s->policy->keep_max_ms)
		keep_ms = RP_MIN(keep_ms, s->policy->keep_max_ms);
	task->keep_ms = RP_MAX(keep_ms, RP_TASK_KEEP_MS_MIN);
	task->yields = is_default && task->state == RP_TASK_FAILED && keep_ms > RP_TASK_OLD_AGE_MS;
}

static struct ending ending_with(enum rp_process_code code, const char *reason)
{
	return (struct ending){
		.state = code == RP_PROCESS_CANCELLED ? RP_TASK_CANCELLED : RP_TASK_FAILED,
		.code = rp_span_of(rp_process_code_name(code)),
		.value = rp_span_of(reason),
	};
}

/* `brief` is the space for the reason of a failure. */
static struct ending ending_of(const struct open_task *task, enum rp_queue_outcome cause,
	struct rp_span result, uint8_t brief[RP_TASK_BRIEF_BYTES_MAX])
{
	struct rp_task_history history;
	struct rp_task_error error;

	if (cause == RP_QUEUE_ACKED)
		return (struct ending){.state = RP_TASK_SUCCEEDED, .value = result};
	if (cause == RP_QUEUE_CANCELLED)
		return ending_with(RP_PROCESS_CANCELLED, "the task was cancelled");
	if (cause == RP_QUEUE_PURGED)
		return ending_with(RP_PROCESS_CANCELLED, "an operator purged the task");
	if (cause == RP_QUEUE_EXPIRED)
		return ending_with(
			RP_PROCESS_DEADLINE_EXCEEDED, "the task outlived the queue's ttl_ms");
	if (cause == RP_QUEUE_OVERFLOWED)
		return ending_with(RP_PROCESS_OVERLOADED, "the full queue dropped the task");
	task_get_history(task, &history);
	error = rp_task_history_error(&history);
	/* A dispatcher that has taken over after a crash does not know the last error. */
	if (error.code.length == 0)
		return ending_with(RP_PROCESS_WORKER_LOST, "the task's last worker was lost");
	return (struct ending){RP_TASK_FAILED, error.code, rp_task_error_brief(brief, error)};
}

bool outcome_needs_input(enum rp_queue_outcome cause)
{
	return cause != RP_QUEUE_ACKED && cause != RP_QUEUE_CANCELLED && cause != RP_QUEUE_PURGED;
}

/* Gives an outcome its bytes, and returns their address. */
static uint8_t *outcome_allocate(struct state *s, struct new_outcome *outcome, size_t bytes)
{
	uint8_t *out;

	if (bytes >= RP_BUFFER_BYTES_MIN) {
		outcome->buffer = rp_buffer_new(s->qs->allocator.pool, bytes);
		out = outcome->buffer->data;
	} else {
		out = memory_alloc(s->memory, bytes);
	}
	outcome->bytes = (struct rp_span){out, bytes};
	work_spend(s->qs, rp_cost_copy(bytes));
	return out;
}

/*
 * A failure's error is in the summary, so a listing never reads a large input from disk. The
 * history takes the place of the headers, which cost no memory once they are on disk.
 */
struct new_outcome outcome_encode(struct state *s, const struct log_ref *r,
	enum rp_queue_outcome cause, uint32_t attempt, struct rp_span result)
{
	uint8_t encoded_fields[sizeof(struct rp_attributes_header) + sizeof(struct rp_task_header) +
			       sizeof(uint64_t) + RP_TASK_CODE_BYTES_MAX + sizeof(uint16_t) +
			       RP_TASK_BRIEF_BYTES_MAX + RP_TASK_HISTORY_BYTES_MAX];
	uint8_t brief[RP_TASK_BRIEF_BYTES_MAX], encoded_history[RP_TASK_HISTORY_BYTES_MAX];
	const struct ending ending = ending_of(task_at(s, r), cause, result, brief);
	struct rp_message m = {.key = log_summary(r).key, .value = ending.value};
	struct new_outcome outcome = {.state = ending.state};
	struct rp_fields fields = {.task = task_fields(r)};
	struct rp_task_history history;
	uint8_t *out;

	fields.task.state = ending.state;
	choose_keep(s, &fields.task);
	fields.task.attempts = task_at(s, r)->attempts;
	fields.task.code = ending.code;
	fields.task.last_attempt = (uint16_t)RP_MIN(attempt, (uint32_t)UINT16_MAX);
	if (outcome_needs_input(cause)) {
		RP_ASSERT(r->segment->data);
		fields.task.has_input = true;
		fields.task.reason = ending.value;
		m.value = log_bytes(r, 1);
	}
	attempts_describe(&history, s, r, attempt, ending.state);
	fields.headers = rp_task_history_write(encoded_history, &history);
	m.flags = rp_fields_write(encoded_fields, &fields);
	m.fields = (struct rp_span){encoded_fields, rp_fields_size(&fields)};

	out = outcome_allocate(s, &outcome, rp_message_size(&m));
	rp_message_write(out, &m);
	return outcome;
}

void outcome_history(struct rp_task_history *out, const struct log_ref *r)
{
	const struct rp_message m = log_message(r);
	struct rp_fields fields;

	rp_fields_read(&fields, &m);
	rp_task_history_read(out, fields.headers);
}

struct rp_span outcome_task(const struct log_ref *r)
{
	const struct rp_task_fields fields = task_fields(r);
	const struct rp_message m = log_message(r);

	/* The outcome may have come from a backup or from a faulty node. */
	if (!fields.has_input || !rp_task_is_valid(m.value, fields.submitter))
		return (struct rp_span){0};
	if (!rp_span_equal(rp_message_read(m.value.data).key, m.key))
		return (struct rp_span){0};
	return m.value;
}

struct new_outcome outcome_copy_task(struct state *s, struct rp_span task)
{
	size_t attributes_offset = (size_t)(rp_message_read(task.data).fields.data - task.data);
	struct new_outcome copy = {.state = RP_TASK_WAITING};
	uint8_t *out = outcome_allocate(s, &copy, task.length);

	rp_span_write(out, task);
	((struct rp_attributes_header *)(out + attributes_offset))->delay_ms = 0;
	return copy;
}

void outcome_free(struct state *s, struct new_outcome *outcome)
{
	if (outcome->buffer)
		rp_buffer_put(outcome->buffer);
	else
		memory_free(s->memory, (uint8_t *)outcome->bytes.data, outcome->bytes.length);
}
