/* SPDX-License-Identifier: Apache-2.0 */

/* The workers of jobs over NATS. See worker_session_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <modules/nats/conn/headers_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/jobs/running_priv.h>
#include <modules/nats/jobs/worker_session_priv.h>
#include <model/job_output.h>
#include <model/key.h>
#include <model/record.h>

#define SLOTS_MAX 1000000
#define BATCH_BYTES_MAX 32768
#define CONFIRMATIONS_BYTES_MAX 2048
/* The end of a job waits this long for its confirmation, unless the responses have this size. */
#define END_LINGER_NS (100 * RP_NS_PER_MS)
#define LINGERING_BYTES_MAX (64u << 10)
#define REOPEN_NS (100 * RP_NS_PER_MS)
#define REPEAT_NS (250 * RP_NS_PER_MS)
/* A result without space is sent again after one progress report for each of these many bytes. */
#define HELD_BYTES_PER_REPORT (64u << 10)
#define HELD_REPORTS_MAX 16u
/* The `count` of a command that ends a job or settles a message. */
#define COUNT_END UINT64_MAX
/* The `slots` of a worker that leaves its prefetch to the queue. */
#define SLOTS_DEFAULT (-1)
/* Two numbers of 20 digits, and their separators. */
#define CONFIRMATION_BYTES_MAX 48

#define TEXT_REDELIVERED "the queue has delivered the message again"

/* The space for a reply subject's prefix, dots and numbers. */
#define REPLY_SUBJECT_EXTRA_BYTES 128

/* The space for the version line and the node's own headers of a delivery. */
#define OWN_HEADERS_BYTES (128 + JOB_ESCAPED_BYTES_MAX)

struct worker {
	struct job_session session;
	struct rp_subscriber subscriber;
	struct rp_list commands;
	struct rp_list deferred;	 /* The commands that the next tick repeats. */
	struct rp_hmap questions;	 /* The newest open question for each message, by the id. */
	bool takes_tasks;		 /* The worker has the ability `tasks`, or is basic. */
	bool takes_waits;		 /* The worker has the ability `history`. */
	bool sets_limits;		 /* The worker has the ability `limits`. */
	struct rp_bytebuf confirmations; /* The payload of the next event `confirmed`. */
	uint64_t lingering_bytes;	 /* The size of the final chunks that the event confirms. */
	int64_t slots;			 /* 0 if not ready or stopped, or SLOTS_DEFAULT. */
	bool has_stopped;		 /* `slots` stays 0. */
	bool must_configure;		 /* The subscription has outdated settings. */
	uint64_t last_deadline_ns;	 /* No delivered job has a later deadline. */
	uint64_t fault_id; /* The message whose next result is the worker's fault, or 0. */
	char capabilities[RP_CAP_BYTES_MAX + 1];
	char name[RP_CONSUMER_NAME_BYTES_MAX + 1];

	/* See the fields of the same names in struct rp_consumer_settings. */
	bool exact_slots, reruns_jobs, recovers;
	uint32_t busy;
	uint64_t busy_event;

	/* For a basic worker. */
	bool unsubscribed;
	uint64_t deliveries, deliveries_max;
	uint64_t unacked;	/* The plain messages without a reply on this shard. */
	struct rp_span address; /* "SUBJECT SID". */
	uint8_t token[JOB_TOKEN_BYTES];
	struct running_tasks running;
	uint32_t late_replies; /* The replies to revoked tasks that have no result yet. */

	uint8_t text[]; /* The queue's name, and the address. */
};

struct kept_reply {
	struct rp_verdict verdict; /* Has a reference to its buffer. */
	bool is_late;		   /* The reply counts in worker.late_replies. */
	uint8_t text[];		   /* The code, the reason, and a result without a buffer. */
};

/* The latest value of the command `progress`. */
struct kept_progress {
	bool is_unsent; /* The value has arrived after the command was last submitted. */
	uint16_t bytes;
	uint8_t text[RP_TASK_PROGRESS_BYTES_MAX];
};

/* Chunks, or a command that settles a message, that wait for their result. */
struct command {
	struct rp_operation op;
	struct rp_list link;
	struct worker *worker;
	uint64_t id;
	uint64_t count; /* The job's number of chunks after the command, or COUNT_END. */
	uint32_t body_bytes;
	bool is_query;	      /* The command has no chunks, and waits until the job has credit. */
	bool is_question;     /* The command is in worker.questions. */
	uint8_t reports_left; /* For a result without space: the progress reports until `resend`. */
	uint32_t attempt;     /* The delivery that a question concerns, or 0 if unknown. */
	uint16_t attempts; /* For the command `limit`, which is a progress report with an answer. */
	struct rp_hmap_node by_id;
	struct rp_buffer *reply;	/* Contains a struct kept_reply, or is NULL. */
	struct kept_progress *progress; /* NULL unless the command is a report with a value. */
};

static const struct rp_subscriber_ops subscriber_ops;

static struct worker *worker_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct worker, subscriber);
}

/* Returns true if the worker has a subscription, which the queue may have ended since the open. */
static bool is_subscribed(const struct worker *w)
{
	return w->subscriber.by_handle.key != 0;
}

/* ---- Confirmations ---- */

static void confirmations_flush(struct worker *w)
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

/* In the protocol, a greeting is a revocation of the id 0. */
static void send_notice(struct worker *w, const struct rp_queue_notice *notice)
{
	if (notice->kind == RP_NOTICE_ROLL_CALL)
		send_resend(
			w, notice->id, "the dispatcher asks whether the worker has the delivery");
	else
		send_revoked(w, notice->id, notice->event, notice->kind == RP_NOTICE_LOSS,
			/* reason= */ NULL);
}

/* ---- Commands ---- */

static struct kept_reply *kept_reply_of(const struct command *c)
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

static void command_free(struct command *c)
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

