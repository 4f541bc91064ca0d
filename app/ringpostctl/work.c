/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `work`, a worker that runs a command for each job or plain message. The worker uses
 * etcd keys (docs/reference/jobs.md).
 *
 * Callbacks only record what has happened. After each iteration of the event loop, task_step()
 * advances every task. A task has at most one call in progress, and reads no output in the
 * meantime, so a slow requester slows only the command of its own job.
 *
 * A command takes a slot from its start until its exit, even if its job has ended earlier. The
 * worker returns a delivery for which no slot is free.
 */

#include <inttypes.h>
#include <stdlib.h>
#include <sysexits.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/process_name.h>
#include <base/util/span.h>
#include <model/consumer_settings.h>
#include <model/envelope.h>
#include <model/json.h>

#include "child.h"
#include "commands.h"
#include "consumer.h"
#include "readiness.h"
#include "slot_report.h"

#define CHUNK_BYTES_MAX 65536
/** The delay before a failed plain message is retried doubles from 1 s up to this limit. */
#define BACKOFF_MS_MAX 60000

enum task_state {
	TASK_NEW,	/**< The next step starts the command, or returns the delivery. */
	TASK_RUNNING,	/**< The command's output is being sent. */
	TASK_REPORTING, /**< No command runs, and the outcome or the return is being sent. */
	TASK_STOPPING,	/**< The task is over, and ends as soon as its command has stopped. */
};

/** What the end of a command means. */
enum verdict {
	VERDICT_SUCCEEDED,
	VERDICT_FAILED,	  /**< The command has chosen to fail, for example because of its input. */
	VERDICT_REJECTED, /**< Another worker should get the job. */
	VERDICT_FAULT,	  /**< The failure is the worker's, and counts towards its ejection. */
};

/** One delivery of a job or a plain message. */
struct task {
	struct rp_list node;
	struct worker *worker;
	enum task_state state;
	char *key; /**< The delivered key. */
	int64_t attempt, revision;
	uint64_t job_id, waited_ms;
	bool is_job;
	bool has_reply_queue;
	bool has_output;
	uint64_t deadline_ns;
	size_t chunk_bytes_max;
	char *headers; /**< A JSON object. */
	ProtobufCBinaryData input;
	struct child child;
	uint64_t chunk_count; /**< The chunks that the node has confirmed. */
	/** The value to put until the node confirms it, or NULL. An ack is the empty string. */
	char *pending;
	bool pending_is_chunk; /**< Otherwise the value is for the delivered key itself. */
	struct rp_grpc_client_call *call;
	uint64_t retry_ns;
};

struct worker {
	struct consumer consumer;
	const struct options *options;
	struct rp_list tasks;
	struct readiness readiness;
	struct slot_report report;
	uint32_t command_count; /**< The commands that have not exited. */
	bool is_stopping;
};

static const char *message_key(const struct task *t)
{
	return strrchr(t->key, '/') + 1;
}

static uint32_t worker_slots(const struct worker *w)
{
	return w->is_stopping ? 0 : w->readiness.slots;
}

/* Counts the commands that still run for tasks that are over. */
static uint32_t worker_busy_count(const struct worker *w)
{
	const struct rp_list *node;
	uint32_t count = 0;

	rp_list_foreach (node, &w->tasks) {
		const struct task *t = rp_list_entry(node, struct task, node);

		if (t->state == TASK_STOPPING && t->child.pid != 0)
			count++;
	}
	return count;
}

static void task_stop(struct task *t)
{
	if (t->call)
		rp_grpc_client_call_cancel(t->call);
	t->call = NULL;
	t->state = TASK_STOPPING;
}

/* Stops the task with this delivered key, or all tasks if `key` is NULL. */
static void tasks_stop(struct worker *w, const char *key)
{
	struct rp_list *node;

	rp_list_foreach (node, &w->tasks) {
		struct task *t = rp_list_entry(node, struct task, node);

		if (!key || strcmp(t->key, key) == 0)
			task_stop(t);
	}
}

/* Returns the waiting time of the job in an event, or 0. */
static uint64_t waited_ms_of(const Mvccpb__Event *event)
{
	static const char *const names[] = {"waited_ms"};
	struct rp_json_summary summary;
	struct rp_span member;
	uint64_t waited_ms;

	if (!event->prev_kv)
		return 0;
	if (!rp_json_scan(span_of(event->prev_kv->value), names, 1, &member, &summary))
		return 0;
	return rp_json_unsigned(member, &waited_ms) ? waited_ms : 0;
}

