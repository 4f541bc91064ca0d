/* SPDX-License-Identifier: Apache-2.0 */

/* The jobs of a requester, and the requester's consumer of the reply queue. See requester.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <api/job/job.h>
#include <api/job/requester.h>
#include <base/util/assert.h>

#define KEY_BYTES_MAX 40

enum job_state {
	JOB_UNSENT,
	JOB_SUBMITTING, /* The backend has the submission, which points to the struct. */
	JOB_REFUSED,
	JOB_ENQUEUED,	/* The job is in its queue, or may be. */
	JOB_CANCELLING, /* The backend has a cancellation, which points to the struct. */
};

/* A job. The struct outlives the job until the backend has completed the job's requests. */
struct job {
	struct rp_list link;   /* In rp_requester.jobs, or in rp_requester_pool.orphans. */
	struct rp_list unsent; /* In rp_requester.unsent or rp_requester_pool.cancels, if in any. */
	struct rp_requester_pool *pool;
	struct rp_requester *requester; /* NULL once the job has ended for the client. */
	uint64_t id;
	enum job_state state;
	bool taken;	    /* The owner knows that the job is enqueued. */
	bool cancel_wanted; /* A cancellation has yet to be sent. */
	char *envelope;	    /* NULL once the submission has completed. */
	size_t envelope_bytes;
	struct rp_span queue, key; /* Both point into the arrays below. */
	char key_text[KEY_BYTES_MAX];
	uint8_t name[];
};

static struct job *job_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct job, link);
}

static struct rp_span reply_queue(const struct rp_requester_pool *pool)
{
	const char *name = pool->backend->process->reply_to;

	return (struct rp_span){(const uint8_t *)name, strlen(name)};
}

/* ---- The life of a job ---- */

static ssize_t job_bytes(const struct job *job)
{
	return (ssize_t)(sizeof(*job) + job->queue.length + job->envelope_bytes);
}

static void job_free(struct job *job)
{
	rp_list_remove(&job->link);
	rp_list_remove(&job->unsent);
	free(job->envelope);
	free(job);
}

static void on_result(void *ctx, const struct rp_result *result);

/*
 * Passes a job's submission or cancellation to the backend. Returns false if the backend has no
 * space. After true, the job may have been freed.
 */
static bool job_send(struct job *job)
{
	const struct rp_api_backend *b = job->pool->backend;
	bool submit = job->state == JOB_UNSENT;
	const struct rp_request request = {
		.type = submit ? RP_REQUEST_JOB : RP_REQUEST_CANCEL,
		.name = job->queue,
		.hash = rp_queue_hash(job->queue.data, job->queue.length),
		.key = job->key,
		.value = {(const uint8_t *)job->envelope, job->envelope_bytes},
		.done = on_result,
		.ctx = job,
	};

	job->state = submit ? JOB_SUBMITTING : JOB_CANCELLING;
	job->cancel_wanted &= submit;
	if (b->submit(b->ctx, &request) == 0)
		return true;
	job->state = submit ? JOB_UNSENT : JOB_ENQUEUED;
	job->cancel_wanted |= !submit;
	return false;
}

static bool pool_waits(const struct rp_requester_pool *pool)
{
	return !rp_list_empty(&pool->waiting) || !rp_list_empty(&pool->cancels);
}

/* Sends a job's request, or appends the job to the jobs that wait in `list`. */
static void job_send_in_turn(struct job *job, struct rp_list *list)
{
	struct rp_requester_pool *pool = job->pool;

	if (!rp_list_empty(&job->unsent) || (rp_list_empty(list) && job_send(job)))
		return;
	if (!pool_waits(pool) && pool->wake)
		pool->wake(pool);
	rp_list_push_back(list, &job->unsent);
	if (job->state == JOB_UNSENT && rp_list_empty(&job->requester->waiting))
		rp_list_push_back(&pool->waiting, &job->requester->waiting);
}

/* Sends the request that a job needs next, or frees a job that has ended and needs no request. */
static void job_advance(struct job *job)
{
	if (job->state == JOB_UNSENT && job->requester)
		job_send_in_turn(job, &job->requester->unsent);
	else if (job->state == JOB_ENQUEUED && job->cancel_wanted)
		job_send_in_turn(job, &job->pool->cancels);
	else if (!job->requester && job->state != JOB_SUBMITTING && job->state != JOB_CANCELLING)
		job_free(job);
}

/* Removes a job from its requester. `cancel` is true if the job may still be running. */
static void job_end(struct job *job, bool cancel)
{
	job->pool->ops->charge(job->requester, -job_bytes(job));
	job->requester->job_count--;
	job->requester = NULL;
	job->cancel_wanted = cancel;
	rp_list_remove(&job->link);
	rp_list_push_back(&job->pool->orphans, &job->link);
	job_advance(job);
}

