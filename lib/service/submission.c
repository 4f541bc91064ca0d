/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The submission of jobs, and the inboxes of requesters (lib/service/README.md).
 *
 * A submission first opens a reply stream at the reply queue, and then publishes the job to the
 * workers' queue. If that queue refuses the job, the reply stream is removed again. A job without a
 * reply queue takes only the second step. The callback of the step's operation says which result
 * the submission waits for: on_opened() or on_published().
 *
 * An inbox is on its requester's shard until the requester resumes elsewhere. The first step is
 * then a function call, so the job is published at once, from the protocol's own bytes.
 *
 * The status RP_Q_UNREACHABLE means that the outcome of a command is unknown: the command may have
 * been executed.
 *
 * A full ring refuses neither a job's publish nor a command for a running job, so this file bounds
 * both. At most one pause and one cancellation are in flight for each job. A submission counts
 * against the user even after the inbox has closed.
 */

#include <errno.h>

#include <base/util/assert.h>
#include <service/service_priv.h>

/* A user with this many bytes of open submissions sends no job to a shard with a full ring. */
#define USER_BYTES_FEW (256u << 10)

/* A job that is being submitted. The step's command is the publish. */
struct submission {
	struct step step;
	struct rp_job *job; /* The job of an inbox, until that job is released. */
	bool cancelled;	    /* The job must not be published. */
	bool resent;	    /* An earlier submission of the job may have arrived. */
	uint64_t job_id;
	uint64_t inbox_handle; /* The subscription of the inbox that is charged, or 0. */
	struct rp_service_account *account; /* The account of that inbox's user, or NULL. */
	struct rp_span key, reply_to;
	uint8_t bytes[]; /* The names of the two queues, and the body of the publish. */
};

/* A pause, a continue or a cancellation that is in flight to the inbox of a job. */
struct job_control {
	struct step step;
	struct rp_job *job; /* NULL once the job is released, or has a newer command. */
	/* The last pause or continue that has arrived meanwhile, or 0. */
	enum rp_queue_command next;
};

static uint64_t random_number(struct rp_service *service)
{
	service->last_serial++;
	return rp_hash_u64(&service->config.hash_key, service->last_serial);
}

/*
 * A worker that may write to an inbox names a job only by the job's key. The ids are therefore
 * random, so that a worker cannot guess the requester's other jobs.
 */
uint64_t job_id_take(struct rp_service *service)
{
	uint64_t id = service->next_job_id;

	/* An id is a positive 63-bit number, because 0 stands for no job. */
	service->next_job_id = (random_number(service) >> 1) | 1;
	rp_inbox_key_write(service->next_job_key, service->next_job_id);
	return id;
}

/* The ways to end a job at its reply queue. */
enum abort_mode {
	ABORT_SILENTLY, /* The job was never enqueued, so only the reply stream is removed. */
	ABORT_CANCEL,	/* The job may be running. The requester and the job's queue are told. */
	ABORT_LOST,	/* As ABORT_CANCEL, but a handler that can be rejoined runs on. */
};

static void abort_reply_stream(struct rp_service *service, struct rp_span reply_to, uint64_t job_id,
	struct rp_span key, enum abort_mode mode)
{
	const struct rp_queue_job_abort head = {.job = {job_id, (uint8_t)key.length},
		.was_refused = mode == ABORT_SILENTLY,
		.is_lost = mode == ABORT_LOST};

	command_defer(service, RP_QUEUE_JOB_ABORT, reply_to, SPAN_OF(head), key);
}

/* ---- The jobs of an inbox ---- */

static struct rp_inbox *inbox_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct rp_inbox, subscriber);
}

/* Returns true if the requester can resume its inbox at another node. */
static bool can_fail_over(const struct rp_inbox *inbox)
{
	return inbox->ops->ended != NULL;
}

static void job_add(struct rp_inbox *inbox, struct rp_job *job, uint64_t id, uint32_t chunk_count)
{
	job->inbox = inbox;
	job->next_number = chunk_count;
	job->has_arrived = false;
	job->submission = NULL;
	job->control = NULL;
	rp_hmap_add(&inbox->jobs_by_id, &job->id, id);
	rp_list_push_back(&inbox->jobs, &job->link);
}

