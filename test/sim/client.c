/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The clients that call a shard's service (queue/service.h) with single commands, as the etcd API
 * does for its clients.
 *
 * A call of the scenario and a callback of the service only add to a list, as if to a socket.
 * sim_clients_run() works off the lists, so the scenario and the service never call each other.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <model/subject.h>

#include "sim_priv.h"

#include "../unit/queue/message_command.h"

#define NAME_BYTES 32
#define RESPONSE_BYTES_MAX (256u << 10)

enum request_kind { REQUEST_COMMAND, REQUEST_JOB, REQUEST_RESPONSE, REQUEST_TASK, REQUEST_VERDICT };

struct request {
	struct rp_list link;
	struct rp_operation operation;
	struct sim_node *node;
	uint64_t token; /* The scenario's token. */
	enum request_kind kind;
	struct rp_queue_request command; /* Has the queue of every kind of request. */
	struct sim_job job;
	const char *reply_to;
	struct rp_response response;
	uint8_t uuid[RP_UUID_BYTES];
	struct sim_task_request task;
	struct rp_verdict verdict;
	struct sim_result result;
	uint8_t *report_bytes; /* The memory of result.report, or NULL. */
	char queue[NAME_BYTES];
	struct rp_span body;
	uint8_t bytes[];
};

struct sim_response {
	struct rp_response response;
	uint8_t bytes[RESPONSE_BYTES_MAX];
};

/* An event that a client has not received yet. A revocation has an `attempt` of 0. */
struct unwritten {
	struct rp_list link;
	uint64_t due_ns;
	struct sim_delivery delivery;
	uint8_t bytes[];
};

enum socket_state {
	SOCKET_OPENING, /* The service does not know the client yet. */
	SOCKET_OPEN,
	SOCKET_CLOSING, /* The client has gone, and the service does not know that yet. */
	SOCKET_ENDED,	/* The service has ended the client, and the client does not know. */
};

/* The connection of a consumer. */
struct socket {
	struct rp_list link;
	struct sim_node *node;
	unsigned shard;
	enum socket_state state;
	struct rp_list events;
	uint64_t stalled_until_ns;
	bool refused; /* The service keeps events, because the client was stalled. */
};

struct consumer {
	struct socket socket;
	struct rp_subscriber subscriber;
	uint64_t handle; /* The scenario's handle. */
	const char *settings;
	bool reconfigured; /* The service does not have `settings` yet. */
	enum sim_end end;
	char queue[NAME_BYTES];
};

static void *allocate(size_t bytes)
{
	void *p = calloc(1, bytes);

	RP_ASSERT(p != NULL);
	return p;
}

static struct rp_span text(const char *s)
{
	return (struct rp_span){(const uint8_t *)s, strlen(s)};
}

static void wake(struct sim_node *n, uint64_t at_ns)
{
	at_ns = RP_MAX(at_ns, n->sim->now_ns);
	if (at_ns >= n->clients.wake_ns)
		return;
	n->clients.wake_ns = at_ns;
	sim_schedule(n->sim,
		(struct event){.at_ns = at_ns, .type = EVENT_WAKE_CLIENTS, .node = n->index});
}

/* Repeats what the service has had no room for. Behind a narrow link, room takes long to appear. */
static void retry_soon(struct sim_node *n)
{
	wake(n, n->sim->now_ns + (n->bytes_per_s > 0 ? RP_NS_PER_MS : RING_NS));
}

unsigned sim_client_shard(const struct sim_node *n, const char *queue)
{
	uint32_t hash = rp_queue_hash(queue, strlen(queue));

	return (rp_hash_pick(hash, n->options.shards) + n->options.client_shard_offset) %
	       n->options.shards;
}

/* Prepares a call of a shard's service. The shard runs afterwards. */
static struct rp_service *enter(struct sim_node *n, unsigned shard)
{
	rp_datapath_set_now(n->shards[shard].datapath, n->sim->now_ns);
	sim_wake_shard(n, shard, n->sim->now_ns + RP_NS_PER_US);
	return n->clients.services[shard];
}

