/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The submission of jobs, and the inboxes of requesters (docs/internals/client-interface.md).
 *
 * A submission first opens a reply stream at the reply queue, and then publishes the job to the
 * workers' queue. If that queue refuses the job, the reply stream is removed again. A job without a
 * reply queue takes only the second step.
 */

#include <errno.h>

#include <service/service_priv.h>

/* An inbox takes no further job while its submissions without a result have this size. */
#define SUBMISSION_BYTES_MAX (1u << 20)

/* A job that is being submitted. The step's command is the publish. */
struct submission {
	struct step step;
	struct rp_job *job; /* The job of an inbox, until that job is released. */
	bool cancelled;	    /* The job must not be published. */
	bool resent;	    /* An earlier submission of the job may have arrived. */
	uint64_t job_id;
	uint64_t inbox_handle; /* The subscription of the inbox that is charged, or 0. */
	struct rp_span key, reply_to;
	uint8_t bytes[]; /* The names of the two queues, and the body of the publish. */
};

static uint64_t random_number(struct rp_service *service)
{
	return rp_hash_u64(&service->config.hash_key, ++service->last_serial);
}

/*
 * A worker that may write to an inbox names a job only by the job's key. The ids are therefore
 * random, so that a worker cannot guess the requester's other jobs.
 */
uint64_t job_id_take(struct rp_service *service)
{
	uint64_t id = service->next_job_id;

	service->next_job_id = random_number(service) >> 1 | 1;
	rp_inbox_key_write(service->next_job_key, service->next_job_id);
	return id;
}

/* Asks a reply queue to remove a job's stream, or with `cancel` to end the job. */
static void abort_stream(struct rp_service *service, struct rp_span reply_to, uint64_t job_id,
	struct rp_span key, bool cancel)
{
	const struct rp_queue_job_ref ref = {.job_id = job_id,
		.outcome = cancel ? RP_QUEUE_CANCELLED : RP_QUEUE_ACKED,
		.key_bytes = (uint8_t)key.length};

	command_defer(service, RP_QUEUE_JOB_ABORT, reply_to, SPAN_OF(ref), key);
}

/* ---- The jobs of an inbox ---- */

static void job_add(struct rp_inbox *inbox, struct rp_job *job, uint64_t id, uint32_t chunk_count)
{
	job->inbox = inbox;
	job->next_number = chunk_count;
	job->submission = NULL;
	rp_hmap_add(&inbox->jobs_by_id, &job->id, id);
	rp_list_push_back(&inbox->jobs, &job->link);
}

static void job_remove(struct rp_job *job)
{
	if (job->submission)
		job->submission->job = NULL;
	job->submission = NULL;
	rp_hmap_remove(&job->inbox->jobs_by_id, &job->id);
	rp_list_remove(&job->link);
}

static void job_release(struct rp_job *job)
{
	job_remove(job);
	job->inbox->ops->released(job);
}

static void job_lose(struct rp_job *job, enum rp_qstatus status)
{
	job->inbox->ops->lost(job, status);
	job_release(job);
}

static struct rp_job *first_job(const struct rp_inbox *inbox)
{
	return rp_list_empty(&inbox->jobs) ? NULL
					   : rp_list_entry(inbox->jobs.next, struct rp_job, link);
}

void rp_job_cancel(struct rp_job *job)
{
	uint8_t key[RP_INBOX_KEY_BYTES];

	if (job->submission)
		job->submission->cancelled = true;
	rp_inbox_key_write(key, job->id.key);
	abort_stream(
		job->inbox->service, SPAN_OF(job->inbox->name), job->id.key, SPAN_OF(key), true);
}

void rp_job_drop(struct rp_job *job)
{
	rp_job_cancel(job);
	job_release(job);
}

void rp_job_pause(struct rp_job *job, bool paused)
{
	const struct rp_queue_job_ref ref = {
		.job_id = job->id.key, .key_bytes = RP_INBOX_KEY_BYTES};
	uint8_t key[RP_INBOX_KEY_BYTES];

	rp_inbox_key_write(key, job->id.key);
	command_defer(job->inbox->service, paused ? RP_QUEUE_JOB_PAUSE : RP_QUEUE_JOB_CONTINUE,
		SPAN_OF(job->inbox->name), SPAN_OF(ref), SPAN_OF(key));
}

struct rp_job *rp_inbox_find(const struct rp_inbox *inbox, uint64_t job_id)
{
	struct rp_hmap_node *n = rp_hmap_find(&inbox->jobs_by_id, job_id);

	return n ? RP_CONTAINER_OF(n, struct rp_job, id) : NULL;
}

/* ---- Submitting ---- */

static uint64_t submission_bytes(const struct submission *s)
{
	return sizeof(*s) + s->step.head.length + s->step.rest.length;
}

