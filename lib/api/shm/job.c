/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The jobs that clients submit. The control thread writes the envelope and chooses the message key
 * and the reply queue, so a client can forge none of these.
 *
 * The broker treats a connection like a Run stream of the job service. The connection is a
 * consumer of the node's reply queue, and matches the random prefix of the jobs' keys. The control
 * thread decodes each response chunk, and passes the data to the connection's shard.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/random.h>

#include <base/util/assert.h>
#include <model/envelope.h>
#include <model/job_output.h>
#include <model/key.h>
#include <model/subject.h>

#include "server_priv.h"

#define CONNECTION_JOBS_MAX 1024
#define KEY_BYTES_MAX 40

enum job_state {
	JOB_UNSENT,
	JOB_SUBMITTED,
	JOB_ENQUEUED,
	JOB_CANCEL_UNSENT,
	JOB_CANCELLED, /* The broker has the cancellation, and the job's last event still follows.
			*/
};

/* A job. The struct outlives the job until the broker has completed the job's request. */
struct job {
	struct rp_list link;   /* In shm_connection.jobs, or in rp_shm.orphaned_jobs. */
	struct rp_list unsent; /* In rp_shm.unsent_jobs. */
	struct rp_shm *shm;
	struct shm_connection *connection; /* NULL once the job has ended for the client. */
	enum job_state state;
	bool cancel_wanted;
	bool in_broker; /* The broker has a request that points to this struct. */
	uint16_t tag;
	uint64_t charge; /* The job's part of shm_session.job_bytes. */
	char *envelope;	 /* NULL once the submission has completed. */
	size_t envelope_bytes;
	struct rp_span queue, key; /* Both point into the arrays below. */
	char key_text[KEY_BYTES_MAX];
	uint8_t name[];
};

static struct job *job_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct job, link);
}

static void post(
	struct shm_connection *c, struct shm_event event, struct rp_span body, int64_t revision)
{
	struct shm_parcel *parcel = shm_parcel_new(event, body);

	parcel->reply_consumer = revision ? c->reply_consumer : 0;
	parcel->last_event = (uint64_t)revision;
	rp_mailbox_post(c->session->poller->mailbox, shm_on_parcel, c->session, parcel);
}

static struct shm_event result_of(uint16_t tag, enum rp_client_status status)
{
	return (struct shm_event){.type = SHM_RESULT, .status = (uint8_t)status, .tag = tag};
}

/* ---- The life of a job ---- */

static void job_uncharge(struct job *job)
{
	if (job->connection)
		atomic_fetch_sub(&job->connection->session->job_bytes, job->charge);
	job->charge = 0;
}

static void job_free(struct job *job)
{
	rp_list_remove(&job->link);
	rp_list_remove(&job->unsent);
	free(job->envelope);
	free(job);
}

static void job_send_later(struct job *job, enum job_state state)
{
	job->state = state;
	rp_list_push_back(&job->shm->unsent_jobs, &job->unsent);
	rp_loop_task_post(job->shm->config.loop, &job->shm->job_task);
}

/* Takes the next step for a job that the broker does not refer to. The job may be freed. */
static void job_advance(struct job *job)
{
	if (job->in_broker)
		return;
	if (job->state == JOB_ENQUEUED && job->cancel_wanted)
		job_send_later(job, JOB_CANCEL_UNSENT);
	else if (!job->connection && job->state != JOB_CANCEL_UNSENT)
		job_free(job);
}

/* Removes a job from its connection. `cancel` is true if the job may still be running. */
static void job_end(struct job *job, bool cancel)
{
	job_uncharge(job);
	job->connection->job_count--;
	job->connection = NULL;
	job->cancel_wanted = cancel;
	rp_list_remove(&job->link);
	rp_list_push_back(&job->shm->orphaned_jobs, &job->link);
	job_advance(job);
}

static void job_fail(struct job *job, enum rp_client_status status, const char *reason)
{
	post(job->connection, result_of(job->tag, status), shm_text(reason), 0);
	job_end(job, true);
}

