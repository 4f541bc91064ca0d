/* SPDX-License-Identifier: Apache-2.0 */

/* The subscriptions of stock clients that act as workers, and their replies. */

#include <model/job_output.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/jobs/running_priv.h>
#include <modules/nats/jobs/worker_command_priv.h>
#include <modules/nats/jobs/worker_delivery_priv.h>
#include <modules/nats/jobs/worker_priv.h>
#include <modules/nats/jobs/worker_session_priv.h>
#include <modules/nats/jobs/worker_state_priv.h>

void job_worker_subscribe(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span queue, struct rp_span sid)
{
	uint8_t name[RP_NAME_BYTES_MAX], token[JOB_TOKEN_BYTES], uuid[RP_UUID_BYTES];
	uint64_t key = basic_worker_key(conn, sid);
	struct worker *w = NULL;
	struct job_error error;
	uint8_t *p;

	/* A sid that is in use keeps its worker, and a leaving connection gets no new one. */
	if (job_session_find(conn, key) || conn->state != CONN_OPEN)
		return;
	/*
	 * Each reply subject carries the token, from which any node can derive the worker's UUID.
	 */
	job_token_new(conn->nats, token);
	job_uuid_of(conn, SPAN_OF(token), uuid);
	if (job_queue_read(conn, queue, name, &queue, &error))
		w = worker_new(conn, key, queue, uuid, subject.length + 1 + sid.length, &error);
	if (!w) {
		nats_send_violation(conn, "Subscription", subject, error.text);
		return;
	}
	memcpy(w->token, token, sizeof(token));
	w->exact_slots = true;
	/* This fills in `w->address`, which follows the queue's name. */
	p = rp_span_write(w->text + queue.length, subject);
	*p++ = ' ';
	rp_span_write(p, sid);
	/* The tick subscribes, and tries again later if necessary. */
	worker_on_tick(&w->session);
}

bool job_worker_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	struct worker *w = (struct worker *)job_session_find(conn, basic_worker_key(conn, sid));

	if (!w)
		return false;
	w->deliveries_max = count;
	if (count > w->deliveries)
		return true;
	basic_worker_unsubscribe(w);
	/* The tick stops the deliveries, or ends the worker if it is idle. */
	worker_on_tick(&w->session);
	return true;
}

/* The reply of a basic worker. */
struct basic_reply {
	struct worker *worker; /* NULL if the worker has got the message on another shard. */
	struct rp_span queue;
	struct rp_queue_message_ref ref;
	const struct nats_message *message;
	uint32_t attempt; /* The attempt of a task, or 0. */
	struct job_retry retry;
	bool has_failed;
	struct job_error error; /* Valid if `has_failed`. */
};

/* Submits the reply to a job as its only chunk. `c` is the command of `op`, or NULL. */
static int submit_response(struct rp_nats_conn *conn, const struct basic_reply *reply,
	struct command *c, struct rp_operation *op)
{
	struct rp_nats *nats = conn->nats;
	struct rp_response response = {.message_id = reply->ref.id, .count = 1};
	struct rp_bytebuf *batch = &nats->jobs.chunks.batch;
	int rc;

	/* No batch is open, so its array can serve as scratch space. */
	RP_ASSERT(!nats->jobs.chunks.session);
	if (reply->has_failed) {
		failure_append(batch, reply->error.code, reply->error.reason, 0);
		response.batch = rp_bytebuf_span(batch);
	} else {
		response.buffer = reply->message->buffer;
		response.batch = chunk_finish(
			batch, &response.buffer, reply->message->payload, RP_MESSAGE_FINAL);
	}
	if (c)
		rc = command_submit_chunks(c, &response);
	else
		rc = respond_by_lookup(conn, op, reply->queue, reply->ref.consumer, response);
	batch->length = 0;
	return rc;
}

/* Returns the result of a task, or the error of a task or a plain message. */
static struct rp_verdict verdict_of(const struct basic_reply *reply)
{
	struct rp_verdict verdict = {
		.queue = reply->queue, .uuid = reply->ref.consumer, .message_id = reply->ref.id};

