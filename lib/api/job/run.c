/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The requester's side of the job service: the stream ringpost.v1.Process.Run
 * (docs/reference/job-api.md).
 *
 * A requester submits jobs under ids of its own choice. Each job is wrapped in an envelope
 * (model/envelope.h) and passed to the backend. The requester then receives Taken, any number of
 * Output events, and finally End or Failed. A job that is refused gets only Failed, and the stream
 * stays open.
 *
 * All Run streams of a node share one reply queue. Each stream is a consumer of that queue, and
 * matches the random prefix with which the keys of the stream's jobs begin. A slow requester
 * therefore delays only its own workers, and the queue cancels the jobs of a stream that has ended.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <api/rpc/queue_status.h>
#include <base/util/assert.h>
#include <model/envelope.h>
#include <model/job_output.h>
#include <ringpost/v1/process.pb-c.h>

#include "job_priv.h"

#define KEY_BYTES_MAX 40

/* The state of a Run stream. */
struct run_stream {
	struct job_stream s;
	struct rp_hmap_node
		node; /* In rp_job_service.requesters while the stream has a consumer. */
	uint8_t uuid[RP_UUID_BYTES]; /* The consumer, whose first bytes also give the key prefix. */
	struct rp_list jobs;	     /* The jobs in progress (struct job), oldest first. */
	uint32_t job_count;
	uint64_t job_last; /* The number in the key of the newest job. */
	bool has_unsent;   /* Some job has a request that the backend has not taken yet. */
};

enum job_state {
	JOB_UNSENT,
	JOB_SUBMITTED,
	JOB_TAKEN, /* The job is enqueued, and the requester has been told. */
};

/* A job in progress. The struct outlives the job until the backend has completed its requests. */
struct job {
	struct rp_list link; /* In run_stream.jobs, or in rp_job_service.orphaned_jobs. */
	struct rp_job_service *p;
	struct run_stream *stream; /* NULL once the job has ended for the requester. */
	uint64_t id;		   /* The id that the requester chose. */
	enum job_state state;
	bool cancel_wanted;
	uint32_t requests; /* The number of requests that the backend has not completed. */
	char *envelope;	   /* NULL once the submission has completed. */
	size_t envelope_length;
	struct rp_span queue, key; /* Both point into the arrays below. */
	uint8_t name[RP_NAME_BYTES_MAX];
	char key_text[KEY_BYTES_MAX];
};

static struct run_stream *stream_of(struct job_stream *s)
{
	return RP_CONTAINER_OF(s, struct run_stream, s);
}

static struct job *job_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct job, link);
}

static uint64_t key_prefix(const struct run_stream *s)
{
	uint64_t prefix;

	memcpy(&prefix, s->uuid, sizeof(prefix));
	return prefix;
}

/* Creates a job, which takes ownership of `envelope`. */
static void job_add(
	struct run_stream *s, uint64_t id, struct rp_span queue, char *envelope, size_t length)
{
	struct job *r = malloc(sizeof(*r));

	RP_ASSERT(r != NULL);
	*r = (struct job){.p = s->s.p,
		.stream = s,
		.id = id,
		.envelope = envelope,
		.envelope_length = length};
	memcpy(r->name, queue.data, queue.length);
	r->queue = (struct rp_span){r->name, queue.length};
	r->key.data = (const uint8_t *)r->key_text;
	r->key.length = (size_t)snprintf(r->key_text, sizeof(r->key_text),
		"%016" PRIx64 "-%" PRIx64, key_prefix(s), ++s->job_last);
	rp_list_push_back(&s->jobs, &r->link);
	s->job_count++;
	s->has_unsent = true;
	rp_grpc_call_charge(s->s.call, (ssize_t)(sizeof(*r) + length));
}

static void job_free(struct job *r)
{
	rp_list_unlink(&r->link);
	free(r->envelope);
	free(r);
}

/* Removes a job from its stream, and frees the job unless the backend still refers to the job. */
static void job_end(struct job *r)
{
	r->stream->job_count--;
	rp_grpc_call_charge(r->stream->s.call, -(ssize_t)(sizeof(*r) + r->envelope_length));
	r->stream = NULL;
	rp_list_unlink(&r->link);
	rp_list_push_back(&r->p->orphaned_jobs, &r->link);
	if (r->requests == 0)
		job_free(r);
}

void run_free_pending(struct rp_job_service *p)
{
	while (!rp_list_empty(&p->orphaned_jobs))
		job_free(job_of(p->orphaned_jobs.next));
}

/*
 * Passes a request about a job to the backend. Returns false if the backend has no space. After
 * true, the job may already have been freed.
 */