/* Takes a job out of its inbox. A submission without a result continues without the job. */
static void job_remove(struct rp_job *job)
{
	if (job->submission)
		job->submission->job = NULL;
	job->submission = NULL;
	if (job->control)
		job->control->job = NULL;
	rp_hmap_remove(&job->inbox->jobs_by_id, &job->id);
	rp_list_remove(&job->link);
}

static void job_release(struct rp_job *job)
{
	job_remove(job);
	job->inbox->ops->released(job);
}

/* Tells the requester that no further chunk of a job will come, and releases the job. */
static void job_lose(struct rp_job *job, enum rp_qstatus status)
{
	job->inbox->ops->lost(job, status);
	job_release(job);
}

static struct rp_job *first_job(const struct rp_inbox *inbox)
{
	return rp_list_entry(inbox->jobs.next, struct rp_job, link);
}

/* Returns the number of the first chunk that a submission will get. */
static uint32_t first_chunk_of(const struct rp_job_request *r)
{
	return r->fields.meta.rejoin ? r->fields.meta.rejoin->chunk_count : 0;
}

static void job_abort(struct rp_job *job, enum abort_mode mode)
{
	uint8_t key[RP_INBOX_KEY_BYTES];

	if (job->submission)
		job->submission->cancelled = true;
	rp_inbox_key_write(key, job->id.key);
	abort_reply_stream(
		job->inbox->service, SPAN_OF(job->inbox->name), job->id.key, SPAN_OF(key), mode);
}

void rp_job_give_up(struct rp_job *job)
{
	job_abort(job, ABORT_LOST);
	job_lose(job, RP_Q_UNREACHABLE);
}

static void inbox_give_up_jobs(struct rp_inbox *inbox)
{
	while (!rp_list_empty(&inbox->jobs))
		rp_job_give_up(first_job(inbox));
}

void rp_job_drop(struct rp_job *job)
{
	job_abort(job, ABORT_CANCEL);
	job_release(job);
}

/* Sends the pause or the continue that has waited for this result. */
static void on_controlled(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct job_control *control = RP_CONTAINER_OF(op, struct job_control, step.op);
	struct rp_job *job = control->job;
	enum rp_queue_command next = control->next;

	step_free(&control->step);
	if (!job)
		return;
	job->control = NULL;
	if (next)
		rp_job_pause(job, next == RP_QUEUE_JOB_PAUSE);
}

/* Sends a command for a job to its inbox. The job's key follows `head` in the command's body. */
static void control_send(struct rp_job *job, enum rp_queue_command type, struct rp_span head)
{
	uint8_t key[RP_INBOX_KEY_BYTES];
	struct job_control *control;

	rp_inbox_key_write(key, job->id.key);
	control = command_step_new(job->inbox->service, sizeof(*control), type,
		SPAN_OF(job->inbox->name), head, SPAN_OF(key));
	control->step.op.done = on_controlled;
	control->job = job;
	control->next = 0;
	job->control = control;
	step_defer(&control->step);
}

void rp_job_cancel(struct rp_job *job)
{
	const struct rp_queue_job_abort head = {.job = {job->id.key, RP_INBOX_KEY_BYTES}};

	if (job->submission)
		job->submission->cancelled = true;
	if (job->control && job->control->step.request.type == RP_QUEUE_JOB_ABORT)
		return;
	/* A cancellation does not wait for the result of a pause. */
	if (job->control)
		job->control->job = NULL;
	control_send(job, RP_QUEUE_JOB_ABORT, SPAN_OF(head));
}

