/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The worker's side of the job service: the stream ringpost.v1.Process.Work
 * (docs/reference/job-api.md).
 *
 * A worker first sends Register. The service writes the worker's consumer record, opens a consumer
 * on the queue, and responds with Registered. Each delivery then reaches the worker as Assigned.
 * The worker sends reports about a job: response chunks, and finally an end or a reject. The
 * service passes the reports to the backend in order. The worker receives Settled for every end and
 * reject, and for every chunk that fails.
 */

#include <errno.h>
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

/**
 * The start of the reason that the node gives when another consumer with the same UUID takes over.
 */
#define TEXT_REPLACED "queue consumer: replaced"

/** A write of a worker's consumer record that is in progress. The write can outlive the stream. */
struct work_registration {
	struct rp_list link;   /**< In rp_job_service.registrations. */
	struct work_stream *s; /**< NULL if the worker has gone. */
	char *fields;	       /**< The value of the record, which the backend borrows. */
};

/* A job or a plain message that has been delivered to the worker and is still unacked. */
struct assignment {
	struct rp_hmap_node node; /**< In work_stream.assignments, by message id. */
	bool is_job;
	bool settling;			  /**< An end or a reject awaits its result. */
	uint8_t reply_length, key_length; /**< `reply_length` is 0 unless a requester waits. */
	uint8_t names[];		  /**< The reply queue and the message key. */
};

/* One Work stream, which is one worker. */
struct work_stream {
	struct job_stream s;
	struct rp_hmap_node node; /**< In rp_job_service.workers while it has a consumer. */
	/* Not NULL while the consumer record is being written. */
	struct work_registration *registration;
	struct rp_hmap assignments;
	/**
	 * The reports (struct work_report) that the backend has not taken yet, and the reports that
	 * await a result.
	 */
	struct rp_list unsent, sent;
	/* The number and the total size of the reports on both lists. */
	uint32_t pending;
	size_t pending_bytes;
	/*
	 * The state of the worker:
	 * - registered: the worker has sent Register.
	 * - anonymous: the service generated the UUID.
	 * - resume: the worker wants the unacked jobs of an earlier stream with the same UUID.
	 * - paused: the service has stopped reading the stream.
	 */
	bool registered, anonymous, resume, paused;
	bool submitting; /**< Reports are being submitted, so a result must not free the stream. */
	uint8_t uuid[RP_UUID_BYTES];
	/* The hash and the name of the queue; `queue` points to `name`. */
	uint32_t hash;
	struct rp_span queue;
	uint8_t name[RP_NAME_BYTES_MAX];
};

enum report_kind {
	REPORT_OUTPUT,
	REPORT_END,
	REPORT_ACK, /**< The end of a message that has no requester. */
	REPORT_REJECT,
};

/** A response chunk, end or reject from a worker, kept until the backend delivers the result. */
struct work_report {
	struct rp_list link;
	struct work_stream *s; /**< NULL if the worker has gone. */
	enum report_kind kind;
	uint64_t message_id;
	/* The JSON of a chunk, or the reason of a reject. Owned by the report. */
	uint8_t *value;
	size_t length;
	uint8_t reply_length, key_length;
	uint8_t names[]; /**< Copied from the assignment. */
};

static struct work_stream *stream_of(struct job_stream *s)
{
	return RP_CONTAINER_OF(s, struct work_stream, s);
}

static struct work_stream *work_find(struct rp_job_service *p, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&p->workers, handle);

	return n ? RP_CONTAINER_OF(n, struct work_stream, node) : NULL;
}

/* ---- assignments ---- */

static struct assignment *assignment_find(const struct work_stream *s, uint64_t message_id)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->assignments, message_id);

	return n ? RP_CONTAINER_OF(n, struct assignment, node) : NULL;
}

static void assignment_free(struct work_stream *s, struct assignment *j)
{
	if (!j)
		return;
	rp_hmap_remove(&s->assignments, &j->node);
	free(j);
}

