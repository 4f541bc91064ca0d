/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The requester's side of the job service: the stream ringpost.v1.Process.Run
 * (docs/reference/job-api.md).
 *
 * A requester submits jobs under ids of its own choice. Each job is wrapped in an envelope
 * (model/envelope.h) and passed to the backend. The requester then receives Taken, any number of
 * Output events, and finally End or Failed. A job that is refused gets only Failed, and the stream
 * stays open.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/rpc/queue_status.h>
#include <base/util/assert.h>
#include <model/envelope.h>
#include <ringpost/v1/process.pb-c.h>

#include "job_priv.h"

/* One Run stream. */
struct run_stream {
	struct job_stream s;
	/* The jobs in progress (struct job). */
	struct rp_list jobs;
	uint32_t job_count;
};

/* A job that has been submitted and has not ended. */
struct job {
	/** In rp_job_service.jobs. The key is the handle by which the backend knows the job. */
	struct rp_hmap_node node;
	/* In run_stream.jobs. */
	struct rp_list link;
	struct run_stream *stream;
	uint64_t id; /**< The id that the requester chose. */
	/* The name of the queue; points to `name`. */
	struct rp_span queue;
	uint8_t name[RP_NAME_BYTES_MAX];
};

static struct run_stream *stream_of(struct job_stream *s)
{
	return RP_CONTAINER_OF(s, struct run_stream, s);
}

static struct job *job_find(struct rp_job_service *p, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&p->jobs, handle);

	return n ? RP_CONTAINER_OF(n, struct job, node) : NULL;
}

static void job_free(struct job *r)
{
	rp_hmap_remove(&r->stream->s.p->jobs, &r->node);
	rp_list_unlink(&r->link);
	r->stream->job_count--;
	rp_grpc_call_charge(r->stream->s.call, -(ssize_t)sizeof(*r));
	free(r);
}

static struct job *job_new(struct run_stream *s, uint64_t id, struct rp_span queue)
{
	struct rp_job_service *p = s->s.p;
	struct job *r = calloc(1, sizeof(*r));

	RP_ASSERT(r != NULL);
	r->stream = s;
	r->id = id;
	memcpy(r->name, queue.data, queue.length);
	r->queue = (struct rp_span){r->name, queue.length};
	rp_list_push_back(&s->jobs, &r->link);
	s->job_count++;
	rp_grpc_call_charge(s->s.call, sizeof(*r));
	rp_hmap_add(&p->jobs, &r->node, ++p->job_last);
	return r;
}

/* Frees a stream, and tells the backend to drop the jobs that are still in progress. */
static void stream_free(struct run_stream *s)
{
	struct rp_job_service *p = s->s.p;

	while (!rp_list_empty(&s->jobs)) {
		struct job *r = rp_list_entry(s->jobs.next, struct job, link);
		uint64_t handle = r->node.key;

		job_free(r);
		p->backend->job_drop(p->backend->ctx, handle);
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
 * empty.
 */
static void run_finish_if_done(struct job_stream *s)
{
	if (s->half_closed && stream_of(s)->job_count == 0 && rp_list_empty(&s->backlog))
		run_stream_stop(s, RP_GRPC_OK, "");
}

/*
 * Returns credit for a response chunk that has reached the socket, so that the worker can send
 * more.
 */
static void run_on_written(struct job_stream *s, const struct job_message *m)
{
	struct rp_job_service *p = s->p;

	if (m->bytes > 0 && job_find(p, m->id))
		p->backend->job_read(p->backend->ctx, m->id, m->bytes);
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
	job_stream_send(&s->s, &m.base, 0, 0);
}

/* Sends Failed for a job that was never enqueued. The failure code is the name of a gRPC status. */
static void send_refused(struct run_stream *s, uint64_t id, int code, const char *reason)
{
	s->s.p->rpc->stats.jobs_refused++;
	send_failed(s, id, rp_grpc_code_name((enum rp_grpc_code)code), reason);
}

void rp_job_enqueued(
	struct rp_job_service *p, uint64_t handle, enum rp_qstatus status, const char *message)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Taken taken = RINGPOST__V1__TAKEN__INIT;
	struct job *r = job_find(p, handle);
	struct run_stream *s;
	char text[512];

	if (!r)
		return;
	s = r->stream;
	if (status != RP_Q_OK) {
		job_status_text(status, message, r->queue, text, sizeof(text));
		send_refused(s, r->id, rp_rpc_queue_status_code(status), text);
		job_free(r);
		run_finish_if_done(&s->s);
		return;
	}
	m.id = r->id;
	m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_TAKEN;
	m.taken = &taken;
	job_stream_send(&s->s, &m.base, 0, 0);
}

/*
 * Sends a response chunk as Output or End. The payload is extracted from the worker's JSON. An
 * Output without such a payload carries the worker's value unchanged.
 */
static void send_value(struct job *r, const struct rp_run_event *event)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Output output = RINGPOST__V1__OUTPUT__INIT;
	Ringpost__V1__End end = RINGPOST__V1__END__INIT;
	ProtobufCBinaryData data = rp_rpc_bytes(event->value);
	uint8_t *copy = NULL;
	size_t length;

	if (rp_process_data(event->value, &copy, &length))
		data = (ProtobufCBinaryData){.data = copy, .len = length};
	else if (event->kind == RP_RUN_FINAL)
		data = (ProtobufCBinaryData){0}; /* The final chunk only marks the end. */
	m.id = r->id;
	if (event->kind == RP_RUN_FINAL) {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_END;
		m.end = &end;
		end.data = data;
	} else {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_OUTPUT;
		m.output = &output;
		output.data = data;
	}
	job_stream_send(&r->stream->s, &m.base, r->node.key, (uint32_t)event->value.length);
	free(copy);
}

void rp_job_notify(struct rp_job_service *p, uint64_t handle, const struct rp_run_event *event)
{
	struct job *r = job_find(p, handle);
	struct run_stream *s;

	if (!r)
		return;
	s = r->stream;
	switch (event->kind) {
	case RP_RUN_OUTPUT:
		p->rpc->stats.job_outputs++;
		send_value(r, event);
		return;
	case RP_RUN_FINAL:
		send_value(r, event);
		break;
	case RP_RUN_FAILED:
		p->rpc->stats.jobs_failed++;
		send_failed(s, r->id, rp_process_code_name(event->code),
			event->reason ? event->reason : rp_process_code_text(event->code));
		break;
	}
	job_free(r);
	run_finish_if_done(&s->s);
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
	struct rp_span value;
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
	json = envelope_of(p->backend, j, &value.length);
	if (!json) {
		send_refused(s, id, RP_GRPC_INVALID_ARGUMENT,
			"job: the job cannot be encoded as a JSON envelope");
		return;
	}
	value.data = (const uint8_t *)json;
	p->backend->job_start(p->backend->ctx, queue, value, job_new(s, id, queue)->node.key);
	free(json);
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
	struct rp_job_service *p = s->s.p;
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
		if (r)
			p->backend->job_cancel(p->backend->ctx, r->node.key);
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
	.on_written = run_on_written,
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