static bool job_request(struct job *r, enum rp_request_type type, rp_result_fn done)
{
	const struct rp_api_backend *b = r->p->rpc->backend;
	const struct rp_request request = {
		.type = type,
		.name = r->queue,
		.hash = rp_queue_hash(r->queue.data, r->queue.length),
		.key = r->key,
		.value = {(const uint8_t *)r->envelope,
			type == RP_REQUEST_JOB ? r->envelope_length : 0},
		.done = done,
		.ctx = r,
	};

	r->requests++;
	if (b->submit(b->ctx, &request) == 0)
		return true;
	r->requests--;
	return false;
}

/* A job whose cancellation has failed still ends at its deadline. */
static void on_cancelled(void *ctx, const struct rp_result *result)
{
	struct job *r = ctx;

	if (--r->requests == 0 && !r->stream)
		job_free(r);
}

static void consumer_forget(struct run_stream *s)
{
	rp_hmap_remove(&s->s.p->requesters, &s->node);
	s->s.consumer = 0;
}

/* Frees a stream. Closing the consumer cancels the jobs that are still in progress. */
static void stream_free(struct run_stream *s)
{
	const struct rp_job_backend *b = s->s.p->backend;

	while (!rp_list_empty(&s->jobs)) {
		job_of(s->jobs.next)->cancel_wanted = true;
		job_end(job_of(s->jobs.next));
	}
	if (s->s.consumer != 0) {
		consumer_forget(s);
		b->leave(b->ctx, s->node.key);
	}
	job_stream_fini(&s->s);
	free(s);
}

static void run_stream_stop(struct job_stream *s, int code, const char *message)
{
	struct rp_grpc_call *call = s->call;

	rp_grpc_call_set_user(call, NULL);
	stream_free(stream_of(s));
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, message);
}

/*
 * Ends the stream once the client has finished sending, all jobs have ended and the backlog is
 * empty. Callbacks of the backend leave this to run_stream_retry(), so a callback never frees a
 * stream.
 */
static void run_finish_if_done(struct job_stream *s)
{
	if (s->half_closed && stream_of(s)->job_count == 0 && rp_list_empty(&s->backlog))
		run_stream_stop(s, RP_GRPC_OK, "");
}

/* ---- events for the requester ---- */

static void send_failed(struct run_stream *s, uint64_t id, const char *code, const char *reason)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Failed failed = RINGPOST__V1__FAILED__INIT;

	failed.code = (char *)code;
	failed.reason = (char *)reason;
	m.id = id;
	m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_FAILED;
	m.failed = &failed;
	job_stream_send(&s->s, &m.base);
}

/* Sends Failed for a job that was never enqueued. The failure code is the name of a gRPC status. */
static void send_refused(struct run_stream *s, uint64_t id, int code, const char *reason)
{
	s->s.p->rpc->stats.jobs_refused++;
	send_failed(s, id, rp_grpc_code_name((enum rp_grpc_code)code), reason);
}

static void mark_taken(struct job *r)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Taken taken = RINGPOST__V1__TAKEN__INIT;

	if (r->state == JOB_TAKEN)
		return;
	r->state = JOB_TAKEN;
	r->stream->has_unsent |= r->cancel_wanted;
	m.id = r->id;
	m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_TAKEN;
	m.taken = &taken;
	job_stream_send(&r->stream->s, &m.base);
}

static void on_submitted(void *ctx, const struct rp_result *result)
{
	struct job *r = ctx;
	char text[512];

	r->requests--;
	free(r->envelope);
	r->envelope = NULL;
	if (!r->stream) {
		/* The job may have reached its queue only after the reply queue had sent the
		 * cancel.
		 */
		if (!(r->cancel_wanted && job_request(r, RP_REQUEST_CANCEL, on_cancelled)) &&
			r->requests == 0)
			job_free(r);
		return;
	}
	rp_grpc_call_charge(r->stream->s.call, -(ssize_t)r->envelope_length);
	r->envelope_length = 0;
	if (result->status == RP_Q_OK || r->state == JOB_TAKEN) {
		mark_taken(r);
		return;
	}
	rp_rpc_queue_status_text(result, r->queue, text, sizeof(text));
	send_refused(r->stream, r->id, rp_rpc_queue_status_code(result->status), text);
	job_end(r);
}

/*
 * Sends a response chunk as Output, End or Failed, and returns 0 or -EAGAIN. The payload is
 * extracted from the worker's JSON. An Output without such a payload carries the value unchanged.
 */