static bool accepts_clients(const struct sim_node *n)
{
	return !n->down && n->stop_phase == RP_RING_STOP_NONE;
}

/* ---- Requests ---- */

/* Decodes the report about a task into the request's own memory. */
static void keep_report(struct request *r, struct rp_queue_result result)
{
	r->report_bytes = allocate(result.data.length + 1);
	rp_span_write(r->report_bytes, result.data);
	result.data.data = r->report_bytes;
	r->result.status = rp_task_result_read(&r->result.report, &result);
}

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct request *r = RP_CONTAINER_OF(op, struct request, operation);
	bool whole = result->status == RP_Q_OK && result->count == 0;
	bool removes = r->command.type == RP_QUEUE_ACK || r->command.type == RP_QUEUE_DISCARD ||
		       r->command.type == RP_QUEUE_FINISH;

	r->result = (struct sim_result){.status = result->status,
		.deleted = whole && removes,
		.count = result->count,
		.message_id = whole ? result->first_id : 0,
		.node = result->node};
	if (r->kind == REQUEST_TASK && r->task.type != RP_QUEUE_TASK_SUBMIT)
		keep_report(r, *result);
	rp_list_remove(&r->link);
	rp_list_push_back(&r->node->clients.answered, &r->link);
	wake(r->node, r->node->sim->now_ns + RP_NS_PER_US);
}

/* Returns a request whose body the caller fills in, or NULL if the node takes no request. */
static struct request *request_new(struct sim_node *n, enum rp_queue_command type,
	const char *queue, size_t body_bytes, uint64_t token)
{
	struct request *r;

	if (!accepts_clients(n))
		return NULL;
	r = allocate(sizeof(*r) + body_bytes);
	r->operation.done = on_result;
	r->node = n;
	r->token = token;
	r->body = (struct rp_span){r->bytes, body_bytes};
	snprintf(r->queue, sizeof(r->queue), "%s", queue);
	r->command = (struct rp_queue_request){
		.type = type, .name = text(r->queue), .hash = rp_queue_hash(queue, strlen(queue))};
	rp_list_push_back(&n->clients.unsent, &r->link);
	wake(n, 0);
	return r;
}

int sim_put(struct sim *s, unsigned node, const char *queue, const char *key, const void *value,
	size_t length, uint64_t token)
{
	return sim_put_with(s, node, queue, key, (struct rp_span){value, length},
		(struct rp_attributes){0}, token);
}

int sim_put_with(struct sim *s, unsigned node, const char *queue, const char *key,
	struct rp_span value, struct rp_attributes attributes, uint64_t token)
{
	const struct rp_fields f = {.attributes = attributes};
	uint8_t fields[sizeof(struct rp_attributes_header) + 2 * RP_ATTRIBUTE_BYTES_MAX];
	const struct rp_message m = {
		text(key), {fields, rp_fields_size(&f)}, value, rp_fields_write(fields, &f)};
	const struct rp_queue_publish head = {.count = 1};
	struct request *r = request_new(&s->nodes[node], RP_QUEUE_PUBLISH, queue,
		sizeof(head) + rp_message_size(&m), token);

	if (!r)
		return -ENOTCONN;
	memcpy(r->bytes, &head, sizeof(head));
	rp_message_write(r->bytes + sizeof(head), &m);
	return 0;
}

static int ack(struct sim_node *n, const char *queue, struct rp_queue_ack head, uint64_t id,
	bool is_unawaited, uint64_t token)
{
	const struct rp_queue_range range = {id, 1};
	struct request *r =
		request_new(n, RP_QUEUE_ACK, queue, sizeof(head) + sizeof(range), token);

	if (!r)
		return -ENOTCONN;
	r->command.is_unawaited = is_unawaited;
	memcpy(r->bytes, &head, sizeof(head));
	memcpy(r->bytes + sizeof(head), &range, sizeof(range));
	return 0;
}

int sim_ack(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token)
{
	struct rp_queue_ack head = {0};

	memcpy(head.consumer, uuid, RP_UUID_BYTES);
	return ack(&s->nodes[node], queue, head, id, /* is_unawaited= */ false, token);
}

