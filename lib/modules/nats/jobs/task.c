/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The plain requests for tasks. See task_priv.h.
 *
 * All requests but RESULT are ordinary commands of the connection. A RESULT request is a *wait*,
 * which may last for hours. A wait therefore neither pauses the parser nor delays a drain. The
 * waits of a connection belong to its *reader*, a basic session that answers the waits when the
 * connection ends.
 *
 * Thousands of waits can end in the same moment, and each result can have megabytes. A wait
 * therefore asks only for a short result at first. The reader *fetches* the other results a few at
 * a time, as the client reads its output.
 */

#include <stdio.h>

#include <modules/nats/conn/limit_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/jobs/job_request_priv.h>
#include <modules/nats/jobs/task_list_priv.h>
#include <modules/nats/jobs/task_priv.h>

/* The key of the reader. The basic requester has no further bit, and a basic worker the lowest. */
#define READER_KEY (JOB_BASIC_KEY | 2)
#define WAIT_MS_DEFAULT 30000
#define WAITS_PER_CONNECTION_MAX 32768
/* A reader begins no further fetch while results of this size are on their way. */
#define FETCHING_BYTES_MAX (2u << 20)
/* Such a result is no larger than an error, and is sent even to a congested connection. */
#define TINY_RESULT_BYTES 256
/* The most waits that an ending reader answers in a loop iteration. */
#define REFUSALS_MAX 128
/* The space for the header block that names a task's state and attempt. */
#define STATE_BLOCK_BYTES 96

#define TEXT_LEAVING "the node is closing the connection; ask again, at any node"
#define TEXT_TOO_MANY                                                                        \
	"the node has its maximum of waits for the results of tasks, and this user has the " \
	"most; wait for fewer tasks at a time"

struct reader {
	struct job_session session;
	/* Each wait is on exactly one of these lists. */
	struct rp_list asking;	  /* The service has the wait's operation. */
	struct rp_list unchecked; /* Likewise, but the rights have changed since. */
	struct rp_list due;	  /* The wait has to ask again, or to fetch its result. */
	uint64_t fetching_bytes;  /* The sum of `fetch_bytes` over the waits that are asking. */
};

struct wait {
	struct rp_operation op;
	struct rp_list link;
	struct reader *reader;
	uint64_t deadline_ns;
	uint32_t fetch_bytes; /* The size of the result to fetch, or 0. */
	bool reads_all;	      /* The right with which the wait has asked. */
	uint8_t queue_bytes, id_bytes;
	uint16_t reply_bytes;
	uint8_t text[]; /* The queue's name, the task's id and the address of the reply. */
};

/* ---- Errors ---- */

/* Fills in the error for a command that has not succeeded. */
static void fail_by_status(struct rp_nats_conn *conn, struct job_error *error, struct rp_span queue,
	struct rp_span id, enum rp_qstatus status)
{
	if (status == RP_Q_NOT_FOUND) {
		job_fail_with(error, "NOT_FOUND",
			"queue \"%.*s\" has no task \"%.*s\"; the task was never submitted, or its "
			"outcome has expired or was forgotten",
			SPAN_ARGS(queue), SPAN_ARGS(id));
	} else if (status == RP_Q_DENIED) {
		conn->nats->counters.denials++;
		job_fail_with(error, "PERMISSION_DENIED",
			"queue \"%.*s\": the task \"%.*s\" belongs to another user; use another id, or "
			"get read permission on the prefix /q/%.*s/t/, and write permission too to change it",
			SPAN_ARGS(queue), SPAN_ARGS(id), SPAN_ARGS(queue));
	} else {
		job_fail_by_status(error, queue, status);
	}
}

/* Completes `task`, which has its queue and id, or returns false with an error. */
static bool check_access(struct rp_nats_conn *conn, enum rp_task_access access,
	struct rp_task_ref *task, struct job_error *error)
{
	const struct rp_rights *rights = conn->client.rights;
	const char *why =
		rp_rights_check_task(rights, access, task->queue, task->id, &task->reads_all);

