/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The response chunks of workers.
 *
 * A worker names a job by the id of its message, and never learns where the chunks go. The service
 * takes the reply address from its table of held jobs, or asks the job's queue for the address.
 *
 * The service does not see every end of a held job: the worker may settle the job through another
 * protocol, and a dispatcher may crash. For each new job, the service therefore asks the queues
 * about two jobs that it has held for long. That bounds the table by twice the number of running
 * jobs, plus the jobs of one CHECK_INTERVAL_NS.
 */

#include <errno.h>

#include <service/service_priv.h>

#define CHECK_INTERVAL_NS RP_NS_PER_S
#define CHECKS_PER_JOB 2

/* Where the chunks of a job go. */
struct address {
	uint64_t job_id;
	uint64_t memory_node; /* See struct rp_queue_delivery. */
	uint32_t attempt;
	uint32_t reply_hash;
	struct rp_span key, reply_to; /* The reply queue is empty if the job has none. */
};

/* The consumer that has a job. */
struct holder {
	struct rp_span name;
	uint32_t hash;
	const uint8_t *uuid;
};

struct held_job {
	struct rp_hmap_node by_id;
	struct rp_list link; /* In rp_service.held_jobs. */
	struct rp_subscriber *sub;
	struct address address;
	uint64_t deadline_ns, check_ns;
	uint32_t next_number;
	uint8_t text[]; /* The key and the name of the reply queue. */
};

/* The question whether a consumer still has a held job. */
struct check_step {
	struct step step;
	uint64_t identity; /* The key of rp_subscriber.by_identity. */
	uint32_t attempt;
	struct rp_queue_get get;
	uint8_t name[];
};

/* The start of the body of a command that carries chunks, or that settles a job. */
union command_head {
	struct RP_PACKED {
		struct rp_queue_respond fixed;
		uint8_t key[RP_MESSAGE_KEY_BYTES_MAX];
	} respond;
	struct RP_PACKED {
		struct rp_queue_ack fixed;
		struct rp_queue_range range;
	} ack;
	struct rp_queue_discard discard;
};

/* Chunks that wait for the address of their job, and then for their result. */
struct response_step {
	struct step step;
	struct rp_response response;
	struct rp_service_account *account; /* Pays for the chunks. May be NULL. */
	uint8_t uuid[RP_UUID_BYTES];
	struct holder holder;
	union command_head head;
	uint8_t reply_to[RP_NAME_BYTES_MAX];
	uint8_t text[]; /* The name of the job's queue, and the chunks. */
};

static struct rp_queue_message_ref message_ref(const struct holder *holder, uint64_t id)
{
	struct rp_queue_message_ref ref = {.id = id};

	memcpy(ref.consumer, holder->uuid, RP_UUID_BYTES);
	return ref;
}

/* Returns the last chunk of a response, or a zeroed message if there is none. */
static struct rp_message last_chunk(const struct rp_response *response)
{
	struct rp_span batch = response->batch;
	struct rp_message m = {0};

	for (uint32_t i = 0; i < response->count; i++)
		m = rp_batch_take(&batch);
	return m;
}

static bool ends_job(const struct rp_response *response)
{
	return last_chunk(response).flags & RP_MESSAGE_FINAL;
}

/* A job without a reply queue accepts only a response that ends the job. */
static bool accepts_response(const struct address *to, const struct rp_response *response)
{
	return to->reply_to.length > 0 || ends_job(response);
}

/* Builds the ack or the discard that the final chunk of a job without a reply queue stands for. */
static void settle_command(const struct holder *holder, const struct rp_response *response,
	union command_head *head, struct step *out)
{
	const struct rp_message last = last_chunk(response);
	const uint8_t flags = rp_chunk_is_fault(last.flags, last.key) ? RP_QUEUE_FAULT : 0;