static void submission_end(struct submission *s, const struct rp_queue_result *result)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->step.service->subscribers, s->inbox_handle);
	struct rp_job *job = s->job;

	if (n)
		RP_CONTAINER_OF(n, struct rp_inbox, subscriber.by_handle)->submission_bytes -=
			submission_bytes(s);
	if (job)
		job->submission = NULL;
	step_finish(&s->step, result);
	/* A chunk can overtake the result, and proves that the job was enqueued. */
	if (job && result->status != RP_Q_OK &&
		(result->status != RP_Q_UNREACHABLE || job->next_number == 0))
		job_lose(job, result->status);
}

static void on_published(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct submission *s = RP_CONTAINER_OF(op, struct submission, step.op);
	bool unknown = result->status == RP_Q_UNREACHABLE;
	/* A requester that has resumed elsewhere learns of a refusal only through the stream. */
	bool is_orphan = s->inbox_handle && !s->job && result->status != RP_Q_STOPPING;

	/*
	 * The reply stream stays if the outcome of the publish is unknown, unless the inbox is
	 * about to report the job as lost.
	 */
	if (result->status != RP_Q_OK && s->reply_to.length > 0 &&
		(!unknown || (s->job && s->job->next_number == 0)))
		abort_stream(s->step.service, s->reply_to, s->job_id, s->key, unknown || is_orphan);
	submission_end(s, result);
}

static void on_opened(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct submission *s = RP_CONTAINER_OF(op, struct submission, step.op);
	/* A resent job that has left its inbox may have ended, and the reply queue has forgotten
	 * it. */
	bool is_stale = s->resent && !s->job;
	struct rp_queue_result own = *result;

	if (own.status == RP_Q_OK && !s->cancelled && !is_stale) {
		op->done = on_published;
		step_defer(&s->step);
		return;
	}
	if (own.status == RP_Q_OK ? is_stale : own.status == RP_Q_UNREACHABLE && !s->resent)
		abort_stream(s->step.service, s->reply_to, s->job_id, s->key, false);
	/* Whatever refuses a resent submission, the earlier submission may be running. */
	if (s->resent && own.status != RP_Q_OK)
		own.status = own.status == RP_Q_EXISTS || own.status == RP_Q_NOT_LIVE
				     ? RP_Q_OK
				     : RP_Q_UNREACHABLE;
	if (s->resent && own.status != RP_Q_OK && s->job && s->job->next_number == 0)
		rp_job_cancel(s->job);
	submission_end(s, &own);
}

static struct submission *submission_new(struct rp_service *service, const struct rp_job_request *r)
{
	const struct rp_span reply_to = r->fields.meta.reply_to;
	struct rp_message_header message = {.value_bytes = (uint32_t)r->value.length,
		.fields_bytes = (uint16_t)rp_fields_size(&r->fields),
		.key_bytes = (uint8_t)r->key.length};
	const struct rp_queue_publish head = {.count = 1, .flags = r->publish_flags};
	const struct rp_span shared = r->buffer ? r->value : (struct rp_span){0};
	size_t body_bytes =
		sizeof(head) + rp_message_bytes((const uint8_t *)&message) - shared.length;
	struct submission *s =
		step_new(service, sizeof(*s) + r->queue.length + reply_to.length + body_bytes);
	uint8_t *body = rp_span_write(rp_span_write(s->bytes, r->queue), reply_to);
	uint8_t *key = body + sizeof(head) + sizeof(message), *fields = rp_span_write(key, r->key);

	message.flags = r->message_flags | rp_fields_write(fields, &r->fields);
	rp_span_write(rp_span_write(body, SPAN_OF(head)), SPAN_OF(message));
	if (!r->buffer)
		rp_span_write(fields + message.fields_bytes, r->value);
	s->job = NULL;
	s->inbox_handle = 0;
	s->cancelled = s->resent = false;
	s->job_id = r->fields.job_id;
	s->key = (struct rp_span){key, r->key.length};
	s->reply_to = (struct rp_span){s->bytes + r->queue.length, reply_to.length};
	s->step.request = (struct rp_queue_request){.type = RP_QUEUE_PUBLISH,
		.name = {s->bytes, r->queue.length},
		.hash = rp_queue_hash(r->queue.data, r->queue.length)};
	s->step.head = (struct rp_span){body, body_bytes};
	s->step.rest = shared;
	return s;
}

/* Submits the first command of a submission. Returns 0, or -EAGAIN after freeing the submission. */
static int submission_start(
	struct submission *s, struct rp_operation *client, const struct rp_job_request *r)
{
	struct rp_queue_request request = s->step.request;
	struct RP_PACKED {
		struct rp_queue_job_ref ref;
		uint8_t key[RP_MESSAGE_KEY_BYTES_MAX];
	} head;