static void event_handle(struct worker *w, const Mvccpb__Event *event)
{
	char *key = strndup((const char *)event->kv->key.data, event->kv->key.len);
	struct rp_span value = span_of(event->kv->value);
	struct rp_envelope e = {0};
	const char *why;
	struct task *t;

	RP_ASSERT(key != NULL);
	/* A new delivery of a message replaces the earlier one. */
	tasks_stop(w, key);
	if (event->type != MVCCPB__EVENT__EVENT_TYPE__PUT) {
		slot_report_on_revocation(&w->report);
		free(key);
		return;
	}
	t = rp_zalloc(sizeof(*t));
	t->worker = w;
	t->key = key;
	t->attempt = RP_MAX(event->kv->version, (int64_t)1);
	t->revision = event->kv->mod_revision;
	t->job_id = (uint64_t)event->kv->lease;
	t->waited_ms = waited_ms_of(event);
	t->is_job = t->has_reply_queue = event->kv->lease != 0;
	if (!t->is_job || rp_envelope_parse(&e, value, &why) != RP_ENVELOPE_OK)
		e = (struct rp_envelope){0};
	t->deadline_ns = e.ttl_ms ? rp_loop_clock_ns() + e.ttl_ms * RP_NS_PER_MS : RP_NEVER;
	t->chunk_bytes_max = RP_MIN(e.max_bytes ?: CHUNK_BYTES_MAX, (uint64_t)CHUNK_BYTES_MAX);
	t->headers = rp_json_is(e.headers, '{')
			     ? strndup((const char *)e.headers.data, e.headers.length)
			     : strdup("{}");
	t->input = data_decode(e.data, value);
	rp_list_push_back(&w->tasks, &t->node);
}

/* Interprets the status of a command that has ended. docs/reference/cli.md lists the statuses. */
static enum verdict verdict_of(const struct task *t)
{
	switch (t->child.status) {
	case 0:
		return VERDICT_SUCCEEDED;
	case EX_TEMPFAIL:
		/* After its first output, a job cannot go to another worker. */
		return t->has_output ? VERDICT_FAULT : VERDICT_REJECTED;
	case EX_UNAVAILABLE:
	case CHILD_NOT_EXECUTABLE:
	case CHILD_NOT_FOUND:
	case CHILD_KILLED:
		return VERDICT_FAULT;
	default:
		return VERDICT_FAILED;
	}
}

/* Prepares the final chunk of a job, or the reject. Returns as asprintf() does. */
static int job_report(struct task *t, enum verdict verdict, const char *failure)
{
	uint8_t reason[RP_JSON_STRING_BYTES_MAX(2 * CHILD_TAIL_BYTES) + 1];
	/* The code WORKER_ERROR marks a fault by itself. */
	const char *code = verdict == VERDICT_FAULT ? "WORKER_ERROR" : "COMMAND_FAILED";

	t->pending_is_chunk = verdict != VERDICT_REJECTED;
	if (verdict == VERDICT_SUCCEEDED)
		return asprintf(&t->pending, "{\"v\":1,\"final\":true}");
	if (verdict == VERDICT_REJECTED)
		return asprintf(&t->pending, "reject:%s", failure);
	*rp_json_string_write(reason, span_of(bytes_of(failure))) = '\0';
	return asprintf(&t->pending,
		"{\"v\":1,\"final\":true,\"error\":{\"code\":\"%s\",\"reason\":%s}}", code, reason);
}

/* Prepares the ack or the retry of a plain message. Returns as asprintf() does. */
static int message_report(struct task *t, enum verdict verdict, const char *failure)
{
	int64_t delay_ms = (int64_t)1000 << RP_MIN(t->attempt - 1, (int64_t)6);

	if (verdict == VERDICT_SUCCEEDED)
		return asprintf(&t->pending, "%s", "");
	return asprintf(&t->pending, "%sretry:%" PRId64 ":%s",
		verdict == VERDICT_FAULT ? "fault:" : "", RP_MIN(delay_ms, (int64_t)BACKOFF_MS_MAX),
		failure);
}

/* Prepares the outcome of a task. `failure` explains a verdict other than a success. */
static void task_report(struct task *t, enum verdict verdict, const char *failure)
{
	int rc = t->is_job ? job_report(t, verdict, failure) : message_report(t, verdict, failure);

	RP_ASSERT(rc >= 0);
	t->state = TASK_REPORTING;
}

/* Prepares the return of a delivery for which no slot is free. */
static void task_return(struct task *t)
{
	int rc = asprintf(&t->pending, "return:%" PRId64, t->revision);

	RP_ASSERT(rc >= 0);
	t->state = TASK_REPORTING;
}

