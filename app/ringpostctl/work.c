/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `work`, a worker that runs a command for each job, task or plain message. The worker
 * uses etcd keys (docs/reference/keys.md and jobs.md).
 *
 * Callbacks only record what has happened. After each iteration of the event loop, delivery_step()
 * advances every delivery. A delivery has at most one call in progress, and reads no output in the
 * meantime, so a slow requester slows only the command of its own job.
 *
 * A command takes a slot from its start until its exit, even if its job has ended earlier. The
 * worker returns a delivery for which no slot is free.
 */

#include <inttypes.h>
#include <stdlib.h>
#include <sysexits.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/cluster_version.h>
#include <base/util/process_name.h>
#include <base/util/rand.h>
#include <base/util/span.h>
#include <model/consumer_settings.h>
#include <model/envelope.h>
#include <model/json.h>
#include <queue/command.h>

#include "child.h"
#include "commands.h"
#include "consumer.h"
#include "readiness.h"
#include "slot_report.h"

#define CHUNK_BYTES_MAX 65536
/** The space for the reason of a failed job: the status, and at least 1 KiB of standard error. */
#define JOB_REASON_BYTES 1088
/** The longest delay before a plain message is retried doubles from 1 s up to this limit. */
#define BACKOFF_MS_MAX 60000
/** The output of a task's command counts as progress at most this often. */
#define PROGRESS_INTERVAL_NS (250 * RP_NS_PER_MS)
/** The start of the value that completes a task. */
#define RESULT_PREFIX "result:"

enum delivery_kind {
	KIND_MESSAGE,
	KIND_JOB,
	KIND_TASK,
};

enum delivery_state {
	DELIVERY_NEW,	    /**< The next step starts the command, or returns the delivery. */
	DELIVERY_RUNNING,   /**< The command's output is being sent. */
	DELIVERY_REPORTING, /**< The outcome or the return is being sent. */
	DELIVERY_STOPPING,  /**< The delivery is over, and waits for its command to stop. */
};

/** The request that a delivery repeats until the node has confirmed the request. */
enum request {
	REQUEST_NONE,
	REQUEST_CHUNK,	  /**< `pending` is the next chunk of a job. */
	REQUEST_WORD,	  /**< `pending` is for the delivered key itself. */
	REQUEST_RESULT,	  /**< `result` is for the delivered key. */
	REQUEST_PROGRESS, /**< Restarts the ack timeout, or claims a delivery after a failover. */
	REQUEST_ACK,
};

/** What the end of a command means. */
enum verdict {
	VERDICT_SUCCEEDED,
	VERDICT_FAILED,	  /**< The command has chosen to fail, for example because of its input. */
	VERDICT_REJECTED, /**< Another worker should get the job. */
	VERDICT_FAULT,	  /**< The failure is the worker's, and counts towards its ejection. */
};

/** One delivery of a job, a task or a plain message. */
struct delivery {
	struct rp_list node;
	struct worker *worker;
	enum delivery_state state;
	/** The delivered key, which may contain zero bytes. A further zero byte follows it. */
	ProtobufCBinaryData key;
	int64_t attempt, revision;
	uint64_t job_id, waited_ms;
	enum delivery_kind kind;
	bool has_reply_queue, is_idempotent;
	bool has_output;
	uint64_t deadline_ns;
	size_t chunk_bytes_max;
	char *headers; /**< A JSON object. */
	ProtobufCBinaryData input;
	struct child child;
	uint64_t chunk_count;	  /**< The chunks that the node has confirmed. */
	struct rp_bytebuf result; /**< For a task: RESULT_PREFIX, and the output so far. */
	uint64_t result_bytes_max;
	uint64_t progress_ns; /**< When the progress was last reported. */
	bool owes_progress;
	enum request request;
	char *pending;
	bool names_attempt;   /**< `pending` follows the words that name the attempt. */
	bool sends_traceback; /**< The child's standard error follows `pending`. */
	struct rp_grpc_client_call *call;
	uint64_t retry_ns;
};

struct worker {
	struct consumer consumer;
	const struct options *options;
	struct rp_list deliveries;
	struct readiness readiness;
	struct slot_report report;
	uint32_t command_count; /**< The commands that have not exited. */
	int64_t begun_revision; /**< The last delivery whose command has been started. */
	bool is_stopping;
	struct rp_rand rand;
};