/* Records a delivery. A redelivery replaces the earlier assignment. */
static void assignment_add(struct work_stream *s, const struct rp_delivery *d)
{
	size_t key_length = d->reply_to.length > 0 ? d->key.length : 0;
	struct assignment *j = calloc(1, sizeof(*j) + d->reply_to.length + key_length);

	RP_ASSERT(j != NULL);
	j->is_job = d->job_id != 0;
	j->reply_length = (uint8_t)d->reply_to.length;
	j->key_length = (uint8_t)key_length;
	if (j->reply_length > 0)
		memcpy(mempcpy(j->names, d->reply_to.data, j->reply_length), d->key.data,
			key_length);
	assignment_free(s, assignment_find(s, d->message_id));
	rp_hmap_add(&s->assignments, &j->node, d->message_id);
}

/* ---- ending a stream ---- */

static void report_free(struct work_report *x)
{
	rp_list_unlink(&x->link);
	free(x->value);
	free(x);
}

static void registration_free(struct work_registration *o)
{
	rp_list_unlink(&o->link);
	free(o->fields);
	free(o);
}

void work_free_pending(struct rp_job_service *p)
{
	while (!rp_list_empty(&p->registrations))
		registration_free(
			rp_list_entry(p->registrations.next, struct work_registration, link));

	while (!rp_list_empty(&p->orphaned_reports))
		report_free(rp_list_entry(p->orphaned_reports.next, struct work_report, link));
}

/* Removes the worker from the table of consumers, without notifying the backend. */
static void work_unregister(struct work_stream *s)
{
	if (!s->s.consumer)
		return;
	s->s.consumer = 0;
	rp_hmap_remove(&s->s.p->workers, &s->node);
	s->s.p->rpc->stats.workers--;
}

/*
 * Closes the worker's consumer at the backend. If the worker has `left` for good, its unacked jobs
 * are redelivered at once. The same applies to an anonymous worker, which is not expected to
 * reconnect, unless the server ended the stream.
 */
static void work_close(struct work_stream *s, enum rp_api_consumer_end why, bool left)
{
	const struct rp_api_backend *b = s->s.p->rpc->backend;
	uint64_t handle = s->node.key;

	if (!s->s.consumer)
		return;
	work_unregister(s);
	if (left || (s->anonymous && why != RP_API_CONSUMER_STOPPED))
		b->process->leave(b->process->ctx, handle);
	else
		b->consumer_close(b->ctx, handle, why);
}

static void assignment_drop(struct rp_hmap_node *n, void *ctx)
{
	assignment_free(ctx, RP_CONTAINER_OF(n, struct assignment, node));
}

/* Frees a stream whose consumer has been closed. */
static void stream_free(struct work_stream *s)
{
	struct rp_list *n;

	RP_ASSERT(!s->s.consumer);
	if (s->registration)
		s->registration->s = NULL;
	rp_hmap_each(&s->assignments, assignment_drop, s);
	rp_hmap_free(&s->assignments);
	while (!rp_list_empty(&s->unsent))
		report_free(rp_list_entry(s->unsent.next, struct work_report, link));
	/*
	 * The backend still borrows the values of these reports, so the reports stay until their
	 * results arrive.
	 */
	rp_list_foreach (n, &s->sent)
		rp_list_entry(n, struct work_report, link)->s = NULL;
	rp_list_splice_back(&s->s.p->orphaned_reports, &s->sent);
	job_stream_fini(&s->s);
	free(s);
}

static void stream_finish(struct work_stream *s, int code, const char *message)
{
	struct rp_grpc_call *call = s->s.call;

	rp_grpc_call_set_user(call, NULL);
	stream_free(s);
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, message);
}

static void work_stream_stop(struct job_stream *s, int code, const char *message)
{
	work_close(stream_of(s), RP_API_CONSUMER_STOPPED, false);
	stream_finish(stream_of(s), code, message);
}

/* Ends the stream because of an error by the client. The worker counts as having left. */
static void work_refuse(struct work_stream *s, int code, const char *message)
{
	work_close(s, RP_API_CONSUMER_CANCELLED, true);
	stream_finish(s, code, message);
}

static void work_stream_refuse(struct job_stream *s, int code, const char *message)
{
	work_refuse(stream_of(s), code, message);
}

/*
 * Ends the stream once the worker has finished sending, and every report has been completed and
 * settled.
 */
static void work_finish_if_done(struct work_stream *s)
{
	if (!s->s.half_closed || s->registration || s->submitting || !rp_list_empty(&s->unsent) ||
		!rp_list_empty(&s->sent) || !rp_list_empty(&s->s.backlog))
		return;
	work_close(s, RP_API_CONSUMER_CANCELLED, true);
	stream_finish(s, RP_GRPC_OK, "");
}