	s->step.op.done = s->reply_to.length > 0 ? on_opened : on_published;
	if (s->reply_to.length == 0) {
		request.buffer = r->buffer;
		return step_start(&s->step, client, &request, s->step.head, s->step.rest);
	}
	if (r->buffer)
		s->step.buffer = rp_buffer_get(r->buffer);
	head.ref = (struct rp_queue_job_ref){.job_id = s->job_id,
		.ttl_us = r->fields.ttl_us,
		.max_bytes = r->fields.meta.max_bytes,
		.attempt = s->resent,
		.key_bytes = (uint8_t)r->key.length};
	rp_span_write(head.key, r->key);
	request = (struct rp_queue_request){.type = RP_QUEUE_JOB_OPEN,
		.name = r->fields.meta.reply_to,
		.hash = rp_queue_hash(s->reply_to.data, s->reply_to.length)};
	return step_start(&s->step, client, &request,
		(struct rp_span){(const uint8_t *)&head, sizeof(head.ref) + r->key.length},
		r->queue);
}

int rp_service_submit_job(
	struct rp_service *service, struct rp_operation *op, struct rp_job_request *r)
{
	const struct rp_span reply_to = r->fields.meta.reply_to;

	if (rp_inbox_home(reply_to) ||
		(reply_to.length == r->queue.length &&
			memcmp(reply_to.data, r->queue.data, reply_to.length) == 0)) {
		if (op)
			op->done(op, &(struct rp_queue_result){.status = RP_Q_INVALID});
		return 0;
	}
	r->fields.job_id = job_id_take(service);
	return submission_start(submission_new(service, r), op, r);
}

/* ---- The subscription of an inbox ---- */

static struct rp_inbox *inbox_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct rp_inbox, subscriber);
}

static uint32_t on_chunks(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct rp_inbox *inbox = inbox_of(sub);
	struct rp_job *job = rp_inbox_find(inbox, d->job_id);
	uint32_t taken;

	if (job && d->number > job->next_number) {
		rp_job_cancel(job);
		job_lose(job, RP_Q_UNREACHABLE);
		job = NULL;
	}
	if (!job || d->number < job->next_number) {
		sub->skipped = true;
		return job ? RP_MIN(d->count, job->next_number - d->number) : d->count;
	}
	taken = inbox->ops->chunks(job, d);
	job->next_number += taken;
	if (taken == d->count && d->ends_job)
		job_release(job);
	return taken;
}

/* A dispatcher that does not know the inbox's consumer begins with this event. */
static bool on_greeting(struct rp_subscriber *sub, uint64_t event, uint64_t id, struct rp_span key)
{
	struct rp_inbox *inbox = inbox_of(sub);

	/* The event stays unconfirmed, so that the loss is also reported to the next resume. */
	if (inbox->greeted && inbox->ops->ended) {
		inbox->ops->ended(inbox, RP_QUEUE_END_OUTPUTS_LOST);
		return false;
	}
	for (struct rp_job *job; inbox->greeted && (job = first_job(inbox));) {
		rp_job_cancel(job);
		job_lose(job, RP_Q_UNREACHABLE);
	}
	inbox->greeted = true;
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	struct rp_inbox *inbox = inbox_of(sub);

	if (inbox->ops->ended) {
		inbox->ops->ended(inbox, reason);
		return;
	}
	inbox->refusal = reason == RP_QUEUE_END_DRAINING ? RP_Q_STOPPING : RP_Q_LIMIT;
	rp_subscriber_close(sub, RP_QUEUE_CLOSE_EVICTED);
	for (struct rp_job *job; (job = first_job(inbox));) {
		rp_job_cancel(job);
		job_lose(job, RP_Q_UNREACHABLE);
	}
}

void rp_inbox_init(struct rp_inbox *inbox, struct rp_service *service,
	const struct rp_inbox_ops *ops, const struct rp_client_info *client)
{
	static const struct rp_subscriber_ops subscriber_ops = {on_chunks, on_greeting, on_ended};

	*inbox = (struct rp_inbox){
		.subscriber = {.ops = &subscriber_ops, .name = SPAN_OF(inbox->name)},
		.service = service,
		.ops = ops,
		.client = *client,
		/* A requester that can fail over chooses the ids of its jobs. */
		.jobs_by_id.secret = ops->ended ? &service->config.hash_key : NULL};
	rp_list_init(&inbox->jobs);
}

static int inbox_subscribe(struct rp_inbox *inbox, uint64_t next_event)
{
	struct rp_queue_subscription request = {.unrecorded = true,
		.cannot_fail_over = !inbox->ops->ended,
		.client = inbox->client};

	inbox->subscriber.next_event = next_event;
	inbox->greeted = next_event > 0;
	inbox->submission_bytes = 0;
	if (subscription_open(inbox->service, &inbox->subscriber, &request) == 0)
		return 0;
	rp_subscriber_close(&inbox->subscriber, RP_QUEUE_CLOSE_LOST);
	return -EAGAIN;
}