void rp_job_pause(struct rp_job *job, bool paused)
{
	const struct rp_job_name name = {job->id.key, RP_INBOX_KEY_BYTES};

	if (job->control)
		job->control->next = paused ? RP_QUEUE_JOB_PAUSE : RP_QUEUE_JOB_CONTINUE;
	else if (paused)
		control_send(job, RP_QUEUE_JOB_PAUSE, SPAN_OF((struct rp_queue_job_pause){name}));
	else
		control_send(
			job, RP_QUEUE_JOB_CONTINUE, SPAN_OF((struct rp_queue_job_continue){name}));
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

static bool has_reply_queue(const struct submission *s)
{
	return s->reply_to.length > 0;
}

static void submission_abort(const struct submission *s, enum abort_mode mode)
{
	abort_reply_stream(s->step.service, s->reply_to, s->job_id, s->key, mode);
}

/* Frees a submission, and passes the result to the protocol's operation or to the inbox's job. */
static void submission_end(struct submission *s, const struct rp_queue_result *result)
{
	/* A new subscription resets an inbox's charge, and the old handle then finds no inbox. */
	struct rp_subscriber *charged = subscriber_by_handle(s->step.service, s->inbox_handle);
	struct rp_job *job = s->job;

	if (charged)
		inbox_of(charged)->submission_bytes -= submission_bytes(s);
	if (s->account)
		s->account->submission_bytes -= submission_bytes(s);
	if (job) {
		RP_ASSERT(job->submission == s);
		job->submission = NULL;
	}
	step_finish(&s->step, result);
	if (!job || result->status == RP_Q_OK)
		return;
	if (result->status == RP_Q_UNREACHABLE && job->has_arrived)
		return;
	job_lose(job, result->status);
}

/* Deals with the reply stream of a job whose publish has not succeeded. */
static void on_publish_failed(const struct submission *s, enum rp_qstatus status)
{
	bool has_left_inbox = s->inbox_handle && !s->job;

	if (status == RP_Q_UNREACHABLE) {
		/*
		 * The job may be running, so the reply stream stays, unless the inbox is about to
		 * report the job as lost.
		 */
		if (s->job && !s->job->has_arrived)
			submission_abort(s, ABORT_LOST);
	} else if (has_left_inbox && status != RP_Q_STOPPING) {
		/* A requester that has resumed elsewhere learns of a refusal only in this way. */
		submission_abort(s, ABORT_LOST);
	} else {
		submission_abort(s, ABORT_SILENTLY);
	}
}

static void on_published(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct submission *s = RP_CONTAINER_OF(op, struct submission, step.op);

	/*
	 * The job needs no commit, so the inbox will get the response, or the deadline will pass.
	 */
	if (result->has_arrived && s->inbox_handle) {
		submission_end(s, &(struct rp_queue_result){.status = RP_Q_OK});
		return;
	}
	if (result->status != RP_Q_OK && has_reply_queue(s))
		on_publish_failed(s, result->status);
	submission_end(s, result);
}

/* Ends a resent submission for which the reply queue has not opened a new reply stream. */
static void on_reopen_failed(struct submission *s, const struct rp_queue_result *result)
{
	struct rp_queue_result own = *result;

	if (result->status == RP_Q_EXISTS || result->status == RP_Q_NOT_LIVE) {
		/*
		 * Either the earlier submission has arrived, or the inbox has lost its state. The
		 * inbox's subscription brings the chunks or reports the loss.
		 */
		own.status = RP_Q_OK;
	} else {
		/* Whatever has refused this submission, the earlier one may be running. */
		own.status = RP_Q_UNREACHABLE;
		if (s->job && !s->job->has_arrived)
			job_abort(s->job, ABORT_LOST);
	}
	submission_end(s, &own);
}

/*
 * Handles the result of RP_QUEUE_JOB_OPEN, and goes on to the publish if the job is still wanted.
 */
static void on_opened(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct submission *s = RP_CONTAINER_OF(op, struct submission, step.op);

	if (s->account)
		s->account->opening_bytes -= submission_bytes(s);
	if (result->status != RP_Q_OK && s->resent) {
		on_reopen_failed(s, result);
	} else if (result->status != RP_Q_OK) {
		/* The reply stream may exist, but the job will never be published. */
		if (result->status == RP_Q_UNREACHABLE)
			submission_abort(s, ABORT_SILENTLY);
		submission_end(s, result);
	} else if (s->resent && !s->job) {
		/*
		 * The job has left the inbox, perhaps because the earlier submission has run to its
		 * end and the reply queue has forgotten the job. The job must not run twice.
		 */
		submission_abort(s, ABORT_SILENTLY);
		submission_end(s, result);
	} else if (s->cancelled) {
		/* The cancellation follows the open to the reply queue, and ends the job there. */
		submission_end(s, result);
	} else {
		op->done = on_published;
		step_defer(&s->step);
	}
}

/*
 * Allocates a submission, and encodes the publish. After the struct come the name of the job's
 * queue, the name of the reply queue, and the command's body. With `is_kept`, the publish comes
 * later, so the submission copies the value or holds the value's buffer.
 */
static struct submission *submission_new(
	struct rp_service *service, const struct rp_job_request *r, bool is_kept)
{
	const bool copies_value = is_kept && !r->buffer;
	const struct rp_span reply_to = r->fields.meta.reply_to;
	const struct rp_queue_publish head = {.count = 1, .flags = r->publish_flags};
	const struct rp_span shared = copies_value ? (struct rp_span){0} : r->value;
	size_t fields_bytes = rp_fields_size(&r->fields);
	size_t body_bytes = sizeof(head) + rp_job_bytes(r, fields_bytes) - shared.length;
	struct submission *s =
		step_new(service, sizeof(*s) + r->queue.length + reply_to.length + body_bytes);
	uint8_t *reply_name = rp_span_write(s->bytes, r->queue);
	uint8_t *body = rp_span_write(reply_name, reply_to);
	uint8_t *message = rp_span_write(body, SPAN_OF(head));
	uint8_t *value = rp_job_head_write(message, r, fields_bytes);

	if (copies_value)
		rp_span_write(value, r->value);
	s->job = NULL;
	s->inbox_handle = 0;
	s->account = NULL;
	s->cancelled = false;
	s->resent = false;
	s->job_id = r->fields.job_id;
	s->key = (struct rp_span){message + sizeof(struct rp_message_header), r->key.length};
	s->reply_to = (struct rp_span){reply_name, reply_to.length};
	s->step.request = (struct rp_queue_request){.type = RP_QUEUE_PUBLISH,
		.name = {s->bytes, r->queue.length},
		.hash = rp_queue_hash(r->queue.data, r->queue.length)};
	s->step.head = (struct rp_span){body, body_bytes};
	s->step.rest = shared;
	if (is_kept && r->buffer)
		s->step.buffer = rp_buffer_get(r->buffer);
	return s;
}

static struct rp_queue_job_open opening_of(const struct rp_job_request *r, bool resent)
{
	return (struct rp_queue_job_open){.job = {r->fields.job_id, (uint8_t)r->key.length},
		.ttl_us = r->fields.ttl_us,
		.max_bytes = r->fields.meta.max_bytes,
		.is_resent = resent,
		.mode = (uint8_t)r->fields.meta.mode,
		.chunk_count = first_chunk_of(r),
		.digest = r->digest};
}

/* Submits the first command of a submission. Returns 0, or -EAGAIN after freeing the submission. */
static int submission_start(
	struct submission *s, struct rp_operation *client, const struct rp_job_request *r)
{
	struct rp_queue_request request = s->step.request;
	struct RP_PACKED {
		struct rp_queue_job_open fixed;
		uint8_t key[RP_MESSAGE_KEY_BYTES_MAX];
	} head;

	if (!has_reply_queue(s)) {
		s->step.op.done = on_published;
		request.buffer = r->buffer;
		return step_start(&s->step, client, &request, s->step.head, s->step.rest);
	}
	s->step.op.done = on_opened;
	head.fixed = opening_of(r, s->resent);
	rp_span_write(head.key, r->key);
	request = (struct rp_queue_request){.type = RP_QUEUE_JOB_OPEN,
		.name = r->fields.meta.reply_to,
		.hash = rp_queue_hash(s->reply_to.data, s->reply_to.length)};
	return step_start(&s->step, client, &request,
		(struct rp_span){(const uint8_t *)&head, sizeof(head.fixed) + r->key.length},
		r->queue);
}

int rp_service_submit_job(
	struct rp_service *service, struct rp_operation *op, struct rp_job_request *r)
{
	const struct rp_span reply_to = r->fields.meta.reply_to;
	struct submission *s;

	if (rp_inbox_home(reply_to) || rp_span_equal(reply_to, r->queue)) {
		if (op)
			op->done(op, &(struct rp_queue_result){.status = RP_Q_INVALID});
		return 0;
	}
	r->fields.job_id = job_id_take(service);
	s = submission_new(service, r, /* is_kept= */ reply_to.length > 0);
	return submission_start(s, op, r);
}

/* ---- The subscription of an inbox ---- */

/* Passes the chunks of a job to the requester, each exactly once and in order. */
static uint32_t on_chunks(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct rp_inbox *inbox = inbox_of(sub);
	struct rp_job *job = rp_inbox_find(inbox, d->job_id);
	uint32_t taken;

	/* The chunks of a job that rp_inbox_shrink() has released must remain for a resume. */
	if (inbox->is_closing)
		return 0;
	if (!job) {
		/* The job has been released, so nobody needs the chunks. */
		sub->skipped = true;
		return d->count;
	}
	if (d->number > job->next_number) {
		/* Chunks are missing. */
		rp_job_give_up(job);
		sub->skipped = true;
		return d->count;
	}
	if (d->number < job->next_number) {
		/* A resume repeats chunks. The service offers the remaining, new chunks again. */
		sub->skipped = true;
		return RP_MIN(d->count, job->next_number - d->number);
	}
	job->has_arrived = true;
	taken = inbox->ops->chunks(job, d);
	job->next_number += taken;
	if (taken == d->count && d->ends_job)
		job_release(job);
	return taken;
}

/*
 * Handles the greeting, which a dispatcher sends first to a consumer that is new to the queue.
 * Any greeting after the first therefore means that the reply queue has lost its state.
 */
static bool on_greeting(struct rp_inbox *inbox)
{
	if (!inbox->greeted) {
		inbox->greeted = true;
		return true;
	}
	if (can_fail_over(inbox)) {
		inbox->ops->ended(inbox, RP_QUEUE_END_OUTPUTS_LOST);
		/* The event stays unconfirmed, so that the next resume also learns of the loss. */
		return false;
	}
	inbox_give_up_jobs(inbox);
	return true;
}

static bool on_ticket(struct rp_inbox *inbox, const struct rp_queue_notice *notice)
{
	struct rp_job *job = rp_inbox_find(inbox, notice->id);
	const struct rp_ticket *ticket = NULL;
	bool is_taken;

	if (inbox->is_closing)
		return false;
	if (!job || !inbox->ops->ticket)
		return true;
	if (notice->key.length == sizeof(*ticket))
		ticket = (const void *)notice->key.data;
	job->has_arrived = true;
	is_taken = inbox->ops->ticket(job, ticket, notice->event);
	/* The inbox keeps the ticket for a resume until the requester has confirmed the event. */
	if (is_taken)
		inbox->subscriber.awaited_event = notice->event;
	return is_taken;
}

static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	if (notice->kind == RP_NOTICE_TICKET)
		return on_ticket(inbox_of(sub), notice);
	return on_greeting(inbox_of(sub));
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	struct rp_inbox *inbox = inbox_of(sub);

	if (can_fail_over(inbox)) {
		inbox->ops->ended(inbox, reason);
		return;
	}
	/* The requester loses all jobs, and the next job creates a new reply queue. */
	inbox->refusal = reason == RP_QUEUE_END_DRAINING ? RP_Q_STOPPING : RP_Q_LIMIT;
	rp_subscriber_close(sub, RP_QUEUE_CLOSE_EVICTED);
	inbox_give_up_jobs(inbox);
}