static void work_stream_progress(struct job_stream *s)
{
	work_finish_if_done(stream_of(s));
}

/* ---- messages to the worker ---- */

static void send_settled(struct work_stream *s, uint64_t message_id, int code, const char *message)
{
	Ringpost__V1__WorkItem m = RINGPOST__V1__WORK_ITEM__INIT;
	Ringpost__V1__Settled settled = RINGPOST__V1__SETTLED__INIT;

	settled.status = (uint32_t)code;
	settled.message = (char *)message;
	m.job = message_id;
	m.item_case = RINGPOST__V1__WORK_ITEM__ITEM_SETTLED;
	m.settled = &settled;
	job_stream_send(&s->s, &m.base);
}

/* Sends one job or plain message to a worker. Returns 1, or -EAGAIN if the stream has no space. */
static int on_deliver(void *ctx, uint64_t handle, const struct rp_delivery *d, uint32_t count)
{
	struct rp_job_service *p = ctx;
	struct work_stream *s = work_find(p, handle);
	Ringpost__V1__WorkItem m = RINGPOST__V1__WORK_ITEM__INIT;
	Ringpost__V1__Assigned assigned = RINGPOST__V1__ASSIGNED__INIT;
	uint8_t *data = NULL;
	size_t length;
	int rc;

	if (!s)
		return -ENOENT;
	assigned.data = rp_rpc_bytes(d->value);
	if (d->job_id && rp_process_data(d->value, &data, &length))
		assigned.data = (ProtobufCBinaryData){.data = data, .len = length};
	assigned.left_us = d->job_id ? RP_MAX(d->left_us, 1u) : 0;
	assigned.attempt = d->attempt;
	assigned.priority = d->priority;
	assigned.max_bytes = d->max_bytes;
	assigned.tail = rp_rpc_bytes(d->key);
	m.job = d->message_id;
	m.item_case = RINGPOST__V1__WORK_ITEM__ITEM_ASSIGNED;
	m.assigned = &assigned;
	rc = job_stream_try_send(&s->s, &m.base, d->revision);
	free(data);
	if (rc != 0)
		return rc;
	assignment_add(s, d);
	p->rpc->stats.deliveries_sent++;
	return 1;
}

/* Asks a worker to stop working on a message. */
static int on_withdraw(
	void *ctx, uint64_t handle, uint64_t message_id, struct rp_span key, int64_t revision)
{
	struct rp_job_service *p = ctx;
	struct work_stream *s = work_find(p, handle);
	Ringpost__V1__WorkItem m = RINGPOST__V1__WORK_ITEM__INIT;
	Ringpost__V1__Stop stop = RINGPOST__V1__STOP__INIT;

	if (!s)
		return -ENOENT;
	if (message_id == 0)
		return 0;
	m.job = message_id;
	m.item_case = RINGPOST__V1__WORK_ITEM__ITEM_STOP;
	m.stop = &stop;
	assignment_free(s, assignment_find(s, message_id));
	job_stream_send(&s->s, &m.base);
	p->rpc->stats.withdrawals_sent++;
	return 0;
}

/* Ends the stream of a worker that the backend has closed: ABORTED if it was replaced. */
static void on_end(void *ctx, uint64_t handle, const char *reason, bool reconnect)
{
	struct work_stream *s = work_find(ctx, handle);
	bool replaced = reason && strncmp(reason, TEXT_REPLACED, sizeof(TEXT_REPLACED) - 1) == 0;

	if (!s)
		return;
	work_unregister(s);
	stream_finish(s, replaced ? RP_GRPC_ABORTED : RP_GRPC_UNAVAILABLE,
		reason ? reason : "queue: the server closed this consumer");
}

/* ---- reports from the worker ---- */

/*
 * Applies backpressure: pauses reading at the limits on pending reports, and resumes at half of the
 * limits.
 */
static void work_throttle(struct work_stream *s)
{
	bool full = s->pending >= JOB_PENDING_REPORTS_MAX ||
		    s->pending_bytes >= JOB_PENDING_REPORT_BYTES;
	bool low = s->pending <= JOB_PENDING_REPORTS_MAX / 2 &&
		   s->pending_bytes <= JOB_PENDING_REPORT_BYTES / 2;

	if (full && !s->paused) {
		s->paused = true;
		rp_grpc_call_pause_reading(s->s.call);
	} else if (low && s->paused) {
		s->paused = false;
		rp_grpc_call_resume_reading(s->s.call);
	}
}