static void job_set_taken(struct job *job)
{
	if (!job->taken && job->pool->ops->taken)
		job->pool->ops->taken(job->requester, job->id);
	job->taken = true;
}

static void on_submitted(struct job *job, const struct rp_result *result)
{
	const struct rp_requester_ops *ops = job->pool->ops;
	struct rp_requester *r = job->requester;
	/* A chunk can overtake the result of the submission. */
	bool enqueued = result->status == RP_Q_OK || job->taken;

	if (r)
		ops->charge(r, -(ssize_t)job->envelope_bytes);
	free(job->envelope);
	job->envelope = NULL;
	job->envelope_bytes = 0;
	job->state = enqueued || result->status == RP_Q_UNREACHABLE ? JOB_ENQUEUED : JOB_REFUSED;
	if (r && !enqueued) {
		ops->refused(r, job->id, job->queue, result);
		job_end(job, true);
		return;
	}
	if (r)
		job_set_taken(job);
	job_advance(job);
}

static void on_result(void *ctx, const struct rp_result *result)
{
	struct job *job = ctx;

	if (job->state == JOB_SUBMITTING) {
		on_submitted(job, result);
		return;
	}
	/* A job whose cancellation has failed still ends at its deadline. */
	job->state = JOB_ENQUEUED;
	job_advance(job);
}

/* ---- The consumer of the reply queue ---- */

static void ignore_result(void *ctx, const struct rp_result *result)
{
}

/* Acks a plain message, which is a chunk that came long after its job had ended. */
static void discard(const struct rp_requester_pool *pool, uint64_t message_id)
{
	struct rp_span name = reply_queue(pool);
	const struct rp_request ack = {.type = RP_REQUEST_ACK,
		.name = name,
		.hash = rp_queue_hash(name.data, name.length),
		.message_id = message_id,
		.flags = RP_REQUEST_ANY_CONSUMER,
		.done = ignore_result};

	pool->backend->submit(pool->backend->ctx, &ack);
}

/* Decodes a chunk and passes the chunk to the owner. Returns 0 or -EAGAIN. */
static int pass_chunk(const struct job *job, const struct rp_delivery *d)
{
	struct rp_requester_chunk chunk = {.revision = d->revision, .final = d->is_final};
	struct rp_output end = {0};
	uint8_t *copy = NULL;
	size_t length;
	int rc;

	if (d->is_final)
		rp_output_read(&end, d->value);
	if (end.failed) {
		chunk.code = end.code;
		chunk.failure = end.reason[0] ? end.reason : rp_process_code_text(end.code);
	} else if (rp_process_data(d->value, &copy, &length)) {
		chunk.data = (struct rp_span){copy, length};
	} else if (!d->is_final) {
		chunk.data = d->value;
	}
	rc = job->pool->ops->chunk(job->requester, job->id, &chunk);
	free(copy);
	return rc;
}

static int on_deliver(void *ctx, uint64_t consumer, const struct rp_delivery *d, uint32_t count)
{
	struct rp_requester *r = ctx;
	struct rp_list *n;

	rp_list_foreach (n, &r->jobs) {
		struct job *job = job_of(n);

		if (!d->is_output || job->key.length != d->key.length ||
			memcmp(job->key.data, d->key.data, d->key.length) != 0)
			continue;
		job_set_taken(job);
		if (pass_chunk(job, d) != 0)
			return -EAGAIN;
		if (d->is_final)
			job_end(job, false);
		return 1;
	}
	if (!d->is_output)
		discard(r->pool, d->message_id);
	r->pool->ops->skip(r, d->revision);
	return 1;
}

static int on_withdraw(
	void *ctx, uint64_t consumer, uint64_t message_id, struct rp_span key, int64_t revision)
{
	return 0;
}

/* Fails the jobs of a requester whose consumer has ended. A later job opens a new consumer. */
static void on_end(void *ctx, uint64_t consumer, const char *reason, bool reconnect)
{
	struct rp_requester *r = ctx;

	r->consumer = 0;
	if (r->pool->ops->evicted)
		r->pool->ops->evicted(r);
	while (!rp_list_empty(&r->jobs)) {
		r->pool->ops->lost(r, job_of(r->jobs.next)->id);
		job_end(job_of(r->jobs.next), true);
	}
}

const char *rp_requester_open(struct rp_requester *r, const struct rp_client_info *client)
{
	static const struct rp_consumer_ops ops = {
		.deliver = on_deliver, .withdraw = on_withdraw, .end = on_end};
	const struct rp_api_backend *b = r->pool->backend;
	struct rp_consumer_params params;
	char settings[KEY_BYTES_MAX];
	const char *reason = NULL;
	uint64_t consumer;

	if (r->consumer)
		return NULL;
	params = (struct rp_consumer_params){
		.name = reply_queue(r->pool), .client = *client, .ops = &ops, .ctx = r};
	params.hash = rp_queue_hash(params.name.data, params.name.length);
	while (getrandom(params.uuid, RP_UUID_BYTES, 0) != RP_UUID_BYTES)
		;
	memcpy(&r->key_prefix, params.uuid, sizeof(r->key_prefix));
	params.settings.data = (const uint8_t *)settings;
	params.settings.length = (size_t)snprintf(
		settings, sizeof(settings), ";match=%016" PRIx64 "-", r->key_prefix);
	if (b->consumer_open(b->ctx, &params, &consumer, &reason) != 0)
		return reason;
	r->consumer = consumer;
	return NULL;
}