int sim_ack_unawaited(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token)
{
	struct rp_queue_ack head = {0};

	memcpy(head.consumer, uuid, RP_UUID_BYTES);
	return ack(&s->nodes[node], queue, head, id, /* is_unawaited= */ true, token);
}

static int send_command(struct sim_node *n, enum rp_queue_command type, const char *queue,
	struct rp_span body, uint64_t token)
{
	struct request *r = request_new(n, type, queue, body.length, token);

	if (!r)
		return -ENOTCONN;
	rp_span_write(r->bytes, body);
	return 0;
}

int sim_settle_late(struct sim *s, unsigned node, const char *queue, enum rp_queue_command type,
	uint64_t id, uint32_t delay_ms, uint64_t token)
{
	const struct rp_queue_message_ref ref = {
		.id = id, .flags = RP_QUEUE_ANY_CONSUMER | RP_QUEUE_LATE};
	struct sim_node *n = &s->nodes[node];

	if (type == RP_QUEUE_ACK)
		return ack(n, queue, (struct rp_queue_ack){.flags = RP_QUEUE_ANY_CONSUMER}, id,
			/* is_unawaited= */ false, token);
	return send_command(n, type, queue, message_command(type, ref, delay_ms), token);
}

int sim_requeue(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint32_t delay_ms, uint64_t token)
{
	enum rp_queue_command type = delay_ms ? RP_QUEUE_RETRY : RP_QUEUE_REJECT;
	struct rp_queue_message_ref ref = {.id = id};

	memcpy(ref.consumer, uuid, RP_UUID_BYTES);
	return send_command(
		&s->nodes[node], type, queue, message_command(type, ref, delay_ms), token);
}

int sim_return(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], int64_t revision, uint64_t token)
{
	struct rp_queue_undeliver head = {{.id = id}, (uint64_t)revision, .has_event = true};

	memcpy(head.message.consumer, uuid, RP_UUID_BYTES);
	return send_command(
		&s->nodes[node], RP_QUEUE_UNDELIVER, queue, RP_COMMAND_SPAN(head), token);
}

int sim_park(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token)
{
	struct rp_queue_reject head = {{.id = id}, .may_park = true};

	memcpy(head.message.consumer, uuid, RP_UUID_BYTES);
	return send_command(&s->nodes[node], RP_QUEUE_REJECT, queue, RP_COMMAND_SPAN(head), token);
}

static int purge(struct sim_node *n, const char *queue, struct rp_queue_purge range)
{
	struct request *r = request_new(n, RP_QUEUE_PURGE, queue, sizeof(range), 0);

	if (!r)
		return -ENOTCONN;
	memcpy(r->bytes, &range, sizeof(range));
	return 0;
}

int sim_unpark(struct sim *s, unsigned node, const char *queue, uint64_t id)
{
	const struct rp_queue_purge range = {id, id ? id + 1 : UINT64_MAX, RP_QUEUE_REQUEUE_PARKED};

	return purge(&s->nodes[node], queue, range);
}

int sim_purge_outcomes(struct sim *s, unsigned node, const char *queue)
{
	const struct rp_queue_purge range = {0, UINT64_MAX, RP_QUEUE_REMOVE_OUTCOMES};

	return purge(&s->nodes[node], queue, range);
}

int sim_ask_task(struct sim *s, unsigned node, const struct sim_task_request *task, uint64_t token)
{
	struct request *r =
		request_new(&s->nodes[node], task->type, task->queue, task->value.length, token);

	if (!r)
		return -ENOTCONN;
	r->kind = REQUEST_TASK;
	r->task = *task;
	rp_span_write(r->bytes, task->value);
	return 0;
}

int sim_report(struct sim *s, unsigned node, const char *queue, const struct rp_verdict *verdict,
	uint64_t token)
{
	bool is_final = verdict->kind == RP_VERDICT_RESULT || verdict->kind == RP_VERDICT_FAILURE;
	struct rp_span body =
		verdict->kind == RP_VERDICT_RESULT ? verdict->result : verdict->reason;
	/* The service chooses the command. The type only tells on_result() what has happened. */
	struct request *r = request_new(&s->nodes[node],
		is_final ? RP_QUEUE_FINISH : RP_QUEUE_RETRY, queue, body.length, token);

	if (!r)
		return -ENOTCONN;
	r->kind = REQUEST_VERDICT;
	r->verdict = *verdict;
	r->verdict.queue = r->command.name;
	r->verdict.result = r->verdict.reason = r->body;
	rp_span_write(r->bytes, body);
	return 0;
}