static void task_start(struct task *t, uint64_t now_ns)
{
	struct worker *w = t->worker;
	char attempt[24], left_ms[24] = "", job_id[24] = "", waited_ms[24] = "", failure[128];
	const char *variables[] = {"RINGPOST_QUEUE", w->options->argv[0], "RINGPOST_MESSAGE_KEY",
		message_key(t), "RINGPOST_ATTEMPT", attempt, "RINGPOST_TIMEOUT_MS", left_ms,
		"RINGPOST_JOB_ID", job_id, "RINGPOST_WAITED_MS", waited_ms, "RINGPOST_HEADERS",
		t->headers, NULL};
	int rc;

	snprintf(attempt, sizeof(attempt), "%" PRId64, t->attempt);
	if (t->is_job) {
		snprintf(left_ms, sizeof(left_ms), "%" PRIu64,
			(uint64_t)((t->deadline_ns - now_ns) / RP_NS_PER_MS));
		snprintf(job_id, sizeof(job_id), "%" PRIu64, t->job_id);
		snprintf(waited_ms, sizeof(waited_ms), "%" PRIu64, t->waited_ms);
	}
	rc = child_start(&t->child, w->consumer.client->loop, w->options->argv + 1, variables,
		span_of(t->input), t->is_job);
	if (rc == 0) {
		w->command_count++;
		t->state = TASK_RUNNING;
	} else {
		snprintf(failure, sizeof(failure), "cannot start the command: %s", strerror(-rc));
		task_report(t, VERDICT_FAULT, failure);
	}
}

/* Frees the slot of a task whose command has exited, unless the task has no slot. */
static void task_reap(struct task *t)
{
	if (t->child.pid == 0)
		return;
	t->worker->command_count--;
	child_free(&t->child);
}

/* Turns the next output into a chunk, or reports the outcome after the last output. */
static void task_read(struct task *t)
{
	uint8_t output[CHUNK_BYTES_MAX];
	size_t length = child_read(&t->child, output, t->chunk_bytes_max);
	char failure[2 * CHILD_TAIL_BYTES];

	if (length > 0)
		t->has_output = true;
	if (length > 0 && t->has_reply_queue) {
		char *member = data_encode((struct rp_span){output, length});

		RP_ASSERT(asprintf(&t->pending, "{\"v\":1,%s}", member) >= 0);
		t->pending_is_chunk = true;
		free(member);
	} else if (length > 0) {
		/* Nothing else would wake the loop for the next read. */
		rp_loop_wake(t->worker->consumer.client->loop);
	} else if (child_has_ended(&t->child, failure, sizeof(failure))) {
		/* The next job can arrive before the node has confirmed the outcome. */
		task_reap(t);
		task_report(t, verdict_of(t), failure);
	}
}

/* Returns true if a call has failed because the job has ended, or has been delivered again. */
static bool says_delivery_is_over(enum rp_grpc_code code)
{
	return code == RP_GRPC_FAILED_PRECONDITION || code == RP_GRPC_NOT_FOUND ||
	       code == RP_GRPC_ALREADY_EXISTS;
}

static void on_sent(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct task *t = ctx;
	struct client *c = t->worker->consumer.client;

	t->call = NULL;
	if (needs_login(message))
		c->logged_in = false;
	if (is_temporary(code) || code == RP_GRPC_RESOURCE_EXHAUSTED || needs_login(message)) {
		t->retry_ns = rp_loop_now_ns(c->loop) + RETRY_NS;
		return;
	}
	free(t->pending);
	t->pending = NULL;
	if (t->state == TASK_RUNNING && code == RP_GRPC_OK) {
		t->chunk_count++;
	} else if (t->state == TASK_RUNNING && strstr(message, "not a job with a reply queue")) {
		t->has_reply_queue = false;
	} else {
		if (code != RP_GRPC_OK && !says_delivery_is_over(code))
			fprintf(stderr, "ringpostctl: cannot respond to %s: %s: %s\n",
				ESCAPED(message_key(t)), rp_grpc_code_name(code), ESCAPED(message));
		task_stop(t);
	}
}

static void task_send(struct task *t)
{
	Etcdserverpb__DeleteRangeRequest ack = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
	bool is_ack = t->pending[0] == '\0';
	char chunk_key[KEY_BYTES];

	snprintf(chunk_key, sizeof(chunk_key), "%s/%" PRIu64, t->key, t->chunk_count);
	ack.key = put.key = bytes_of(t->pending_is_chunk ? chunk_key : t->key);
	put.value = bytes_of(t->pending);
	/* The call has no deadline, because a put waits while the requester is behind. */
	t->call = call_start(t->worker->consumer.client, is_ack ? KV_DELETE : KV_PUT,
		is_ack ? &ack.base : &put.base, RP_NEVER, on_sent, t);
}

