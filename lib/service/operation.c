/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The table that matches results with operations, and the service's own commands. A callback on a
 * shard must not call the queue engine, so a command that follows from a result waits for the
 * flush.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <service/service_priv.h>

static void operation_insert(struct rp_service *service, struct rp_operation *op, uint64_t token)
{
	if (service->newest)
		rp_hmap_add(&service->operations, &service->newest->by_token,
			service->newest->by_token.key);
	service->newest = op;
	op->by_token.key = token;
}

/* Returns the token for a command. A command without an operation gets a token that matches none.
 */
static uint64_t token_for(struct rp_service *service, const struct rp_operation *op)
{
	return service->config.token_tag | (op ? ++service->last_serial : 0);
}

uint64_t operation_add(struct rp_service *service, struct rp_operation *op)
{
	uint64_t token = token_for(service, op);

	if (op) {
		op->identity = 0;
		operation_insert(service, op, token);
	}
	return token;
}

void rp_service_abandon(struct rp_service *service, struct rp_operation *op)
{
	if (!op || !op->by_token.key)
		return;
	if (op == service->newest)
		service->newest = NULL;
	else
		rp_hmap_remove(&service->operations, &op->by_token);
	op->by_token.key = 0;
}

struct rp_operation *operation_take(struct rp_service *service, uint64_t token)
{
	struct rp_hmap_node *n = service->newest && service->newest->by_token.key == token
					 ? &service->newest->by_token
					 : rp_hmap_find(&service->operations, token);
	struct rp_operation *op = n ? RP_CONTAINER_OF(n, struct rp_operation, by_token) : NULL;

	rp_service_abandon(service, op);
	return op;
}

int operation_submit(struct rp_service *service, struct rp_operation *op,
	struct rp_queue_request *request, struct rp_span head, struct rp_span rest)
{
	request->body_bytes = (uint32_t)(head.length + rest.length);
	request->token = token_for(service, op);
	if (request->result)
		request->result->status = RP_QSTATUS_COUNT;
	else if (op)
		operation_insert(service, op, request->token);
	if (!service->channel ||
		service->channel->submit(service->channel, request, head, rest) != 0) {
		rp_service_abandon(service, request->result ? NULL : op);
		return -EAGAIN;
	}
	if (!request->result)
		return 0;
	if (request->result->status != RP_QSTATUS_COUNT)
		return RP_SERVICE_DONE;
	if (op)
		operation_insert(service, op, request->token);
	return 0;
}

RP_FLATTEN int rp_service_submit(struct rp_service *service, struct rp_operation *op,
	struct rp_queue_request *request, struct rp_span head, struct rp_span rest)
{
	if (op)
		op->identity = 0;
	return operation_submit(service, op, request, head, rest);
}

bool rp_service_has_space(const struct rp_service *service, const struct rp_queue_request *request)
{
	struct rp_channel *channel = service->channel;

	return channel && (!channel->has_space || channel->has_space(channel, request));
}

void rp_service_clear(struct rp_service *service, struct rp_operation *op, struct rp_span name,
	enum rp_queue_outcome outcome, uint32_t count_max)
{
	service->channel->clear(
		service->channel, operation_add(service, op), name, outcome, count_max);
}

void rp_service_prefetch(struct rp_service *service, const struct rp_span *names, unsigned count)
{
	if (service->channel && service->channel->prefetch)
		service->channel->prefetch(service->channel, names, count);
}

const struct rp_queue_found *rp_result_next(struct rp_span *data, struct rp_message *m)
{
	const struct rp_queue_found *found = (const void *)data->data;
	struct rp_batch_summary summary;
	struct rp_span encoded;

	if (data->length < sizeof(*found) || found->bytes > data->length - sizeof(*found))
		return NULL;
	encoded = (struct rp_span){data->data + sizeof(*found), found->bytes};
	if (!rp_batch_check(encoded, encoded.length > 0, &summary))
		return NULL;
	*m = encoded.length > 0 ? rp_message_read(encoded.data) : (struct rp_message){0};
	*data = (struct rp_span){
		encoded.data + encoded.length, data->length - sizeof(*found) - encoded.length};
	return found;
}

/* ---- Steps ---- */

void *step_new(struct rp_service *service, size_t bytes)
{
	struct step *step = rp_slab_alloc(&service->slab, bytes);

	step->service = service;
	step->op = (struct rp_operation){0};
	step->client_token = 0;
	step->buffer = NULL;
	step->started_ns = service_now(service);
	rp_list_push_back(&service->pending_steps, &step->link);
	return step;
}

void step_free(struct step *step)
{
	rp_service_abandon(step->service, &step->op);
	rp_list_remove(&step->link);
	if (step->buffer)
		rp_buffer_put(step->buffer);
	rp_slab_free(step);
}

int step_start(struct step *step, struct rp_operation *client, struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	struct rp_service *service = step->service;

	step->client_token = client ? operation_add(service, client) : 0;
	if (rp_service_submit(service, &step->op, request, head, rest) == 0)
		return 0;
	rp_service_abandon(service, client);
	step_free(step);
	return -EAGAIN;
}

void step_defer(struct step *step)
{
	rp_list_remove(&step->link);
	rp_list_push_back(&step->service->due_steps, &step->link);
}

void step_finish(struct step *step, const struct rp_queue_result *result)
{
	struct rp_operation *client =
		step->client_token ? operation_take(step->service, step->client_token) : NULL;

	step_free(step);
	if (client)
		client->done(client, result);
}

void command_defer(struct rp_service *service, enum rp_queue_command type, struct rp_span name,
	struct rp_span head, struct rp_span rest)
{
	struct step *step =
		step_new(service, sizeof(*step) + name.length + head.length + rest.length);
	uint8_t *bytes = (uint8_t *)(step + 1);

	rp_span_write(rp_span_write(rp_span_write(bytes, name), head), rest);
	step->request = (struct rp_queue_request){.type = type,
		.name = {bytes, name.length},
		.hash = rp_queue_hash(name.data, name.length)};
	step->head = (struct rp_span){bytes + name.length, head.length + rest.length};
	step->rest = (struct rp_span){0};
	step_defer(step);
}

void steps_flush(struct rp_service *service)
{
	for (struct rp_list *n; (n = rp_list_pop_front(&service->due_steps));) {
		struct step *step = rp_list_entry(n, struct step, link);
		struct rp_queue_request request = step->request;
		/* A refusal can free a step that waits for its result before the call returns. */
		bool waits = step->op.done != NULL;

		rp_list_push_back(&service->pending_steps, n);
		request.token = operation_add(service, waits ? &step->op : NULL);
		request.body_bytes = (uint32_t)(step->head.length + step->rest.length);
		request.buffer = step->buffer;
		request.age_ns = service_now(service) - step->started_ns;
		service->channel->follow_up(service->channel, &request, step->head, step->rest);
		if (!waits)
			step_free(step);
	}
}