	task->user = rp_rights_user(rights);
	if (!why)
		return true;
	conn->nats->counters.denials++;
	return job_fail_with(error, "PERMISSION_DENIED",
		"%s; user \"%s\" needs write permission on the prefix /q/%.*s/p/ for the user's own "
		"tasks, or %s permission on /q/%.*s/t/",
		why, task->user, SPAN_ARGS(task->queue),
		access == RP_TASK_ACCESS_CANCEL ? "read and write" : "read",
		SPAN_ARGS(task->queue));
}

/* ---- Waits ---- */

static size_t wait_size(const struct wait *w)
{
	return sizeof(*w) + w->queue_bytes + w->id_bytes + w->reply_bytes;
}

/* Returns the task of a wait, without the user and the rights. */
static struct rp_task_ref wait_task(const struct wait *w)
{
	return (struct rp_task_ref){
		.queue = {w->text, w->queue_bytes}, .id = {w->text + w->queue_bytes, w->id_bytes}};
}

static struct rp_span wait_reply(const struct wait *w)
{
	return (struct rp_span){w->text + w->queue_bytes + w->id_bytes, w->reply_bytes};
}

/* Withdraws the command of a wait, if the wait has one. */
static void wait_stop_asking(struct wait *w)
{
	struct rp_nats_conn *conn = w->reader->session.conn;
	const struct rp_task_ref task = wait_task(w);
	bool is_asking = w->op.by_token.key != 0;

	if (is_asking)
		w->reader->fetching_bytes -= w->fetch_bytes;
	rp_service_end_wait(conn->nats->config.service, &w->op, &task);
}

static void wait_free(struct wait *w)
{
	struct rp_nats_conn *conn = w->reader->session.conn;

	wait_stop_asking(w);
	rp_list_remove(&w->link);
	nats_charge(conn, -(int64_t)wait_size(w));
	nats_limit_give(conn, RP_NATS_LIMIT_WAITS, 1);
	rp_slab_free(w);
}

/* Answers a wait with an error that says nothing about its task, and frees the wait. */
static void wait_refuse(struct wait *w, const struct job_error *error)
{
	job_send_error(w->reader->session.conn, wait_reply(w), error);
	wait_free(w);
}

/* Answers a wait with what the queue knows about its task, and frees the wait. */
static void wait_answer(struct wait *w, const struct rp_task_report *report)
{
	struct rp_nats_conn *conn = w->reader->session.conn;
	const char *state = rp_task_state_word(report->state);
	char lines[STATE_BLOCK_BYTES], block[STATE_BLOCK_BYTES + sizeof("NATS/1.0\r\n\r\n")];
	struct job_error error;

	snprintf(lines, sizeof(lines), "Ringpost-Task-State: %s\r\nRingpost-Task-Attempt: %u\r\n",
		state, report->attempt);
	if (report->state == RP_TASK_SUCCEEDED) {
		snprintf(block, sizeof(block), "NATS/1.0\r\n%s\r\n", lines);
		conn->nats->budget -= rp_cost_copy(report->result.length);
		job_message_send(
			conn, wait_reply(w), nats_span(block), /* buffer= */ NULL, report->result);
		wait_free(w);
		return;
	}
	error.code = report->code;
	error.reason = report->reason;
	if (!rp_task_is_finished(report->state))
		job_fail_with(&error, "DEADLINE_EXCEEDED",
			"the task \"%.*s\" is still %s; ask for its result again",
			SPAN_ARGS(wait_task(w).id), state);
	job_send_error_with(conn, wait_reply(w), &error, nats_span(lines));
	wait_free(w);
}

static void reader_wake(struct reader *r)
{
	nats_timer_set(r->session.conn->nats, &r->session.timer, NEXT_ITERATION_NS);
}

/* Lets the reader ask for a wait later, outside the callbacks of the service. */
static void wait_defer(struct wait *w, uint32_t fetch_bytes)
{
	w->fetch_bytes = fetch_bytes;
	rp_list_remove(&w->link);
	rp_list_push_back(&w->reader->due, &w->link);
	reader_wake(w->reader);
}

