/* SPDX-License-Identifier: Apache-2.0 */

/* Parses and executes what a worker of the full protocol sends: chunks, verdicts and reports. */

#include <errno.h>

#include <model/key.h>
#include <modules/nats/jobs/worker_command_priv.h>
#include <modules/nats/jobs/worker_priv.h>
#include <modules/nats/jobs/worker_session_priv.h>
#include <modules/nats/jobs/worker_state_priv.h>

#define BATCH_BYTES_MAX 32768

/* Returns true if the command `fault` has marked the result for `id`, and removes the mark. */
static bool take_fault(struct worker *w, uint64_t id)
{
	if (w->fault_id != id)
		return false;
	w->fault_id = 0;
	return true;
}

/*
 * Asks how many chunks a job has, of which the worker has sent `count`. The result waits while the
 * requester is behind. The chunks have commands of their own, whose results never wait, so a paused
 * job costs the connection only its queries.
 */
static void submit_query(struct worker *w, uint64_t id, uint64_t count)
{
	const struct rp_response query = {
		.message_id = id, .number = (uint32_t)count, .flags = RP_RESPOND_WINDOWED};
	struct command *c = worker_command_new(w, id, count, 0);

	c->is_query = true;
	if (command_submit_chunks(c, &query) != 0)
		command_refuse_for_now(c);
}

/* Submits a batch of chunks. `count` is as in struct command. */
static void submit_batch(struct worker *w, struct rp_response *response, uint64_t count)
{
	struct command *c =
		worker_command_new(w, response->message_id, count, response->batch.length);
	struct rp_queue_result result;
	int rc;

	/*
	 * A reply queue on this shard answers at once, so the service need not track the command.
	 */
	response->result = &result;
	/* The worker hears only of a refusal, and gets its credit from queries. */
	response->is_unawaited = count != COUNT_END;
	rc = command_submit_chunks(c, response);
	response->result = NULL;
	if (rc == RP_SERVICE_DONE)
		command_on_result(&c->op, &result);
	else if (rc != 0)
		command_refuse_for_now(c);
}

void job_chunks_flush(struct rp_nats *nats)
{
	struct nats_chunks *b = &nats->jobs.chunks;
	struct worker *w = (struct worker *)b->session;
	/* The number of chunks that the job has after this batch. */
	uint64_t count = (uint64_t)b->response.number + b->response.count;

	if (!w)
		return;
	b->session = NULL;
	/* With a buffer, chunk_finish() has moved the batch there. */
	if (!b->response.buffer)
		b->response.batch = rp_bytebuf_span(&b->batch);
	if (b->response.count > 0)
		submit_batch(w, &b->response, b->is_final ? COUNT_END : count);
	/* The confirmation of a job's end covers all its chunks. */
	if (b->is_sync && !b->is_final)
		submit_query(w, b->response.message_id, count);
	b->batch.length = 0;
}

/* The arguments of the commands chunks, sync, final and error. */
struct chunks_command {
	uint64_t id;
	uint32_t number; /* The number of the first chunk within its job. */
	uint32_t count;
	bool is_sync, is_final, is_error;
};

/*
 * Reads "NUMBER.COUNT", or only "NUMBER" for an error. Returns false if the command is malformed.
 */
static bool chunks_command_read(
	struct chunks_command *c, struct rp_span verb, struct rp_span arguments)
{
	uint64_t number, count = 1;

	if (rp_span_equal(verb, SPAN("final"))) {
		c->is_final = true;
	} else if (rp_span_equal(verb, SPAN("error"))) {
		c->is_final = true;
		c->is_error = true;
	} else if (rp_span_equal(verb, SPAN("sync"))) {
		c->is_sync = true;
	} else if (!rp_span_equal(verb, SPAN("chunks"))) {
		return false;
	}
	if (!job_take_number(&arguments, &number))
		return false;
	if (!c->is_error) {
		if (!job_take_number(&arguments, &count))
			return false;
	}
	/* The number of the last chunk must fit into 32 bits. */
	if (number >= UINT32_MAX - RP_CHUNKS_MAX || count > RP_CHUNKS_MAX)
		return false;
	c->number = (uint32_t)number;
	c->count = (uint32_t)count;
	/* A sync without chunks asks for the job's number of chunks. */
	return count > 0 || c->is_sync;
}

