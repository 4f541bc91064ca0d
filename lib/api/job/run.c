/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The requester's side of the job service: the stream ringpost.v1.Process.Run
 * (docs/reference/job-api.md).
 *
 * A requester submits jobs under ids of its own choice. Each job is wrapped in an envelope
 * and passed to the backend by requester.c. The requester then receives Taken, any number of
 * Output events, and finally End or Failed. A job that is refused gets only Failed, and the stream
 * stays open.
 */

#include <stdlib.h>
#include <string.h>

#include <api/rpc/queue_status.h>
#include <base/util/assert.h>
#include <ringpost/v1/process.pb-c.h>

#include "job_priv.h"

/* The state of a Run stream. */
struct run_stream {
	struct job_stream s;
	struct rp_requester requester;
};

static struct run_stream *stream_of(struct job_stream *s)
{
	return RP_CONTAINER_OF(s, struct run_stream, s);
}

static struct job_stream *owner_of(struct rp_requester *r)
{
	return &RP_CONTAINER_OF(r, struct run_stream, requester)->s;
}

static void stream_free(struct run_stream *s)
{
	rp_requester_close(&s->requester);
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
	if (s->half_closed && stream_of(s)->requester.job_count == 0 && rp_list_empty(&s->backlog))
		run_stream_stop(s, RP_GRPC_OK, "");
}

/* ---- events for the requester ---- */

static void send_failed(struct job_stream *s, uint64_t id, const char *code, const char *reason)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Failed failed = RINGPOST__V1__FAILED__INIT;

	failed.code = (char *)code;
	failed.reason = (char *)reason;
	m.id = id;
	m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_FAILED;
	m.failed = &failed;
	job_stream_send(s, &m.base);
}

/* Sends Failed for a job that was never enqueued. The failure code is the name of a gRPC status. */
static void send_refused(struct job_stream *s, uint64_t id, int code, const char *reason)
{
	s->p->rpc->stats.jobs_refused++;
	send_failed(s, id, rp_grpc_code_name((enum rp_grpc_code)code), reason);
}

static void on_charge(struct rp_requester *r, ssize_t bytes)
{
	rp_grpc_call_charge(owner_of(r)->call, bytes);
}

static void on_taken(struct rp_requester *r, uint64_t id)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Taken taken = RINGPOST__V1__TAKEN__INIT;

	m.id = id;
	m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_TAKEN;
	m.taken = &taken;
	job_stream_send(owner_of(r), &m.base);
}

static void on_refused(
	struct rp_requester *r, uint64_t id, struct rp_span queue, const struct rp_result *result)
{
	char text[512];

	rp_rpc_queue_status_text(result, queue, text, sizeof(text));
	send_refused(owner_of(r), id, rp_rpc_queue_status_code(result->status), text);
}

/* Sends a response chunk as Output, End or Failed, and returns 0 or -EAGAIN. */
static int on_chunk(struct rp_requester *r, uint64_t id, const struct rp_requester_chunk *chunk)
{
	Ringpost__V1__RunEvent m = RINGPOST__V1__RUN_EVENT__INIT;
	Ringpost__V1__Output output = RINGPOST__V1__OUTPUT__INIT;
	Ringpost__V1__Failed failed = RINGPOST__V1__FAILED__INIT;
	Ringpost__V1__End end = RINGPOST__V1__END__INIT;
	struct job_stream *s = owner_of(r);
	int rc;

	m.id = id;
	end.data = output.data = rp_rpc_bytes(chunk->data);
	if (chunk->failure) {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_FAILED;
		m.failed = &failed;
		failed.code = (char *)rp_process_code_name(chunk->code);
		failed.reason = (char *)chunk->failure;
	} else if (chunk->final) {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_END;
		m.end = &end;
	} else {
		m.event_case = RINGPOST__V1__RUN_EVENT__EVENT_OUTPUT;
		m.output = &output;
	}
	rc = job_stream_try_send(s, &m.base, chunk->revision);
	s->p->rpc->stats.job_outputs += rc == 0 && !chunk->final;
	s->p->rpc->stats.jobs_failed += rc == 0 && chunk->failure;
	return rc;
}

static void on_skip(struct rp_requester *r, int64_t revision)
{
	job_stream_skip(owner_of(r), revision);
}

/* The revisions of the old consumer must not be reported for the stream's next consumer. */
static void on_evicted(struct rp_requester *r)
{
	struct job_stream *s = owner_of(r);
	struct rp_list *n;

	s->consumer = 0;
	rp_list_foreach (n, &s->unwritten)
		rp_list_entry(n, struct job_message, link)->revision = 0;
}

static void on_lost(struct rp_requester *r, uint64_t id)
{
	owner_of(r)->p->rpc->stats.jobs_failed++;
	send_failed(owner_of(r), id, rp_process_code_name(RP_PROCESS_INTERNAL),
		"the node that accepted the job is draining, stopping or cut off from the cluster");
}

