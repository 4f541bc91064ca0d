/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands for tasks, and the reports of workers about tasks and plain messages.
 *
 * Each call is a single command, so the service keeps no state for a task. A wait for an outcome is
 * a command too: the queue engine times the wait, and asks again after a move or a failover.
 */

#include <service/service_priv.h>

static struct rp_queue_request request_for(enum rp_queue_command type, struct rp_span queue)
{
	return (struct rp_queue_request){
		.type = type, .name = queue, .hash = rp_queue_hash(queue.data, queue.length)};
}

/* ---- Submitters and readers ---- */

static struct rp_task_caller caller_of(const struct rp_task_ref *task)
{
	return (struct rp_task_caller){rp_task_user(rp_span_of(task->user)), task->reads_all};
}

int rp_service_submit_task(struct rp_service *service, struct rp_operation *op,
	const struct rp_task_ref *task, struct rp_fields *fields, struct rp_span value,
	struct rp_buffer *buffer, uint8_t cluster_version)
{
	struct rp_queue_request request = request_for(RP_QUEUE_TASK_SUBMIT, task->queue);
	const struct rp_queue_task_submit start = {caller_of(task)};
	struct rp_message_header *message;
	uint8_t *head, *encoded_fields;
	size_t fields_bytes, head_bytes;
	int rc;

	if (fields->task.attempts == 0) {
		fields->task.attempts = RP_TASK_ATTEMPTS_DEFAULT;
		fields->task.has_default_attempts =
			cluster_version >= RP_TASK_DEFAULT_ATTEMPTS_VERSION;
	}
	fields->task.submitter = start.caller.user;

	fields_bytes = rp_fields_size(fields);
	head_bytes = sizeof(start) + sizeof(*message) + task->id.length + fields_bytes;
	head = rp_slab_alloc(&service->slab, head_bytes);
	message = (struct rp_message_header *)rp_span_write(head, SPAN_OF(start));
	*message = (struct rp_message_header){.value_bytes = (uint32_t)value.length,
		.fields_bytes = (uint16_t)fields_bytes,
		.key_bytes = (uint8_t)task->id.length};
	encoded_fields = rp_span_write((uint8_t *)(message + 1), task->id);
	message->flags = rp_fields_write(encoded_fields, fields);

	request.buffer = buffer;
	rc = rp_service_submit(service, op, &request, (struct rp_span){head, head_bytes}, value);
	rp_slab_free(head);
	return rc;
}

int rp_service_get_task(struct rp_service *service, struct rp_operation *op,
	const struct rp_task_ref *task, uint32_t wait_ms, uint8_t wants)
{
	struct rp_queue_request request = request_for(RP_QUEUE_TASK_GET, task->queue);
	const struct rp_queue_task_get head = {
		caller_of(task), wait_ms, wants | RP_TASK_WANT_PROGRESS};

	return rp_service_submit(service, op, &request, SPAN_OF(head), task->id);
}

void rp_service_end_wait(
	struct rp_service *service, struct rp_operation *op, const struct rp_task_ref *task)
{
	const struct rp_queue_task_get head = {.flags = RP_TASK_END_WAIT};
	uint64_t token = op->by_token.key;
	struct rp_queue_request request;

	rp_service_abandon(service, op);
	if (token == 0 || !service->channel)
		return;
	/* The token matches no operation any more, so both results are ignored. */
	request = request_for(RP_QUEUE_TASK_GET, task->queue);
	request.token = token;
	request.body_bytes = (uint32_t)(sizeof(head) + task->id.length);
	service->channel->follow_up(service->channel, &request, SPAN_OF(head), task->id);
}