/* Returns true if the client's rights to the task have changed since a wait has asked. */
static bool has_other_rights(const struct wait *w)
{
	const struct rp_task_ref task = wait_task(w);
	bool reads_all;
	const char *why = rp_rights_check_task(w->reader->session.conn->client.rights,
		RP_TASK_ACCESS_READ, task.queue, task.id, &reads_all);

	return why || reads_all != w->reads_all;
}

/* Returns true if the result in the answer to a wait's first question has to be fetched later. */
static bool must_fetch(const struct wait *w, const struct rp_task_report *report)
{
	if (report->state != RP_TASK_SUCCEEDED)
		return false;
	if (report->result.length < report->result_bytes)
		return true;
	return report->result.length > TINY_RESULT_BYTES &&
	       nats_output_bytes(w->reader->session.conn) >= OUTPUT_CONGESTED_BYTES;
}

static void on_wait_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct wait *w = RP_CONTAINER_OF(op, struct wait, op);
	struct reader *r = w->reader;
	struct rp_nats_conn *conn = r->session.conn;
	bool was_fetching = w->fetch_bytes > 0;
	struct rp_task_report report;
	enum rp_qstatus status = rp_task_result_read(&report, result);
	struct job_error error;

	r->fetching_bytes -= w->fetch_bytes;
	if (was_fetching && !rp_list_empty(&r->due))
		reader_wake(r);
	/* An ending reader may have no rights any more, and refuses its waits by itself. */
	if (job_session_is_ending(&r->session) || has_other_rights(w)) {
		wait_defer(w, 0);
	} else if (status != RP_Q_OK) {
		fail_by_status(conn, &error, wait_task(w).queue, wait_task(w).id, status);
		wait_refuse(w, &error);
	} else if (!rp_task_is_finished(report.state) && conn->nats->now_ns < w->deadline_ns) {
		/* The client waits for longer than a single command can. */
		wait_defer(w, 0);
	} else if (!was_fetching && must_fetch(w, &report)) {
		wait_defer(w, report.result_bytes);
	} else {
		wait_answer(w, &report);
	}
}

/* Returns how long the next command of a wait may take, rounded up to milliseconds. */
static uint32_t wait_left_ms(const struct wait *w)
{
	uint64_t now_ns = w->reader->session.conn->nats->now_ns;
	uint64_t left_ms;

	if (w->fetch_bytes > 0 || now_ns >= w->deadline_ns)
		return 0;
	left_ms = (w->deadline_ns - now_ns + RP_NS_PER_MS - 1) / RP_NS_PER_MS;
	return (uint32_t)RP_MIN(left_ms, (uint64_t)RP_TASK_WAIT_MS_MAX);
}

/*
 * Submits the command of a wait, which may be freed before the call returns. Returns false if the
 * service is busy, so that the wait is due again.
 */
static bool wait_ask(struct wait *w)
{
	struct reader *r = w->reader;
	struct rp_nats *nats = r->session.conn->nats;
	struct rp_task_ref task = wait_task(w);
	uint8_t wants = RP_TASK_WANT_RESULT;
	struct job_error error;
	int rc;

	nats->budget -= RP_COST_ITEM;
	if (!check_access(r->session.conn, RP_TASK_ACCESS_READ, &task, &error)) {
		wait_refuse(w, &error);
		return true;
	}
	wants |= w->fetch_bytes > 0 ? RP_TASK_WANT_LONG : RP_TASK_ONLY_SHORT;
	w->reads_all = task.reads_all;
	rp_list_remove(&w->link);
	rp_list_push_back(&r->asking, &w->link);
	r->fetching_bytes += w->fetch_bytes;
	rc = rp_service_get_task(nats->config.service, &w->op, &task, wait_left_ms(w), wants);
	if (rc == 0)
		return true;
	r->fetching_bytes -= w->fetch_bytes;
	wait_defer(w, w->fetch_bytes);
	return false;
}

/* ---- The reader ---- */

/* Returns a wait of a reader, preferably the one that has asked last, or NULL. */
static struct wait *newest_wait(const struct reader *r)
{
	const struct rp_list *list = &r->asking;