	out->request = (struct rp_queue_request){.name = holder->name, .hash = holder->hash};
	if (last.flags & RP_MESSAGE_FAILED) {
		head->discard =
			(struct rp_queue_discard){message_ref(holder, response->message_id)};
		head->discard.message.flags = flags;
		out->request.type = RP_QUEUE_DISCARD;
		out->head = SPAN_OF(head->discard);
		out->rest = rp_message_body(&last);
		out->rest.length = RP_MIN(out->rest.length, RP_QUEUE_REASON_BYTES_MAX);
	} else {
		memcpy(head->ack.fixed.consumer, holder->uuid, RP_UUID_BYTES);
		head->ack.fixed.flags = flags;
		head->ack.range = (struct rp_queue_range){response->message_id, 1};
		out->request.type = RP_QUEUE_ACK;
		out->head = SPAN_OF(head->ack);
		out->rest = (struct rp_span){0};
	}
}

/*
 * Fills the `request`, `head` and `rest` of `out` with the command for a response that the job
 * accepts. `head` provides the space for the start of the command's body.
 */
static void response_command(const struct rp_service *service, const struct holder *holder,
	const struct address *to, const struct rp_response *response, union command_head *head,
	struct step *out)
{
	if (to->reply_to.length == 0) {
		settle_command(holder, response, head, out);
		return;
	}
	head->respond.fixed = (struct rp_queue_respond){.job_id = to->job_id,
		.attempt = to->attempt,
		.number = response->number,
		.count = response->count,
		.key_bytes = (uint8_t)to->key.length,
		.flags = response->flags};
	if (to->memory_node == service->config.node)
		head->respond.fixed.flags |= RP_RESPOND_SETTLES;
	rp_span_write(head->respond.key, to->key);
	out->request = (struct rp_queue_request){.type = RP_QUEUE_RESPOND,
		.is_unawaited = response->is_unawaited && !ends_job(response),
		.name = to->reply_to,
		.hash = to->reply_hash,
		.buffer = response->buffer};
	out->head = (struct rp_span){
		(const uint8_t *)head, sizeof(head->respond.fixed) + to->key.length};
	out->rest = response->batch;
}

/* Fails a job at its own queue, which frees the worker's slot whatever the reply queue does. */
static void abandon_job(struct rp_service *service, const struct holder *holder, uint64_t id,
	enum rp_qstatus status)
{
	const struct rp_queue_discard head = {message_ref(holder, id), .is_response_lost = true};
	const char *reason = rp_qstatus_text(status);

	command_defer(service, RP_QUEUE_DISCARD, holder->name, SPAN_OF(head), rp_span_of(reason));
}

/* Tells a job's queue that a response has waited for a full link, so that it starts fewer jobs. */
static void report_link_wait(
	struct rp_service *service, const struct holder *holder, uint32_t wait_ms)
{
	struct rp_queue_link_wait head = {.wait_ms = wait_ms};

	memcpy(head.consumer, holder->uuid, RP_UUID_BYTES);
	command_defer(
		service, RP_QUEUE_LINK_WAIT, holder->name, SPAN_OF(head), (struct rp_span){0});
}

struct rp_response rp_ticket_response(
	uint64_t message_id, const struct rp_ticket *ticket, uint8_t batch[RP_TICKET_BATCH_BYTES])
{
	rp_message_write(batch, &(struct rp_message){.value = SPAN_OF(*ticket)});
	return (struct rp_response){.message_id = message_id,
		.count = 1,
		.flags = RP_RESPOND_TICKET,
		.batch = {batch, RP_TICKET_BATCH_BYTES}};
}

/* ---- Held jobs ---- */

static struct holder holder_of(const struct rp_subscriber *sub)
{
	return (struct holder){sub->name, sub->hash, sub->uuid};
}

static struct rp_subscriber *find_by_identity(const struct rp_service *service, uint64_t identity)
{
	struct rp_hmap_node *n = rp_hmap_find(&service->identities, identity);

	return n ? RP_CONTAINER_OF(n, struct rp_subscriber, by_identity) : NULL;
}

static struct held_job *held_find(const struct rp_subscriber *sub, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find_plain(&sub->jobs, id);

	return n ? RP_CONTAINER_OF(n, struct held_job, by_id) : NULL;
}

static void held_free(struct rp_subscriber *sub, struct held_job *job)
{
	rp_hmap_remove(&sub->jobs, &job->by_id);
	rp_list_remove(&job->link);
	rp_slab_free(job);
}

void worker_forget(struct rp_subscriber *sub, uint64_t id)
{
	struct held_job *job = sub->jobs.count > 0 ? held_find(sub, id) : NULL;

	if (job)
		held_free(sub, job);
}