int sim_remove(struct sim *s, unsigned node, const char *queue, uint64_t token)
{
	return request_new(&s->nodes[node], RP_QUEUE_REMOVE, queue, 0, token) ? 0 : -ENOTCONN;
}

int sim_put_job(struct sim *s, unsigned node, const struct sim_job *job, const char *reply_to,
	uint64_t token)
{
	struct request *r = request_new(
		&s->nodes[node], RP_QUEUE_PUBLISH, job->queue, job->value.length, token);

	if (!r)
		return -ENOTCONN;
	r->kind = REQUEST_JOB;
	r->job = *job;
	r->job.value = r->body;
	r->reply_to = reply_to;
	rp_span_write(r->bytes, job->value);
	return 0;
}

int sim_cancel(struct sim *s, unsigned node, const char *queue, const char *key, uint64_t token)
{
	const struct rp_queue_cancel ref = {.job.key_bytes = (uint8_t)strlen(key)};
	struct request *r = request_new(
		&s->nodes[node], RP_QUEUE_CANCEL, queue, sizeof(ref) + ref.job.key_bytes, token);

	if (!r)
		return -ENOTCONN;
	memcpy(r->bytes, &ref, sizeof(ref));
	rp_span_write(r->bytes + sizeof(ref), text(key));
	return 0;
}

struct sim_response *sim_response_begin(uint64_t id, uint32_t first_number)
{
	static struct sim_response r;

	r.response = (struct rp_response){
		.message_id = id, .number = first_number, .batch = {r.bytes, 0}};
	return &r;
}

static void response_add(
	struct sim_response *r, struct rp_span body, const char *code, uint8_t flags)
{
	const struct rp_message m = {
		.key = text(code ?: ""), .value = body, .flags = RP_MESSAGE_RAW | flags};

	RP_ASSERT(r->response.batch.length + rp_message_size(&m) <= sizeof(r->bytes));
	rp_message_write(r->bytes + r->response.batch.length, &m);
	r->response.batch.length += rp_message_size(&m);
	r->response.count++;
}

void sim_response_add(struct sim_response *r, struct rp_span body, bool final, const char *code)
{
	response_add(
		r, body, code, (final ? RP_MESSAGE_FINAL : 0) | (code ? RP_MESSAGE_FAILED : 0));
}

void sim_response_add_fault(struct sim_response *r, struct rp_span body, const char *code)
{
	response_add(r, body, code, RP_MESSAGE_FINAL | RP_MESSAGE_FAILED | RP_MESSAGE_FAULT);
}

int sim_respond(struct sim *s, unsigned node, const char *queue, const uint8_t uuid[RP_UUID_BYTES],
	const struct sim_response *response, uint64_t token)
{
	struct request *r = request_new(
		&s->nodes[node], RP_QUEUE_RESPOND, queue, response->response.batch.length, token);

	if (!r)
		return -ENOTCONN;
	r->kind = REQUEST_RESPONSE;
	r->response = response->response;
	r->response.batch = r->body;
	r->response.is_unawaited = true;
	memcpy(r->uuid, uuid, RP_UUID_BYTES);
	rp_span_write(r->bytes, response->response.batch);
	return 0;
}

/* Describes a job for the service. The result is valid until the next call. */
static struct rp_job_request *job_request(const struct sim_job *job, const char *reply_to)
{
	static uint8_t headers[64];
	static struct rp_job_request request;
	const struct rp_header key = {text(SIM_KEY_HEADER), text(job->key)};