	if (rp_list_empty(list))
		list = &r->unchecked;
	if (rp_list_empty(list))
		list = &r->due;
	return rp_list_empty(list) ? NULL : rp_list_entry(list->prev, struct wait, link);
}

static void on_recheck(struct job_session *s, const struct rp_rights *earlier)
{
	struct reader *r = (struct reader *)s;

	rp_list_splice_back(&r->unchecked, &r->asking);
	reader_wake(r);
}

/* Lets an unchecked wait go on, or makes the wait ask again with the client's new rights. */
static void wait_recheck(struct wait *w)
{
	w->reader->session.conn->nats->budget -= RP_COST_ITEM;
	if (has_other_rights(w)) {
		wait_stop_asking(w);
		wait_defer(w, 0);
		return;
	}
	rp_list_remove(&w->link);
	rp_list_push_back(&w->reader->asking, &w->link);
}

/* Serves the waits that are due, as far as the client's output and the budget permit. */
static void on_tick(struct job_session *s)
{
	struct reader *r = (struct reader *)s;

	while (!rp_list_empty(&r->unchecked) && !job_session_is_ending(s)) {
		wait_recheck(rp_list_entry(r->unchecked.next, struct wait, link));
		if (s->conn->nats->budget <= 0) {
			reader_wake(r);
			return;
		}
	}
	/* The end of a fetch, or space in the output, brings the reader back here. */
	while (!rp_list_empty(&r->due) && r->fetching_bytes < FETCHING_BYTES_MAX) {
		bool has_asked;

		if (!job_session_admit(s))
			return;
		has_asked = wait_ask(rp_list_entry(r->due.next, struct wait, link));
		if (!has_asked || s->conn->nats->budget <= 0) {
			reader_wake(r);
			return;
		}
	}
}

/* A client can repeat its waits at any node, so the end of a reader fails nothing. */
static bool has_jobs(const struct job_session *s)
{
	return false;
}

static bool on_shrink(struct job_session *s)
{
	const struct job_error error = {.code = SPAN("UNAVAILABLE"), .reason = SPAN(TEXT_LEAVING)};
	struct reader *r = (struct reader *)s;

	for (unsigned i = 0; i < REFUSALS_MAX && newest_wait(r); i++)
		wait_refuse(newest_wait(r), &error);
	return !newest_wait(r);
}

static void on_close(struct job_session *s, enum rp_queue_close how)
{
	struct reader *r = (struct reader *)s;

	while (newest_wait(r))
		wait_free(newest_wait(r));
}

/* Returns the reader of a connection, which the first call creates. */
static struct reader *reader_open(struct rp_nats_conn *conn)
{
	static const struct job_role role = {
		on_tick, has_jobs, on_close, false, on_shrink, on_recheck};
	struct reader *r = (struct reader *)job_session_find(conn, READER_KEY);

	if (r)
		return r;
	/* No limit counts this session, so there is no error. */
	r = job_session_new(conn, &role, READER_KEY, sizeof(*r), /* error= */ NULL);
	rp_list_init(&r->asking);
	rp_list_init(&r->unchecked);
	rp_list_init(&r->due);
	return r;
}

void task_waits_yield(struct rp_nats_conn *conn)
{
	const struct job_error error = {.code = SPAN("OVERLOADED"), .reason = SPAN(TEXT_TOO_MANY)};
	struct reader *r = reader_open(conn);

	wait_refuse(newest_wait(r), &error);
	/* The wait may have been a fetch that has held up others. */
	reader_wake(r);
}

/* Counts a new wait. Returns false with an error if a limit forbids the wait. */
static bool count_wait(struct rp_nats_conn *conn, struct job_error *error)
{
	if (conn->holdings[RP_NATS_LIMIT_WAITS].amount >= WAITS_PER_CONNECTION_MAX)
		return job_fail_with(error, "OVERLOADED",
			"the connection waits for the results of %d tasks; wait for fewer at a time",
			WAITS_PER_CONNECTION_MAX);
	if (!nats_limit_take(conn, RP_NATS_LIMIT_WAITS, 1))
		return job_fail_with(error, "OVERLOADED", TEXT_TOO_MANY);
	return true;
}