/* A job whose cancellation has failed still ends at its deadline. */
static void on_result(void *ctx, const struct rp_result *result)
{
	struct job *job = ctx;

	job->in_broker = false;
	if (job->state == JOB_SUBMITTED) {
		bool may_exist = result->status == RP_Q_OK || result->status == RP_Q_UNREACHABLE;

		job_uncharge(job);
		free(job->envelope);
		job->envelope = NULL;
		job->state = may_exist ? JOB_ENQUEUED : JOB_CANCELLED;
		if (job->connection && result->status != RP_Q_OK) {
			job_fail(job, shm_status_of(result->status),
				result->error ? result->error : rp_qstatus_text(result->status));
			return;
		}
	}
	job_advance(job);
}

void shm_jobs_send(void *ctx)
{
	struct rp_shm *shm = ctx;
	const struct rp_api_backend *b = shm->config.backend;
	struct rp_list *n;

	while ((n = rp_list_pop_front(&shm->unsent_jobs))) {
		struct job *job = rp_list_entry(n, struct job, unsent);
		enum job_state before = job->state;
		const struct rp_request request = {
			.type = before == JOB_UNSENT ? RP_REQUEST_JOB : RP_REQUEST_CANCEL,
			.name = job->queue,
			.hash = rp_queue_hash(job->queue.data, job->queue.length),
			.key = job->key,
			.value = {(const uint8_t *)job->envelope,
				job->envelope ? job->envelope_bytes : 0},
			.done = on_result,
			.ctx = job,
		};

		job->state = before == JOB_UNSENT ? JOB_SUBMITTED : JOB_CANCELLED;
		job->in_broker = true;
		if (b->submit(b->ctx, &request) == 0)
			continue;
		job->state = before;
		job->in_broker = false;
		rp_list_push_front(&shm->unsent_jobs, n);
		rp_loop_timer_in(shm->config.loop, &shm->job_timer, RP_NS_PER_MS);
		return;
	}
}

/* ---- The connection's consumer of the reply queue ---- */

static struct rp_span reply_queue(const struct rp_shm *shm)
{
	const char *name = shm->config.backend->process->reply_to;

	return (struct rp_span){(const uint8_t *)name, strlen(name)};
}

static void ignore_result(void *ctx, const struct rp_result *result)
{
}

/* Acks a plain message, which is a chunk that came long after its job had ended. */
static void discard(const struct rp_shm *shm, uint64_t message_id)
{
	struct rp_span name = reply_queue(shm);

	shm->config.backend->submit(
		shm->config.backend->ctx, &(struct rp_request){.type = RP_REQUEST_ACK,
						  .name = name,
						  .hash = rp_queue_hash(name.data, name.length),
						  .message_id = message_id,
						  .flags = RP_REQUEST_ANY_CONSUMER,
						  .done = ignore_result});
}

/* Sends the data of a chunk. An output that is not a JSON object with data is sent unchanged. */
static void send_chunk(const struct job *job, const struct rp_delivery *d)
{
	static const enum rp_client_status statuses[RP_PROCESS_CODE_COUNT] = {
		[RP_PROCESS_DEADLINE_EXCEEDED] = RP_CLIENT_DEADLINE_EXCEEDED,
		[RP_PROCESS_CANCELLED] = RP_CLIENT_CANCELLED,
		[RP_PROCESS_NO_CONSUMER] = RP_CLIENT_NO_CONSUMER,
		[RP_PROCESS_REJECTED] = RP_CLIENT_REJECTED,
		[RP_PROCESS_WORKER_LOST] = RP_CLIENT_WORKER_LOST,
		[RP_PROCESS_TOO_LARGE] = RP_CLIENT_TOO_LARGE,
		[RP_PROCESS_OVERLOADED] = RP_CLIENT_FULL,
		[RP_PROCESS_INTERNAL] = RP_CLIENT_INTERNAL,
	};
	struct shm_event event = {.type = d->is_final ? SHM_RESULT : SHM_OUTPUT, .tag = job->tag};
	struct rp_span body = d->is_final ? (struct rp_span){0} : d->value;
	struct rp_output end = {0};
	uint8_t *copy = NULL;
	size_t length;

	if (d->is_final)
		rp_output_read(&end, d->value);
	if (end.failed) {
		event.status = (uint8_t)statuses[end.code];
		body = shm_text(end.reason[0] ? end.reason : rp_process_code_text(end.code));
	} else if (rp_process_data(d->value, &copy, &length)) {
		body = (struct rp_span){copy, length};
	}
	post(job->connection, event, body, d->revision);
	free(copy);
}