	rp_header_write(headers, &key);
	request = (struct rp_job_request){.queue = text(job->queue),
		.key = key.value,
		.value = job->value,
		.message_flags = RP_MESSAGE_RAW,
		.fields = {.ttl_us = job->ttl_ns / RP_NS_PER_US,
			.attributes = job->attributes,
			.headers = {headers, rp_header_size(&key)},
			.meta.reply_to = text(reply_to)}};
	request.fields.is_idempotent = job->is_idempotent;
	return &request;
}

static int ask_task(struct rp_service *service, struct request *r)
{
	struct sim_task_request *task = &r->task;
	const struct rp_task_ref ref = {
		r->command.name, text(task->id), task->user, task->reads_all};

	if (task->type == RP_QUEUE_TASK_SUBMIT)
		return rp_service_submit_task(service, &r->operation, &ref, &task->fields, r->body,
			NULL, RP_CLUSTER_VERSION_MAX);
	if (task->type != RP_QUEUE_TASK_GET)
		return rp_service_change_task(service, &r->operation, &ref, task->type);
	return rp_service_get_task(service, &r->operation, &ref, task->wait_ms, task->wants);
}

static int submit(struct rp_service *service, struct request *r)
{
	switch (r->kind) {
	case REQUEST_JOB:
		return rp_service_submit_job(
			service, &r->operation, job_request(&r->job, r->reply_to));
	case REQUEST_RESPONSE:
		return rp_service_respond(
			service, &r->operation, r->command.name, r->uuid, &r->response);
	case REQUEST_TASK:
		return ask_task(service, r);
	case REQUEST_VERDICT:
		return rp_service_report(service, &r->operation, &r->verdict);
	case REQUEST_COMMAND:
		break;
	}
	return rp_service_submit(service, &r->operation, &r->command, r->body, (struct rp_span){0});
}

static void submit_requests(struct sim_node *n)
{
	struct rp_list *l;

	while ((l = rp_list_pop_front(&n->clients.unsent))) {
		struct request *r = rp_list_entry(l, struct request, link);
		unsigned shard = sim_client_shard(n, r->queue);
		struct rp_service *service = enter(n, shard);
		uint64_t begin = sim_cycles_now(n);
		int rc;

		rp_list_push_back(&n->clients.open, l);
		rc = submit(service, r);
		sim_add_cycles(&n->shards[shard].cycles, begin);
		if (rc == 0)
			continue;
		rp_list_remove(l);
		rp_list_push_front(&n->clients.unsent, l);
		retry_soon(n);
		return;
	}
}

/* Completes the requests of a list with their results, or with `status` if that is not OK. */
static void answer_requests(
	struct sim_node *n, struct rp_list *list, enum rp_qstatus status, bool notify)
{
	const struct sim_hooks *hooks = &n->sim->hooks;
	struct rp_list *l;

	while ((l = rp_list_pop_front(list))) {
		struct request *r = rp_list_entry(l, struct request, link);

		rp_service_abandon(
			n->clients.services[sim_client_shard(n, r->queue)], &r->operation);
		if (status != RP_Q_OK)
			r->result = (struct sim_result){.status = status};
		if (notify && r->kind == REQUEST_TASK)
			hooks->task_answered(hooks->ctx, r->token, &r->result);
		else if (notify && hooks->answered)
			hooks->answered(hooks->ctx, n->index, r->token, &r->result);
		free(r->report_bytes);
		free(r);
	}
}

/* ---- Sockets ---- */

static void socket_init(struct socket *s, struct sim_node *n, unsigned shard, struct rp_list *list)
{
	*s = (struct socket){.node = n, .shard = shard};
	rp_list_init(&s->events);
	rp_list_push_back(list, &s->link);
	wake(n, 0);
}

static void socket_fini(struct socket *s)
{
	struct rp_list *l;

	while ((l = rp_list_pop_front(&s->events)))
		free(rp_list_entry(l, struct unwritten, link));
	rp_list_remove(&s->link);
}

static void socket_set_state(struct socket *s, enum socket_state state)
{
	s->state = state;
	wake(s->node, 0);
}

/* Returns false if the socket takes no event now. socket_drained() then returns true later. */
static bool socket_has_space(struct socket *s)
{
	if (s->stalled_until_ns <= s->node->sim->now_ns)
		return true;
	s->refused = true;
	wake(s->node, s->stalled_until_ns);
	return false;
}