static int send_chunk(struct job *r, const struct rp_delivery *d)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Output output = RINGPOST__V1__OUTPUT__INIT;
	Ringpost__V1__Failed failed = RINGPOST__V1__FAILED__INIT;
	Ringpost__V1__End end = RINGPOST__V1__END__INIT;
	struct rp_output status = {0};
	uint8_t *copy = NULL;
	size_t length;
	int rc;

	if (d->is_final)
		rp_output_read(&status, d->value);
	output.data = rp_rpc_bytes(d->value);
	if (rp_process_data(d->value, &copy, &length))
		end.data = output.data = (ProtobufCBinaryData){.data = copy, .len = length};
	m.id = r->id;
	if (status.failed) {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_FAILED;
		m.failed = &failed;
		failed.code = (char *)rp_process_code_name(status.code);
		failed.reason = status.reason[0] ? status.reason
						 : (char *)rp_process_code_text(status.code);
	} else if (d->is_final) {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_END;
		m.end = &end;
	} else {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_OUTPUT;
		m.output = &output;
	}
	rc = job_stream_try_send(&r->stream->s, &m.base, d->revision);
	r->p->rpc->stats.job_outputs += rc == 0 && !d->is_final;
	r->p->rpc->stats.jobs_failed += rc == 0 && status.failed;
	free(copy);
	return rc;
}

/* ---- the stream's consumer ---- */

static struct run_stream *requester_find(struct rp_job_service *p, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&p->requesters, handle);

	return n ? RP_CONTAINER_OF(n, struct run_stream, node) : NULL;
}

static struct rp_span reply_queue(const struct rp_job_service *p)
{
	return (struct rp_span){
		(const uint8_t *)p->backend->reply_to, strlen(p->backend->reply_to)};
}

static void ignore_result(void *ctx, const struct rp_result *result)
{
}

/* Acks a plain message, which is a chunk that came long after its job had ended. */
static void discard(struct rp_job_service *p, uint64_t message_id)
{
	struct rp_span name = reply_queue(p);

	p->rpc->backend->submit(
		p->rpc->backend->ctx, &(struct rp_request){.type = RP_REQUEST_ACK,
					      .name = name,
					      .hash = rp_queue_hash(name.data, name.length),
					      .message_id = message_id,
					      .flags = RP_REQUEST_ANY_CONSUMER,
					      .done = ignore_result});
}

/* Passes one response chunk to the requester. Returns 1, or -EAGAIN if the stream has no space. */
static int on_deliver(void *ctx, uint64_t handle, const struct rp_delivery *d, uint32_t count)
{
	struct run_stream *s = requester_find(ctx, handle);
	struct rp_list *n;

	if (!s)
		return -ENOENT;
	rp_list_foreach (n, &s->jobs) {
		struct job *r = job_of(n);

		if (!d->is_output || r->key.length != d->key.length ||
			memcmp(r->key.data, d->key.data, d->key.length) != 0)
			continue;
		/* A chunk can overtake the confirmation of its job. */
		mark_taken(r);
		if (send_chunk(r, d) != 0)
			return -EAGAIN;
		if (d->is_final)
			job_end(r);
		return 1;
	}
	if (!d->is_output)
		discard(s->s.p, d->message_id);
	job_stream_skip(&s->s, d->revision);
	return 1;
}

static int on_withdraw(
	void *ctx, uint64_t handle, uint64_t message_id, struct rp_span key, int64_t revision)
{
	return 0;
}

/* Fails the jobs of a stream whose consumer the backend has closed. A later job opens a new
 * consumer. */
static void on_end(void *ctx, uint64_t handle, const char *reason, bool reconnect)
{
	struct run_stream *s = requester_find(ctx, handle);
	struct rp_list *n;

	if (!s)
		return;
	consumer_forget(s);
	rp_list_foreach (n, &s->s.unwritten)
		rp_list_entry(n, struct job_message, link)->revision = 0;
	while (!rp_list_empty(&s->jobs)) {
		struct job *r = job_of(s->jobs.next);

		r->cancel_wanted = true;
		if (r->state == JOB_TAKEN)
			job_request(r, RP_REQUEST_CANCEL, on_cancelled);
		r->p->rpc->stats.jobs_failed++;
		send_failed(s, r->id, rp_process_code_name(RP_PROCESS_INTERNAL),
			"the node that accepted the job is draining, stopping or cut off from the cluster");
		job_end(r);
	}
}

