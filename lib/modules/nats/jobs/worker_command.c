/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands that workers of both levels send to the queues, with their results and
 * confirmations. See worker_command_priv.h.
 */

#include <errno.h>

#include <modules/nats/jobs/worker_command_priv.h>
#include <modules/nats/jobs/worker_state_priv.h>

#define CONFIRMATIONS_BYTES_MAX 2048
/* The end of a job waits this long for its confirmation, unless the responses have this size. */
#define END_LINGER_NS (100 * RP_NS_PER_MS)
#define LINGERING_BYTES_MAX (64u << 10)
#define REPEAT_NS (250 * RP_NS_PER_MS)
/* A result without space is sent again after one progress report for each of these many bytes. */
#define HELD_BYTES_PER_REPORT (64u << 10)
#define HELD_REPORTS_MAX 16u
/* Two numbers of 20 digits, and their separators. */
#define CONFIRMATION_BYTES_MAX 48

#define TEXT_REDELIVERED "the queue has delivered the message again"

/* ---- Confirmations ---- */

void confirmations_flush(struct worker *w)
{
	struct rp_span text = rp_bytebuf_span(&w->confirmations);

	if (text.length == 0)
		return;
	/* The last item needs no separator. */
	text.length--;
	job_event_send(&w->session, &(struct job_event){.verb = SPAN("confirmed")}, text);
	w->confirmations.length = 0;
	w->lingering_bytes = 0;
}

/* Returns how long the confirmation of a command with this `count` may wait for further ones. */
static uint64_t confirmation_delay_ns(const struct command *c, uint64_t count)
{
	const struct worker *w = c->worker;

	/* A worker waits for credit, and for the end of its last jobs when it stops. */
	if (count != COUNT_END || w->slots == 0)
		return 0;
	/* The worker keeps a copy of each response until the confirmation. */
	if (w->confirmations.length >= CONFIRMATIONS_BYTES_MAX ||
		w->lingering_bytes >= LINGERING_BYTES_MAX)
		return 0;
	/*
	 * A resume repeats what is unconfirmed. That is harmless for the final chunk of a job, but
	 * a repeated `retry` could fail the message's next delivery.
	 */
	return c->body_bytes > 0 ? END_LINGER_NS : JOB_LINGER_NS;
}

/*
 * Adds "ID COUNT" or "ID end" to the next event `confirmed`, which tells the worker that it need
 * not send those chunks again. The ends of jobs are collected for a moment, to save events.
 */
static void confirm(const struct command *c, uint64_t count)
{
	struct worker *w = c->worker;
	struct rp_bytebuf *b = &w->confirmations;
	uint8_t *p = nats_bytebuf_reserve(w->session.conn, b, CONFIRMATION_BYTES_MAX);
	uint64_t delay_ns;

	p = nats_put_number(p, c->id);
	*p++ = ' ';
	if (count == COUNT_END)
		p = rp_span_write(p, SPAN("end"));
	else
		p = nats_put_number(p, count);
	*p++ = ' ';
	b->length = (size_t)(p - b->data);
	w->lingering_bytes += c->body_bytes;
	delay_ns = confirmation_delay_ns(c, count);
	if (delay_ns == 0)
		confirmations_flush(w);
	else
		job_session_tick_in(&w->session, delay_ns);
}

/* Takes a delivery from the worker. With `is_lost`, a job's requester may still rejoin. */
static void send_revoked(
	struct worker *w, uint64_t id, uint64_t event, bool is_lost, const char *reason)
{
	struct job_event e = {.verb = SPAN("revoked"), .count = 2, .numbers = {id, event}};

	if (is_lost && w->recovers)
		e.key = SPAN("lost");
	confirmations_flush(w);
	job_event_send(&w->session, &e, nats_span(reason));
}

static void send_resend(struct worker *w, uint64_t id, const char *reason)
{
	const struct job_event e = {.verb = SPAN("resend"), .count = 1, .numbers = {id}};

	job_event_send(&w->session, &e, nats_span(reason));
}

void worker_send_notice(struct worker *w, const struct rp_queue_notice *notice)
{
	if (notice->kind == RP_NOTICE_ROLL_CALL)
		send_resend(
			w, notice->id, "the dispatcher asks whether the worker has the delivery");
	else
		send_revoked(w, notice->id, notice->event, notice->kind == RP_NOTICE_LOSS,
			/* reason= */ NULL);
}

/* ---- Commands ---- */

struct kept_reply *kept_reply_of(const struct command *c)
{
	return (struct kept_reply *)c->reply->data;
}

static void kept_reply_free(struct command *c)
{
	const struct kept_reply *kept = kept_reply_of(c);

	if (kept->is_late)
		c->worker->late_replies--;
	rp_buffer_put(kept->verdict.buffer);
	rp_buffer_put(c->reply);
}