/* Returns true if repeating a command cannot help, so that the worker should give the job up. */
static bool is_permanent(enum rp_qstatus status)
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
	} else if (is_permanent(status)) {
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

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct worker *w = c->worker;

	/* A basic worker gets no results, but its end may have waited for this one. */
	if (!job_session_is_basic(&w->session))
		report_result(c, result);
	else if (w->unsubscribed)
		job_session_tick_in(&w->session, 0);
	command_free(c);
}

/*
 * Handles the result of the command `return`. The message may come again at once with the same id
 * and attempt, and no answer must seem to concern that delivery.
 */
static void on_returned(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);

	if (result->status == RP_Q_OK || is_permanent(result->status)) {
		/* In either case, the worker no longer has the delivery. */
		confirm(c, COUNT_END);
		confirmations_flush(c->worker);
	} else if (result->status != RP_Q_EXISTS) {
		/* RP_Q_EXISTS needs no answer, because a later delivery replaces this one. */
		report_result(c, result);
	}
	command_free(c);
}

/* Returns a command for the message `id`. The connection also pays for `body_bytes`. */
static inline struct command *command_new(
	struct worker *w, uint64_t id, uint64_t count, size_t body_bytes)
{
	struct command *c = rp_slab_alloc(&w->session.conn->nats->jobs.slab, sizeof(*c));

	*c = (struct command){.op.done = on_result,
		.worker = w,
		.id = id,
		.count = count,
		.body_bytes = (uint32_t)body_bytes};
	rp_list_push_back(&w->commands, &c->link);
	nats_charge(w->session.conn, (int64_t)(sizeof(*c) + body_bytes));
	w->session.conn->jobs.command_bytes += body_bytes;
	return c;
}

/* Makes a later tick submit a command's kept reply, or else a progress report. */
static void command_defer(struct command *c)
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
		command_defer(c);
	else
		on_result(op, &(struct rp_queue_result){.status = RP_Q_OUTCOMES_FULL});
}

/*
 * Delays the `resend` for a large result without space, which would otherwise arrive ten times a
 * second for up to a day. The node reports the worker's progress meanwhile.
 */
static void hold_result(struct command *refused)
{
	struct command *c =
		command_new(refused->worker, refused->id, COUNT_END, /* body_bytes= */ 0);

	c->op.done = on_held_progress;
	c->reports_left =
		(uint8_t)RP_MIN(refused->body_bytes / HELD_BYTES_PER_REPORT, HELD_REPORTS_MAX);
	command_defer(c);
	command_free(refused);
}

/* Frees a command, whose result is then ignored. */
static void command_abandon(struct command *c)
{
	rp_service_abandon(c->worker->session.conn->nats->config.service, &c->op);
	command_free(c);
}

static struct command *question_find(const struct worker *w, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&w->questions, id);

	return n ? RP_CONTAINER_OF(n, struct command, by_id) : NULL;
}

/* Makes a command the open question for its message, in place of an earlier one. */
static void question_open(struct command *c)
{
	struct command *earlier = question_find(c->worker, c->id);

	if (earlier)
		command_abandon(earlier);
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
	command_free(c);
}

/*
 * Handles the result of a command that ends a delivery. A result waits for a commit, so a new
 * delivery of the message can overtake a refusal. A revocation would then take a message from the
 * worker that the dispatcher has assigned to it. The node therefore first asks with a progress
 * report, which questions_overtake() protects from that race.
 */
static void on_settled(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct worker *w = c->worker;
	uint64_t id = c->id;

	/* The worker needs no answer, because a later delivery replaces the one that has ended. */
	if (result->status == RP_Q_EXISTS) {
		command_free(c);
		return;
	}
	if (result->status != RP_Q_NOT_FOUND && result->status != RP_Q_NOT_HOLDER) {
		on_result(op, result);
		return;
	}
	command_free(c);
	if (question_find(w, id)) {
		send_resend(w, id, rp_qstatus_text(result->status));
		return;
	}
	c = command_new(w, id, COUNT_END, /* body_bytes= */ 0);
	c->op.done = on_verified;
	question_open(c);
	command_defer(c);
}

/* Handles the result of `result` or `fail`. */
static void on_finished(struct rp_operation *op, const struct rp_queue_result *result)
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
	on_settled(op, &own);
}

/* Handles the result of the command `progress`, which the worker itself never repeats. */
static void on_progress(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	bool has_newer_value = c->progress && c->progress->is_unsent;

	if (result->status == RP_Q_OK && c->attempts > 0) {
		c->attempts = 0;
		confirm(c, /* count= */ 0);
	}
	if (result->status == RP_Q_OK && !has_newer_value) {
		command_free(c);
	} else if (is_permanent(result->status)) {
		report_result(c, result);
		command_free(c);
	} else {
		command_defer(c);
	}
}

/* Drops the open questions about earlier attempts of the messages in a delivery. */
static void questions_overtake(struct worker *w, const struct rp_queue_delivery *d)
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
		command_abandon(c);
	}
}

/* Works as rp_service_respond(), and charges the user of a connection. */
static int respond_by_lookup(const struct rp_nats_conn *conn, struct rp_operation *op,
	struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES], struct rp_response response)
{
	response.user = rp_rights_user(conn->client.rights);
	return rp_service_respond(conn->nats->config.service, op, queue, uuid, &response);
}

/* Submits chunks. Returns 0, -EAGAIN, or RP_SERVICE_DONE if response->result has been filled. */
static int submit_chunks(struct command *c, const struct rp_response *response)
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

static struct rp_queue_request queue_request(enum rp_queue_command type, struct rp_span queue)
{
	return (struct rp_queue_request){
		.type = type, .name = queue, .hash = rp_queue_hash(queue.data, queue.length)};
}