	if (reply->has_failed) {
		verdict.kind = RP_VERDICT_RETRY;
		verdict.delay_ms = RP_QUEUE_RETRY_DEFAULT;
		verdict.code = reply->error.code;
		verdict.reason = reply->error.reason;
		verdict.is_fault = rp_span_equal(verdict.code, SPAN(RP_CODE_WORKER_ERROR));
	} else {
		verdict.kind = RP_VERDICT_RESULT;
		verdict.result = reply->message->payload;
		verdict.buffer = reply->message->buffer;
	}
	verdict.attempt = reply->attempt;
	verdict.must_repeat = reply->attempt > 0;
	if (reply->retry.kind == JOB_RETRY_NEVER)
		verdict.kind = RP_VERDICT_FAILURE;
	if (reply->retry.kind == JOB_RETRY_AFTER_DELAY)
		verdict.delay_ms = reply->retry.delay_ms;
	/* A worker that decides about the task is not broken. */
	if (reply->retry.kind != JOB_RETRY_DEFAULT)
		verdict.is_fault = false;
	return verdict;
}

static int submit_reply_verdict(
	struct rp_service *service, struct rp_operation *op, const struct basic_reply *reply)
{
	const struct rp_verdict verdict = verdict_of(reply);

	return rp_service_report(service, op, &verdict);
}

/* Handles the result of a kept reply. */
static void on_task_reply_done(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	enum rp_qstatus status = result->status;
	bool has_attempt_ended =
		status == RP_Q_OK || status == RP_Q_EXISTS || status == RP_Q_OUTCOMES_FULL;

	if (!has_attempt_ended && !command_status_is_permanent(status)) {
		worker_command_defer(c);
		return;
	}
	/*
	 * The tick frees the slot of a revoked task. An earlier report could overtake the reply,
	 * and the worker would then get the task again that it has just completed.
	 */
	if (kept_reply_of(c)->is_late)
		job_session_tick_in(&c->worker->session, 0);
	command_on_result(op, result);
}

/* Copies a span to `out` and makes the span point there. Returns the address after the copy. */
static uint8_t *span_move(uint8_t *out, struct rp_span *span)
{
	uint8_t *end = span->length > 0 ? rp_span_write(out, *span) : out;

	span->data = out;
	return end;
}

/* Returns a command that keeps a verdict, for which the connection pays. */
static struct command *kept_reply_new(struct worker *w, struct rp_verdict v, bool is_late)
{
	size_t bytes = sizeof(struct kept_reply) + v.code.length + v.reason.length;
	struct command *c = worker_command_new(w, v.message_id, COUNT_END, bytes + v.result.length);
	struct kept_reply *kept;
	uint8_t *p;

	c->op.done = on_task_reply_done;
	c->attempt = v.attempt;
	c->reply = rp_buffer_new(/* pool= */ NULL, v.buffer ? bytes : bytes + v.result.length);
	kept = kept_reply_of(c);
	p = span_move(kept->text, &v.code);
	p = span_move(p, &v.reason);
	if (v.buffer)
		rp_buffer_get(v.buffer);
	else
		span_move(p, &v.result);
	kept->verdict = v;
	kept->is_late = is_late;
	if (is_late)
		w->late_replies++;
	return c;
}

/* Keeps and submits the reply to a task of a worker on this shard. */
static void submit_task_reply(struct worker *w, const struct basic_reply *reply)
{
	struct running_task *t = running_find(&w->running, reply->ref.id, reply->attempt);
	const struct running_task *assigned = running_find_assigned(&w->running, reply->ref.id);
	const struct command *pending = question_find(w, reply->ref.id);
	bool is_replaced = assigned && assigned->attempt != reply->attempt;
	bool is_answered = pending && pending->attempt > reply->attempt;
	bool is_late = t && t->is_revoked;
	struct command *c;

	if (t)
		running_remove(&w->running, t);
	/* This reply or the pending one is dropped, which may free a slot. */
	if (is_replaced || pending)
		job_session_tick_in(&w->session, 0);
	if (is_replaced || is_answered)
		return;
	c = kept_reply_new(w, verdict_of(reply), is_late);
	question_open(c);
	command_submit_kept_reply(c);
}