/* ---- The owner's calls ---- */

void rp_requester_init(struct rp_requester *r, struct rp_requester_pool *pool)
{
	*r = (struct rp_requester){.pool = pool};
	rp_list_init(&r->jobs);
	rp_list_init(&r->unsent);
	rp_list_init(&r->waiting);
}

int rp_requester_submit(struct rp_requester *r, uint64_t id, struct rp_span queue,
	struct rp_envelope envelope, struct rp_span data)
{
	struct job *job = malloc(sizeof(*job) + queue.length);

	RP_ASSERT(job != NULL);
	*job = (struct job){.pool = r->pool, .requester = r, .id = id};
	envelope.reply_to = reply_queue(r->pool);
	job->envelope = rp_envelope_write(&envelope, data, &job->envelope_bytes);
	if (!job->envelope) {
		free(job);
		return -EINVAL;
	}
	job->queue = (struct rp_span){memcpy(job->name, queue.data, queue.length), queue.length};
	job->key.data = (const uint8_t *)job->key_text;
	job->key.length = (size_t)snprintf(job->key_text, sizeof(job->key_text),
		"%016" PRIx64 "-%" PRIx64, r->key_prefix, ++r->key_serial);
	rp_list_init(&job->unsent);
	rp_list_push_back(&r->jobs, &job->link);
	r->job_count++;
	r->pool->ops->charge(r, job_bytes(job));
	job_advance(job);
	return 0;
}

static struct job *job_find(const struct rp_requester *r, uint64_t id)
{
	const struct rp_list *n;

	rp_list_foreach (n, &r->jobs) {
		if (job_of(n)->id == id)
			return job_of(n);
	}
	return NULL;
}

bool rp_requester_has(const struct rp_requester *r, uint64_t id)
{
	return job_find(r, id) != NULL;
}

void rp_requester_cancel(struct rp_requester *r, uint64_t id)
{
	struct job *job = job_find(r, id);

	if (!job)
		return;
	job->cancel_wanted = true;
	job_advance(job);
}

void rp_requester_revoke(struct rp_requester *r,
	bool (*revoked)(struct rp_requester *r, uint64_t id, struct rp_span queue, void *ctx),
	void *ctx)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &r->jobs) {
		if (revoked(r, job_of(n)->id, job_of(n)->queue, ctx))
			job_end(job_of(n), true);
	}
}

void rp_requester_close(struct rp_requester *r)
{
	const struct rp_job_backend *b = r->pool->backend->process;

	/* Closing the consumer cancels the jobs, except the jobs that are still being submitted. */
	while (!rp_list_empty(&r->jobs))
		job_end(job_of(r->jobs.next), job_of(r->jobs.next)->state == JOB_SUBMITTING);
	if (r->consumer)
		b->leave(b->ctx, r->consumer);
	r->consumer = 0;
	rp_list_unlink(&r->waiting);
}

static void jobs_free(struct rp_list *jobs)
{
	while (!rp_list_empty(jobs))
		job_free(job_of(jobs->next));
}

void rp_requester_abandon(struct rp_requester *r)
{
	jobs_free(&r->jobs);
	rp_list_unlink(&r->waiting);
}

/* ---- The pool ---- */

void rp_requester_pool_init(struct rp_requester_pool *pool, const struct rp_api_backend *backend,
	const struct rp_requester_ops *ops, void (*wake)(struct rp_requester_pool *pool))
{
	*pool = (struct rp_requester_pool){.backend = backend, .ops = ops, .wake = wake};
	rp_list_init(&pool->waiting);
	rp_list_init(&pool->cancels);
	rp_list_init(&pool->orphans);
}

/* Sends the requests of a list in order. Returns true if the list has become empty. */
static bool jobs_send(struct rp_list *list)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(list))) {
		if (!job_send(rp_list_entry(n, struct job, unsent))) {
			rp_list_push_front(list, n);
			return false;
		}
	}
	return true;
}

bool rp_requester_pool_retry(struct rp_requester_pool *pool)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &pool->waiting) {
		if (jobs_send(&rp_list_entry(n, struct rp_requester, waiting)->unsent))
			rp_list_unlink(n);
	}
	jobs_send(&pool->cancels);
	return pool_waits(pool);
}

void rp_requester_pool_fini(struct rp_requester_pool *pool)
{
	jobs_free(&pool->orphans);
}