static void on_report_result(void *ctx, const struct rp_result *result);

/* Passes one report to the backend. Returns 0, or -EAGAIN if the backend has no space. */
static int report_submit(struct work_stream *s, struct work_report *x)
{
	struct rp_job_service *p = s->s.p;
	struct rp_api_caller caller = rp_auth_login_caller(p->auth, s->s.call, &s->s.login);
	struct rp_request request = {
		.type = x->kind == REPORT_ACK ? RP_REQUEST_ACK : RP_REQUEST_REJECT,
		.name = s->queue,
		.hash = s->hash,
		.value = {x->value, x->length},
		.message_id = x->message_id,
		.user = rp_auth_user_hash(&caller),
		.done = on_report_result,
		.ctx = x,
	};

	memcpy(request.uuid, s->uuid, sizeof(request.uuid));
	if (x->kind == REPORT_OUTPUT || x->kind == REPORT_END) {
		request.type = RP_REQUEST_JOB_OUTPUT;
		request.name = (struct rp_span){x->names, x->reply_length};
		request.hash = rp_queue_hash(x->names, x->reply_length);
		request.key = (struct rp_span){x->names + x->reply_length, x->key_length};
	}
	return p->rpc->backend->submit(p->rpc->backend->ctx, &request);
}

/*
 * Submits the oldest unsent report. Returns false if the backend has no space. The report may
 * already have been completed and freed on return.
 */
static bool report_submit_first(struct work_stream *s)
{
	struct work_report *x = rp_list_entry(s->unsent.next, struct work_report, link);
	struct rp_list *n;

	/* A reject goes to another queue than the job's chunks, and must not overtake the chunks.
	 */
	rp_list_foreach (n, &s->sent)
		if (x->kind == REPORT_REJECT &&
			rp_list_entry(n, struct work_report, link)->message_id == x->message_id)
			return false;
	rp_list_unlink(&x->link);
	rp_list_push_back(&s->sent, &x->link);
	if (report_submit(s, x) != -EAGAIN)
		return true;
	rp_list_unlink(&x->link);
	rp_list_push_front(&s->unsent, &x->link);
	return false;
}

/*
 * Submits as many unsent reports as the backend takes. Returns true if some remain. May free the
 * stream.
 */
static bool work_stream_retry(struct job_stream *p)
{
	struct work_stream *s = stream_of(p);
	bool waits;

	s->submitting = true;
	while (!rp_list_empty(&s->unsent) && report_submit_first(s))
		;
	s->submitting = false;
	waits = !rp_list_empty(&s->unsent);
	work_finish_if_done(s);
	return waits;
}

/* Queues a report and tries to submit the report. Takes ownership of `value`. */
static void report(struct work_stream *s, struct assignment *j, enum report_kind kind,
	uint8_t *value, size_t length)
{
	struct work_report *x = calloc(1, sizeof(*x) + j->reply_length + j->key_length);

	RP_ASSERT(x != NULL);
	x->s = s;
	x->kind = kind;
	x->message_id = j->node.key;
	x->reply_length = j->reply_length;
	x->key_length = j->key_length;
	memcpy(x->names, j->names, (size_t)j->reply_length + j->key_length);
	x->value = value;
	x->length = length;
	j->settling = kind != REPORT_OUTPUT;
	s->pending++;
	s->pending_bytes += length;
	rp_grpc_call_charge(s->s.call, (ssize_t)(sizeof(*x) + length));
	rp_list_push_back(&s->unsent, &x->link);
	work_throttle(s);
	work_stream_retry(&s->s);
}

/*
 * Returns true if the status means that the worker has lost the job, so further reports would fail
 * too.
 */
static bool assignment_is_gone(enum rp_qstatus status)
{
	return status == RP_Q_NOT_LIVE || status == RP_Q_NOT_HOLDER || status == RP_Q_NOT_FOUND ||
	       status == RP_Q_TOO_LARGE;
}