/* Acks a plain message. Returns 0 or -EAGAIN. */
static int submit_ack(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref)
{
	struct rp_queue_request request = queue_request(RP_QUEUE_ACK, queue);
	const struct rp_queue_range range = {ref->id, /* count= */ 1};
	struct rp_queue_ack ack = {.flags = ref->flags};

	/* A worker takes its next delivery without the confirmation. */
	request.is_unawaited = true;
	memcpy(ack.consumer, ref->consumer, RP_UUID_BYTES);
	return rp_service_submit(service, op, &request, SPAN_OF(ack), SPAN_OF(range));
}

/* Rejects a message. Returns 0 or -EAGAIN. */
static int submit_reject(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref, uint32_t attempt, struct rp_span reason)
{
	struct rp_queue_request request = queue_request(RP_QUEUE_REJECT, queue);
	const struct rp_queue_reject reject = {.message = *ref, .attempt = attempt};

	reason.length = RP_MIN(reason.length, RP_QUEUE_REASON_BYTES_MAX);
	return rp_service_submit(service, op, &request, SPAN_OF(reject), reason);
}

/* Ends a command that the service cannot take now, so that the command is sent again. */
static void refuse_for_now(struct command *c)
{
	c->op.done(&c->op, &(struct rp_queue_result){.status = RP_Q_LIMIT});
}

/* Submits a verdict, to which the function adds the worker and the message of the command. */
static void submit_verdict(struct command *c, struct rp_verdict *verdict)
{
	const struct worker *w = c->worker;
	int rc;

	verdict->queue = w->subscriber.name;
	verdict->uuid = w->subscriber.uuid;
	verdict->message_id = c->id;
	rc = rp_service_report(w->session.conn->nats->config.service, &c->op, verdict);
	if (rc != 0)
		refuse_for_now(c);
}

static void submit_progress(struct command *c)
{
	struct rp_verdict verdict = {.kind = RP_VERDICT_PROGRESS, .attempts = c->attempts};
	struct kept_progress copy;

	if (c->progress) {
		c->progress->is_unsent = false;
		/* The result may free the command while the service still uses the bytes. */
		copy = *c->progress;
		verdict.progress = (struct rp_span){copy.text, copy.bytes};
	}
	submit_verdict(c, &verdict);
}

static void submit_kept_reply(struct command *c)
{
	struct rp_verdict verdict = kept_reply_of(c)->verdict;
	/* The result may free the command while the service still uses the bytes. */
	struct rp_buffer *bytes = rp_buffer_get(verdict.buffer ? verdict.buffer : c->reply);

	submit_verdict(c, &verdict);
	rp_buffer_put(bytes);
}

/* Submits the commands again that have failed for now, within the budget. */
static void commands_repeat(struct worker *w)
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
			submit_kept_reply(c);
		else
			submit_progress(c);
	}
	nats_work_put_back(&due, &w->deferred);
	if (!rp_list_empty(&w->deferred))
		job_session_tick_in(&w->session, REPEAT_NS);
}

static void chunk_append(
	struct rp_bytebuf *batch, struct rp_span key, struct rp_span body, uint8_t flags)
{
	const struct rp_message m = {.key = key, .value = body, .flags = flags | RP_MESSAGE_RAW};
	uint8_t *p = nats_bytebuf_append(/* conn= */ NULL, batch, rp_message_size(&m));

	rp_message_write(p, &m);
}

/*
 * Appends the last chunk to a batch, and returns the whole batch. A large body is not copied: if it
 * lies in `*buffer` with enough headroom, the batch is copied in front of it instead. Otherwise
 * `*buffer` becomes NULL.
 */