static bool socket_drained(struct socket *s)
{
	if (!s->refused || !socket_has_space(s))
		return false;
	s->refused = false;
	return true;
}

static struct rp_span keep(uint8_t **at, struct rp_span span)
{
	*at = rp_span_write(*at, span);
	return (struct rp_span){*at - span.length, span.length};
}

static void socket_add(struct socket *s, struct sim_delivery d)
{
	struct unwritten *e = allocate(sizeof(*e) + d.key.length + d.value.length + d.code.length);
	struct sim *sim = s->node->sim;
	uint8_t *at = e->bytes;

	d.key = keep(&at, d.key);
	d.value = keep(&at, d.value);
	d.code = keep(&at, d.code);
	e->delivery = d;
	e->due_ns = sim->now_ns + RP_NS_PER_US +
		    rp_rand_below(&sim->rand, s->node->options.client_delay_ns);
	if (rp_list_empty(&s->events))
		wake(s->node, e->due_ns);
	rp_list_push_back(&s->events, &e->link);
}

static void describe_job(struct sim_delivery *out, const struct rp_fields *job, uint64_t age_ns)
{
	out->job_id = job->job_id;
	out->deadline_ns = out->arrived_ns + rp_job_left_us(job, age_ns) * RP_NS_PER_US;
	out->is_idempotent = job->is_idempotent;
}

/* Adds the messages or the chunks of a delivery. */
static void socket_add_all(struct socket *s, const struct rp_queue_delivery *d)
{
	struct rp_span batch = d->batch;

	for (uint32_t i = 0; i < d->count; i++) {
		const struct rp_message m = rp_batch_take(&batch);
		struct sim_delivery out = {
			.revision = (int64_t)(d->first_event + RP_QUEUE_EVENT_STRIDE * i),
			.message_id = d->first_id + i,
			.attempt = d->deliveries,
			.arrived_ns = s->node->sim->now_ns,
			.key = m.key,
			.value = m.value};
		struct rp_fields fields;
		struct rp_header header;

		if (d->job_id != 0) {
			out.attempt = 1;
			out.is_chunk = true;
			out.is_final = m.flags & RP_MESSAGE_FINAL;
			out.number = d->number + i;
			out.code = m.key;
			out.key = d->job_key;
			out.is_lost = m.flags & RP_MESSAGE_LOST;
		} else if (rp_fields_read(&fields, &m)) {
			if (rp_headers_next(&fields.headers, &header))
				out.key = header.value;
			else if (m.flags & RP_MESSAGE_JOB)
				out.key = rp_subject_cut(&out.value, '\n');
			if (m.flags & RP_MESSAGE_JOB)
				describe_job(&out, &fields, d->age_ns);
		}
		socket_add(s, out);
	}
}

/* Removes and returns the next event if that event is due. */
static struct unwritten *socket_next(struct socket *s)
{
	struct unwritten *e;

	if (rp_list_empty(&s->events) || s->state == SOCKET_CLOSING)
		return NULL;
	e = rp_list_entry(s->events.next, struct unwritten, link);
	/* The events before the end of a connection still reach the client. */
	if (e->due_ns > s->node->sim->now_ns && s->state != SOCKET_ENDED) {
		wake(s->node, e->due_ns);
		return NULL;
	}
	rp_list_remove(&e->link);
	return e;
}

/* ---- Consumers ---- */

static struct consumer *consumer_find(struct sim_node *n, uint64_t handle)
{
	struct rp_list *l;

	if (n->down)
		return NULL;
	rp_list_foreach (l, &n->clients.consumers)
		if (rp_list_entry(l, struct consumer, socket.link)->handle == handle)
			return rp_list_entry(l, struct consumer, socket.link);
	return NULL;
}

static struct consumer *consumer_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct consumer, subscriber);
}

static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *deliveries, uint32_t count)
{
	struct socket *s = &consumer_of(sub)->socket;
	uint32_t taken = 0;

	for (uint32_t i = 0; i < count && socket_has_space(s); i++) {
		socket_add_all(s, &deliveries[i]);
		taken += deliveries[i].count;
	}
	return taken;
}