/*
 * Returns true if the chunks of a command directly follow those of the open batch, and fit into it.
 */
static bool continues_batch(
	const struct nats_chunks *b, const struct worker *w, const struct chunks_command *c)
{
	if (b->session != &w->session || b->response.message_id != c->id)
		return false;
	if (c->count == 0 || b->response.count + c->count > RP_CHUNKS_MAX)
		return false;
	return b->response.number + b->response.count == c->number;
}

/* Makes the open batch one that the chunks of a command can join, and returns the batch. */
static struct nats_chunks *chunks_open(struct worker *w, const struct chunks_command *c)
{
	struct rp_nats *nats = w->session.conn->nats;
	struct nats_chunks *b = &nats->jobs.chunks;

	if (continues_batch(b, w, c))
		return b;
	job_chunks_flush(nats);
	b->session = &w->session;
	b->response = (struct rp_response){
		.message_id = c->id, .number = c->number, .flags = RP_RESPOND_WINDOWED};
	b->is_sync = false;
	b->is_final = false;
	return b;
}

/* Removes a chunk that is preceded by its size from a payload. Returns false if it is cut short. */
static bool take_chunk(struct rp_span *payload, struct rp_span *chunk)
{
	uint32_t length;

	if (payload->length < sizeof(length))
		return false;
	memcpy(&length, payload->data, sizeof(length));
	length = be32toh(length);
	if (payload->length - sizeof(length) < length)
		return false;
	*chunk = (struct rp_span){payload->data + sizeof(length), length};
	*payload = nats_span_after(*payload, sizeof(length) + length);
	return true;
}

/*
 * Adds the chunks of a message to a batch, the last with `last_flags`. Returns false, without a
 * change, for malformed chunks.
 */
static bool chunks_append(
	struct nats_chunks *b, const struct nats_message *m, uint32_t count, uint8_t last_flags)
{
	struct rp_bytebuf *batch = &b->batch;
	struct rp_span payload = m->payload;
	size_t before = batch->length;

	if (count == 0)
		return payload.length == 0;
	for (uint32_t i = 0; i < count - 1; i++) {
		struct rp_span chunk;

		if (!take_chunk(&payload, &chunk)) {
			batch->length = before;
			return false;
		}
		chunk_append(batch, SPAN(""), chunk, 0);
	}
	/* The last chunk is the rest of the payload. */
	b->response.buffer = m->buffer;
	b->response.batch = chunk_finish(batch, &b->response.buffer, payload, last_flags);
	return true;
}

/*
 * Adds the chunks of the command chunks, sync, final or error to the open batch for the job `id`,
 * and submits the batch if it cannot grow. `sync` also asks for a confirmation, and `final` and
 * `error` end the job. Returns 0, or -EINVAL for a malformed command.
 */
static int execute_chunks(struct worker *w, uint64_t id, struct rp_span verb,
	struct rp_span arguments, const struct nats_message *m)
{
	struct rp_nats *nats = w->session.conn->nats;
	struct chunks_command c = {.id = id};
	struct rp_span reason = m->payload;
	struct rp_span code = {0};
	uint8_t last_flags = 0;
	struct nats_chunks *b;
	bool may_grow;

	if (!chunks_command_read(&c, verb, arguments))
		return -EINVAL;
	/* The first line of an error's payload is the code, and the rest is the reason. */
	if (c.is_error) {
		code = rp_subject_cut(&reason, '\n');
		if (code.length == 0)
			return -EINVAL;
	}
	if (c.is_final) {
		bool is_fault = take_fault(w, id);

		last_flags = RP_MESSAGE_FINAL | (is_fault ? RP_MESSAGE_FAULT : 0);
	}
	nats->budget -= RP_COST_STEP * (int64_t)c.count;
	/* A buffer has no headroom for the chunks of earlier messages. */
	if (m->buffer)
		job_chunks_flush(nats);
	b = chunks_open(w, &c);
	if (c.is_error) {
		failure_append(&b->batch, code, reason, last_flags);
	} else if (!chunks_append(b, m, c.count, last_flags)) {
		job_chunks_flush(nats);
		return -EINVAL;
	}
	b->response.count += c.count;
	b->is_final = c.is_final;
	if (c.is_sync)
		b->is_sync = true;
	/* Nothing can follow the job's end, a query for the count, or a chunk in its own buffer. */
	may_grow = !c.is_final && c.count > 0 && !m->buffer;
	if (!may_grow || b->batch.length >= BATCH_BYTES_MAX)
		job_chunks_flush(nats);
	return 0;
}