static struct rp_span chunk_finish(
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

/* Adds the final chunk of a job that has failed. The key of that chunk is the error code. */
static void failure_append(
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

/* ---- Deliveries ---- */

/* What a basic worker is told about a delivery, besides the message itself. */
struct basic_delivery {
	enum job_kind kind;
	uint64_t id;
	uint32_t attempt;
	uint64_t left_ms; /* Only for a job. */
	bool is_idempotent;
};

/* Returns the header block of a job or a task for a basic worker. */
static struct rp_span basic_headers(
	struct rp_nats *nats, const struct basic_delivery *d, const struct job_event *e)
{
	struct rp_span block = e->headers;
	uint8_t *start, *p;

	nats->jobs.delivery_headers.length = 0;
	start = nats_bytebuf_reserve(
		/* conn= */ NULL, &nats->jobs.delivery_headers, block.length + OWN_HEADERS_BYTES);
	if (d->kind == JOB_KIND_JOB) {
		p = rp_span_write(start, SPAN("NATS/1.0\r\n" JOB_TIMEOUT_HEADER ": "));
		p = nats_put_number(p, d->left_ms);
		if (d->is_idempotent)
			p = rp_span_write(p, SPAN("\r\n" RP_IDEMPOTENT_HEADER ": true"));
	} else {
		p = rp_span_write(start, SPAN("NATS/1.0\r\nRingpost-Task-Id: "));
		p = job_escape_header(p, e->key);
		p = rp_span_write(p, SPAN("\r\nRingpost-Task-Attempt: "));
		p = nats_put_number(p, d->attempt);
	}
	p = rp_span_write(p, SPAN("\r\n"));
	/* The submitter's headers follow, or else only the empty line. */
	if (!nats_skip(&block, SPAN("NATS/1.0\r\n")))
		block = SPAN("\r\n");
	p = rp_span_write(p, block);
	return nats_span_between(start, p);
}

/*
 * Returns a message that a basic worker has not got to its queue, without counting the delivery.
 * The caller is a callback of the service, so the command is deferred.
 *
 * @param event The delivery to undo, or 0 for any.
 */
static void give_back(struct worker *w, uint64_t id, uint64_t event)
{
	struct rp_queue_undeliver head = {
		.message.id = id, .event = event, .has_event = event != 0};
	struct rp_nats *nats = w->session.conn->nats;
	bool was_in_callback = nats_callback_begin(nats);

	memcpy(head.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	nats_submit(w->session.conn, &(struct nats_command){.type = RP_QUEUE_UNDELIVER,
					     .queue = w->subscriber.name,
					     .hash = w->subscriber.hash,
					     .head = SPAN_OF(head)});
	nats_callback_end(nats, was_in_callback);
}

/* Returns the key of a basic worker. The lowest bit keeps it apart from the basic requester's. */
static uint64_t key_of(const struct rp_nats_conn *conn, struct rp_span sid)
{
	uint64_t hash = rp_hash(&conn->nats->config.node->hash_key, sid.data, sid.length);

	return hash | JOB_BASIC_KEY | 1;
}

static void unsubscribe(struct worker *w)
{
	struct rp_nats_conn *conn = w->session.conn;

	w->unsubscribed = true;
	job_worker_stop(&w->session);
	/* The client may use the sid again while this worker finishes its jobs. */
	rp_hmap_remove(&conn->jobs.by_key, &w->session.by_key);
	rp_hmap_add(&conn->jobs.by_key, &w->session.by_key, key_of(conn, SPAN_OF(w->token)));
}

/* Sends a message to a basic worker as a request, in place of the event `e`. */
static void send_basic(struct worker *w, const struct basic_delivery *d, const struct job_event *e,
	struct rp_span body)
{
	static const uint8_t letters[] = {
		[JOB_KIND_JOB] = 'R', [JOB_KIND_MESSAGE] = 'A', [JOB_KIND_TASK] = 'T'};
	uint8_t address[LINE_BYTES_MAX + JOB_ESCAPED_BYTES_MAX + REPLY_SUBJECT_EXTRA_BYTES];
	struct rp_nats_conn *conn = w->session.conn;
	struct rp_span headers = e->headers;
	uint8_t *p;

	/* The reply subject has all that another node needs to execute the reply. */
	p = rp_span_write(address, w->address);
	p = rp_span_write(p, SPAN(" " JOB_PREFIX));
	*p++ = letters[d->kind];
	*p++ = '.';
	p = rp_span_write(p, SPAN_OF(w->token));
	if (d->kind == JOB_KIND_TASK) {
		*p++ = '-';
		p = nats_put_number(p, d->attempt);
		running_add(&w->running, d->id, d->attempt);
	}
	*p++ = '.';
	p = nats_put_number(p, d->id);
	*p++ = '.';
	p = job_escape(p, w->subscriber.name);
	if (d->kind == JOB_KIND_MESSAGE)
		w->unacked++;
	else
		headers = basic_headers(conn->nats, d, e);
	job_message_send(conn, nats_span_between(address, p), headers, e->buffer, body);
	w->deliveries++;
	/* The client has asked, with UNSUB and a count, for only this many messages. */
	if (w->deliveries == w->deliveries_max)
		unsubscribe(w);
}

static void send_rejoin(
	struct worker *w, uint64_t id, uint64_t event, const struct rp_rejoin *rejoin)
{
	const struct job_event e = {.verb = SPAN("rejoin"),
		.count = 5,
		.numbers = {id, event, rejoin->job_id, rejoin->leg, rejoin->chunk_count}};
	uint8_t secret[JOB_TOKEN_BYTES];

	job_token_write(secret, rejoin->ticket.secret);
	job_event_send(&w->session, &e, SPAN_OF(secret));
}

/*
 * Sends `m`, the message at position `index` of a delivery, to the worker: as the event `job`,
 * `task` or `message`, or as a request to a basic worker.
 */
static void deliver(struct worker *w, const struct rp_queue_delivery *d, uint32_t index,
	const struct rp_message *m)
{
	struct rp_nats *nats = w->session.conn->nats;
	uint64_t id = d->first_id + index;
	uint64_t event = d->first_event + RP_QUEUE_EVENT_STRIDE * index;
	struct job_event e = {
		.verb = SPAN("message"),
		.count = 3,
		.numbers = {id, event, d->deliveries},
		.key = m->key,
		.buffer = d->buffer,
	};
	enum job_kind kind = JOB_KIND_MESSAGE;
	const struct rp_fields *fields = NULL;
	bool is_idempotent = false;
	uint64_t left_ms = 0;
	struct rp_fields storage;

	if (m->fields.length > 0)
		fields = rp_delivery_fields(d, m, &storage);
	if (fields && fields->headers.length > 0)
		e.headers = nats_headers_format(&nats->jobs.delivery_block, m);
	/* The event for a job has its times and its id in place of the key. */
	if (fields && fields->job_id) {
		uint64_t left_us = rp_job_left_us(fields, d->age_ns);
		bool wants_ticket = w->recovers && fields->meta.mode == RP_JOB_RECOVERABLE;

		rp_subscriber_hold(&w->subscriber, d, m->key, fields);
		/* The time is rounded up to whole milliseconds. */
		left_ms = (left_us + 999) / 1000;
		kind = JOB_KIND_JOB;
		e.verb = SPAN("job");
		e.key.length = 0;
		e.numbers[e.count++] = left_ms;
		e.numbers[e.count++] = d->age_ns / RP_NS_PER_MS;
		e.numbers[e.count++] = fields->job_id;
		/* has_jobs() stops waiting for replies after this time. */
		w->last_deadline_ns =
			RP_MAX(w->last_deadline_ns, nats->now_ns + left_us * RP_NS_PER_US);
		if (fields->meta.rejoin) {
			send_rejoin(w, id, event, fields->meta.rejoin);
			return;
		}
		is_idempotent = fields->is_idempotent;
		if (wants_ticket || is_idempotent)
			e.numbers[e.count++] = wants_ticket;
		if (is_idempotent)
			e.numbers[e.count++] = 1;
	} else if (fields && rp_fields_have_task(fields) && w->takes_tasks) {
		kind = JOB_KIND_TASK;
		e.verb = SPAN("task");
		e.numbers[e.count++] =
			RP_MIN(fields->task.max_bytes, nats->settings.payload_bytes_max);
		if (w->takes_waits)
			e.numbers[e.count++] = d->age_ns / RP_NS_PER_MS;
		if (w->sets_limits)
			e.numbers[e.count++] = fields->task.has_default_attempts;
	}
	nats->counters.deliveries++;
	if (job_session_is_basic(&w->session))
		send_basic(w,
			&(struct basic_delivery){kind, id, d->deliveries, left_ms, is_idempotent},
			&e, rp_message_body(m));
	else
		job_event_send(&w->session, &e, rp_message_body(m));
}

/* Sends jobs or plain messages to a worker. Returns the number taken. */
static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct worker *w = worker_of(sub);
	bool is_reply_stream = d->job_id != 0;
	struct rp_span batch = d->batch;

	if (!job_session_admit(&w->session))
		return 0;
	/* The confirmation of an earlier attempt must not seem to concern this one. */
	if (d->deliveries > 1)
		confirmations_flush(w);
	if (w->questions.count > 0 && !is_reply_stream)
		questions_overtake(w, d);
	/* The chunks of other jobs are not for a worker, even if its queue is their reply queue. */
	for (uint32_t i = 0; !is_reply_stream && i < d->count; i++) {
		const struct rp_message m = rp_batch_take(&batch);

		if (w->unsubscribed)
			give_back(w, d->first_id + i, /* event= */ 0);
		else
			deliver(w, d, i, &m);
	}
	/* This tells the queue that the client may have seen the messages. */
	rp_subscriber_written(sub, rp_queue_last_event(d));
	return d->count;
}

/* Returns the task of a roll call if its delivery to a basic worker was lost in a failover. */
static void answer_roll_call(struct worker *w, uint64_t event, uint64_t id)
{
	if (w->running.may_lack_tasks || running_find_assigned(&w->running, id))
		return;
	/* No delivery has this event, so the command cannot undo a later one. */
	if (!question_find(w, id))
		give_back(w, id, event);
}

/* Answers a revocation with a report, in the place of a basic worker, which cannot be told. */
static void revoke_basic(struct worker *w, uint64_t event, uint64_t id)
{
	running_revoke(&w->running, id);
	w->busy_event = event;
	job_worker_reconfigure(&w->session);
}

/* Returns false if the service must repeat the notice later. */
static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct worker *w = worker_of(sub);

	if (!job_session_admit(&w->session))
		return false;
	if (!job_session_is_basic(&w->session))
		send_notice(w, notice);
	else if (notice->kind == RP_NOTICE_ROLL_CALL)
		answer_roll_call(w, notice->event, notice->id);
	else
		revoke_basic(w, notice->event, notice->id);
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	struct worker *w = worker_of(sub);

	/* A stock client does not subscribe again, so the listener does. */
	if (job_session_is_basic(&w->session))
		job_session_tick_in(&w->session, REOPEN_NS);
	else
		job_session_on_ended(&w->session, reason);
}

static const struct rp_subscriber_ops subscriber_ops = {on_deliver, on_notice, on_ended};

/* ---- Sessions ---- */

/* Opens or reconfigures the subscription. Returns as rp_subscriber_open() does. */
static int subscribe(struct worker *w)
{
	struct rp_nats_conn *conn = w->session.conn;
	const char *user = rp_rights_user(conn->client.rights);
	struct rp_queue_subscription request = {
		.unrecorded = true,
		.client = rp_client_info_of(conn->client.address, user),
	};

	/* A prefetch of 0 leaves the choice to the queue, whereas 0 slots stop the deliveries. */
	request.settings = (struct rp_consumer_settings){
		.cap = nats_span(w->capabilities),
		.prefetch = w->slots > 0 ? (uint32_t)w->slots : 0,
		.stopped = w->slots == 0,
		.name = nats_span(w->name),
		.silent = conn->jobs.is_silent,
		.fixed = true,
		.exact_slots = w->exact_slots,
		.reruns_jobs = w->reruns_jobs,
		.recovers = w->recovers,
		.names_deliveries = w->takes_tasks && !job_session_is_basic(&w->session),
		.busy = w->busy,
		.busy_event = w->busy_event,
		.basic = job_session_is_basic(&w->session),
	};
	if (is_subscribed(w))
		return rp_subscriber_configure(&w->subscriber, &request.settings);
	return rp_subscriber_open(conn->nats->config.service, &w->subscriber, &request);
}

/* Returns true while a command has no result, or a job or a basic worker's task may still run. */
static bool has_jobs(const struct job_session *s)
{
	const struct worker *w = (const struct worker *)s;

	if (!rp_list_empty(&w->commands) || w->running.by_id.count > 0)
		return true;
	if (job_session_is_basic(s) && !rp_list_empty(&w->deferred))
		return true;
	/*
	 * The service keeps a job whose reply went to another node, but no job outlives its
	 * deadline.
	 */
	return rp_subscriber_has_jobs(&w->subscriber) &&
	       s->conn->nats->now_ns < w->last_deadline_ns;
}

static bool is_idle(const struct worker *w)
{
	return !has_jobs(&w->session) && w->unacked == 0;
}

/* Handles the result of check_oldest_task(). */
static void on_task_checked(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct worker *w = c->worker;
	struct running_task *t = running_find_assigned(&w->running, c->id);

	if (t && is_permanent(result->status)) {
		running_remove(&w->running, t);
		job_session_tick_in(&w->session, 0);
	}
	command_free(c);
}

/*
 * Asks the queue, once a second, whether a stopped basic worker still has its oldest task. A task
 * has no deadline, so a drain would wait for good for a reply that has gone to another shard.
 */
static void check_oldest_task(struct worker *w)
{
	struct rp_queue_request request = queue_request(RP_QUEUE_GET, w->subscriber.name);
	struct rp_service *service = w->session.conn->nats->config.service;
	struct rp_queue_get get = {.omits_value = true};
	const struct running_task *t = running_oldest(&w->running);
	struct command *c;
	int rc;

	if (!t)
		return;
	job_session_tick_in(&w->session, RP_NS_PER_S);
	/* The previous question may still be open. */
	if (!rp_list_empty(&w->commands))
		return;
	get.message.id = t->by_id.key;
	memcpy(get.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	c = command_new(w, get.message.id, COUNT_END, 0);
	c->op.done = on_task_checked;
	rc = rp_service_submit(service, &c->op, &request, SPAN_OF(get), SPAN(""));
	if (rc != 0)
		refuse_for_now(c);
}

/* Brings the report of a basic worker up to date. */
static void count_revoked_tasks(struct worker *w)
{
	uint64_t due_ns = running_expire(&w->running);
	uint32_t busy = w->running.revoked_count + w->late_replies;

	if (due_ns != RP_NEVER)
		job_session_tick_in(&w->session, due_ns);
	if (busy != w->busy)
		w->must_configure = true;
	w->busy = busy;
}

/* Sends the collected confirmations, and brings the subscription into the state that is wanted. */
static void on_tick(struct job_session *s)
{
	struct worker *w = (struct worker *)s;

	confirmations_flush(w);
	if (job_session_is_ending(s))
		return;
	commands_repeat(w);
	if (w->has_stopped)
		check_oldest_task(w);
	if (job_session_is_basic(s))
		count_revoked_tasks(w);
	/* A basic worker that has unsubscribed ends after its last reply. */
	if (w->unsubscribed && is_idle(w)) {
		job_session_end(s, "left", "", RP_QUEUE_CLOSE_LEFT);
		return;
	}
	if (w->must_configure || !is_subscribed(w)) {
		int rc;

		/* Revision 0 would start afresh and requeue the jobs that the worker has. */
		if (w->deliveries > 0 && w->subscriber.next_event == 0)
			w->subscriber.next_event = 1;
		/* A revocation during the call asks for another report. */
		w->must_configure = false;
		rc = subscribe(w);
		if (rc != 0)
			w->must_configure = true;
	}
	/* No event reports that the deadline of an unsubscribed worker's last job has passed. */
	if (w->must_configure)
		job_session_tick_in(s, REOPEN_NS);
	else if (w->unsubscribed)
		job_session_tick_in(s, RP_NS_PER_S);
}

/*
 * Abandons the worker's open commands, and closes its subscription. `how` decides what the queue
 * does with the unacked messages.
 */
static void on_close(struct job_session *s, enum rp_queue_close how)
{
	struct worker *w = (struct worker *)s;

	/* The jobs that are on their way to an idle basic worker may go to another worker. */
	if (job_session_is_basic(s) && is_idle(w))
		how = RP_QUEUE_CLOSE_LEFT;
	rp_list_splice_back(&w->commands, &w->deferred);
	while (!rp_list_empty(&w->commands))
		command_abandon(rp_list_entry(w->commands.next, struct command, link));
	rp_hmap_free(&w->questions);
	rp_subscriber_close(&w->subscriber, how);
	running_free(&w->running);
	nats_bytebuf_free(s->conn, &w->confirmations);
	s->conn->jobs.worker_count--;
}

static void on_recheck(struct job_session *s, const struct rp_rights *earlier)
{
	const char *why = nats_check_consume(s->conn, s->subscriber->name);

	if (!why)
		return;
	/* A basic session has no event that could carry the reason. */
	if (job_session_is_basic(s))
		nats_send_violation(s->conn, "Subscription", SPAN(JOB_PREFIX "JOB.>"), why);
	job_session_end(s, "PERMISSION_DENIED", why, RP_QUEUE_CLOSE_CRASHED);
}

static struct job_session *session_of_worker(struct rp_subscriber *sub)
{
	return &worker_of(sub)->session;
}

/* Returns a worker without a subscription, or NULL with an error. The caller writes the address. */
static struct worker *worker_new(struct rp_nats_conn *conn, uint64_t key, struct rp_span queue,
	const uint8_t uuid[RP_UUID_BYTES], size_t address_bytes, struct job_error *error)
{
	static const struct job_role role = {
		on_tick, has_jobs, on_close, true, NULL, on_recheck, session_of_worker};
	struct worker *w;

	if (!job_check_worker(conn, queue, error))
		return NULL;
	w = job_session_new(conn, &role, key, sizeof(*w) + queue.length + address_bytes, error);
	if (!w)
		return NULL;
	w->session.subscriber = &w->subscriber;
	/*
	 * The service remembers the reply address of each delivered job. Only a worker of the full
	 * protocol can send chunks again after a refusal.
	 */
	w->subscriber = (struct rp_subscriber){.ops = &subscriber_ops,
		.name = {w->text, queue.length},
		.resends = !job_session_is_basic(&w->session)};
	memcpy(w->subscriber.uuid, uuid, RP_UUID_BYTES);
	rp_span_write(w->text, queue);
	w->address = (struct rp_span){w->text + queue.length, address_bytes};
	w->slots = SLOTS_DEFAULT;
	w->takes_tasks = job_session_is_basic(&w->session);
	w->questions.secret = &conn->nats->config.node->hash_key;
	running_init(&w->running, conn, w->subscriber.name);
	rp_list_init(&w->commands);
	rp_list_init(&w->deferred);
	conn->jobs.worker_count++;
	nats_conn_check_in(conn, JOB_WORKER_PING_NS);
	return w;
}

void job_worker_reconfigure(struct job_session *s)
{
	((struct worker *)s)->must_configure = true;
	job_session_tick_in(s, 0);
}

void job_worker_stop(struct job_session *s)
{
	struct worker *w = (struct worker *)s;

	if (w->slots != 0)
		w->must_configure = true;
	w->slots = 0;
	w->has_stopped = true;
	job_session_tick_in(s, 0);
}

/* Returns true if a text is exactly one capability, by the rules for the needs of a job. */
static bool is_capability(struct rp_span name)
{
	struct rp_meta parsed = {0};

	if (!rp_meta_add_needs(&parsed, name))
		return false;
	return parsed.need_count == 1 && !memchr(name.data, ',', name.length);
}

/* Joins a list of capabilities with commas. Returns false if the list is malformed or too long. */
static bool capabilities_read(char out[RP_CAP_BYTES_MAX + 1], struct rp_span list)
{
	uint8_t text[RP_CAP_BYTES_MAX + 1];
	size_t length = 0;

	/* The list may be absent or null. */
	if (!rp_json_is(list, '['))
		return list.length == 0 || rp_json_is(list, 'n');
	for (struct rp_span item = rp_json_next(&list); item.length > 0;
		item = rp_json_next(&list)) {
		const struct rp_span name = job_string_read(text, sizeof(text), item);
		const char *separator = length > 0 ? "," : "";

		if (!is_capability(name))
			return false;
		if (length + strlen(separator) + name.length > RP_CAP_BYTES_MAX)
			return false;
		length += (size_t)sprintf(out + length, "%s%.*s", separator, SPAN_ARGS(name));
	}
	return true;
}

/* Reads the worker's name, which may be absent or null. subscribe() checks the characters. */
static bool name_read(struct worker *w, struct rp_span value)
{
	struct rp_span name;

	if (value.length == 0 || rp_json_is(value, 'n'))
		return true;
	name = job_string_read((uint8_t *)w->name, sizeof(w->name), value);
	w->name[name.length] = '\0';
	return name.length > 0 && strlen(w->name) == name.length;
}

/* Reads the worker's abilities, and ignores unknown ones. Returns false for a malformed list. */
static bool abilities_read(struct worker *w, const struct job_open *open)
{
	const struct rp_span list = open->abilities;

	w->exact_slots = job_open_has_ability(open, JOB_EXACT_SLOTS);
	w->reruns_jobs = job_open_has_ability(open, JOB_RERUNS_JOBS) &&
			 !job_open_has_ability(open, JOB_AT_MOST_ONCE);
	w->sets_limits = job_open_has_ability(open, JOB_LIMITS);
	w->takes_tasks = job_open_has_ability(open, JOB_TASKS);
	w->recovers = job_open_has_ability(open, JOB_RECOVERY);
	w->takes_waits = job_open_has_ability(open, JOB_HISTORY);
	/* The list may be absent or null. */
	return list.length == 0 || rp_json_is(list, 'n') || rp_json_is(list, '[');
}

/* Stores the number of abandoned handlers that the worker has counted at the event `event`. */
static void set_busy(struct worker *w, uint64_t busy, uint64_t event)
{
	/* A higher number could take no further slot. */
	w->busy = (uint32_t)RP_MIN(busy, (uint64_t)SLOTS_MAX);
	w->busy_event = event;
}

/* Applies the optional members of the command `open`. Returns false if one of them is invalid. */
static bool options_read(struct worker *w, const struct job_open *open)
{
	uint64_t busy = 0;

	if (open->slots.length > 0) {
		uint64_t slots;

		if (!rp_json_unsigned(open->slots, &slots))
			return false;
		if (slots > SLOTS_MAX)
			return false;
		w->slots = (int64_t)slots;
	}
	if (open->revision.length > 0) {
		if (!rp_json_unsigned(open->revision, &w->subscriber.next_event))
			return false;
	}
	if (open->busy.length > 0) {
		if (!rp_json_unsigned(open->busy, &busy))
			return false;
	}
	if (!name_read(w, open->name))
		return false;
	if (!abilities_read(w, open))
		return false;
	/* The revision is the event after the last that the worker has received, or 0. */
	if (w->exact_slots)
		set_busy(w, busy, RP_MAX(w->subscriber.next_event, (uint64_t)1) - 1);
	return capabilities_read(w->capabilities, open->capabilities);
}

int job_worker_open(struct rp_nats_conn *conn, const struct job_open *open, struct job_error *error)
{
	uint8_t text[RP_NAME_BYTES_MAX + 1];
	const struct rp_span queue = job_string_read(text, sizeof(text), open->queue);
	const char *why = job_queue_fault(conn, queue);
	struct worker *w;
	int rc = -EINVAL;

	if (why) {
		job_fail_with(
			error, "INVALID_ARGUMENT", "queue \"%.*s\": %s", SPAN_ARGS(queue), why);
		return -EINVAL;
	}
	w = worker_new(conn, open->session, queue, open->uuid, 0, error);
	if (!w)
		return -EINVAL;
	if (options_read(w, open))
		rc = subscribe(w);
	if (rc == 0) {
		job_send_open(&w->session, SPAN(""));
		return 0;
	}
	/* This text applies to -EINVAL. After -EAGAIN, the caller repeats the command. */
	job_session_free(&w->session, RP_QUEUE_CLOSE_LOST);
	job_fail_with(error, "INVALID_ARGUMENT",
		"open: revision and busy must be numbers, slots from 0 to %d, name 1 to %d visible ASCII "
		"characters without ';', abilities a list, and capabilities a list of names without spaces, "
		"commas or semicolons, with %d bytes in total",
		SLOTS_MAX, RP_CONSUMER_NAME_BYTES_MAX, RP_CAP_BYTES_MAX);
	return rc;
}

/* ---- The commands of the full protocol ---- */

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
	struct command *c = command_new(w, id, count, 0);

	c->is_query = true;
	if (submit_chunks(c, &query) != 0)
		refuse_for_now(c);
}

/* Submits a batch of chunks. `count` is as in struct command. */
static void submit_batch(struct worker *w, struct rp_response *response, uint64_t count)
{
	struct command *c = command_new(w, response->message_id, count, response->batch.length);
	struct rp_queue_result result;
	int rc;

	/*
	 * A reply queue on this shard answers at once, so the service need not track the command.
	 */
	response->result = &result;
	/* The worker hears only of a refusal, and gets its credit from queries. */
	response->is_unawaited = count != COUNT_END;
	rc = submit_chunks(c, response);
	response->result = NULL;
	if (rc == RP_SERVICE_DONE)
		on_result(&c->op, &result);
	else if (rc != 0)
		refuse_for_now(c);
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
	c = command_new(w, id, COUNT_END, 0);
	c->op.done = on_settled;
	if (type == RP_QUEUE_ACK)
		rc = submit_ack(nats->config.service, &c->op, w->subscriber.name, &ref);
	else
		rc = submit_reject(
			nats->config.service, &c->op, w->subscriber.name, &ref, attempt, reason);
	if (rc != 0)
		refuse_for_now(c);
}

/* Returns the command for a verdict that ends the delivery `id`, and applies the mark `fault`. */
static struct command *verdict_command_new(
	struct worker *w, uint64_t id, struct rp_verdict *verdict)
{
	job_chunks_flush(w->session.conn->nats);
	verdict->is_fault = take_fault(w, id);
	/* If the message is a job, the service may now forget its reply address. */
	rp_subscriber_release(&w->subscriber, id, 1);
	return command_new(w, id, COUNT_END, verdict->result.length);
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
	c->op.done = on_finished;
	submit_verdict(c, &verdict);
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
	c->op.done = on_settled;
	c->attempt = verdict.attempt;
	question_open(c);
	submit_verdict(c, &verdict);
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
		if (c->op.done == on_progress)
			command_keep_progress(c, value);
		return;
	}
	c = command_new(w, id, COUNT_END, 0);
	c->op.done = on_progress;
	command_keep_progress(c, value);
	question_open(c);
	submit_progress(c);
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
	if (earlier && earlier->op.done != on_progress)
		return 0;
	c = command_new(w, id, COUNT_END, 0);
	c->op.done = on_progress;
	c->attempts = (uint16_t)attempts;
	question_open(c);
	submit_progress(c);
	return 0;
}