/* Sends an event without messages, so that the event `revision` counts as written in order. */
static int skip(struct shm_connection *c, int64_t revision)
{
	post(c, (struct shm_event){.type = SHM_MESSAGES}, (struct rp_span){0}, revision);
	return 0;
}

/* The queue limits the unwritten chunks, so this function takes every chunk. */
static int on_deliver(void *ctx, uint64_t consumer, const struct rp_delivery *d, uint32_t count)
{
	struct shm_connection *c = ctx;
	struct rp_list *n;

	rp_list_foreach (n, &c->jobs) {
		struct job *job = job_of(n);

		if (!d->is_output || job->key.length != d->key.length ||
			memcmp(job->key.data, d->key.data, d->key.length) != 0)
			continue;
		send_chunk(job, d);
		if (d->is_final)
			job_end(job, false);
		return 1;
	}
	if (!d->is_output)
		discard(c->shm, d->message_id);
	skip(c, d->revision);
	return 1;
}

static int on_withdraw(
	void *ctx, uint64_t consumer, uint64_t message_id, struct rp_span key, int64_t revision)
{
	return skip(ctx, revision);
}

/* Fails the jobs of a connection whose consumer has ended. A later job opens a new consumer. */
static void on_end(void *ctx, uint64_t consumer, const char *reason, bool reconnect)
{
	struct shm_connection *c = ctx;

	c->reply_consumer = 0;
	while (!rp_list_empty(&c->jobs))
		job_fail(job_of(c->jobs.next), RP_CLIENT_UNKNOWN,
			"job: the node is draining, stopping or cut off from the cluster");
}

/* Gives a connection a consumer if necessary. Returns NULL or a static error text. */
static const char *open_reply_consumer(struct shm_connection *c)
{
	static const struct rp_consumer_ops ops = {
		.deliver = on_deliver, .withdraw = on_withdraw, .end = on_end};
	const struct rp_api_backend *b = c->shm->config.backend;
	struct rp_consumer_params params = {.ops = &ops, .ctx = c};
	char settings[KEY_BYTES_MAX];
	const char *reason = NULL;
	uint64_t consumer;

	if (c->reply_consumer)
		return NULL;
	while (getrandom(params.uuid, RP_UUID_BYTES, 0) != RP_UUID_BYTES)
		;
	memcpy(&c->key_prefix, params.uuid, sizeof(c->key_prefix));
	params.name = reply_queue(c->shm);
	params.hash = rp_queue_hash(params.name.data, params.name.length);
	params.client = c->session->client;
	params.settings.data = (const uint8_t *)settings;
	params.settings.length = (size_t)snprintf(
		settings, sizeof(settings), ";match=%016" PRIx64 "-", c->key_prefix);
	if (b->consumer_open(b->ctx, &params, &consumer, &reason) != 0)
		return reason;
	c->reply_consumer = consumer;
	return NULL;
}

void shm_on_job_written(void *connection, void *arg)
{
	const struct shm_connection *c = connection;
	const struct rp_api_backend *b = c->shm->config.backend;
	struct shm_parcel *parcel = arg;

	if (parcel->reply_consumer == c->reply_consumer)
		b->consumer_written(b->ctx, c->reply_consumer, (int64_t)parcel->last_event);
	free(parcel);
}

/* ---- Requests ---- */

/* Returns why the client may not submit jobs to a queue, or NULL. The job service has this rule. */
static const char *denial(const struct shm_connection *c, struct rp_span queue)
{
	return rp_rights_check_publish(
		c->rights, queue, (struct rp_span){(const uint8_t *)"run", 3});
}

/* Returns the envelope of a job, which the caller frees, or NULL. The broker checks the fields. */
static char *envelope_of(const struct rp_shm *shm, const struct shm_request *r, size_t *length)
{
	const struct shm_job *head = (const void *)(r + 1);
	struct rp_span need = {(const uint8_t *)(head + 1) + head->queue_bytes, head->need_bytes};
	struct rp_span data = {need.data + need.length, 0};
	struct rp_envelope e = {
		.ttl_ms = head->ttl_ms,
		.max_bytes = head->max_bytes,
		.has_priority = head->has_priority,
		.priority = head->priority,
		.fail_fast = head->fail_fast,
		.reply_to = reply_queue(shm),
	};

	data.length = r->bytes - (size_t)(data.data - (const uint8_t *)r);
	while (need.length > 0 && e.need_count < RP_PROCESS_NEEDS_MAX)
		e.need[e.need_count++] = rp_subject_cut(&need, ',');
	return need.length > 0 ? NULL : rp_envelope_write(&e, data, length);
}

