/* SPDX-License-Identifier: Apache-2.0 */

/* The encoding of runs of commands. See command_run.h. */

#include <queue/relay/command_run.h>

/* Returns true if a publish has one job, and its caller needs nothing but the status. */
static bool is_single_job(const struct rp_queue_request *request, struct rp_span head)
{
	const struct rp_queue_publish *publish = span_take(&head, sizeof(*publish));
	const struct rp_message_header *message = span_take(&head, sizeof(*message));

	if (!request->is_unawaited || !publish || !message || publish->count != 1)
		return false;
	return (message->flags & RP_MESSAGE_JOB) && !(publish->flags & RP_QUEUE_PUBLISH_WANT_IDS);
}

/* Returns true if a response ends its job, so that its result never waits for the requester. */
static bool is_whole_response(struct rp_span head, struct rp_span rest)
{
	const struct rp_queue_respond *respond = span_take(&head, sizeof(*respond));
	const struct rp_message_header *chunk = span_take(&rest, sizeof(*chunk));

	if (!respond || !chunk || respond->count != 1 || respond->number != 0)
		return false;
	if (respond->key_bytes != RP_INBOX_KEY_BYTES || head.length != RP_INBOX_KEY_BYTES)
		return false;
	return respond->job_id != 0 && (chunk->flags & RP_MESSAGE_FINAL);
}

enum rp_queue_command run_type_for(const struct queue *q, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	/* The items of a run have the same age. */
	if (request->body_bytes > RUN_ITEM_BYTES_MAX || request->age_ns > 0)
		return 0;
	if (request->type == RP_QUEUE_PUBLISH && is_single_job(request, head))
		return RP_QUEUE_PUBLISH_RUN;
	if (request->type == RP_QUEUE_RESPOND && q->is_inbox && is_whole_response(head, rest))
		return RP_QUEUE_RESPOND_RUN;
	return 0;
}

void run_item_write(struct rp_queue_run_item *item, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	const void *fixed = span_skip(&head, rp_command_bytes(request->type));
	const struct rp_queue_publish *publish = fixed;
	size_t bytes = head.length + rest.length;
	uint8_t *out;

	if (request->type == RP_QUEUE_PUBLISH)
		out = run_job_write(item, request->token, publish->flags, bytes);
	else
		out = run_response_write(item, request->token, fixed, bytes);
	rp_span_write(rp_span_write(out, head), rest);
}

bool run_item_take(uint8_t type, struct rp_span *items, struct run_command *out)
{
	const struct rp_queue_run_item *item = span_take(items, sizeof(*item));

	if (!item)
		return false;
	out->token = item->token;
	out->rest = (struct rp_span){span_take(items, item->bytes), item->bytes};
	if (type == RP_QUEUE_PUBLISH_RUN) {
		out->type = RP_QUEUE_PUBLISH;
		out->inbox_handle = item->inbox_handle;
		out->head.publish = (struct rp_queue_publish){.count = 1, .flags = item->flags};
	} else {
		out->type = RP_QUEUE_RESPOND;
		out->inbox_handle = 0;
		out->head.respond = (struct rp_queue_respond){.job_id = item->job_id,
			.attempt = item->attempt,
			.count = 1,
			.key_bytes = RP_INBOX_KEY_BYTES,
			.flags = item->flags};
	}
	return out->rest.data != NULL;
}

void run_settlement_write(struct memory *m, struct vector *data, uint64_t first_chunk_us,
	bool is_fault, struct rp_span queue)
{
	struct rp_queue_run_result *out = vector_append(m, data, sizeof(*out) + queue.length);

	*out = (struct rp_queue_run_result){.first_chunk_us = first_chunk_us,
		.is_fault = is_fault,
		.status = RP_Q_OK,
		.queue_bytes = (uint8_t)queue.length};
	memmove(out + 1, queue.data, queue.length);
}

void run_result_write(struct memory *m, struct vector *data, size_t offset,
	const struct run_command *command, enum rp_qstatus status)
{
	const size_t name_offset = offset + offsetof(struct run_settlement, queue);
	const size_t end = data->length;
	struct rp_queue_run_result *out;

	data->length = offset;
	if (command->type == RP_QUEUE_RESPOND && status == RP_Q_OK && end > name_offset) {
		const struct run_settlement *in = (const void *)(data->data + offset);

		/* The result is shorter than the struct and the key that it replaces. */
		run_settlement_write(m, data, in->fixed.first_chunk_us, in->fixed.is_fault,
			(struct rp_span){in->queue, end - name_offset});
		return;
	}
	out = vector_append(m, data, sizeof(*out));
	*out = (struct rp_queue_run_result){.status = (uint8_t)status};
}

void run_result_take(struct rp_span *data, const struct run_command *command,
	struct rp_queue_result *out, struct run_settlement *settlement)
{
	const struct rp_queue_run_result *in = span_take(data, sizeof(*in));
	const uint8_t *queue = in ? span_take(data, in->queue_bytes) : NULL;

	out->data = (struct rp_span){0};
	/* A result without data is a plain success. */
	out->status = RP_Q_OK;
	if (!queue)
		return;
	out->status = in->status < RP_QSTATUS_COUNT ? in->status : RP_Q_INVALID;
	if (command->type != RP_QUEUE_RESPOND || in->queue_bytes == 0)
		return;
	settlement->fixed = (struct rp_queue_job_settle){
		.job = {command->head.respond.job_id, RP_INBOX_KEY_BYTES},
		.first_chunk_us = in->first_chunk_us,
		.outcome = RP_QUEUE_COMPLETED,
		.is_fault = in->is_fault};
	memcpy(settlement->key, command->rest.data, RP_INBOX_KEY_BYTES);
	memcpy(settlement->queue, queue, in->queue_bytes);
	out->data = (struct rp_span){(const uint8_t *)settlement,
		offsetof(struct run_settlement, queue) + in->queue_bytes};
}