/* Works as rp_queue_end_job(). `end` needs only the message's id and the response. */
static enum rp_job_ending end_fast_job(struct rp_subscriber *sub, struct rp_job_end *end)
{
	struct rp_channel *channel = sub->fast_jobs > 0 ? sub->service->channel : NULL;

	if (!channel)
		return RP_JOB_HELD;
	end->queue = sub->name;
	end->holder = sub->by_identity.key;
	return channel->end_job(channel, end);
}

void rp_subscriber_release(struct rp_subscriber *sub, uint64_t first_id, uint32_t count)
{
	for (uint32_t i = 0; i < count && rp_subscriber_has_jobs(sub); i++) {
		/* The engine would otherwise make the service hold the job afterwards. */
		end_fast_job(sub, &(struct rp_job_end){.message_id = first_id + i});
		worker_forget(sub, first_id + i);
	}
}

static void held_drop(struct rp_hmap_node *n, void *sub)
{
	held_free(sub, RP_CONTAINER_OF(n, struct held_job, by_id));
}

void worker_release_all(struct rp_subscriber *sub)
{
	rp_hmap_each(&sub->jobs, held_drop, sub);
	rp_hmap_free(&sub->jobs);
	sub->fast_jobs = 0;
}

/* Forgets a held job if its queue has answered that the consumer no longer has the job. */
static void on_checked(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct check_step *check = RP_CONTAINER_OF(op, struct check_step, step.op);
	struct rp_subscriber *sub = find_by_identity(check->step.service, check->identity);
	struct held_job *job = sub ? held_find(sub, check->get.message.id) : NULL;
	bool is_gone = result->status == RP_Q_NOT_FOUND || result->status == RP_Q_NOT_HOLDER;

	/* The answer says nothing about a later delivery of the same job. */
	if (is_gone && job && job->address.attempt == check->attempt)
		held_free(sub, job);
	step_free(&check->step);
}

/* Forgets a job whose deadline has passed, and otherwise asks the job's queue about the job. */
static void held_check(struct rp_service *service, struct held_job *job)
{
	const struct holder holder = holder_of(job->sub);
	struct check_step *check;

	if (job->deadline_ns < service_now(service)) {
		held_free(job->sub, job);
		return;
	}
	job->check_ns = service_now(service) + CHECK_INTERVAL_NS;
	rp_list_remove(&job->link);
	rp_list_push_back(&service->held_jobs, &job->link);
	check = step_new(service, sizeof(*check) + holder.name.length);
	check->identity = job->sub->by_identity.key;
	check->attempt = job->address.attempt;
	check->get =
		(struct rp_queue_get){message_ref(&holder, job->by_id.key), .omits_value = true};
	rp_span_write(check->name, holder.name);
	check->step.op.done = on_checked;
	check->step.request = (struct rp_queue_request){.type = RP_QUEUE_GET,
		.name = {check->name, holder.name.length},
		.hash = holder.hash};
	check->step.head = SPAN_OF(check->get);
	check->step.rest = (struct rp_span){0};
	step_defer(&check->step);
}

/* Checks the held jobs whose check has been due for longest. */
static void check_oldest(struct rp_service *service)
{
	for (unsigned i = 0; i < CHECKS_PER_JOB && !rp_list_empty(&service->held_jobs); i++) {
		struct held_job *job =
			rp_list_entry(service->held_jobs.next, struct held_job, link);

		if (job->check_ns > service_now(service))
			return;
		held_check(service, job);
	}
}

static void held_add(struct rp_subscriber *sub, const struct rp_queue_delivery *d,
	struct rp_span key, const struct rp_fields *fields)
{
	const struct rp_span reply_to = fields->meta.reply_to;
	struct held_job *job =
		rp_slab_alloc(&sub->service->slab, sizeof(*job) + key.length + reply_to.length);