/* Gives a stream a consumer if necessary. Returns NULL or a static error text. */
static const char *consumer_open(struct run_stream *s)
{
	static const struct rp_consumer_ops ops = {
		.deliver = on_deliver, .withdraw = on_withdraw, .end = on_end};
	struct rp_job_service *p = s->s.p;
	const struct rp_api_backend *b = p->rpc->backend;
	struct rp_consumer_params params = {
		.name = reply_queue(p), .client = {.address = "internal"}, .ops = &ops, .ctx = p};
	const char *reason = NULL;
	char settings[KEY_BYTES_MAX];
	uint64_t handle;

	if (s->s.consumer != 0)
		return NULL;
	while (getrandom(s->uuid, sizeof(s->uuid), 0) != (ssize_t)sizeof(s->uuid))
		;
	memcpy(params.uuid, s->uuid, sizeof(params.uuid));
	params.hash = rp_queue_hash(params.name.data, params.name.length);
	params.settings.data = (const uint8_t *)settings;
	params.settings.length = (size_t)snprintf(
		settings, sizeof(settings), ";match=%016" PRIx64 "-", key_prefix(s));
	if (b->consumer_open(b->ctx, &params, &handle, &reason) != 0)
		return reason;
	s->s.consumer = handle;
	rp_hmap_add(&p->requesters, &s->node, handle);
	return NULL;
}

/* Submits the new jobs and the cancellations in order, as far as the backend has space. */
static void submit_unsent(struct run_stream *s)
{
	struct rp_list *n, *next;

	s->has_unsent = false;
	rp_list_foreach_safe (n, next, &s->jobs) {
		struct job *r = job_of(n);

		if (r->state == JOB_UNSENT) {
			r->state = JOB_SUBMITTED;
			if (job_request(r, RP_REQUEST_JOB, on_submitted))
				continue;
			r->state = JOB_UNSENT;
			s->has_unsent = true;
			return;
		}
		if (r->state == JOB_TAKEN && r->cancel_wanted) {
			r->cancel_wanted = !job_request(r, RP_REQUEST_CANCEL, on_cancelled);
			s->has_unsent |= r->cancel_wanted;
		}
	}
}

static bool run_stream_retry(struct job_stream *stream)
{
	struct run_stream *s = stream_of(stream);
	bool waits;

	if (s->has_unsent)
		submit_unsent(s);
	waits = s->has_unsent;
	run_finish_if_done(stream);
	return waits;
}

/* ---- messages from the requester ---- */

/* Validates a job. Returns NULL if the job is valid, or else a static error text. */
static const char *job_error(const Ringpost__V1__Job *j)
{
	size_t bytes = 0;
	const char *error =
		job_queue_name_error((struct rp_span){(const uint8_t *)j->queue, strlen(j->queue)});

	if (error)
		return error;
	if (j->ttl_ms == 0 || j->ttl_ms > RP_ENVELOPE_TTL_MS_MAX)
		return "job: ttl_ms is missing or exceeds the maximum lifetime of a job";
	if (j->chosen_case == RINGPOST__V1__JOB__CHOSEN_PRIORITY &&
		j->priority > RP_PROCESS_PRIORITY_MAX)
		return "job: the priority must be between 0 and 9";
	if (j->n_need > RP_PROCESS_NEEDS_MAX)
		return "job: the job requires too many capabilities";
	for (size_t i = 0; i < j->n_need; i++) {
		bytes += strlen(j->need[i]);
		if (j->need[i][0] == '\0' || strpbrk(j->need[i], " ,;"))
			return "job: a capability must not be empty or contain a space, ',' or ';'";
	}
	return bytes > RP_PROCESS_NEED_BYTES_MAX
		       ? "job: the required capabilities are too long in total"
		       : NULL;
}

/* Returns the JSON envelope for a job, which the caller frees, or NULL on failure. */
static char *envelope_of(const struct rp_job_backend *b, const Ringpost__V1__Job *j, size_t *length)
{
	struct rp_envelope x = {
		.ttl_ms = j->ttl_ms,
		.max_bytes = j->max_bytes,
		.has_priority = j->chosen_case == RINGPOST__V1__JOB__CHOSEN_PRIORITY,
		.fail_fast = j->fail_fast,
		.reply_to = {(const uint8_t *)b->reply_to, strlen(b->reply_to)},
		.need_count = (uint32_t)j->n_need,
	};

	if (x.has_priority)
		x.priority = (uint8_t)j->priority;
	for (size_t i = 0; i < j->n_need; i++)
		x.need[i] = (struct rp_span){(const uint8_t *)j->need[i], strlen(j->need[i])};
	return rp_envelope_write(&x, rp_rpc_span(j->data), length);
}