/* Completes a worker's chunk, ack or reject. */
static void on_report_result(void *ctx, const struct rp_result *result)
{
	struct work_report *x = ctx;
	struct work_stream *s = x->s;
	struct assignment *j;
	char text[512] = "";

	if (!s) {
		report_free(x);
		return;
	}
	j = assignment_find(s, x->message_id);
	s->pending--;
	s->pending_bytes -= x->length;
	rp_grpc_call_charge(s->s.call, -(ssize_t)(sizeof(*x) + x->length));
	if (result->status != RP_Q_OK) {
		s->s.p->rpc->stats.queue_refused++;
		rp_rpc_queue_status_text(result, s->queue, text, sizeof(text));
	}
	if (result->status != RP_Q_OK || x->kind != REPORT_OUTPUT)
		send_settled(s, x->message_id,
			result->status == RP_Q_NOT_FOUND ? RP_GRPC_NOT_FOUND
							 : rp_rpc_queue_status_code(result->status),
			text);
	if (assignment_is_gone(result->status) ||
		(result->status == RP_Q_OK && x->kind != REPORT_OUTPUT))
		assignment_free(s, j);
	else if (j && x->kind != REPORT_OUTPUT)
		j->settling = false; /* The worker may try again. */
	report_free(x);
	work_throttle(s);
	work_finish_if_done(s);
}

/*
 * Handles Output, End or Reject. For a plain message only an End without data, or a Reject, is
 * valid.
 */
static void on_report(struct work_stream *s, const Ringpost__V1__WorkEvent *m)
{
	struct assignment *j = assignment_find(s, m->job);
	bool is_end = m->event_case == RINGPOST__V1__WORK_EVENT__EVENT_END;
	ProtobufCBinaryData data = {0};
	size_t length;
	char *json;

	if (!j || j->settling) {
		send_settled(s, m->job, RP_GRPC_FAILED_PRECONDITION,
			j ? "job: the worker has already ended or rejected this job"
			  : "job: this job is not assigned to the worker; it may have ended or been cancelled");
		return;
	}
	if (m->event_case == RINGPOST__V1__WORK_EVENT__EVENT_REJECT) {
		length = strlen(m->reject->reason);
		report(s, j, REPORT_REJECT, job_copy_bytes(m->reject->reason, length), length);
		return;
	}
	data = is_end ? m->end->data : m->output->data;
	if (j->reply_length == 0 && (!is_end || (data.len > 0 && !j->is_job))) {
		send_settled(s, m->job, RP_GRPC_FAILED_PRECONDITION,
			"job: this message has no requester to receive output; send End without data");
		return;
	}
	if (j->reply_length == 0) {
		report(s, j, REPORT_ACK, NULL, 0);
		return;
	}
	/*
	 * An End without data is encoded without a payload. An empty Output has an empty payload.
	 */
	json = rp_output_write((struct rp_span){is_end && data.len == 0 ? NULL
						: data.len == 0		? (const uint8_t *)""
									: data.data,
				       data.len},
		is_end, &length);
	RP_ASSERT(json != NULL);
	report(s, j, is_end ? REPORT_END : REPORT_OUTPUT, (uint8_t *)json, length);
}

/* ---- registration ---- */

/*
 * Validates Register and parses the UUID into the stream. Returns NULL, or else a static error
 * text.
 */
static const char *register_error(struct work_stream *s, const Ringpost__V1__Register *r)
{
	const char *error =
		job_queue_name_error((struct rp_span){(const uint8_t *)r->queue, strlen(r->queue)});

	if (error)
		return error;
	if (r->uuid[0] != '\0' && rp_uuid_parse(r->uuid, strlen(r->uuid), s->uuid) != 0)
		return "job: the worker's uuid is not a valid UUID";
	if (r->uuid[0] == '\0' && r->resume)
		return "job: resume requires the uuid of the earlier registration";
	for (size_t i = 0; i < r->n_cap; i++)
		if (r->cap[i][0] == '\0' || strpbrk(r->cap[i], " ,;"))
			return "job: a capability must not be empty or contain a space, ',' or ';'";
	if (strpbrk(r->match, ";/") || strlen(r->match) > RP_MESSAGE_KEY_BYTES_MAX)
		return "job: match must be a message key prefix of at most 255 bytes, without ';' or '/'";
	return NULL;
}

/*
 * Formats the consumer record, as a client would put the record on the consumer key. The caller
 * frees the result.
 */