void rp_inbox_init(struct rp_inbox *inbox, struct rp_service *service,
	const struct rp_inbox_ops *ops, const struct rp_client_info *client)
{
	static const struct rp_subscriber_ops subscriber_ops = {on_chunks, on_notice, on_ended};

	*inbox = (struct rp_inbox){
		.subscriber = {.ops = &subscriber_ops, .name = SPAN_OF(inbox->name)},
		.service = service,
		.ops = ops,
		.client = *client,
		.account = service_account(service, client->user),
		/* A requester that can fail over chooses the ids of its jobs. */
		.jobs_by_id.secret = ops->ended ? &service->config.hash_key : NULL};
	rp_list_init(&inbox->jobs);
}

/* Subscribes to the inbox's reply queue, afresh if `next_event` is 0. Returns 0 or -EAGAIN. */
static int inbox_subscribe(struct rp_inbox *inbox, uint64_t next_event)
{
	struct rp_queue_subscription request = {.unrecorded = true,
		.cannot_fail_over = !can_fail_over(inbox),
		.client = inbox->client};
	int rc;

	inbox->subscriber.next_event = next_event;
	inbox->greeted = next_event > 0;
	inbox->submission_bytes = 0;
	rc = subscription_open(inbox->service, &inbox->subscriber, &request);
	if (rc == 0)
		return 0;
	rp_subscriber_close(&inbox->subscriber, RP_QUEUE_CLOSE_LOST);
	return -EAGAIN;
}