void worker_command_free(struct command *c)
{
	struct rp_nats_conn *conn = c->worker->session.conn;

	if (c->reply)
		kept_reply_free(c);
	if (c->progress) {
		nats_charge(conn, -(int64_t)sizeof(*c->progress));
		rp_slab_free(c->progress);
	}
	if (c->is_question)
		rp_hmap_remove(&c->worker->questions, &c->by_id);
	rp_list_remove(&c->link);
	nats_charge(conn, -(int64_t)(sizeof(*c) + c->body_bytes));
	conn->jobs.command_bytes -= c->body_bytes;
	/* The parser may wait for these bytes; see job_workers_must_wait(). */
	if (conn->work.is_paused)
		nats_wake_input(conn);
	rp_slab_free(c);
}

bool command_status_is_permanent(enum rp_qstatus status)
{
	static const bool permanent[RP_QSTATUS_COUNT] = {
		[RP_Q_NOT_LIVE] = true,
		[RP_Q_NOT_FOUND] = true,
		[RP_Q_NOT_HOLDER] = true,
		[RP_Q_TOO_LARGE] = true,
		[RP_Q_INVALID] = true,
	};

	return status < RP_QSTATUS_COUNT && permanent[status];
}

/* Sends the result of a command to a worker of the full protocol. */
static void report_result(const struct command *c, const struct rp_queue_result *result)
{
	enum rp_qstatus status = result->status;
	struct worker *w = c->worker;

	/* A job without a reply queue has nobody to read its chunks, which is no failure. */
	if (status == RP_Q_OK || status == RP_Q_NOT_A_JOB) {
		bool has_answer = c->is_query && status == RP_Q_OK;

		if (c->is_query || c->count == COUNT_END)
			/* The result counts the chunks that the reply stream has. */
			confirm(c, has_answer ? result->next_chunk : c->count);
	} else if (command_status_is_permanent(status)) {
		/* If the job was cancelled instead, the queue's own revocation follows. */
		bool is_lost = status == RP_Q_NOT_LIVE || status == RP_Q_NOT_FOUND;

		/*
		 * The worker must give the job up. No event of the queue stands behind this, hence
		 * the 0.
		 */
		send_revoked(w, c->id, 0, is_lost, rp_qstatus_text(status));
	} else {
		/* The failure may pass, so the worker is asked to send the command again. */
		send_resend(w, c->id, rp_qstatus_text(status));
	}
}

void command_on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct worker *w = c->worker;

	/* A basic worker gets no results, but may have waited for this result to stop. */
	if (!job_session_is_basic(&w->session))
		report_result(c, result);
	else if (w->unsubscribed)
		job_session_tick_in(&w->session, 0);
	worker_command_free(c);
}

void command_on_returned(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);

	if (result->status == RP_Q_OK || command_status_is_permanent(result->status)) {
		/* In either case, the worker no longer has the delivery. */
		confirm(c, COUNT_END);
		confirmations_flush(c->worker);
	} else if (result->status != RP_Q_EXISTS) {
		/* RP_Q_EXISTS needs no answer, because a later delivery replaces this delivery. */
		report_result(c, result);
	}
	worker_command_free(c);
}

inline struct command *worker_command_new(
	struct worker *w, uint64_t id, uint64_t count, size_t body_bytes)
{
	struct command *c = rp_slab_alloc(&w->session.conn->nats->jobs.slab, sizeof(*c));

	*c = (struct command){.op.done = command_on_result,
		.worker = w,
		.id = id,
		.count = count,
		.body_bytes = (uint32_t)body_bytes};
	rp_list_push_back(&w->commands, &c->link);
	nats_charge(w->session.conn, (int64_t)(sizeof(*c) + body_bytes));
	w->session.conn->jobs.command_bytes += body_bytes;
	return c;
}

void worker_command_defer(struct command *c)
{
	rp_list_remove(&c->link);
	rp_list_push_back(&c->worker->deferred, &c->link);
	job_session_tick_in(&c->worker->session, REPEAT_NS);
}

static void on_held_progress(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);

	c->reports_left--;
	if (c->reports_left > 0 && result->status == RP_Q_OK)
		worker_command_defer(c);
	else
		command_on_result(op, &(struct rp_queue_result){.status = RP_Q_OUTCOMES_FULL});
}

/*
 * Delays the `resend` for a large result without space, which would otherwise arrive ten times a
 * second for up to a day. The node reports the worker's progress meanwhile.
 */