/* Creates a job, or sends the client a refusal. Returns true if the job has taken over `charge`. */
static bool submit(struct shm_connection *c, const struct shm_request *r, uint64_t charge)
{
	const struct shm_job *head = (const void *)(r + 1);
	struct rp_span queue = {(const uint8_t *)(head + 1), head->queue_bytes};
	enum rp_client_status status = RP_CLIENT_INVALID;
	const char *fault = NULL;
	char *envelope = NULL;
	size_t length = 0;
	struct job *job;

	if (!rp_queue_name_is_valid(queue)) {
		fault = "job: the queue name must have 1 to 255 bytes, without a slash or a zero byte";
	} else if ((fault = denial(c, queue))) {
		status = RP_CLIENT_DENIED;
	} else if (c->job_count == CONNECTION_JOBS_MAX) {
		status = RP_CLIENT_FULL;
		fault = "job: the client already has 1024 jobs in progress";
	} else if ((fault = open_reply_consumer(c))) {
		status = RP_CLIENT_UNAVAILABLE;
	} else if (!(envelope = envelope_of(c->shm, r, &length))) {
		fault = "job: need must be a list of up to 16 capabilities in UTF-8";
	}
	if (fault) {
		post(c, result_of(r->tag, status), shm_text(fault), 0);
		return false;
	}
	job = malloc(sizeof(*job) + queue.length);
	RP_ASSERT(job != NULL);
	*job = (struct job){.shm = c->shm,
		.connection = c,
		.tag = r->tag,
		.charge = charge,
		.envelope = envelope,
		.envelope_bytes = length};
	job->queue = (struct rp_span){memcpy(job->name, queue.data, queue.length), queue.length};
	job->key.data = (const uint8_t *)job->key_text;
	job->key.length = (size_t)snprintf(job->key_text, sizeof(job->key_text),
		"%016" PRIx64 "-%" PRIx64, c->key_prefix, ++c->job_serial);
	rp_list_push_back(&c->jobs, &job->link);
	c->job_count++;
	job_send_later(job, JOB_UNSENT);
	return true;
}

/* An unknown tag is not an error, because the job may just have ended. */
static void cancel(struct shm_connection *c, uint16_t tag)
{
	struct rp_list *n;

	rp_list_foreach (n, &c->jobs) {
		if (job_of(n)->tag == tag) {
			job_of(n)->cancel_wanted = true;
			job_advance(job_of(n));
			return;
		}
	}
}

void shm_on_job_request(void *connection, void *request)
{
	struct shm_connection *c = connection;
	struct shm_request *r = request;
	uint64_t charge = SHM_JOB_REQUEST_COST + r->bytes;
	bool serving = c->state == SHM_CONNECTION_SERVING;

	atomic_fetch_sub(&c->session->poller->job_request_bytes, charge);
	if (serving && r->type == SHM_CANCEL)
		cancel(c, r->tag);
	if (!serving || r->type == SHM_CANCEL || !submit(c, r, charge))
		atomic_fetch_sub(&c->session->job_bytes, charge);
	free(r);
}

void shm_jobs_recheck(struct shm_connection *c)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &c->jobs) {
		const char *fault = denial(c, job_of(n)->queue);

		if (fault)
			job_fail(job_of(n), RP_CLIENT_DENIED, fault);
	}
}

void shm_jobs_end(struct shm_connection *c)
{
	const struct rp_job_backend *b = c->shm->config.backend->process;

	/* Closing the consumer cancels the jobs, except the jobs that are still being submitted. */
	while (!rp_list_empty(&c->jobs))
		job_end(job_of(c->jobs.next), job_of(c->jobs.next)->state == JOB_SUBMITTED);
	if (c->reply_consumer)
		b->leave(b->ctx, c->reply_consumer);
	c->reply_consumer = 0;
}

void shm_jobs_free(struct rp_list *jobs)
{
	while (!rp_list_empty(jobs))
		job_free(job_of(jobs->next));
}