/* Returns the message key up to its first zero byte. */
static const char *message_key(const struct delivery *d)
{
	return strrchr((const char *)d->key.data, '/') + 1;
}

static uint32_t worker_slots(const struct worker *w)
{
	return w->is_stopping ? 0 : w->readiness.slots;
}

/* Counts the commands that still run for deliveries that are over. */
static uint32_t worker_busy_count(const struct worker *w)
{
	const struct rp_list *node;
	uint32_t count = 0;

	rp_list_foreach (node, &w->deliveries) {
		const struct delivery *d = rp_list_entry(node, struct delivery, node);

		if (d->state == DELIVERY_STOPPING && d->child.pid != 0)
			count++;
	}
	return count;
}

static void delivery_stop(struct delivery *d)
{
	if (d->call)
		rp_grpc_client_call_cancel(d->call);
	d->call = NULL;
	d->state = DELIVERY_STOPPING;
}

/* Stops the delivery with this delivered key, or all deliveries if `key` is NULL. */
static void deliveries_stop(struct worker *w, const ProtobufCBinaryData *key)
{
	struct rp_list *node;

	rp_list_foreach (node, &w->deliveries) {
		struct delivery *d = rp_list_entry(node, struct delivery, node);

		if (!key || rp_span_equal(span_of(d->key), span_of(*key)))
			delivery_stop(d);
	}
}

/*
 * Keeps the tasks and the messages through a failover. Each reports its progress once the consumer
 * has resumed, and stops if the dispatcher no longer has that delivery. A job ends with its
 * dispatcher's memory.
 */
static void deliveries_resume(struct worker *w, bool is_forgotten)
{
	struct rp_list *node;

	rp_list_foreach (node, &w->deliveries) {
		struct delivery *d = rp_list_entry(node, struct delivery, node);

		if (d->kind != KIND_JOB) {
			d->owes_progress = true;
			d->progress_ns = 0;
		} else if (is_forgotten) {
			delivery_stop(d);
		}
	}
}

/* Reads the details of a job or a task from an event's prev_kv. Returns a task's headers. */
static struct rp_span details_read(struct delivery *d, const Mvccpb__KeyValue *prev_kv)
{
	enum { TASK, WAITED_MS, MAX_BYTES, HEADERS, COUNT };
	static const char *const names[COUNT] = {"task", "waited_ms", "max_bytes", "headers"};
	struct rp_json_summary summary;
	struct rp_span members[COUNT];

	if (!prev_kv || !rp_json_scan(span_of(prev_kv->value), names, COUNT, members, &summary))
		return (struct rp_span){0};
	if (rp_json_is(members[TASK], 't'))
		d->kind = KIND_TASK;
	rp_json_unsigned(members[WAITED_MS], &d->waited_ms);
	rp_json_unsigned(members[MAX_BYTES], &d->result_bytes_max);
	return members[HEADERS];
}

static void event_handle(struct worker *w, const Mvccpb__Event *event)
{
	const ProtobufCBinaryData *key = &event->kv->key;
	struct rp_span value = span_of(event->kv->value);
	struct rp_envelope e = {0};
	struct rp_span task_headers;
	const char *why;
	struct delivery *d;

	/* A new delivery of a message replaces the earlier delivery. */
	deliveries_stop(w, key);
	if (event->type != MVCCPB__EVENT__EVENT_TYPE__PUT) {
		slot_report_on_revocation(&w->report);
		return;
	}
	d = rp_zalloc(sizeof(*d));
	d->worker = w;
	d->key = (ProtobufCBinaryData){.data = rp_zalloc(key->len + 1), .len = key->len};
	memcpy(d->key.data, key->data, key->len);
	d->attempt = RP_MAX(event->kv->version, (int64_t)1);
	d->revision = event->kv->mod_revision;
	d->job_id = (uint64_t)event->kv->lease;
	d->kind = d->job_id != 0 ? KIND_JOB : KIND_MESSAGE;
	d->has_reply_queue = d->kind == KIND_JOB;
	task_headers = details_read(d, event->prev_kv);
	if (d->kind != KIND_JOB || rp_envelope_parse(&e, value, &why) != RP_ENVELOPE_OK)
		e = (struct rp_envelope){.headers = task_headers};
	d->deadline_ns = e.ttl_ms ? rp_loop_clock_ns() + e.ttl_ms * RP_NS_PER_MS : RP_NEVER;
	d->chunk_bytes_max = RP_MIN(e.max_bytes ?: CHUNK_BYTES_MAX, (uint64_t)CHUNK_BYTES_MAX);
	d->headers = rp_json_is(e.headers, '{')
			     ? strndup((const char *)e.headers.data, e.headers.length)
			     : strdup("{}");
	d->is_idempotent = e.idempotent;
	d->input = data_decode(e.data, value);
	rp_list_push_back(&w->deliveries, &d->node);
}