static char *fields_of(const Ringpost__V1__Register *r, size_t *length)
{
	char *text = NULL;
	FILE *f = open_memstream(&text, length);

	RP_ASSERT(f != NULL);
	/* Empty values clear the fields that an earlier registration with the same UUID has set. */
	fputs(";cap=", f);
	for (size_t i = 0; i < r->n_cap; i++)
		fprintf(f, "%s%s", i ? "," : "", r->cap[i]);
	fputs(";max_bytes=", f);
	if (r->max_bytes)
		fprintf(f, "%llu", (unsigned long long)r->max_bytes);
	fprintf(f, ";prefetch=%u;match=%s", r->prefetch ? r->prefetch : 1, r->match);
	RP_ASSERT(fclose(f) == 0);
	return text;
}

/* Opens the consumer after its record has been written, and sends Registered. */
static void work_open(struct work_stream *s)
{
	static const struct rp_consumer_ops ops = {
		.deliver = on_deliver, .withdraw = on_withdraw, .end = on_end};
	struct rp_job_service *p = s->s.p;
	const struct rp_api_backend *b = p->rpc->backend;
	Ringpost__V1__WorkItem m = RINGPOST__V1__WORK_ITEM__INIT;
	Ringpost__V1__Registered registered = RINGPOST__V1__REGISTERED__INIT;
	struct rp_api_caller caller = rp_auth_login_caller(p->auth, s->s.call, &s->s.login);
	struct rp_consumer_params open = {
		.name = s->queue,
		.hash = s->hash,
		.start_revision = s->resume ? 1 : 0,
		.ops = &ops,
		.ctx = p,
	};
	const char *reason = "queue: this node does not support consumers";
	char uuid[RP_UUID_TEXT_BYTES + 1];
	uint64_t id;

	memcpy(open.uuid, s->uuid, sizeof(open.uuid));
	open.user = rp_auth_user_hash(&caller);
	open.client =
		rp_client_info_of(rp_http_conn_peer(rp_grpc_call_conn(s->s.call)), caller.user);
	if (!b->consumer_open || b->consumer_open(b->ctx, &open, &id, &reason)) {
		stream_finish(s, RP_GRPC_UNAVAILABLE, reason);
		return;
	}
	rp_hmap_add(&p->workers, &s->node, id);
	s->s.consumer = id;
	p->rpc->stats.workers++;
	rp_uuid_format(s->uuid, uuid);
	uuid[RP_UUID_TEXT_BYTES] = '\0';
	registered.uuid = uuid;
	m.item_case = RINGPOST__V1__WORK_ITEM__ITEM_REGISTERED;
	m.registered = &registered;
	job_stream_send(&s->s, &m.base);
	work_finish_if_done(s);
}

static void on_record_written(
	void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct work_registration *o = ctx;
	struct work_stream *s = o->s;

	registration_free(o);
	if (!s)
		return;
	s->registration = NULL;
	if (status != RP_GRPC_OK)
		stream_finish(s, status, message);
	else if (r->error != RP_KV_OK)
		stream_finish(s, rp_rpc_kv_code(r->error), rp_kv_error_text(r->error));
	else
		work_open(s);
}

/* Starts the write of the worker's consumer record. */
static void record_write(struct work_stream *s, const Ringpost__V1__Register *r)
{
	const struct rp_api_backend *b = s->s.p->rpc->backend;
	struct rp_api_caller caller = rp_auth_identify(s->s.p->auth, s->s.call);
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_consumer(s->queue, s->uuid, text, sizeof(text));
	struct rp_route_key key;
	struct rp_span value;

	RP_ASSERT(length > 0);
	rp_route_key_parse(&key, text, (size_t)length);
	s->registration = calloc(1, sizeof(*s->registration));
	RP_ASSERT(s->registration != NULL);
	s->registration->s = s;
	rp_list_push_back(&s->s.p->registrations, &s->registration->link);
	s->registration->fields = fields_of(r, &value.length);
	value.data = (const uint8_t *)s->registration->fields;
	b->record_write(b->ctx, &key, value, 0, false, &caller, on_record_written, s->registration);
}