/* Names an inbox, with the tag of the requester's user in place of the number's highest bits. */
static void inbox_set_name(struct rp_inbox *inbox, uint64_t node, uint64_t number)
{
	const struct rp_span user = rp_span_of(inbox->client.user);
	uint64_t random = number & ((1ull << RP_INBOX_RANDOM_BITS) - 1);
	uint64_t tag = 0;

	/* Every node computes the same tag, so that the requester can resume anywhere. */
	if (user.length > 0)
		tag = 1 + rp_queue_hash(user.data, user.length) % RP_INBOX_USER_TAG_MAX;
	rp_inbox_name_write(inbox->name, node, tag << RP_INBOX_RANDOM_BITS | random);
}

/* Creates a reply queue whose name selects the service's own shard. Returns 0 or -EAGAIN. */
static int inbox_create(struct rp_inbox *inbox, const void *uuid)
{
	const struct rp_service_config *config = &inbox->service->config;
	uint32_t shard;

	/* The expected number of attempts is the number of shards. */
	do {
		inbox_set_name(inbox, config->node, random_number(inbox->service));
		shard = rp_hash_pick(
			rp_queue_hash(inbox->name, sizeof(inbox->name)), config->shards);
	} while (shard != config->shard);
	memcpy(inbox->subscriber.uuid, uuid, RP_UUID_BYTES);
	return inbox_subscribe(inbox, 0);
}