static void task_free(struct task *t)
{
	task_reap(t);
	rp_list_remove(&t->node);
	free(t->input.data);
	free(t->pending);
	free(t->headers);
	free(t->key);
	free(t);
}

/* Advances a task as far as possible without waiting. May free the task. */
static void task_step(struct task *t)
{
	struct worker *w = t->worker;
	uint64_t now_ns = rp_loop_clock_ns();
	char failure[1];

	/* The node withdraws an expired job, but the node may be unreachable. */
	if (now_ns >= t->deadline_ns)
		task_stop(t);
	if (t->state == TASK_NEW && w->command_count >= worker_slots(w))
		task_return(t);
	if (t->state == TASK_NEW)
		task_start(t, now_ns);
	if (t->state == TASK_RUNNING && !t->pending)
		task_read(t);
	if (t->state == TASK_STOPPING) {
		/* A command that has ended by itself may leave background processes. */
		if ((t->child.pid && !t->child.kill_ns &&
			    child_has_ended(&t->child, failure, sizeof(failure))) ||
			child_stop(&t->child))
			task_free(t);
	} else if (t->pending && !t->call && now_ns >= t->retry_ns &&
		   w->consumer.state == CONSUMER_WATCHING) {
		task_send(t);
	}
}

/* Works until a signal has arrived and all tasks have ended. Returns 1 if it had to give up. */
static int worker_run(struct worker *w)
{
	struct consumer *x = &w->consumer;

	for (;;) {
		const Mvccpb__Event *event;
		struct rp_list *node, *next;
		bool giving_up, needs_timeout;

		w->is_stopping = x->signal_count > 0;
		readiness_step(&w->readiness);
		if (x->forgotten) {
			tasks_stop(w, NULL);
			slot_report_repeat(&w->report);
		}
		x->forgotten = false;
		while ((event = consumer_next(x)))
			event_handle(w, event);
		giving_up = x->signal_count > 1 || x->state == CONSUMER_FAILED;
		if (giving_up)
			tasks_stop(w, NULL);
		rp_list_foreach_safe (node, next, &w->tasks)
			task_step(rp_list_entry(node, struct task, node));
		if (rp_list_empty(&w->tasks) && (w->is_stopping || giving_up))
			return giving_up;
		slot_report_update(&w->report, worker_slots(w), worker_busy_count(w));
		/* The timeout serves deadlines, retries, grace periods and readiness checks. */
		needs_timeout =
			!rp_list_empty(&w->tasks) || w->report.is_due || w->readiness.command;
		consumer_wait(x, needs_timeout ? RETRY_NS : RP_NEVER);
	}
}

int work(struct client *c, const struct options *o)
{
	struct worker w = {.options = o, .consumer.wants_prev_kv = true};
	char default_name[RP_CONSUMER_NAME_BYTES_MAX + 1];
	const char *name = o->worker_name ?: default_name;
	const char *name_fault;
	int rc;

	if (queue_name_check(o->argv[0]) != 0)
		return 2;
	if (o->capabilities && (strlen(o->capabilities) > RP_PROCESS_NEED_BYTES_MAX ||
				       strchr(o->capabilities, ';')))
		return bad_usage(
			"--capabilities: the list must have at most 255 bytes and no semicolon");
	rp_process_name(default_name, sizeof(default_name));
	name_fault = rp_consumer_settings_fault(
		&(struct rp_consumer_settings){.name = rp_span_of(name)});
	if (name_fault)
		return bad_usage("--name: the name %s", name_fault);
	if (!child_is_runnable(o->argv[1]))
		return bad_usage(
			"\"%s\" is not a program in PATH or an executable file", o->argv[1]);
	if (client_connect(c) != 0)
		return 1;
	/* If SIGCHLD were ignored, the kernel would discard the exit status of each command. */
	signal(SIGCHLD, SIG_DFL);
	rp_list_init(&w.tasks);
	readiness_init(&w.readiness, c->loop, o->ready_check, o->slots ?: 1);
	slot_report_init(&w.report, &w.consumer, name, o->capabilities ?: "", worker_slots(&w));
	consumer_open(&w.consumer, c, o->argv[0]);
	rc = worker_run(&w);
	slot_report_cancel(&w.report);
	readiness_close(&w.readiness);
	return consumer_leave(&w.consumer) || rc;
}