static void hold_result(struct command *refused)
{
	struct command *c =
		worker_command_new(refused->worker, refused->id, COUNT_END, /* body_bytes= */ 0);

	c->op.done = on_held_progress;
	c->reports_left =
		(uint8_t)RP_MIN(refused->body_bytes / HELD_BYTES_PER_REPORT, HELD_REPORTS_MAX);
	worker_command_defer(c);
	worker_command_free(refused);
}

void worker_command_abandon(struct command *c)
{
	rp_service_abandon(c->worker->session.conn->nats->config.service, &c->op);
	worker_command_free(c);
}

struct command *question_find(const struct worker *w, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&w->questions, id);

	return n ? RP_CONTAINER_OF(n, struct command, by_id) : NULL;
}

void question_open(struct command *c)
{
	struct command *earlier = question_find(c->worker, c->id);

	if (earlier)
		worker_command_abandon(earlier);
	c->is_question = true;
	rp_hmap_add(&c->worker->questions, &c->by_id, c->id);
}

/* Handles the result of the question whether the worker has a message after all. */
static void on_verified(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);

	if (result->status == RP_Q_OK)
		send_resend(c->worker, c->id, TEXT_REDELIVERED);
	else
		report_result(c, result);
	worker_command_free(c);
}

void command_on_settled(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct worker *w = c->worker;
	uint64_t id = c->id;

	/* The worker needs no answer, because a later delivery replaces the one that has ended. */
	if (result->status == RP_Q_EXISTS) {
		worker_command_free(c);
		return;
	}
	if (result->status != RP_Q_NOT_FOUND && result->status != RP_Q_NOT_HOLDER) {
		command_on_result(op, result);
		return;
	}
	worker_command_free(c);
	if (question_find(w, id)) {
		send_resend(w, id, rp_qstatus_text(result->status));
		return;
	}
	c = worker_command_new(w, id, COUNT_END, /* body_bytes= */ 0);
	c->op.done = on_verified;
	question_open(c);
	worker_command_defer(c);
}

void command_on_finished(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct rp_queue_result own = *result;

	if (own.status == RP_Q_OUTCOMES_FULL && c->body_bytes >= HELD_BYTES_PER_REPORT) {
		hold_result(c);
		return;
	}
	/* The message has ended already, perhaps by an earlier copy of the command. */
	if (own.status == RP_Q_NOT_FOUND)
		own.status = RP_Q_OK;
	command_on_settled(op, &own);
}

void command_on_progress(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	bool has_newer_value = c->progress && c->progress->is_unsent;

	if (result->status == RP_Q_OK && c->attempts > 0) {
		c->attempts = 0;
		confirm(c, /* count= */ 0);
	}
	if (result->status == RP_Q_OK && !has_newer_value) {
		worker_command_free(c);
	} else if (command_status_is_permanent(result->status)) {
		report_result(c, result);
		worker_command_free(c);
	} else {
		worker_command_defer(c);
	}
}

void questions_overtake(struct worker *w, const struct rp_queue_delivery *d)
{
	for (uint32_t i = 0; i < d->count; i++) {
		struct command *c = question_find(w, d->first_id + i);

		if (!c || c->reply || c->attempt >= d->deliveries)
			continue;
		/*
		 * The worker may take this delivery for a repetition of one that it has ended, or
		 * whose limit it is waiting for.
		 */
		if (c->op.done == on_verified || c->attempts > 0)
			send_resend(w, c->id, TEXT_REDELIVERED);
		worker_command_abandon(c);
	}
}

int respond_by_lookup(const struct rp_nats_conn *conn, struct rp_operation *op,
	struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES], struct rp_response response)
{
	response.user = rp_rights_user(conn->client.rights);
	return rp_service_respond(conn->nats->config.service, op, queue, uuid, &response);
}

int command_submit_chunks(struct command *c, const struct rp_response *response)
{
	struct rp_subscriber *sub = &c->worker->subscriber;

	/* An open subscriber remembers where the responses of the jobs that it delivered go. */
	if (sub->service) {
		int rc = rp_subscriber_respond(sub, &c->op, response);

		if (rc != -ENOENT)
			return rc;
	}
	/* The worker has got the job in another session, so the service has to look the job up. */
	return respond_by_lookup(c->worker->session.conn, &c->op, sub->name, sub->uuid, *response);
}

struct rp_queue_request command_request(enum rp_queue_command type, struct rp_span queue)
{
	return (struct rp_queue_request){
		.type = type, .name = queue, .hash = rp_queue_hash(queue.data, queue.length)};
}

int worker_submit_ack(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref)
{
	struct rp_queue_request request = command_request(RP_QUEUE_ACK, queue);
	const struct rp_queue_range range = {ref->id, /* count= */ 1};
	struct rp_queue_ack ack = {.flags = ref->flags};

	/* A worker takes its next delivery without the confirmation. */
	request.is_unawaited = true;
	memcpy(ack.consumer, ref->consumer, RP_UUID_BYTES);
	return rp_service_submit(service, op, &request, SPAN_OF(ack), SPAN_OF(range));
}