const struct rp_requester_ops job_run_requester_ops = {
	.charge = on_charge,
	.taken = on_taken,
	.refused = on_refused,
	.chunk = on_chunk,
	.skip = on_skip,
	.evicted = on_evicted,
	.lost = on_lost,
};

static bool run_stream_retry(struct job_stream *s)
{
	run_finish_if_done(s);
	return false;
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

static struct rp_envelope envelope_of(const Ringpost__V1__Job *j)
{
	struct rp_envelope x = {
		.ttl_ms = j->ttl_ms,
		.max_bytes = j->max_bytes,
		.has_priority = j->chosen_case == RINGPOST__V1__JOB__CHOSEN_PRIORITY,
		.fail_fast = j->fail_fast,
		.need_count = (uint32_t)j->n_need,
	};

	if (x.has_priority)
		x.priority = (uint8_t)j->priority;
	for (size_t i = 0; i < j->n_need; i++)
		x.need[i] = (struct rp_span){(const uint8_t *)j->need[i], strlen(j->need[i])};
	return x;
}

/* Validates a job, checks the caller's access, and submits the job to the backend. */
static void on_job(struct job_stream *s, uint64_t id, const Ringpost__V1__Job *j)
{
	static const struct rp_client_info client = {.address = "internal"};
	struct rp_requester *r = &stream_of(s)->requester;
	struct rp_span queue = {(const uint8_t *)j->queue, strlen(j->queue)};
	struct rp_api_caller caller = rp_auth_identify(s->p->auth, s->call);
	const char *message = job_error(j);
	int code;

	s->p->rpc->stats.jobs++;
	if (message) {
		send_refused(s, id, RP_GRPC_INVALID_ARGUMENT, message);
		return;
	}
	code = job_stream_check_access(s, &caller, queue, NULL, &message);
	if (code != RP_GRPC_OK) {
		send_refused(s, id, code, message);
		return;
	}
	if (r->job_count >= JOB_STREAM_JOBS_MAX) {
		send_refused(s, id, RP_GRPC_RESOURCE_EXHAUSTED,
			"job: this stream has too many jobs in progress; open another stream");
		return;
	}
	message = rp_requester_open(r, &client);
	if (message) {
		send_refused(s, id, RP_GRPC_UNAVAILABLE, message);
		return;
	}
	s->consumer = r->consumer;
	if (rp_requester_submit(r, id, queue, envelope_of(j), rp_rpc_span(j->data)) != 0)
		send_refused(s, id, RP_GRPC_INVALID_ARGUMENT,
			"job: the job cannot be encoded as a JSON envelope");
}

static void run_stream_message(struct job_stream *s, const ProtobufCMessage *message)
{
	const Ringpost__V1__RunRequest *m = (const Ringpost__V1__RunRequest *)message;
	struct rp_requester *r = &stream_of(s)->requester;

	switch (m->act_case) {
	case RINGPOST__V1__RUN_REQUEST__ACT_JOB:
		if (rp_requester_has(r, m->id))
			run_stream_stop(s, RP_GRPC_INVALID_ARGUMENT,
				"job: this id belongs to a job that is still in progress; choose another id");
		else
			on_job(s, m->id, m->job);
		return;
	case RINGPOST__V1__RUN_REQUEST__ACT_CANCEL:
		rp_requester_cancel(r, m->id);
		return;
	case RINGPOST__V1__RUN_REQUEST__ACT__NOT_SET:
	case _RINGPOST__V1__RUN_REQUEST__ACT__CASE_IS_INT_SIZE:
		break;
	}
	run_stream_stop(
		s, RP_GRPC_INVALID_ARGUMENT, "job: a RunRequest must contain a job or a cancel");
}

/* ---- gRPC callbacks ---- */

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);

	if (s)
		stream_free(stream_of(s));
}

/* The first refusal of a caller's access to the queues of a stream's jobs. */
struct recheck {
	const struct rp_api_caller *caller;
	int code;
	const char *message;
};

static bool is_denied(struct rp_requester *r, uint64_t id, struct rp_span queue, void *ctx)
{
	struct recheck *check = ctx;

	if (check->code == RP_GRPC_OK)
		check->code = job_stream_check_access(
			owner_of(r), check->caller, queue, NULL, &check->message);
	return check->code != RP_GRPC_OK;
}

static void run_stream_recheck(struct job_stream *s, const struct rp_api_caller *caller)
{
	struct recheck check = {.caller = caller};

	rp_requester_revoke(&stream_of(s)->requester, is_denied, &check);
	if (check.code != RP_GRPC_OK)
		run_stream_stop(s, check.code, check.message);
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
	rp_requester_init(&s->requester, &p->requesters);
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