	job->address = (struct address){.job_id = fields->job_id,
		.memory_node = d->memory_node,
		.attempt = d->deliveries,
		.reply_hash = rp_queue_hash(reply_to.data, reply_to.length),
		.key = {job->text, key.length},
		.reply_to = {job->text + key.length, reply_to.length}};
	job->deadline_ns =
		service_now(sub->service) + rp_job_left_us(fields, d->age_ns) * RP_NS_PER_US;
	job->check_ns = service_now(sub->service) + CHECK_INTERVAL_NS;
	job->sub = sub;
	job->next_number = 0;
	rp_span_write(job->text, key);
	rp_span_write(job->text + key.length, reply_to);
	rp_hmap_add(&sub->jobs, &job->by_id, d->first_id);
	rp_list_push_back(&sub->service->held_jobs, &job->link);
}

void rp_subscriber_hold(struct rp_subscriber *sub, const struct rp_queue_delivery *d,
	struct rp_span key, const struct rp_fields *fields)
{
	const struct rp_channel *channel = sub->service->channel;

	/* A redelivery replaces the earlier attempt. */
	worker_forget(sub, d->first_id);
	check_oldest(sub->service);
	if (d->is_fast && channel && channel->end_job && sub->by_identity.key != 0) {
		d->fast->holder = sub->by_identity.key;
		sub->fast_jobs++;
		return;
	}
	held_add(sub, d, key, fields);
}

/* A subscriber that replaces another one gets no job before the queue has promoted the others. */
static struct rp_subscriber *find_holder(const struct rp_service *service, uint64_t identity)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&service->identities, identity); n;
		n = n->next) {
		struct rp_subscriber *sub = RP_CONTAINER_OF(n, struct rp_subscriber, by_identity);

		if (n->key == identity && sub->fast_jobs > 0)
			return sub;
	}
	return NULL;
}

void worker_on_hold(void *ctx, uint64_t holder, const struct rp_queue_delivery *d)
{
	const struct rp_service *service = ctx;
	struct rp_subscriber *sub = service->channel ? find_holder(service, holder) : NULL;
	const struct rp_message m = rp_message_read(d->batch.data);
	struct rp_fields fields;

	if (!sub)
		return;
	sub->fast_jobs--;
	if (rp_fields_read(&fields, &m))
		held_add(sub, d, m.key, &fields);
}

void worker_on_refusal(
	struct rp_service *service, uint64_t identity, uint64_t message_id, enum rp_qstatus status)
{
	struct rp_subscriber *sub = find_by_identity(service, identity);
	bool job_has_ended = status == RP_Q_NOT_LIVE || status == RP_Q_NOT_FOUND;
	struct holder holder;

	if (!sub)
		return;
	/* The worker sends the chunks again, so the job can still succeed. */
	if (sub->resends && !job_has_ended)
		return;
	holder = holder_of(sub);
	worker_forget(sub, message_id);
	abandon_job(service, &holder, message_id, status);
}

void worker_on_link_wait(struct rp_service *service, uint64_t identity, uint32_t wait_ms)
{
	const struct rp_subscriber *sub = find_by_identity(service, identity);
	struct holder holder;

	if (!sub)
		return;
	holder = holder_of(sub);
	report_link_wait(service, &holder, wait_ms);
}

/* Answers a response without a command. Returns as rp_subscriber_respond() does. */
static int answer_response(
	struct rp_operation *op, const struct rp_response *response, enum rp_qstatus status)
{
	if (response->result) {
		*response->result = (struct rp_queue_result){.status = status};
		return RP_SERVICE_DONE;
	}
	op->done(op, &(struct rp_queue_result){.status = status});
	return 0;
}

/*
 * Returns true if a job's final chunk needs RP_QUEUE_JOB_RESPONDED to free the worker's slot. A
 * chunk that goes to the dispatcher's node frees the slot by itself.
 */
static bool is_decided_elsewhere(const struct address *to)
{
	if (to->reply_to.length == 0)
		return false;
	return !to->memory_node || rp_inbox_home(to->reply_to) != to->memory_node;
}

/* Lets the worker start its next job. Under backpressure, the slot waits for the decision. */
static void free_slot(const struct held_job *job)
{
	const struct rp_queue_job_responded head = {job->by_id.key, job->address.attempt};
	struct rp_queue_result ignored;
	struct rp_queue_request request = {.type = RP_QUEUE_JOB_RESPONDED,
		.name = job->sub->name,
		.hash = job->sub->hash,
		.result = &ignored};

	rp_service_submit(job->sub->service, NULL, &request, SPAN_OF(head), (struct rp_span){0});
}