/* Works as inbox_create() for a requester that never resumes, and so needs no uuid of its own. */
static int inbox_create_anonymous(struct rp_inbox *inbox)
{
	uint64_t uuid[RP_UUID_BYTES / sizeof(uint64_t)];

	for (size_t i = 0; i < RP_ARRAY_SIZE(uuid); i++)
		uuid[i] = random_number(inbox->service);
	return inbox_create(inbox, uuid);
}

struct rp_span rp_inbox_next_key(const struct rp_service *service, uint8_t out[RP_INBOX_KEY_BYTES])
{
	memcpy(out, service->next_job_key, RP_INBOX_KEY_BYTES);
	return (struct rp_span){out, RP_INBOX_KEY_BYTES};
}

/* Works as rp_queue_open_job() for the inbox of a job. */
static enum rp_qstatus open_locally(const struct rp_inbox *inbox, const struct rp_job_request *r)
{
	const struct rp_queue_job_open open = opening_of(r, /* resent= */ false);
	struct rp_channel *channel = inbox->service->channel;

	if (!channel || !channel->open_job)
		return RP_Q_STALL;
	return channel->open_job(channel, inbox->subscriber.by_handle.key, &open, r->key, r->queue);
}

/* Charges an inbox and its user for a submission. */
static void submission_charge(struct submission *s, struct rp_inbox *inbox)
{
	s->inbox_handle = inbox->subscriber.by_handle.key;
	s->account = inbox->account;
	inbox->submission_bytes += submission_bytes(s);
	s->account->submission_bytes += submission_bytes(s);
	/* A requester hears only of a refusal. Late successes leave most of the window free. */
	s->step.request.is_unawaited = inbox->submission_bytes < RP_QUEUE_WINDOW_BYTES_MIN / 4;
}