int worker_submit_reject(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref, uint32_t attempt, struct rp_span reason)
{
	struct rp_queue_request request = command_request(RP_QUEUE_REJECT, queue);
	const struct rp_queue_reject reject = {.message = *ref, .attempt = attempt};

	reason.length = RP_MIN(reason.length, RP_QUEUE_REASON_BYTES_MAX);
	return rp_service_submit(service, op, &request, SPAN_OF(reject), reason);
}

void command_refuse_for_now(struct command *c)
{
	c->op.done(&c->op, &(struct rp_queue_result){.status = RP_Q_LIMIT});
}

void command_submit_verdict(struct command *c, struct rp_verdict *verdict)
{
	const struct worker *w = c->worker;
	int rc;

	verdict->queue = w->subscriber.name;
	verdict->uuid = w->subscriber.uuid;
	verdict->message_id = c->id;
	rc = rp_service_report(w->session.conn->nats->config.service, &c->op, verdict);
	if (rc != 0)
		command_refuse_for_now(c);
}

void command_submit_progress(struct command *c)
{
	struct rp_verdict verdict = {.kind = RP_VERDICT_PROGRESS, .attempts = c->attempts};
	struct kept_progress copy;

	if (c->progress) {
		c->progress->is_unsent = false;
		/* The result may free the command while the service still uses the bytes. */
		copy = *c->progress;
		verdict.progress = (struct rp_span){copy.text, copy.bytes};
	}
	command_submit_verdict(c, &verdict);
}

void command_submit_kept_reply(struct command *c)
{
	struct rp_verdict verdict = kept_reply_of(c)->verdict;
	/* The result may free the command while the service still uses the bytes. */
	struct rp_buffer *bytes = rp_buffer_get(verdict.buffer ? verdict.buffer : c->reply);

	command_submit_verdict(c, &verdict);
	rp_buffer_put(bytes);
}

void commands_repeat(struct worker *w)
{
	struct rp_nats *nats = w->session.conn->nats;
	struct rp_list due;

	nats_work_take(&due, &w->deferred);
	while (nats->budget > 0 && !rp_list_empty(&due)) {
		struct rp_list *link = rp_list_pop_front(&due);
		struct command *c = rp_list_entry(link, struct command, link);

		nats->budget -= RP_COST_ITEM;
		rp_list_push_back(&w->commands, link);
		if (c->reply)
			command_submit_kept_reply(c);
		else
			command_submit_progress(c);
	}
	nats_work_put_back(&due, &w->deferred);
	if (!rp_list_empty(&w->deferred))
		job_session_tick_in(&w->session, REPEAT_NS);
}

void chunk_append(struct rp_bytebuf *batch, struct rp_span key, struct rp_span body, uint8_t flags)
{
	const struct rp_message m = {.key = key, .value = body, .flags = flags | RP_MESSAGE_RAW};
	uint8_t *p = nats_bytebuf_append(/* conn= */ NULL, batch, rp_message_size(&m));

	rp_message_write(p, &m);
}

struct rp_span chunk_finish(
	struct rp_bytebuf *batch, struct rp_buffer **buffer, struct rp_span body, uint8_t flags)
{
	struct rp_message_header *h = nats_bytebuf_append(/* conn= */ NULL, batch, sizeof(*h));

	*h = (struct rp_message_header){(uint32_t)body.length, .flags = flags | RP_MESSAGE_RAW};
	if (*buffer) {
		bool has_moved = rp_buffer_prepend(*buffer, rp_bytebuf_span(batch), &body);

		if (has_moved)
			return body;
	}
	*buffer = NULL;
	nats_bytebuf_write(/* conn= */ NULL, batch, body);
	return rp_bytebuf_span(batch);
}

void failure_append(
	struct rp_bytebuf *batch, struct rp_span code, struct rp_span reason, uint8_t flags)
{
	size_t bytes_max = RP_CHUNK_REASON_BYTES_MAX;

	/* A frame and a traceback may follow a reason that is within its limit. */
	if (reason.length > bytes_max && memchr(reason.data, '\0', bytes_max + 1))
		bytes_max += 1 + RP_FRAME_TEXT_BYTES_MAX + 1 + RP_TRACEBACK_BYTES_MAX;
	code.length = RP_MIN(code.length, (size_t)UINT8_MAX);
	reason.length = RP_MIN(reason.length, bytes_max);
	chunk_append(batch, code, reason, flags | RP_MESSAGE_FINAL | RP_MESSAGE_FAILED);
}