/* Returns the value of rp_queue_respond.left_ms for a held job. */
static uint32_t held_left_ms(const struct held_job *job)
{
	uint64_t now_ns = service_now(job->sub->service);
	uint64_t left_ns = job->deadline_ns - RP_MIN(job->deadline_ns, now_ns);

	return (uint32_t)RP_MIN(left_ns / RP_NS_PER_MS + 1, (uint64_t)UINT32_MAX);
}

/* Works as rp_subscriber_respond() for a held job. */
static __attribute__((noinline)) int respond_held(
	struct held_job *job, struct rp_operation *op, const struct rp_response *response)
{
	struct rp_subscriber *sub = job->sub;
	const struct holder holder = holder_of(sub);
	struct rp_service *service = sub->service;
	union command_head head;
	struct step command;
	int rc;

	if (!accepts_response(&job->address, response))
		return answer_response(op, response, RP_Q_NOT_A_JOB);
	response_command(service, &holder, &job->address, response, &head, &command);
	if (command.request.type == RP_QUEUE_RESPOND) {
		head.respond.fixed.left_ms = held_left_ms(job);
		if (!sub->resends)
			head.respond.fixed.number = job->next_number;
	}
	command.request.result = response->result;
	op->identity = sub->by_identity.key;
	op->message_id = response->message_id;
	rc = operation_submit(service, op, &command.request, command.head, command.rest);
	if (rc == RP_SERVICE_DONE && response->result->status != RP_Q_OK) {
		worker_on_refusal(service, op->identity, op->message_id, response->result->status);
		return rc;
	}
	if (rc < 0)
		return rc;
	if (!response->result) {
		/*
		 * A refusal may already have gone to the callback, and has then released the job.
		 */
		job = held_find(sub, response->message_id);
		if (!job)
			return rc;
	}
	job->next_number += response->count;
	if (command.request.is_unawaited || !ends_job(response))
		return rc;
	if (operation_is_pending(service, command.request.token) &&
		is_decided_elsewhere(&job->address))
		free_slot(job);
	held_free(sub, job);
	return rc;
}

/* Works as rp_subscriber_respond() for a job that is not held. After -ENOENT, the job may be. */
static int respond_fast(
	struct rp_subscriber *sub, struct rp_operation *op, const struct rp_response *response)
{
	bool is_first = response->count == 1 && (!sub->resends || response->number == 0);
	struct rp_job_end end = {.flags = response->flags,
		.message_id = response->message_id,
		.chunk = is_first ? response->batch : (struct rp_span){0},
		.token = token_take(sub->service, op)};
	enum rp_job_ending ending = end_fast_job(sub, &end);

	if (ending == RP_JOB_HELD)
		return -ENOENT;
	sub->fast_jobs--;
	if (ending == RP_JOB_DONE)
		return answer_response(op, response, RP_Q_OK);
	op->identity = sub->by_identity.key;
	op->message_id = response->message_id;
	operation_insert(sub->service, op, end.token);
	return 0;
}

int rp_subscriber_respond(
	struct rp_subscriber *sub, struct rp_operation *op, const struct rp_response *response)
{
	struct held_job *job = sub->jobs.count > 0 ? held_find(sub, response->message_id) : NULL;

	if (!job && sub->fast_jobs > 0) {
		int rc = respond_fast(sub, op, response);

		if (rc != -ENOENT)
			return rc;
		job = held_find(sub, response->message_id);
	}
	return job ? respond_held(job, op, response) : -ENOENT;
}

/* ---- Jobs that the service has to look up ---- */

static void response_finish(struct response_step *r, const struct rp_queue_result *result)
{
	if (r->account)
		r->account->response_bytes -= r->response.batch.length;
	step_finish(&r->step, result);
}

/* Handles the result of the chunks. If the job has ended, the worker's slot is freed too. */
static void on_responded(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct response_step *r = RP_CONTAINER_OF(op, struct response_step, step.op);
	struct rp_queue_result own = *result;

	if (own.link_wait_ms > 0)
		report_link_wait(r->step.service, &r->holder, own.link_wait_ms);
	if (own.status == RP_Q_NOT_FOUND)
		own.status = RP_Q_NOT_LIVE;
	if (own.status == RP_Q_NOT_LIVE)
		abandon_job(r->step.service, &r->holder, r->response.message_id, own.status);
	response_finish(r, &own);
}