/* Interprets the status of a command that has ended. docs/reference/cli.md lists the statuses. */
static enum verdict verdict_of(const struct delivery *d)
{
	switch (d->child.status) {
	case 0:
		return VERDICT_SUCCEEDED;
	case EX_TEMPFAIL:
		/* After its first output, a job cannot go to another worker. */
		return d->has_output ? VERDICT_FAULT : VERDICT_REJECTED;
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
static int job_report(struct delivery *d, enum verdict verdict, const char *failure)
{
	uint8_t reason[RP_JSON_STRING_BYTES_MAX(JOB_REASON_BYTES) + 1];
	/* The code WORKER_ERROR marks a fault by itself. */
	const char *code = verdict == VERDICT_FAULT ? "WORKER_ERROR" : "COMMAND_FAILED";

	d->request = verdict == VERDICT_REJECTED ? REQUEST_WORD : REQUEST_CHUNK;
	if (verdict == VERDICT_SUCCEEDED)
		return asprintf(&d->pending, "{\"v\":1,\"final\":true}");
	if (verdict == VERDICT_REJECTED)
		return asprintf(&d->pending, "reject:%s", failure);
	*rp_json_string_write(reason, span_of(bytes_of(failure))) = '\0';
	return asprintf(&d->pending,
		"{\"v\":1,\"final\":true,\"error\":{\"code\":\"%s\",\"reason\":%s}}", code, reason);
}

/* Returns the backoff of a plain message, with jitter. */
static uint32_t message_backoff_ms(const struct delivery *d)
{
	uint32_t doubled_ms = 1000u << RP_MIN(d->attempt - 1, (int64_t)6);
	uint32_t longest_ms = RP_MIN(doubled_ms, (uint32_t)BACKOFF_MS_MAX);

	return longest_ms - (uint32_t)rp_rand_below(&d->worker->rand, longest_ms / 2);
}

/* Prepares the report about a task or a plain message. Returns as asprintf() does. */
static int message_report(struct delivery *d, enum verdict verdict, const char *failure)
{
	const char *word = verdict == VERDICT_FAULT ? "fault:retry" : "retry";
	uint32_t asked_ms;

	if (verdict == VERDICT_SUCCEEDED) {
		d->request = d->has_output ? REQUEST_RESULT : REQUEST_ACK;
		return 0;
	}
	d->request = REQUEST_WORD;
	if (d->child.status == EX_DATAERR)
		return asprintf(&d->pending, "fail:COMMAND_FAILED:%s", failure);
	if (d->child.status == EX_TEMPFAIL && child_retry_delay(&d->child, &asked_ms))
		return asprintf(&d->pending, "%s:%u:%s", word, asked_ms, failure);
	/* The dispatcher chooses the backoff of a task. */
	if (d->kind == KIND_TASK)
		return asprintf(&d->pending, "%s:%s", word, failure);
	return asprintf(&d->pending, "%s:%u:%s", word, message_backoff_ms(d), failure);
}

/* Prepares the failure of a task whose result cannot be sent. */
static void task_report_too_large(struct delivery *d, const char *limit)
{
	int rc = asprintf(&d->pending, "fail:TOO_LARGE:the command's output exceeds %s", limit);

	RP_ASSERT(rc >= 0);
	d->request = REQUEST_WORD;
	d->names_attempt = true;
	d->state = DELIVERY_REPORTING;
}

/* Prepares the outcome of a delivery. `failure` explains a verdict other than a success. */
static void delivery_report(struct delivery *d, enum verdict verdict, const char *failure)
{
	int rc = d->kind == KIND_JOB ? job_report(d, verdict, failure)
				     : message_report(d, verdict, failure);

	RP_ASSERT(rc >= 0);
	d->names_attempt = d->request == REQUEST_WORD;
	d->state = DELIVERY_REPORTING;
}

/* Prepares the return of a delivery for which no slot is free. */
static void delivery_return(struct delivery *d)
{
	int rc = asprintf(&d->pending, "return:%" PRId64, d->revision);

	RP_ASSERT(rc >= 0);
	d->request = REQUEST_WORD;
	d->state = DELIVERY_REPORTING;
}

static void delivery_start(struct delivery *d, uint64_t now_ns)
{
	struct worker *w = d->worker;
	char attempt[24], left_ms[24] = "", job_id[24] = "", waited_ms[24] = "", failure[128];
	const char *variables[] = {"RINGPOST_QUEUE", w->options->argv[0], "RINGPOST_MESSAGE_KEY",
		message_key(d), "RINGPOST_ATTEMPT", attempt, "RINGPOST_TIMEOUT_MS", left_ms,
		"RINGPOST_JOB_ID", job_id, "RINGPOST_WAITED_MS", waited_ms, "RINGPOST_HEADERS",
		d->headers, "RINGPOST_IDEMPOTENT", d->is_idempotent ? "true" : "", NULL};
	int rc;

	snprintf(attempt, sizeof(attempt), "%" PRId64, d->attempt);
	if (d->kind != KIND_MESSAGE)
		snprintf(waited_ms, sizeof(waited_ms), "%" PRIu64, d->waited_ms);
	if (d->kind == KIND_JOB) {
		snprintf(left_ms, sizeof(left_ms), "%" PRIu64,
			(uint64_t)((d->deadline_ns - now_ns) / RP_NS_PER_MS));
		snprintf(job_id, sizeof(job_id), "%" PRIu64, d->job_id);
	}
	rc = child_start(&d->child, w->consumer.client->loop, w->options->argv + 1, variables,
		span_of(d->input), d->kind != KIND_MESSAGE);
	if (rc == 0) {
		w->command_count++;
		w->begun_revision = d->revision;
		d->progress_ns = now_ns;
		d->state = DELIVERY_RUNNING;
	} else {
		snprintf(failure, sizeof(failure), "cannot start the command: %s", strerror(-rc));
		delivery_report(d, VERDICT_FAULT, failure);
	}
}

/* Frees the slot of a delivery whose command has exited, unless the delivery has no slot. */
static void delivery_reap(struct delivery *d)
{
	if (d->child.pid == 0)
		return;
	d->worker->command_count--;
	child_free(&d->child);
}

/* Adds output to the result of a task. */
static void task_collect(struct delivery *d, const uint8_t *output, size_t length)
{
	if (d->result.length == 0)
		rp_gateway_append(&d->result, RESULT_PREFIX, strlen(RESULT_PREFIX));
	rp_gateway_append(&d->result, output, length);
	RP_ASSERT(!d->result.bad);
	d->owes_progress = true;
	if (d->result.length - strlen(RESULT_PREFIX) > d->result_bytes_max)
		task_report_too_large(d, "the task's max_bytes");
}

/* Passes on the next output, or reports the outcome after the last output. */
static void delivery_read(struct delivery *d)
{
	uint8_t output[CHUNK_BYTES_MAX];
	size_t length = child_read(&d->child, output, d->chunk_bytes_max);
	char failure[JOB_REASON_BYTES];
	/* The dispatcher would cut off the end of a longer reason, which says the most. */
	size_t failure_size = d->kind == KIND_JOB ? sizeof(failure) : RP_QUEUE_REASON_BYTES_MAX + 1;

	if (length > 0)
		d->has_output = true;
	if (length > 0 && d->kind == KIND_TASK)
		task_collect(d, output, length);
	if (length > 0 && d->has_reply_queue) {
		char *member = data_encode((struct rp_span){output, length});

		RP_ASSERT(asprintf(&d->pending, "{\"v\":1,%s}", member) >= 0);
		d->request = REQUEST_CHUNK;
		free(member);
	} else if (length > 0) {
		/* Nothing else would wake the loop for the next read. */
		rp_loop_wake(d->worker->consumer.client->loop);
	} else if (child_has_ended(&d->child, failure, failure_size)) {
		/* The next job can arrive before the node has confirmed the outcome. */
		delivery_reap(d);
		delivery_report(d, verdict_of(d), failure);
		/* A reason that has the whole standard error says it all. */
		d->sends_traceback = d->kind == KIND_TASK && d->child.is_tail_cut;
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
	struct delivery *d = ctx;
	struct client *c = d->worker->consumer.client;
	enum request request = d->request;

	d->call = NULL;
	if (needs_login(message))
		c->logged_in = false;
	if (request == REQUEST_RESULT && is_too_large(message)) {
		task_report_too_large(d, "the node's max_request_bytes");
		return;
	}
	/* A node of cluster version 11 refuses the words that name an attempt. */
	if (RP_IS_GATED(12) && d->names_attempt && code == RP_GRPC_INVALID_ARGUMENT) {
		d->names_attempt = false;
		return;
	}
	if (is_temporary(code) || code == RP_GRPC_RESOURCE_EXHAUSTED || needs_login(message)) {
		d->retry_ns = rp_loop_now_ns(c->loop) + RETRY_NS;
		return;
	}
	free(d->pending);
	d->pending = NULL;
	d->request = REQUEST_NONE;
	if (d->state == DELIVERY_RUNNING && code == RP_GRPC_OK) {
		if (request == REQUEST_CHUNK)
			d->chunk_count++;
	} else if (d->state == DELIVERY_RUNNING &&
		   strstr(message, "not a job with a reply queue")) {
		d->has_reply_queue = false;
	} else {
		if (code != RP_GRPC_OK && !says_delivery_is_over(code))
			fprintf(stderr, "ringpostctl: cannot respond to %s: %s: %s\n",
				ESCAPED(message_key(d)), rp_grpc_code_name(code), ESCAPED(message));
		delivery_stop(d);
	}
}

/* Writes the value of REQUEST_WORD. */
static void word_write(const struct delivery *d, struct rp_bytebuf *out)
{
	char attempt[32];

	snprintf(attempt, sizeof(attempt), "attempt:%" PRId64 ":", d->attempt);
	if (d->names_attempt)
		rp_gateway_append(out, attempt, strlen(attempt));
	rp_gateway_append(out, d->pending, strlen(d->pending));
	if (d->sends_traceback) {
		/* The frame between the two zero bytes is empty. */
		rp_gateway_append(out, "\0\0", 2);
		rp_gateway_append(out, d->child.tail, strlen(d->child.tail));
	}
	RP_ASSERT(!out->bad);
}

static void delivery_send(struct delivery *d)
{
	Etcdserverpb__DeleteRangeRequest ack = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
	bool is_ack = d->request == REQUEST_ACK;
	struct rp_bytebuf chunk_key = {0}, report = {0};

	ack.key = put.key = d->key;
	if (d->request == REQUEST_CHUNK) {
		char suffix[24];

		snprintf(suffix, sizeof(suffix), "/%" PRIu64, d->chunk_count);
		rp_gateway_append(&chunk_key, d->key.data, d->key.len);
		rp_gateway_append(&chunk_key, suffix, strlen(suffix));
		RP_ASSERT(!chunk_key.bad);
		put.key = (ProtobufCBinaryData){.data = chunk_key.data, .len = chunk_key.length};
	}
	if (d->request == REQUEST_RESULT)
		put.value = (ProtobufCBinaryData){.data = d->result.data, .len = d->result.length};
	else if (d->request == REQUEST_PROGRESS)
		put.value = bytes_of("extend");
	else if (!is_ack)
		put.value = bytes_of(d->pending);
	if (d->request == REQUEST_WORD) {
		word_write(d, &report);
		put.value = (ProtobufCBinaryData){.data = report.data, .len = report.length};
	}
	/* The call has no deadline, because a put waits while the requester is behind. */
	d->call = call_start(d->worker->consumer.client, is_ack ? KV_DELETE : KV_PUT,
		is_ack ? &ack.base : &put.base, RP_NEVER, on_sent, d);
	rp_bytebuf_free(&chunk_key);
	rp_bytebuf_free(&report);
}

static void delivery_free(struct delivery *d)
{
	delivery_reap(d);
	rp_list_remove(&d->node);
	free(d->input.data);
	rp_bytebuf_free(&d->result);
	free(d->pending);
	free(d->headers);
	free(d->key.data);
	free(d);
}

/* Prepares a progress report, if a report is due and the delivery has nothing else to send. */
static void delivery_report_progress(struct delivery *d, uint64_t now_ns)
{
	if (!d->owes_progress || d->request != REQUEST_NONE)
		return;
	if (now_ns < d->progress_ns + PROGRESS_INTERVAL_NS)
		return;
	d->owes_progress = false;
	d->progress_ns = now_ns;
	d->request = REQUEST_PROGRESS;
}

/* Advances a delivery as far as possible without waiting. May free the delivery. */
static void delivery_step(struct delivery *d)
{
	struct worker *w = d->worker;
	uint64_t now_ns = rp_loop_clock_ns();
	char failure[1];

	/* The node withdraws an expired job, but the node may be unreachable. */
	if (now_ns >= d->deadline_ns)
		delivery_stop(d);
	if (d->state == DELIVERY_NEW && w->command_count >= worker_slots(w))
		delivery_return(d);
	if (d->state == DELIVERY_NEW)
		delivery_start(d, now_ns);
	if (d->state == DELIVERY_RUNNING && d->request == REQUEST_NONE)
		delivery_read(d);
	if (d->state == DELIVERY_RUNNING && w->consumer.state == CONSUMER_WATCHING)
		delivery_report_progress(d, now_ns);
	if (d->state == DELIVERY_STOPPING) {
		/* A command that has ended by itself may leave background processes. */
		if ((d->child.pid && !d->child.kill_ns &&
			    child_has_ended(&d->child, failure, sizeof(failure))) ||
			child_stop(&d->child))
			delivery_free(d);
	} else if (d->request != REQUEST_NONE && !d->call && now_ns >= d->retry_ns &&
		   w->consumer.state == CONSUMER_WATCHING) {
		delivery_send(d);
	}
}

/*
 * Works until a signal has arrived and all deliveries have ended. Returns 1 if it had to give up.
 */
static int worker_run(struct worker *w)
{
	struct consumer *x = &w->consumer;

	for (;;) {
		const Mvccpb__Event *event;
		struct rp_list *node, *next;
		bool giving_up, needs_timeout;

		if (x->signal_count == 1 && !w->is_stopping && !rp_list_empty(&w->deliveries))
			fputs("ringpostctl: stopping when the running commands have finished; a second signal kills them, and fails a task in its last attempt\n",
				stderr);
		w->is_stopping = x->signal_count > 0;
		readiness_step(&w->readiness);
		if (x->forgotten || x->state != CONSUMER_WATCHING)
			deliveries_resume(w, x->forgotten);
		if (x->forgotten)
			slot_report_repeat(&w->report);
		x->forgotten = false;
		while ((event = consumer_next(x)))
			event_handle(w, event);
		giving_up = x->signal_count > 1 || x->state == CONSUMER_FAILED;
		if (giving_up)
			deliveries_stop(w, NULL);
		rp_list_foreach_safe (node, next, &w->deliveries)
			delivery_step(rp_list_entry(node, struct delivery, node));
		if (rp_list_empty(&w->deliveries) && (w->is_stopping || giving_up))
			return giving_up;
		slot_report_update(&w->report, worker_slots(w), worker_busy_count(w));
		/* The timeout serves deadlines, retries, grace periods and readiness checks. */
		needs_timeout =
			!rp_list_empty(&w->deliveries) || w->report.is_due || w->readiness.command;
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
	/* A command must neither inherit a login nor read one from the memory of this process. */
	options_erase_logins(o);
	prctl(PR_SET_DUMPABLE, 0);
	/* If SIGCHLD were ignored, the kernel would discard the exit status of each command. */
	signal(SIGCHLD, SIG_DFL);
	rp_list_init(&w.deliveries);
	w.rand = (struct rp_rand){rp_loop_clock_ns() ^ (uint64_t)getpid() << 32};
	readiness_init(&w.readiness, c->loop, o->ready_check, o->slots ?: 1);
	slot_report_init(&w.report, &w.consumer, name, o->capabilities ?: "", o->reruns_jobs,
		worker_slots(&w));
	consumer_open(&w.consumer, c, o->argv[0]);
	rc = worker_run(&w);
	slot_report_close(&w.report, w.begun_revision);
	readiness_close(&w.readiness);
	return consumer_leave(&w.consumer) || rc;
}