/* Submits the reply of a basic worker. Returns false if the reply has to wait. */
static bool submit_reply(
	struct rp_nats_conn *conn, const struct basic_reply *reply, enum job_kind kind)
{
	struct rp_service *service = conn->nats->config.service;
	size_t bytes = reply->message->payload.length;
	bool is_job = kind == JOB_KIND_JOB;
	struct worker *w = reply->worker;
	struct command *c = NULL;
	struct rp_operation *op;
	int rc;

	/*
	 * A worker on this shard waits for the result before it ends. Otherwise the connection
	 * does.
	 */
	if (w) {
		c = worker_command_new(w, reply->ref.id, COUNT_END, bytes);
		op = &c->op;
	} else {
		op = nats_operation_new(conn, bytes, /* done= */ NULL);
	}
	if (is_job)
		rc = submit_response(conn, reply, c, op);
	else if (reply->has_failed || kind == JOB_KIND_TASK)
		rc = submit_reply_verdict(service, op, reply);
	else
		rc = worker_submit_ack(service, op, reply->queue, &reply->ref);
	if (rc != 0) {
		if (c)
			worker_command_free(c);
		else
			nats_operation_free(op);
		return false;
	}
	/* is_idle() waits for the replies to the plain messages that the worker has got. */
	if (w && !is_job && w->unacked > 0)
		w->unacked--;
	return true;
}

/*
 * Reads "TOKEN[-ATTEMPT].ID.QUEUE" into `reply`, or returns false with an error. `name` receives
 * the queue.
 */
static bool reply_address_read(struct rp_nats_conn *conn, struct rp_span address,
	uint8_t name[RP_NAME_BYTES_MAX], struct basic_reply *reply)
{
	struct rp_span suffix = rp_subject_cut(&address, '.');
	struct rp_span token = rp_subject_cut(&suffix, '-');
	bool has_uuid = job_uuid_of(conn, token, reply->ref.consumer);
	uint64_t id, attempt;
	bool has_attempt = job_take_number(&suffix, &attempt);
	bool has_id = job_take_number(&address, &id);

	if (!has_uuid || !has_id)
		return job_fail_with(
			&reply->error, "INVALID_ARGUMENT", "this is no reply subject of a job");
	reply->ref.id = id;
	reply->attempt = has_attempt ? (uint32_t)RP_MIN(attempt, UINT32_MAX) : 0;
	if (!job_queue_read(conn, address, name, &reply->queue, &reply->error))
		return false;
	return job_check_worker(conn, reply->queue, &reply->error);
}

bool job_worker_reply(struct rp_nats_conn *conn, struct rp_span address, enum job_kind kind,
	const struct nats_message *m)
{
	struct rp_nats *nats = conn->nats;
	uint8_t name[RP_NAME_BYTES_MAX];
	struct rp_subscriber *sub;
	struct basic_reply reply;

	reply.message = m;
	reply.ref = (struct rp_queue_message_ref){0};
	if (!reply_address_read(conn, address, name, &reply)) {
		nats_send_violation(conn, "Publish", m->subject, reply.error.text);
		return true;
	}
	sub = rp_subscriber_find(nats->config.service, reply.queue, reply.ref.consumer);
	/* The subscriber may belong to another protocol. */
	reply.worker = sub && sub->ops == &worker_subscriber_ops ? worker_of(sub) : NULL;
	reply.retry = (struct job_retry){JOB_RETRY_DEFAULT};
	reply.has_failed = job_reply_read_error(
		nats, m->headers, &reply.error, kind == JOB_KIND_TASK ? &reply.retry : NULL);
	if (reply.worker && kind == JOB_KIND_TASK) {
		submit_task_reply(reply.worker, &reply);
		return true;
	}
	return submit_reply(conn, &reply, kind);
}