/* Works as submission_new() for the job of an inbox. */
static struct submission *submission_for(
	struct rp_job *job, const struct rp_job_request *r, bool is_kept)
{
	struct submission *s = submission_new(job->inbox->service, r, is_kept);

	job->submission = s;
	s->job = job;
	submission_charge(s, job->inbox);
	return s;
}

/* Builds the submission of a job that is already sent, and so omits the queue and the value. */
uint64_t requester_on_submission(void *ctx, uint64_t handle, const struct rp_message *m)
{
	struct rp_service *service = ctx;
	struct rp_subscriber *sub = subscriber_by_handle(service, handle);
	struct rp_job_request r = {.key = m->key};
	struct submission *s;
	struct rp_job *job;

	rp_fields_read(&r.fields, m);
	job = sub ? rp_inbox_find(inbox_of(sub), r.fields.job_id) : NULL;
	if (job && !job->submission) {
		s = submission_for(job, &r, /* is_kept= */ false);
	} else {
		s = submission_new(service, &r, /* is_kept= */ false);
		s->inbox_handle = handle;
		if (sub)
			submission_charge(s, inbox_of(sub));
	}
	s->step.op.done = on_published;
	return operation_add(service, &s->step.op);
}

static __attribute__((noinline)) void job_publish_by_command(
	struct rp_job *job, const struct rp_job_request *r, bool must_wait)
{
	struct submission *s = submission_for(job, r, /* is_kept= */ must_wait);

	s->step.op.done = on_published;
	if (must_wait)
		step_defer(&s->step);
	else
		step_submit(&s->step);
}

/* Publishes a job whose reply stream is open. A refusal may release the job during the call. */
static void job_publish(struct rp_job *job, const struct rp_job_request *r)
{
	const struct rp_inbox *inbox = job->inbox;
	struct rp_channel *channel = inbox->service->channel;
	/* The publish must not overtake earlier jobs, or overwrite a buffer before the flush. */
	bool must_wait = !rp_list_empty(&inbox->service->due_steps) || r->buffer;
	bool is_started = false;

	if (!must_wait && channel->start_job)
		is_started = channel->start_job(channel, inbox->subscriber.by_handle.key, r);
	if (!is_started)
		job_publish_by_command(job, r, must_wait);
}

/* Submits RP_QUEUE_JOB_OPEN for a job, whose result leads to the publish. Returns 0 or -EAGAIN. */
static int job_open_by_command(struct rp_job *job, const struct rp_job_request *r, bool resent)
{
	struct rp_service_account *account = job->inbox->account;
	struct submission *s;
	uint64_t bytes;
	int rc;

	/* The command is small, so a full ring would come too late to bound the jobs' values. */
	if (service_waiting_is_full(job->inbox->service, account->opening_bytes))
		return -EAGAIN;
	s = submission_for(job, r, /* is_kept= */ true);
	s->resent = resent;
	bytes = submission_bytes(s);
	account->opening_bytes += bytes;
	/* The result may come, and free the submission, before this call returns. */
	rc = submission_start(s, NULL, r);
	if (rc == 0)
		return 0;
	job->inbox->submission_bytes -= bytes;
	account->submission_bytes -= bytes;
	account->opening_bytes -= bytes;
	job->submission = NULL;
	return -EAGAIN;
}

/* Returns true if a further job of an inbox has to wait for the results of earlier jobs. */
static bool must_wait_for_results(const struct rp_inbox *inbox, struct rp_span queue)
{
	if (inbox->submission_bytes >= inbox->service->config.window_bytes)
		return true;
	/* A ring that other users have filled does not hold up this user's connection. */
	if (inbox->account->submission_bytes < USER_BYTES_FEW)
		return false;
	/* A user could otherwise get a further window with each new inbox. */
	return !rp_service_has_space(
		inbox->service, &(struct rp_queue_request){.type = RP_QUEUE_PUBLISH,
					.name = queue,
					.hash = rp_queue_hash(queue.data, queue.length)});
}