/* Returns the number of an attempt that is the next argument, or 0 if there is none. */
static uint32_t attempt_of(struct rp_span arguments)
{
	uint64_t attempt;

	return job_take_number(&arguments, &attempt) ? (uint32_t)RP_MIN(attempt, UINT32_MAX) : 0;
}

/* Executes ack or reject for the message `id`. `type` is the queue's command. */
static void execute_settle(struct worker *w, uint64_t id, enum rp_queue_command type,
	uint32_t attempt, struct rp_span reason)
{
	struct rp_queue_message_ref ref = {.id = id};
	struct rp_nats *nats = w->session.conn->nats;
	bool is_fault = take_fault(w, id);
	struct command *c;
	int rc;

	job_chunks_flush(nats);
	memcpy(ref.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	/* A rejection counts against its worker without a mark. */
	if (is_fault && type != RP_QUEUE_REJECT)
		ref.flags = RP_QUEUE_FAULT;
	/* If the message is a job, the service may now forget its reply address. */
	rp_subscriber_release(&w->subscriber, id, 1);
	c = worker_command_new(w, id, COUNT_END, 0);
	c->op.done = command_on_settled;
	if (type == RP_QUEUE_ACK)
		rc = worker_submit_ack(nats->config.service, &c->op, w->subscriber.name, &ref);
	else
		rc = worker_submit_reject(
			nats->config.service, &c->op, w->subscriber.name, &ref, attempt, reason);
	if (rc != 0)
		command_refuse_for_now(c);
}

/* Returns the command for a verdict that ends the delivery `id`, and applies the mark `fault`. */
static struct command *verdict_command_new(
	struct worker *w, uint64_t id, struct rp_verdict *verdict)
{
	job_chunks_flush(w->session.conn->nats);
	verdict->is_fault = take_fault(w, id);
	/* If the message is a job, the service may now forget its reply address. */
	rp_subscriber_release(&w->subscriber, id, 1);
	return worker_command_new(w, id, COUNT_END, verdict->result.length);
}

/* Executes "result.ID" or "fail.ID[.ATTEMPT]". */
static void execute_finish(struct worker *w, uint64_t id, enum rp_verdict_kind kind,
	uint32_t attempt, const struct nats_message *m)
{
	struct rp_verdict verdict = {.kind = kind, .attempt = attempt};
	struct command *c;

	if (kind == RP_VERDICT_RESULT) {
		verdict.result = m->payload;
		verdict.buffer = m->buffer;
	} else {
		struct rp_span text = m->payload;

		verdict.code = rp_subject_cut(&text, '\n');
		verdict.reason = text;
	}
	c = verdict_command_new(w, id, &verdict);
	c->op.done = command_on_finished;
	command_submit_verdict(c, &verdict);
}

/* Takes the DELAY_MS of a retry, which is a number or JOB_BACKOFF. Returns false if malformed. */
static bool take_retry_delay(struct rp_span *arguments, uint32_t *delay_ms)
{
	struct rp_span word = rp_subject_cut(arguments, '.');
	uint64_t number;

	if (rp_span_equal(word, SPAN(JOB_BACKOFF))) {
		*delay_ms = RP_QUEUE_RETRY_DEFAULT;
		return true;
	}
	if (!job_take_number(&word, &number))
		return false;
	*delay_ms = (uint32_t)RP_MIN(number, RP_QUEUE_RETRY_MS_MAX);
	return true;
}

/* Executes "retry.ID.DELAY_MS[.ATTEMPT[.CODE]]". Returns 0, or -EINVAL for a malformed command. */
static int execute_retry(
	struct worker *w, uint64_t id, struct rp_span arguments, struct rp_span reason)
{
	struct rp_verdict verdict = {.kind = RP_VERDICT_RETRY, .reason = reason};
	uint64_t attempt = 0;
	uint8_t code[RP_NAME_BYTES_MAX];
	struct command *c;

	if (!take_retry_delay(&arguments, &verdict.delay_ms))
		return -EINVAL;
	if (arguments.length > 0) {
		if (!job_take_number(&arguments, &attempt))
			return -EINVAL;
	}
	if (arguments.length > 0) {
		if (!job_unescape(arguments, code, &verdict.code))
			return -EINVAL;
	}
	verdict.attempt = (uint32_t)RP_MIN(attempt, UINT32_MAX);
	c = verdict_command_new(w, id, &verdict);
	c->op.done = command_on_settled;
	c->attempt = verdict.attempt;
	question_open(c);
	command_submit_verdict(c, &verdict);
	return 0;
}

/* Replaces the value of a progress report, unless `value` is empty. */
static void command_keep_progress(struct command *c, struct rp_span value)
{
	struct rp_nats_conn *conn = c->worker->session.conn;
	const struct rp_span text = rp_task_progress_cut(value);

	if (text.length == 0)
		return;
	if (!c->progress) {
		c->progress = rp_slab_alloc(&conn->nats->jobs.slab, sizeof(*c->progress));
		nats_charge(conn, (int64_t)sizeof(*c->progress));
	}
	c->progress->is_unsent = true;
	c->progress->bytes = (uint16_t)text.length;
	rp_span_write(c->progress->text, text);
}

/* Executes "progress.ID". A delivery has at most one report on its way to the dispatcher. */
static void execute_progress(struct worker *w, uint64_t id, struct rp_span value)
{
	struct command *c = question_find(w, id);

	/* An earlier report is still on its way, or the worker has given the message back. */
	if (c) {
		if (c->op.done == command_on_progress)
			command_keep_progress(c, value);
		return;
	}
	c = worker_command_new(w, id, COUNT_END, 0);
	c->op.done = command_on_progress;
	command_keep_progress(c, value);
	question_open(c);
	command_submit_progress(c);
}

/* Executes "limit.ID.ATTEMPTS". Returns 0, or -EINVAL for a malformed command. */
static int execute_limit(struct worker *w, uint64_t id, struct rp_span arguments)
{
	const struct command *earlier = question_find(w, id);
	uint32_t attempts = attempt_of(arguments);
	struct command *c;

	if (attempts == 0 || attempts > RP_TASK_ATTEMPTS_MAX)
		return -EINVAL;
	/* The worker has given the task back, and a later delivery drops that question. */
	if (earlier && earlier->op.done != command_on_progress)
		return 0;
	c = worker_command_new(w, id, COUNT_END, 0);
	c->op.done = command_on_progress;
	c->attempts = (uint16_t)attempts;
	question_open(c);
	command_submit_progress(c);
	return 0;
}

/* Executes "return.ID.EVENT". Returns 0, or -EINVAL for a malformed command. */
static int execute_return(struct worker *w, uint64_t id, struct rp_span arguments)
{
	struct rp_queue_request request = command_request(RP_QUEUE_UNDELIVER, w->subscriber.name);
	struct rp_queue_undeliver head = {.message.id = id, .has_event = true};
	struct rp_nats *nats = w->session.conn->nats;
	struct command *c;
	uint64_t event;
	int rc;

	if (!job_take_number(&arguments, &event))
		return -EINVAL;
	head.event = event;
	job_chunks_flush(nats);
	memcpy(head.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	/* If the command is a late repetition, the service looks the reply address up again. */
	rp_subscriber_release(&w->subscriber, id, 1);
	c = worker_command_new(w, id, COUNT_END, 0);
	c->op.done = command_on_returned;
	rc = rp_service_submit(nats->config.service, &c->op, &request, SPAN_OF(head), SPAN(""));
	if (rc != 0)
		command_refuse_for_now(c);
	return 0;
}

/* Executes "slots.SLOTS.BUSY.EVENT". Returns 0, or -EINVAL for a malformed command. */
static int execute_slots(struct worker *w, struct rp_span arguments)
{
	uint64_t slots, busy, event;
	bool has_slots = job_take_number(&arguments, &slots);
	bool has_busy = job_take_number(&arguments, &busy);
	bool has_event = job_take_number(&arguments, &event);

	if (!has_slots || !has_busy || !has_event)
		return -EINVAL;
	if (!w->exact_slots || slots > SLOTS_MAX)
		return -EINVAL;
	if (!w->has_stopped)
		w->slots = (int64_t)slots;
	worker_set_busy(w, busy, event);
	/* The report must not wait for a tick, because the worker's next commands free slots. */
	w->must_configure = true;
	worker_on_tick(&w->session);
	return 0;
}

/* Executes "ticket.ID". Returns 0, or -EINVAL for a malformed command. */
static int execute_ticket(struct worker *w, uint64_t id, struct rp_span secret)
{
	struct rp_nats *nats = w->session.conn->nats;
	uint8_t batch[RP_TICKET_BATCH_BYTES];
	struct rp_response response;
	struct rp_ticket ticket;

	if (!w->recovers || rp_uuid_parse(secret.data, secret.length, ticket.secret) != 0)
		return -EINVAL;
	job_chunks_flush(nats);
	memcpy(ticket.worker, w->subscriber.uuid, RP_UUID_BYTES);
	response = rp_ticket_response(id, &ticket, batch);
	submit_batch(w, &response, /* count= */ 0);
	return 0;
}

/* Executes "drop.ID", which frees the slot of a leg that a rejoin has replaced. */
static void execute_drop(struct worker *w, uint64_t id)
{
	struct rp_queue_request request = command_request(RP_QUEUE_DISCARD, w->subscriber.name);
	struct rp_queue_discard head = {
		.message.id = id, .is_response_lost = true, .is_rejoined = true};
	struct rp_nats *nats = w->session.conn->nats;
	struct command *c;
	int rc;

	job_chunks_flush(nats);
	memcpy(head.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	rp_subscriber_release(&w->subscriber, id, 1);
	c = worker_command_new(w, id, COUNT_END, 0);
	rc = rp_service_submit(nats->config.service, &c->op, &request, SPAN_OF(head), SPAN(""));
	if (rc != 0)
		command_refuse_for_now(c);
}

int job_worker_execute(struct job_session *s, struct rp_span verb, struct rp_span arguments,
	const struct nats_message *m)
{
	struct worker *w = (struct worker *)s;
	uint64_t id;

	if (rp_span_equal(verb, SPAN("stop"))) {
		job_worker_stop(s);
		return 0;
	}
	if (rp_span_equal(verb, SPAN("slots")))
		return execute_slots(w, arguments);
	if (!job_take_number(&arguments, &id))
		return -EINVAL;
	if (rp_span_equal(verb, SPAN("ack"))) {
		execute_settle(w, id, RP_QUEUE_ACK, /* attempt= */ 0, SPAN(""));
		return 0;
	}
	if (rp_span_equal(verb, SPAN("retry")))
		return execute_retry(w, id, arguments, m->payload);
	if (rp_span_equal(verb, SPAN("result"))) {
		execute_finish(w, id, RP_VERDICT_RESULT, /* attempt= */ 0, m);
		return 0;
	}
	if (rp_span_equal(verb, SPAN("fail"))) {
		execute_finish(w, id, RP_VERDICT_FAILURE, attempt_of(arguments), m);
		return 0;
	}
	if (rp_span_equal(verb, SPAN("progress"))) {
		execute_progress(w, id, m->payload);
		return 0;
	}
	if (rp_span_equal(verb, SPAN("reject"))) {
		execute_settle(w, id, RP_QUEUE_REJECT, attempt_of(arguments), m->payload);
		return 0;
	}
	if (rp_span_equal(verb, SPAN("return")))
		return execute_return(w, id, arguments);
	if (rp_span_equal(verb, SPAN("limit")))
		return execute_limit(w, id, arguments);
	if (rp_span_equal(verb, SPAN("fault"))) {
		w->fault_id = id;
		return 0;
	}
	if (rp_span_equal(verb, SPAN("ticket")))
		return execute_ticket(w, id, m->payload);
	if (rp_span_equal(verb, SPAN("drop"))) {
		execute_drop(w, id);
		return 0;
	}
	return execute_chunks(w, id, verb, arguments, m);
}