/* Creates a reply queue whose name selects the service's own shard. */
static int inbox_create(struct rp_inbox *inbox, const void *uuid)
{
	const struct rp_service_config *config = &inbox->service->config;

	do
		rp_inbox_name_write(inbox->name, config->node, random_number(inbox->service));
	while (rp_hash_pick(rp_queue_hash(inbox->name, sizeof(inbox->name)), config->shards) !=
		config->shard);
	memcpy(inbox->subscriber.uuid, uuid, RP_UUID_BYTES);
	return inbox_subscribe(inbox, 0);
}

struct rp_span rp_inbox_next_key(const struct rp_service *service, uint8_t out[RP_INBOX_KEY_BYTES])
{
	memcpy(out, service->next_job_key, RP_INBOX_KEY_BYTES);
	return (struct rp_span){out, RP_INBOX_KEY_BYTES};
}

/* Starts the submission of a job that is in its inbox. Returns 0 or -EAGAIN. */
static int job_submit(struct rp_job *job, struct rp_job_request *r, struct rp_span key, bool resent)
{
	struct rp_job_request request = *r;
	struct rp_inbox *inbox = job->inbox;
	struct submission *s;
	uint64_t bytes;

	if (inbox->submission_bytes >= SUBMISSION_BYTES_MAX)
		return -EAGAIN;
	request.key = key;
	request.fields.job_id = job->id.key;
	request.fields.meta.reply_to = SPAN_OF(inbox->name);
	s = job->submission = submission_new(inbox->service, &request);
	s->job = job;
	s->resent = resent;
	s->inbox_handle = inbox->subscriber.by_handle.key;
	bytes = submission_bytes(s);
	inbox->submission_bytes += bytes;
	if (submission_start(s, NULL, &request) == 0)
		return 0;
	inbox->submission_bytes -= bytes;
	job->submission = NULL;
	return -EAGAIN;
}

int rp_inbox_submit(struct rp_inbox *inbox, struct rp_job *job, struct rp_job_request *r)
{
	struct rp_service *service = inbox->service;
	uint8_t key[RP_INBOX_KEY_BYTES];

	if (!inbox->subscriber.by_handle.key && !inbox->ops->ended &&
		inbox_create(inbox, (uint64_t[]){random_number(service), random_number(service)}) !=
			0)
		return -EAGAIN;
	if (r->fields.job_id)
		rp_inbox_key_write(key, r->fields.job_id);
	else
		rp_inbox_next_key(service, key);
	job_add(inbox, job, r->fields.job_id ? r->fields.job_id : job_id_take(service), 0);
	if (!inbox->subscriber.by_handle.key) {
		job_lose(job, inbox->ops->ended ? RP_Q_STOPPING : inbox->refusal);
		return 0;
	}
	if (job_submit(job, r, SPAN_OF(key), false) == 0)
		return 0;
	job_remove(job);
	return -EAGAIN;
}

int rp_inbox_resubmit(struct rp_job *job, struct rp_job_request *r)
{
	uint8_t key[RP_INBOX_KEY_BYTES];

	rp_inbox_key_write(key, job->id.key);
	return job->submission || job->next_number > 0 ? 0 : job_submit(job, r, SPAN_OF(key), true);
}

void rp_inbox_adopt(
	struct rp_inbox *inbox, struct rp_job *job, uint64_t job_id, uint32_t chunk_count)
{
	job_add(inbox, job, job_id, chunk_count);
}

int rp_inbox_open(struct rp_inbox *inbox, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	if (name.length == 0)
		return inbox_create(inbox, uuid);
	if (!rp_inbox_home(name))
		return -EINVAL;
	memmove(inbox->name, name.data, name.length);
	memmove(inbox->subscriber.uuid, uuid, RP_UUID_BYTES);
	/* The revision 1 asks for all unconfirmed events, and on_chunks() drops the repetitions. */
	return inbox_subscribe(inbox, 1);
}

void rp_inbox_close(struct rp_inbox *inbox, enum rp_queue_close how)
{
	bool is_final = how == RP_QUEUE_CLOSE_LEFT || how == RP_QUEUE_CLOSE_CRASHED;

	for (struct rp_job *job; (job = first_job(inbox));) {
		if (job->submission)
			job->submission->cancelled |= is_final;
		job_release(job);
	}
	rp_hmap_free(&inbox->jobs_by_id);
	/* A publish must not be overtaken by the cancellation that the close causes. */
	if (inbox->service->channel)
		steps_flush(inbox->service);
	rp_subscriber_close(&inbox->subscriber, how);
}