/* Works as job_submit() for a request that already has a key, an id and a reply queue. */
static int job_start(struct rp_job *job, const struct rp_job_request *r, bool resent)
{
	enum rp_qstatus status = RP_Q_STALL;

	if (must_wait_for_results(job->inbox, r->queue))
		return -EAGAIN;
	if (!resent)
		status = open_locally(job->inbox, r);
	if (status == RP_Q_STALL)
		return job_open_by_command(job, r, resent);
	if (status == RP_Q_OK)
		job_publish(job, r);
	else
		job_lose(job, status);
	return 0;
}

/* Starts the submission of a job that is in its inbox. Returns 0 or -EAGAIN. */
static int job_submit(struct rp_job *job, struct rp_job_request *r, struct rp_span key, bool resent)
{
	uint64_t given_id = r->fields.job_id;
	int rc;

	/* A request is large, so the request is completed in place instead of in a copy. */
	r->key = key;
	r->fields.job_id = job->id.key;
	r->fields.meta.reply_to = SPAN_OF(job->inbox->name);
	rc = job_start(job, r, resent);
	/* The caller may submit the request again, as another job. */
	r->key = (struct rp_span){0};
	r->fields.job_id = given_id;
	r->fields.meta.reply_to = (struct rp_span){0};
	return rc;
}

int rp_inbox_submit(struct rp_inbox *inbox, struct rp_job *job, struct rp_job_request *r)
{
	uint64_t job_id = r->fields.job_id;
	uint8_t key[RP_INBOX_KEY_BYTES];
	int rc;

	if (!subscriber_is_open(&inbox->subscriber) && !can_fail_over(inbox)) {
		rc = inbox_create_anonymous(inbox);
		if (rc != 0)
			return rc;
	}
	if (job_id) {
		rp_inbox_key_write(key, job_id);
	} else {
		rp_inbox_next_key(inbox->service, key);
		job_id = job_id_take(inbox->service);
	}
	job_add(inbox, job, job_id, first_chunk_of(r));
	/* The subscription has ended, or the shard has just refused the new one. */
	if (!subscriber_is_open(&inbox->subscriber)) {
		job_lose(job, can_fail_over(inbox) ? RP_Q_STOPPING : inbox->refusal);
		return 0;
	}
	rc = job_submit(job, r, SPAN_OF(key), false);
	if (rc != 0)
		job_remove(job);
	return rc;
}

int rp_inbox_resubmit(struct rp_job *job, struct rp_job_request *r)
{
	uint8_t key[RP_INBOX_KEY_BYTES];

	/* The job is in transit, or has arrived. */
	if (job->submission || job->has_arrived || job->next_number != first_chunk_of(r))
		return 0;
	rp_inbox_key_write(key, job->id.key);
	return job_submit(job, r, SPAN_OF(key), true);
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
	/* A user must not choose its tag. With a foreign tag, the requester finds no inbox. */
	if (inbox->client.user[0] != '\0')
		inbox_set_name(inbox, rp_inbox_home(name), rp_inbox_number(name));
	memmove(inbox->subscriber.uuid, uuid, RP_UUID_BYTES);
	/* The revision 1 asks for all unconfirmed events, and on_chunks() drops the repetitions. */
	return inbox_subscribe(inbox, 1);
}

void rp_inbox_shrink(struct rp_inbox *inbox, enum rp_queue_close how, uint32_t count)
{
	bool is_final = rp_queue_close_is_final(how);

	inbox->is_closing = true;
	for (; count > 0 && !rp_list_empty(&inbox->jobs); count--) {
		struct rp_job *job = first_job(inbox);

		if (is_final && job->submission)
			job->submission->cancelled = true;
		job_release(job);
	}
}

void rp_inbox_close(struct rp_inbox *inbox, enum rp_queue_close how)
{
	rp_inbox_shrink(inbox, how, UINT32_MAX);
	inbox->is_closing = false;
	rp_hmap_free(&inbox->jobs_by_id);
	/* A publish must not be overtaken by the cancellation that the close causes. */
	if (inbox->service->channel)
		steps_flush(inbox->service);
	rp_subscriber_close(&inbox->subscriber, how);
}