/* Sends the chunks to the job in a result. Returns RP_Q_OK, or why they cannot be sent. */
static enum rp_qstatus send_response(struct response_step *r, const struct rp_queue_result *result)
{
	struct rp_service *service = r->step.service;
	struct rp_span data = result->data;
	struct rp_message m;
	const struct rp_queue_found *found = rp_result_next(&data, &m);
	struct address to;
	struct rp_fields f;

	if (!found || !rp_fields_read(&f, &m) || !f.job_id)
		return RP_Q_NOT_A_JOB;
	rp_span_write(r->reply_to, f.meta.reply_to);
	to = (struct address){.job_id = f.job_id,
		.memory_node = found->is_durable ? 0 : result->node,
		.attempt = found->deliveries,
		.reply_hash = rp_queue_hash(r->reply_to, f.meta.reply_to.length),
		.key = m.key,
		.reply_to = {r->reply_to, f.meta.reply_to.length}};
	if (!accepts_response(&to, &r->response))
		return RP_Q_NOT_A_JOB;
	response_command(service, &r->holder, &to, &r->response, &r->head, &r->step);
	r->step.op.done = on_responded;
	step_defer(&r->step);
	if (ends_job(&r->response) && is_decided_elsewhere(&to)) {
		const struct rp_queue_job_responded head = {r->response.message_id, to.attempt};

		command_defer(service, RP_QUEUE_JOB_RESPONDED, r->holder.name, SPAN_OF(head),
			(struct rp_span){0});
	}
	return RP_Q_OK;
}

/* Handles the answer of the job's queue, which has the job's fields, and sends the chunks on. */
static void on_located(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct response_step *r = RP_CONTAINER_OF(op, struct response_step, step.op);
	enum rp_qstatus status = result->status;

	if (status == RP_Q_OK)
		status = send_response(r, result);
	if (status == RP_Q_OK)
		return;
	if (status == RP_Q_NOT_FOUND)
		status = RP_Q_NOT_LIVE;
	response_finish(r, &(struct rp_queue_result){.status = status});
}

/* Starts to look the job up. Returns 0 or -EAGAIN. */
static int response_start(struct rp_service *service, struct rp_operation *op, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], const struct rp_response *response,
	struct rp_service_account *account)
{
	const struct rp_span copied = response->buffer ? (struct rp_span){0} : response->batch;
	struct response_step *r = step_new(service, sizeof(*r) + name.length + copied.length);
	struct rp_queue_request request = {
		.type = RP_QUEUE_GET, .name = name, .hash = rp_queue_hash(name.data, name.length)};
	struct rp_queue_get get = {.omits_value = true};

	memcpy(r->uuid, uuid, RP_UUID_BYTES);
	rp_span_write(r->text, name);
	rp_span_write(r->text + name.length, copied);
	r->holder = (struct holder){{r->text, name.length}, request.hash, r->uuid};
	r->response = *response;
	r->account = account;
	if (response->buffer)
		r->step.buffer = rp_buffer_get(response->buffer);
	else
		r->response.batch.data = r->text + name.length;
	r->step.op.done = on_located;
	get.message = message_ref(&r->holder, response->message_id);
	return step_start(&r->step, op, &request, SPAN_OF(get), (struct rp_span){0});
}

int rp_service_respond(struct rp_service *service, struct rp_operation *op, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], const struct rp_response *response)
{
	struct rp_service_account *account;
	int rc;

	if (!response->user)
		return response_start(service, op, name, uuid, response, /* account= */ NULL);
	account = service_account(service, response->user);
	/* The lookup is small, so a full ring would come too late to bound the chunks. */
	if (service_waiting_is_full(service, account->response_bytes))
		return -EAGAIN;
	/* The result may come before the call returns. */
	account->response_bytes += response->batch.length;
	rc = response_start(service, op, name, uuid, response, account);
	if (rc != 0)
		account->response_bytes -= response->batch.length;
	return rc;
}