/* Executes "return.ID.EVENT". Returns 0, or -EINVAL for a malformed command. */
static int execute_return(struct worker *w, uint64_t id, struct rp_span arguments)
{
	struct rp_queue_request request = queue_request(RP_QUEUE_UNDELIVER, w->subscriber.name);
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
	c = command_new(w, id, COUNT_END, 0);
	c->op.done = on_returned;
	rc = rp_service_submit(nats->config.service, &c->op, &request, SPAN_OF(head), SPAN(""));
	if (rc != 0)
		refuse_for_now(c);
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
	set_busy(w, busy, event);
	/* The report must not wait for a tick, because the worker's next commands free slots. */
	w->must_configure = true;
	on_tick(&w->session);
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
	struct rp_queue_request request = queue_request(RP_QUEUE_DISCARD, w->subscriber.name);
	struct rp_queue_discard head = {
		.message.id = id, .is_response_lost = true, .is_rejoined = true};
	struct rp_nats *nats = w->session.conn->nats;
	struct command *c;
	int rc;

	job_chunks_flush(nats);
	memcpy(head.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	rp_subscriber_release(&w->subscriber, id, 1);
	c = command_new(w, id, COUNT_END, 0);
	rc = rp_service_submit(nats->config.service, &c->op, &request, SPAN_OF(head), SPAN(""));
	if (rc != 0)
		refuse_for_now(c);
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

/* ---- Basic workers ---- */

void job_worker_subscribe(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span queue, struct rp_span sid)
{
	uint8_t name[RP_NAME_BYTES_MAX], token[JOB_TOKEN_BYTES], uuid[RP_UUID_BYTES];
	uint64_t key = key_of(conn, sid);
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
	on_tick(&w->session);
}

bool job_worker_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	struct worker *w = (struct worker *)job_session_find(conn, key_of(conn, sid));

	if (!w)
		return false;
	w->deliveries_max = count;
	if (count > w->deliveries)
		return true;
	unsubscribe(w);
	/* The tick stops the deliveries, or ends the worker if it is idle. */
	on_tick(&w->session);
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
		rc = submit_chunks(c, &response);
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

	if (!has_attempt_ended && !is_permanent(status)) {
		command_defer(c);
		return;
	}
	/*
	 * The tick frees the slot of a revoked task. An earlier report could overtake the reply,
	 * and the worker would then get the task again that it has just completed.
	 */
	if (kept_reply_of(c)->is_late)
		job_session_tick_in(&c->worker->session, 0);
	on_result(op, result);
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
	struct command *c = command_new(w, v.message_id, COUNT_END, bytes + v.result.length);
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
	submit_kept_reply(c);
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
		c = command_new(w, reply->ref.id, COUNT_END, bytes);
		op = &c->op;
	} else {
		op = nats_operation_new(conn, bytes, /* done= */ NULL);
	}
	if (is_job)
		rc = submit_response(conn, reply, c, op);
	else if (reply->has_failed || kind == JOB_KIND_TASK)
		rc = submit_reply_verdict(service, op, reply);
	else
		rc = submit_ack(service, op, reply->queue, &reply->ref);
	if (rc != 0) {
		if (c)
			command_free(c);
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
	reply.worker = sub && sub->ops == &subscriber_ops ? worker_of(sub) : NULL;
	reply.retry = (struct job_retry){JOB_RETRY_DEFAULT};
	reply.has_failed = job_reply_read_error(
		nats, m->headers, &reply.error, kind == JOB_KIND_TASK ? &reply.retry : NULL);
	if (reply.worker && kind == JOB_KIND_TASK) {
		submit_task_reply(reply.worker, &reply);
		return true;
	}
	return submit_reply(conn, &reply, kind);
}