static void on_register(struct work_stream *s, const Ringpost__V1__Register *r)
{
	struct rp_api_caller caller = rp_auth_identify(s->s.p->auth, s->s.call);
	const char *message = register_error(s, r);
	size_t length = strlen(r->queue);
	int code;

	if (message) {
		work_refuse(s, RP_GRPC_INVALID_ARGUMENT, message);
		return;
	}
	s->registered = true;
	s->resume = r->resume;
	s->anonymous = r->uuid[0] == '\0';
	while (s->anonymous && getrandom(s->uuid, sizeof(s->uuid), 0) != (ssize_t)sizeof(s->uuid))
		;
	memcpy(s->name, r->queue, length);
	s->queue = (struct rp_span){s->name, length};
	s->hash = rp_queue_hash(r->queue, length);
	code = job_stream_check_access(&s->s, &caller, s->queue, s->uuid, &message);
	if (code != RP_GRPC_OK)
		work_refuse(s, code, message);
	else if (!s->s.p->rpc->backend->record_write)
		work_refuse(s, RP_GRPC_UNIMPLEMENTED, "job: this node does not support workers");
	else
		record_write(s, r);
}

/* ---- gRPC callbacks ---- */

static void work_stream_message(struct job_stream *stream, const ProtobufCMessage *message)
{
	const Ringpost__V1__WorkEvent *m = (const Ringpost__V1__WorkEvent *)message;
	struct work_stream *s = stream_of(stream);

	switch (m->event_case) {
	case RINGPOST__V1__WORK_EVENT__EVENT_REGISTER:
		if (s->registered)
			work_refuse(s, RP_GRPC_INVALID_ARGUMENT,
				"job: this stream already has a worker; open another stream for another worker");
		else
			on_register(s, m->register_);
		return;
	case RINGPOST__V1__WORK_EVENT__EVENT_OUTPUT:
	case RINGPOST__V1__WORK_EVENT__EVENT_END:
	case RINGPOST__V1__WORK_EVENT__EVENT_REJECT:
		if (s->registered)
			on_report(s, m);
		else
			work_refuse(s, RP_GRPC_INVALID_ARGUMENT,
				"job: the first message of a Work stream must be Register");
		return;
	case RINGPOST__V1__WORK_EVENT__EVENT__NOT_SET:
	case _RINGPOST__V1__WORK_EVENT__EVENT__CASE_IS_INT_SIZE:
		break;
	}
	work_refuse(s, RP_GRPC_INVALID_ARGUMENT,
		"job: a WorkEvent must contain Register, Output, End or Reject");
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct job_stream *s = rp_grpc_call_user(call);

	if (!s)
		return;
	work_close(stream_of(s),
		why == RP_GRPC_CANCEL_STOPPED ? RP_API_CONSUMER_STOPPED
		: why == RP_GRPC_CANCEL_RESET ? RP_API_CONSUMER_CANCELLED
					      : RP_API_CONSUMER_LOST,
		false);
	stream_free(stream_of(s));
}

static void work_stream_recheck(struct job_stream *s, const struct rp_api_caller *caller)
{
	const struct work_stream *w = stream_of(s);
	const char *message = NULL;
	int code = w->registered ? job_stream_check_access(s, caller, w->queue, w->uuid, &message)
				 : RP_GRPC_OK;

	if (code == RP_GRPC_OK)
		return;
	/* Close the consumer as lost, because a stopped consumer would keep its unacked jobs. */
	work_close(stream_of(s), RP_API_CONSUMER_LOST, false);
	stream_finish(stream_of(s), code, message);
}

static const struct job_stream_ops stream_ops = {
	.request = &ringpost__v1__work_event__descriptor,
	.on_message = work_stream_message,
	.on_half_close = work_stream_progress,
	.on_space = work_stream_progress,
	.refuse = work_stream_refuse,
	.stop = work_stream_stop,
	.recheck = work_stream_recheck,
	.retry = work_stream_retry,
};

static void on_start(struct rp_grpc_call *call, void *ctx)
{
	struct rp_job_service *p = ctx;
	struct work_stream *s;

	if (rp_rpc_refuse_if_stopped(p->rpc, call))
		return;
	s = calloc(1, sizeof(*s));
	RP_ASSERT(s != NULL);
	rp_list_init(&s->unsent);
	rp_list_init(&s->sent);
	job_stream_init(&s->s, p, call, &stream_ops);
}

const struct rp_grpc_call_ops job_work_ops = {
	.on_start = on_start,
	.on_message = job_stream_on_message,
	.on_half_close = job_stream_on_half_close,
	.on_cancel = on_cancel,
	.on_space = job_stream_on_space,
	.on_written = job_stream_on_written,
};