int rp_service_change_task(struct rp_service *service, struct rp_operation *op,
	const struct rp_task_ref *task, enum rp_queue_command type)
{
	struct rp_queue_request request = request_for(type, task->queue);
	const struct rp_queue_task_cancel cancel = {caller_of(task)};
	const struct rp_queue_task_retry retry = {cancel.caller};
	const struct rp_queue_task_forget forget = {cancel.caller};
	struct rp_span head = SPAN_OF(cancel);

	if (type == RP_QUEUE_TASK_RETRY)
		head = SPAN_OF(retry);
	else if (type == RP_QUEUE_TASK_FORGET)
		head = SPAN_OF(forget);
	return rp_service_submit(service, op, &request, head, task->id);
}

uint8_t rp_task_states_of(struct rp_span word)
{
	uint8_t states = 0;

	for (unsigned state = 0; state < RP_TASK_STATE_COUNT; state++) {
		if (word.length == 0 || rp_span_is(word, rp_task_state_word(state)))
			states |= 1u << state;
	}
	return states;
}

int rp_service_list_tasks(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_task_list *page)
{
	struct rp_queue_request request = request_for(RP_QUEUE_TASK_LIST, queue);

	return rp_service_submit(service, op, &request, SPAN_OF(*page), (struct rp_span){0});
}

bool rp_task_report_fits(const struct rp_task_report *report)
{
	if (report->code.length > RP_TASK_CODE_BYTES_MAX)
		return false;
	return report->progress.length <= RP_TASK_PROGRESS_BYTES_MAX;
}

enum rp_qstatus rp_task_result_read(
	struct rp_task_report *report, const struct rp_queue_result *result)
{
	if (result->status != RP_Q_OK)
		return result->status;
	if (!rp_task_report_read(report, result->data))
		return RP_Q_INVALID;
	return rp_task_report_fits(report) ? RP_Q_OK : RP_Q_INVALID;
}

/* ---- Workers ---- */

int rp_service_report(
	struct rp_service *service, struct rp_operation *op, const struct rp_verdict *v)
{
	static const enum rp_queue_command commands[] = {
		[RP_VERDICT_RESULT] = RP_QUEUE_FINISH,
		[RP_VERDICT_FAILURE] = RP_QUEUE_FINISH,
		[RP_VERDICT_RETRY] = RP_QUEUE_RETRY,
		[RP_VERDICT_PROGRESS] = RP_QUEUE_EXTEND,
	};
	struct rp_queue_request request = request_for(commands[v->kind], v->queue);
	struct rp_queue_message_ref ref = {.id = v->message_id};
	struct rp_queue_finish finish;
	uint8_t error[RP_TASK_ERROR_BYTES_MAX];
	struct rp_span rest = {0};

	if (v->uuid)
		memcpy(ref.consumer, v->uuid, RP_UUID_BYTES);
	else
		ref.flags |= RP_QUEUE_ANY_CONSUMER;
	if (v->is_fault)
		ref.flags |= RP_QUEUE_FAULT;
	if (v->must_repeat)
		ref.flags |= RP_QUEUE_REPEAT;
	if (v->kind == RP_VERDICT_PROGRESS) {
		const struct rp_queue_extend extend = {ref, .attempts = v->attempts};

		rest = rp_task_progress_cut(v->progress);
		return rp_service_submit(service, op, &request, SPAN_OF(extend), rest);
	}
	if (v->kind == RP_VERDICT_RESULT) {
		rest = v->result;
		request.buffer = v->buffer;
		/*
		 * A task's waiters make the dispatcher commit at once, and the worker need not
		 * wait.
		 */
		request.is_unawaited = true;
	} else {
		rest = rp_task_error_write(error, rp_task_error_of(v->code, v->reason));
	}
	if (v->kind == RP_VERDICT_RETRY) {
		const struct rp_queue_retry retry = {
			ref, v->delay_ms, v->attempt, .has_code = true};

		return rp_service_submit(service, op, &request, SPAN_OF(retry), rest);
	}
	finish = (struct rp_queue_finish){
		ref, v->attempt, .is_failure = v->kind == RP_VERDICT_FAILURE};
	return rp_service_submit(service, op, &request, SPAN_OF(finish), rest);
}