/* Begins a wait that count_wait() has counted. */
static void wait_start(struct rp_nats_conn *conn, const struct rp_task_ref *task,
	struct rp_span reply, uint64_t wait_ms)
{
	size_t bytes = sizeof(struct wait) + task->queue.length + task->id.length + reply.length;
	struct wait *w = rp_slab_alloc(&conn->nats->jobs.slab, bytes);
	uint8_t *p;

	*w = (struct wait){.op.done = on_wait_result,
		.reader = reader_open(conn),
		.deadline_ns = conn->nats->now_ns + wait_ms * RP_NS_PER_MS,
		.queue_bytes = (uint8_t)task->queue.length,
		.id_bytes = (uint8_t)task->id.length,
		.reply_bytes = (uint16_t)reply.length};
	p = rp_span_write(w->text, task->queue);
	p = rp_span_write(p, task->id);
	rp_span_write(p, reply);
	nats_charge(conn, (int64_t)bytes);
	rp_list_push_back(&w->reader->due, &w->link);
	wait_ask(w);
}

/* ---- Requests ---- */

/* A request that is being executed. */
struct request {
	struct rp_nats_conn *conn;
	const struct nats_message *message;
	struct rp_span queue_tokens;
	struct nats_reply reply;
	struct rp_task_ref task;
	struct job_error error;
	uint8_t name[RP_NAME_BYTES_MAX]; /* May hold the name in `task`. */
};

enum execution { EXECUTION_BEGUN, EXECUTION_REFUSED, EXECUTION_MUST_WAIT };

/* Returns the operation for a request. The command's `data` is the task's id and the address. */
static struct rp_operation *operation_new(
	const struct request *r, size_t body_bytes, nats_done_fn *done)
{
	uint8_t data[RP_MESSAGE_KEY_BYTES_MAX + sizeof(r->reply.text)];
	uint8_t *end = rp_span_write(data, r->task.id);

	end = rp_span_write(end, nats_reply_span(&r->reply));
	return nats_operation_for(r->conn, body_bytes,
		&(struct nats_command){.queue = r->task.queue,
			.done = done,
			.argument = r->task.id.length,
			.data = nats_span_between(data, end)});
}

/* Finishes a call of the service that has returned `rc` for an operation. */
static enum execution operation_check(struct rp_operation *op, int rc)
{
	if (rc == 0)
		return EXECUTION_BEGUN;
	nats_operation_free(op);
	return EXECUTION_MUST_WAIT;
}

static struct rp_span command_id(const struct nats_request *r)
{
	return (struct rp_span){r->command.data.data, r->command.argument};
}

static struct rp_span command_reply(const struct nats_request *r)
{
	return nats_span_after(r->command.data, r->command.argument);
}

static void command_refuse(const struct nats_request *r, enum rp_qstatus status)
{
	struct job_error error;

	fail_by_status(r->conn, &error, r->command.queue, command_id(r), status);
	job_send_error(r->conn, command_reply(r), &error);
}

static void on_submitted(const struct nats_request *r, const struct rp_queue_result *result)
{
	uint8_t text[RP_JSON_STRING_BYTES_MAX(RP_MESSAGE_KEY_BYTES_MAX) +
		     sizeof("{\"id\":,\"created\":false}")];
	bool was_known = result->duplicates > 0;
	uint8_t *p;

	if (result->status != RP_Q_OK) {
		r->conn->nats->counters.publishes_refused++;
		command_refuse(r, result->status);
		return;
	}
	r->conn->nats->counters.publishes++;
	p = rp_span_write(text, SPAN("{\"id\":"));
	p = rp_json_string_write(p, command_id(r));
	p = rp_span_write(p, was_known ? SPAN(",\"created\":false}") : SPAN(",\"created\":true}"));
	nats_send_reply(r->conn, command_reply(r), nats_span_between(text, p));
}