/* Validates a job, checks the caller's access, and submits the job to the backend. */
static void on_job(struct run_stream *s, uint64_t id, const Ringpost__V1__Job *j)
{
	struct rp_job_service *p = s->s.p;
	struct rp_span queue = {(const uint8_t *)j->queue, strlen(j->queue)};
	struct rp_api_caller caller = rp_auth_identify(p->auth, s->s.call);
	const char *message = job_error(j);
	size_t length;
	char *json;
	int code;

	p->rpc->stats.jobs++;
	if (message) {
		send_refused(s, id, RP_GRPC_INVALID_ARGUMENT, message);
		return;
	}
	code = job_stream_check_access(&s->s, &caller, queue, NULL, &message);
	if (code != RP_GRPC_OK) {
		send_refused(s, id, code, message);
		return;
	}
	if (s->job_count >= JOB_STREAM_JOBS_MAX) {
		send_refused(s, id, RP_GRPC_RESOURCE_EXHAUSTED,
			"job: this stream has too many jobs in progress; open another stream");
		return;
	}
	message = consumer_open(s);
	if (message) {
		send_refused(s, id, RP_GRPC_UNAVAILABLE, message);
		return;
	}
	json = envelope_of(p->backend, j, &length);
	if (!json) {
		send_refused(s, id, RP_GRPC_INVALID_ARGUMENT,
			"job: the job cannot be encoded as a JSON envelope");
		return;
	}
	job_add(s, id, queue, json, length);
	submit_unsent(s);
}

static struct job *job_find_by_id(const struct run_stream *s, uint64_t id)
{
	struct rp_list *n;

	rp_list_foreach (n, &s->jobs) {
		struct job *r = rp_list_entry(n, struct job, link);

		if (r->id == id)
			return r;
	}
	return NULL;
}

static void run_stream_message(struct job_stream *stream, const ProtobufCMessage *message)
{
	const Ringpost__V1__RunRequest *m = (const Ringpost__V1__RunRequest *)message;
	struct run_stream *s = stream_of(stream);
	struct job *r = job_find_by_id(s, m->id);

	switch (m->act_case) {
	case RINGPOST__V1__RUN_REQUEST__ACT_JOB:
		if (r)
			run_stream_stop(&s->s, RP_GRPC_INVALID_ARGUMENT,
				"job: this id belongs to a job that is still in progress; choose another id");
		else
			on_job(s, m->id, m->job);
		return;
	case RINGPOST__V1__RUN_REQUEST__ACT_CANCEL:
		/* An unknown id is not an error, because the job may just have ended. */
		if (r) {
			r->cancel_wanted = true;
			submit_unsent(s);
		}
		return;
	case RINGPOST__V1__RUN_REQUEST__ACT__NOT_SET:
	case _RINGPOST__V1__RUN_REQUEST__ACT__CASE_IS_INT_SIZE:
		break;
	}
	run_stream_stop(&s->s, RP_GRPC_INVALID_ARGUMENT,
		"job: a RunRequest must contain a job or a cancel");
}

/* ---- gRPC callbacks ---- */

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);

	if (s)
		stream_free(stream_of(s));
}

static void run_stream_recheck(struct job_stream *s, const struct rp_api_caller *caller)
{
	struct rp_list *n;

	rp_list_foreach (n, &stream_of(s)->jobs) {
		const struct job *r = rp_list_entry(n, struct job, link);
		const char *message = NULL;
		int code = job_stream_check_access(s, caller, r->queue, NULL, &message);

		if (code != RP_GRPC_OK) {
			run_stream_stop(s, code, message);
			return;
		}
	}
}

static const struct job_stream_ops stream_ops = {
	.request = &ringpost__v1__run_request__descriptor,
	.on_message = run_stream_message,
	.on_half_close = run_finish_if_done,
	.on_space = run_finish_if_done,
	.retry = run_stream_retry,
	.refuse = run_stream_stop,
	.stop = run_stream_stop,
	.recheck = run_stream_recheck,
};

static void on_start(struct rp_grpc_call *call, void *ctx)
{
	struct rp_job_service *p = ctx;
	struct run_stream *s;

	if (rp_rpc_refuse_if_stopped(p->rpc, call))
		return;
	s = calloc(1, sizeof(*s));
	RP_ASSERT(s != NULL);
	rp_list_init(&s->jobs);
	job_stream_init(&s->s, p, call, &stream_ops);
}

const struct rp_grpc_call_ops job_run_ops = {
	.on_start = on_start,
	.on_message = job_stream_on_message,
	.on_half_close = job_stream_on_half_close,
	.on_cancel = on_cancel,
	.on_space = job_stream_on_space,
	.on_written = job_stream_on_written,
};