static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct socket *s = &consumer_of(sub)->socket;
	const struct sim_delivery d = {
		.revision = (int64_t)notice->event, .message_id = notice->id};

	if (!socket_has_space(s))
		return false;
	/* Only a worker with a session understands these notices. A corrupt frame can forge one. */
	RP_ASSERT(s->node->sim->hooks.tamper ||
		  (notice->kind != RP_NOTICE_ROLL_CALL && notice->kind != RP_NOTICE_LOSS));
	socket_add(s, d);
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	struct consumer *k = consumer_of(sub);

	if (k->socket.state != SOCKET_OPEN)
		return;
	k->end = reason == RP_QUEUE_END_DRAINING ? SIM_END_DRAINING : SIM_END_OTHER;
	if (reason == RP_QUEUE_END_QUOTA)
		k->end = SIM_END_QUOTA;
	if (reason == RP_QUEUE_END_OUTPUTS_LOST)
		k->end = SIM_END_OUTPUTS_LOST;
	socket_set_state(&k->socket, SOCKET_ENDED);
}

int sim_consumer_open(struct sim *s, unsigned node, const char *queue,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t consumer)
{
	return sim_consumer_resume(s, node, queue, uuid, consumer, 0, "");
}

int sim_consumer_resume(struct sim *s, unsigned node, const char *queue,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t consumer, int64_t start_revision,
	const char *settings)
{
	static const struct rp_subscriber_ops ops = {on_deliver, on_notice, on_ended};
	struct sim_node *n = &s->nodes[node];
	struct consumer *k;

	if (!accepts_clients(n) || n->limits.draining)
		return -ENOTCONN;
	k = allocate(sizeof(*k));
	socket_init(&k->socket, n, sim_client_shard(n, queue), &n->clients.consumers);
	k->handle = consumer;
	k->settings = settings;
	snprintf(k->queue, sizeof(k->queue), "%s", queue);
	k->subscriber = (struct rp_subscriber){
		.ops = &ops, .name = text(k->queue), .next_event = (uint64_t)start_revision};
	memcpy(k->subscriber.uuid, uuid, RP_UUID_BYTES);
	return 0;
}

void sim_consumer_close(struct sim *s, unsigned node, uint64_t consumer)
{
	struct consumer *k = consumer_find(&s->nodes[node], consumer);

	if (k)
		socket_set_state(&k->socket, SOCKET_CLOSING);
}

void sim_consumer_stall(struct sim *s, unsigned node, uint64_t consumer, uint64_t until_ns)
{
	struct consumer *k = consumer_find(&s->nodes[node], consumer);

	if (!k)
		return;
	k->socket.stalled_until_ns = until_ns;
	wake(&s->nodes[node], 0);
}

void sim_consumer_configure(struct sim *s, unsigned node, uint64_t consumer, const char *settings)
{
	struct consumer *k = consumer_find(&s->nodes[node], consumer);

	if (!k)
		return;
	k->settings = settings;
	k->reconfigured = k->socket.state == SOCKET_OPEN;
	wake(&s->nodes[node], 0);
}

/* Writes the events that are due. A hook may close the consumer. */
static void consumer_write(struct sim_node *n, struct consumer *k)
{
	const struct sim_hooks *hooks = &n->sim->hooks;
	struct unwritten *e;

	while ((e = socket_next(&k->socket))) {
		const struct sim_delivery *d = &e->delivery;

		if (d->attempt > 0 && k->socket.state == SOCKET_OPEN) {
			enter(n, k->socket.shard);
			rp_subscriber_written(&k->subscriber, (uint64_t)d->revision);
		}
		if (d->attempt > 0 && hooks->delivered)
			hooks->delivered(hooks->ctx, n->index, k->handle, d);
		else if (d->attempt == 0 && hooks->withdrawn)
			hooks->withdrawn(
				hooks->ctx, n->index, k->handle, d->message_id, d->revision);
		free(e);
	}
}