static enum execution execute_submit(struct request *r)
{
	struct rp_nats *nats = r->conn->nats;
	struct rp_job_request s = {.fields.task.max_bytes = nats->settings.payload_bytes_max};
	uint8_t random_id[JOB_TOKEN_BYTES];
	struct rp_operation *op;
	bool is_valid;
	int rc;

	nats_note_publish(r->conn);
	is_valid = job_submission_read(
		r->conn, r->queue_tokens, r->message, JOB_KIND_TASK, r->name, &s, &r->error);
	if (is_valid && s.key.length == 0) {
		job_token_new(nats, random_id);
		s.key = SPAN_OF(random_id);
	}
	r->task = (struct rp_task_ref){.queue = s.queue, .id = s.key};
	if (is_valid)
		is_valid = check_access(r->conn, RP_TASK_ACCESS_SUBMIT, &r->task, &r->error);
	if (!is_valid) {
		nats->counters.publishes_refused++;
		return EXECUTION_REFUSED;
	}
	op = operation_new(r, s.value.length + s.fields.headers.length, on_submitted);
	rc = rp_service_submit_task(nats->config.service, op, &r->task, &s.fields, s.value,
		s.buffer, nats->definitions.catalog->cluster_version);
	return operation_check(op, rc);
}

/*
 * Reads the queue, the headers and the id of a request about a known task, or returns false with an
 * error. `wait_ms` is as for job_wait_read().
 */
static bool task_read(struct request *r, enum rp_task_access access, uint64_t *wait_ms)
{
	if (!job_queue_read(r->conn, r->queue_tokens, r->name, &r->task.queue, &r->error))
		return false;
	if (!job_wait_read(r->conn->nats, r->message->headers, wait_ms, &r->error))
		return false;
	r->task.id = r->message->payload;
	if (!rp_task_id_is_valid(r->task.id))
		return job_fail_with(&r->error, "INVALID_ARGUMENT",
			"the payload must be the task's id, which has 1 to 255 bytes and no slash");
	/* The sessions of such a connection have ended, and no further session would. */
	if (r->conn->state >= CONN_PARTING)
		return job_fail_with(&r->error, "UNAVAILABLE", TEXT_LEAVING);
	return check_access(r->conn, access, &r->task, &r->error);
}

static void on_reported(const struct nats_request *r, const struct rp_queue_result *result)
{
	uint8_t text[RP_TASK_JSON_BYTES_MAX + sizeof("{}")];
	struct rp_task_report report;
	enum rp_qstatus status = rp_task_result_read(&report, result);
	uint8_t *p;

	if (status != RP_Q_OK) {
		command_refuse(r, status);
		return;
	}
	p = rp_span_write(text, SPAN("{"));
	p = rp_task_json_write(p, command_id(r), &report);
	p = rp_span_write(p, SPAN("}"));
	nats_send_reply(r->conn, command_reply(r), nats_span_between(text, p));
}

/* Executes STATUS, CANCEL, RETRY or FORGET, which have the same payload and the same reply. */
static enum execution execute_report(struct request *r, enum rp_queue_command type)
{
	enum rp_task_access access =
		type == RP_QUEUE_TASK_GET ? RP_TASK_ACCESS_READ : RP_TASK_ACCESS_CANCEL;
	struct rp_service *service = r->conn->nats->config.service;
	struct rp_operation *op;
	int rc;

	if (!task_read(r, access, /* wait_ms= */ NULL))
		return EXECUTION_REFUSED;
	op = operation_new(r, 0, on_reported);
	if (access == RP_TASK_ACCESS_CANCEL)
		rc = rp_service_change_task(service, op, &r->task, type);
	else
		rc = rp_service_get_task(
			service, op, &r->task, /* wait_ms= */ 0, RP_TASK_WANT_HISTORY);
	return operation_check(op, rc);
}

static enum execution execute_result(struct request *r)
{
	uint64_t wait_ms = WAIT_MS_DEFAULT;

