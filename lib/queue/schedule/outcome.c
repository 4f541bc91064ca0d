/* SPDX-License-Identifier: Apache-2.0 */

/* The state, the error and the encoding of a task's outcome. See outcome.h. */

#include <queue/schedule/outcome.h>
#include <queue/state.h>

/* The bytes whose copying counts as one unit of work. */
#define OUTCOME_BYTES_PER_WORK 256
#define OUTCOME_WORK 8

/* The end of a task. `value` is the result, or the reason of the error. */
struct ending {
	enum rp_task_state state;
	struct rp_span code, value;
};

static struct ending ending_with(enum rp_process_code code, const char *reason)
{
	return (struct ending){
		.state = code == RP_PROCESS_CANCELLED ? RP_TASK_CANCELLED : RP_TASK_FAILED,
		.code = rp_span_of(rp_process_code_name(code)),
		.value = rp_span_of(reason),
	};
}

static struct ending ending_of(
	const struct open_task *task, enum rp_queue_outcome cause, struct rp_span result)
{
	struct ending failure = {.state = RP_TASK_FAILED};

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
	/* A dispatcher that has taken over after a crash does not know the last error. */
	if (!task->error)
		return ending_with(RP_PROCESS_WORKER_LOST, "the task's last worker was lost");
	task_get_error(task, &failure.code, &failure.value);
	return failure;
}

/* The code is among the fields, and so stays in memory when the value is only on disk. */
struct new_outcome outcome_encode(struct state *s, const struct log_ref *r,
	enum rp_queue_outcome cause, uint32_t attempt, struct rp_span result)
{
	uint8_t encoded_fields[sizeof(struct rp_attributes_header) + sizeof(struct rp_task_header) +
			       RP_TASK_CODE_BYTES_MAX];
	const struct ending ending = ending_of(task_at(s, r), cause, result);
	struct rp_message m = {.key = log_summary(r).key, .value = ending.value};
	struct new_outcome outcome = {.state = ending.state};
	struct rp_fields fields = {.task = task_fields(r)};
	uint8_t *out;

	fields.task.state = ending.state;
	fields.task.code = ending.code;
	fields.task.last_attempt = (uint16_t)RP_MIN(attempt, (uint32_t)UINT16_MAX);
	m.flags = rp_fields_write(encoded_fields, &fields);
	m.fields = (struct rp_span){encoded_fields, rp_fields_size(&fields)};

	outcome.bytes.length = rp_message_size(&m);
	if (outcome.bytes.length >= RP_BUFFER_BYTES_MIN) {
		outcome.buffer = rp_buffer_new(s->qs->allocator.pool, outcome.bytes.length);
		out = outcome.buffer->data;
	} else {
		out = memory_alloc(s->memory, outcome.bytes.length);
	}
	rp_message_write(out, &m);
	outcome.bytes.data = out;
	work_spend(s->qs, OUTCOME_WORK + outcome.bytes.length / OUTCOME_BYTES_PER_WORK);
	return outcome;
}

void outcome_free(struct state *s, struct new_outcome *outcome)
{
	if (outcome->buffer)
		rp_buffer_put(outcome->buffer);
	else
		memory_free(s->memory, (uint8_t *)outcome->bytes.data, outcome->bytes.length);
}