static void consumer_free(struct consumer *k, enum sim_end reason, bool notify)
{
	struct sim_node *n = k->socket.node;
	const struct sim_hooks *hooks = &n->sim->hooks;
	bool closing = k->socket.state == SOCKET_CLOSING;
	uint64_t handle = k->handle;

	rp_subscriber_close(&k->subscriber, closing ? RP_QUEUE_CLOSE_LOST : RP_QUEUE_CLOSE_EVICTED);
	socket_fini(&k->socket);
	free(k);
	if (notify && !closing && hooks->ended)
		hooks->ended(hooks->ctx, n->index, handle, reason);
}

/* Decodes the settings of a client, which has at_most_once by default, unlike a frame. */
static void settings_decode(struct rp_decoded_settings *out, const char *settings)
{
	rp_consumer_settings_decode(out, text(settings));
	out->settings.reruns_jobs = strstr(settings, ";at_most_once=false") != NULL;
}

static void consumer_run(struct sim_node *n, struct consumer *k)
{
	struct socket *s = &k->socket;
	struct rp_decoded_settings decoded;

	if (s->state == SOCKET_OPENING) {
		struct rp_queue_subscription request = {.unrecorded = k->settings[0] != '\0'};

		settings_decode(&decoded, k->settings);
		request.settings = decoded.settings;
		s->state = SOCKET_OPEN;
		if (rp_subscriber_open(enter(n, s->shard), &k->subscriber, &request) != 0) {
			s->state = SOCKET_OPENING;
			retry_soon(n);
		}
	}
	if (s->state == SOCKET_OPEN && k->reconfigured) {
		enter(n, s->shard);
		settings_decode(&decoded, k->settings);
		k->reconfigured = rp_subscriber_configure(&k->subscriber, &decoded.settings) != 0;
		retry_soon(n);
	}
	if (s->state == SOCKET_OPEN && socket_drained(s)) {
		enter(n, s->shard);
		rp_subscriber_writable(&k->subscriber);
	}
	consumer_write(n, k);
	if (s->state > SOCKET_OPEN) {
		enter(n, s->shard);
		consumer_free(k, k->end, true);
	}
}

/* ---- The node ---- */

void sim_clients_start(struct sim_node *n)
{
	struct sim_clients *c = &n->clients;

	*c = (struct sim_clients){.wake_ns = RP_NEVER};
	rp_list_init(&c->unsent);
	rp_list_init(&c->open);
	rp_list_init(&c->answered);
	rp_list_init(&c->consumers);
	for (unsigned i = 0; i < n->options.shards; i++)
		c->services[i] = rp_datapath_service(n->shards[i].datapath);
}

void sim_clients_run(struct sim_node *n)
{
	struct rp_list *l, *next;

	rp_list_foreach_safe (l, next, &n->clients.consumers)
		consumer_run(n, rp_list_entry(l, struct consumer, socket.link));
	answer_requests(n, &n->clients.answered, RP_Q_OK, true);
	submit_requests(n);
}

void sim_clients_evict(struct sim_node *n)
{
	struct rp_list *l;

	rp_list_foreach (l, &n->clients.consumers) {
		struct consumer *k = rp_list_entry(l, struct consumer, socket.link);

		k->end = k->socket.state <= SOCKET_OPEN ? SIM_END_DRAINING : k->end;
		if (k->socket.state <= SOCKET_OPEN)
			socket_set_state(&k->socket, SOCKET_ENDED);
	}
	answer_requests(n, &n->clients.unsent, RP_Q_STOPPING, true);
}

void sim_clients_drop(struct sim_node *n, bool notify)
{
	struct sim_clients *c = &n->clients;

	for (unsigned i = 0; i < n->options.shards; i++)
		rp_service_disconnect(c->services[i]);
	/* The results that have been written to a socket still arrive. */
	answer_requests(n, &c->answered, RP_Q_OK, notify);
	answer_requests(n, &c->open, RP_Q_UNREACHABLE, notify);
	answer_requests(n, &c->unsent, RP_Q_UNREACHABLE, notify);
	while (!rp_list_empty(&c->consumers))
		consumer_free(rp_list_entry(c->consumers.next, struct consumer, socket.link),
			SIM_END_CRASHED, notify);
}