	if (!task_read(r, RP_TASK_ACCESS_READ, &wait_ms))
		return EXECUTION_REFUSED;
	if (r->reply.length == 0) {
		job_fail_with(&r->error, "INVALID_ARGUMENT",
			"a task's result goes only to the requester's connection; subscribe to the "
			"reply subject there");
		return EXECUTION_REFUSED;
	}
	if (!count_wait(r->conn, &r->error))
		return EXECUTION_REFUSED;
	wait_start(r->conn, &r->task, nats_reply_span(&r->reply), wait_ms);
	return EXECUTION_BEGUN;
}

static void on_listed(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct rp_bytebuf text = {0};

	/* A queue without a dispatcher has no tasks. */
	if (result->status != RP_Q_OK && result->status != RP_Q_NOT_FOUND) {
		command_refuse(r, result->status);
		return;
	}
	task_list_write(&text, result->data);
	r->conn->nats->budget -= rp_cost_copy(text.length);
	nats_send_reply(r->conn, command_reply(r), rp_bytebuf_span(&text));
	nats_bytebuf_free(/* conn= */ NULL, &text);
}

static enum execution execute_list(struct request *r)
{
	const struct rp_rights *rights = r->conn->client.rights;
	struct rp_queue_task_list page;
	struct rp_operation *op;
	const char *why;
	int rc;

	r->task = (struct rp_task_ref){0};
	if (!job_queue_read(r->conn, r->queue_tokens, r->name, &r->task.queue, &r->error))
		return EXECUTION_REFUSED;
	if (!task_list_read(r->message->payload, &page, &r->error))
		return EXECUTION_REFUSED;
	why = rp_rights_check_all_tasks(rights, RP_TASK_ACCESS_READ, r->task.queue);
	if (why) {
		r->conn->nats->counters.denials++;
		job_fail_with(&r->error, "PERMISSION_DENIED",
			"%s; user \"%s\" needs read permission on the prefix /q/%.*s/t/ to list tasks",
			why, rp_rights_user(rights), SPAN_ARGS(r->task.queue));
		return EXECUTION_REFUSED;
	}
	op = operation_new(r, 0, on_listed);
	rc = rp_service_list_tasks(r->conn->nats->config.service, op, r->task.queue, &page);
	return operation_check(op, rc);
}

static enum execution execute(struct request *r, struct rp_span verb)
{
	if (rp_span_equal(verb, SPAN("SUBMIT")))
		return execute_submit(r);
	if (rp_span_equal(verb, SPAN("RESULT")))
		return execute_result(r);
	if (rp_span_equal(verb, SPAN("STATUS")))
		return execute_report(r, RP_QUEUE_TASK_GET);
	if (rp_span_equal(verb, SPAN("CANCEL")))
		return execute_report(r, RP_QUEUE_TASK_CANCEL);
	if (rp_span_equal(verb, SPAN("RETRY")))
		return execute_report(r, RP_QUEUE_TASK_RETRY);
	if (rp_span_equal(verb, SPAN("FORGET")))
		return execute_report(r, RP_QUEUE_TASK_FORGET);
	if (rp_span_equal(verb, SPAN("LIST")))
		return execute_list(r);
	job_fail_with(&r->error, "INVALID_ARGUMENT",
		"the subject must be $RP.TASK.VERB.QUEUE, with SUBMIT, STATUS, RESULT, CANCEL, "
		"RETRY, FORGET or LIST");
	return EXECUTION_REFUSED;
}

bool task_request(struct rp_nats_conn *conn, struct rp_span subject, const struct nats_message *m)
{
	const struct rp_span verb = rp_subject_cut(&subject, '.');
	struct nats_inbox *inbox;
	enum execution execution;
	struct request r;

	r.conn = conn;
	r.message = m;
	r.queue_tokens = subject;
	inbox = nats_inbox_find(conn, m->reply, &r.reply);
	execution = execute(&r, verb);
	if (execution == EXECUTION_MUST_WAIT)
		return false;
	if (execution == EXECUTION_REFUSED)
		job_send_error(conn, nats_reply_span(&r.reply), &r.error);
	/* The reply is counted only now, because a request that has to wait is executed again. */
	if (inbox)
		nats_inbox_count(conn, inbox);
	return true;
}
