/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `run`, which submits a job through etcd keys (proto/etcd-jobs.md) and copies the
 * response to standard output. Each invocation has a temporary reply queue (model/inbox.h).
 */

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <model/inbox.h>
#include <model/json.h>

#include "commands.h"
#include "consumer.h"
#include "json.h"

#define TIMEOUT_NS (30 * RP_NS_PER_S)
/** How long to wait for a node to report a missed deadline, which takes up to 3 s. */
#define LATE_NS (5 * RP_NS_PER_S)
/** The status of a job that has not ended. */
#define RUNNING (-1)

struct request {
	struct consumer replies;
	char key[KEY_BYTES];
	/** The members of the envelope, except for `ttl_ms`, which depends on the attempt. */
	json_t *envelope;
	char *data_member;
	uint64_t deadline_ns;
	bool may_exist; /**< The job has been put, perhaps with an unknown outcome. */
	bool accepted;
	bool line_open; /**< The output so far does not end with a line feed. */
	int status;	/**< The exit status, or RUNNING. */
};

/* Adds the options of the command line to the envelope. Returns 0 or 2. */
static int envelope_fill(json_t *envelope, const struct options *o)
{
	json_t *headers = json_object(), *need = json_array();
	char *list = o->need;
	int rc = headers_fill(headers, o);

	json_object_set_new(envelope, "headers", headers);
	json_object_set_new(envelope, "need", need);
	if (rc != 0)
		return rc;
	while (list)
		json_array_append_new(need, json_text(strsep(&list, ",")));
	if (o->priority >= 0)
		json_object_set_new(envelope, "priority", json_integer(o->priority));
	if (o->delay_ms * RP_NS_PER_MS >= (o->timeout_ns ?: TIMEOUT_NS))
		return bad_usage(
			"--delay: the job would miss its deadline; give a --timeout above the delay");
	if (o->delay_ms > 0)
		json_object_set_new(envelope, "delay_ms", json_integer(o->delay_ms));
	if ((o->group && json_object_set_new(envelope, "group", json_string(o->group))) ||
		(o->affinity &&
			json_object_set_new(envelope, "affinity", json_string(o->affinity))))
		return bad_usage("the values of --group and --affinity must be UTF-8");
	if (o->wait)
		json_object_set_new(envelope, "wait", json_true());
	if (o->fail_fast)
		json_object_set_new(envelope, "fail_fast", json_true());
	if (o->idempotent)
		json_object_set_new(envelope, "idempotent", json_true());
	return 0;
}

static void fail(struct request *r, const char *what, const char *why)
{
	fprintf(stderr, "%sringpostctl: %s: %s%s\n",
		r->line_open && isatty(STDOUT_FILENO) ? "\n" : "", what, why, login_hint(why));
	r->line_open = false;
	r->status = 1;
}

/* Returns the start of the error for a refused job, with the remedy if the node names none. */
static const char *refusal_of(const struct response *a)
{
	if (is_too_large(a->text))
		return "the job was refused; send less data, or raise limits.message_bytes and max_request_bytes";
	if (a->code == RP_GRPC_FAILED_PRECONDITION)
		return "the job was refused; start a capable worker, or see --wait and --fail-fast";
	return "the job was refused";
}

/* Makes one attempt to put the job. The node refuses a repeated put while the job is running. */
static void submit(struct request *r, uint64_t left_ns)
{
	Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
	struct response a;
	char *head, *text;

	json_object_set_new(r->envelope, "ttl_ms", json_integer(left_ns / RP_NS_PER_MS + 1));
	head = json_dumps(r->envelope, JSON_COMPACT | JSON_EMBED);
	RP_ASSERT(head && asprintf(&text, "{%s,%s}", head, r->data_member) >= 0);
	q.key = bytes_of(r->key);
	q.value = bytes_of(text);
	call_silently(r->replies.client, KV_PUT, &q.base, &a);
	r->accepted = !a.failed || a.code == RP_GRPC_ALREADY_EXISTS;
	r->may_exist |= r->accepted || is_temporary(a.code);
	if (is_temporary(a.code))
		pause_for(r->replies.client, RETRY_NS, NULL);
	else if (!r->accepted)
		fail(r, refusal_of(&a), a.text);
	free(a.data);
	free(text);
	free(head);
}

static void on_writable(void *ctx, uint32_t events)
{
}

/* Writes to standard output. While the reader is slow, signals and failovers are still handled. */
static void output_write(struct request *r, struct rp_span rest)
{
	struct consumer *x = &r->replies;

	while (rest.length > 0 && r->status == RUNNING && x->signal_count == 0) {
		struct pollfd output = {STDOUT_FILENO, POLLOUT};
		struct rp_loop_fd watch;
		ssize_t written;

		if (poll(&output, 1, 0) == 0) {
			rp_loop_fd_setup(&watch, on_writable, NULL);
			rp_loop_fd_add(x->client->loop, &watch, STDOUT_FILENO, EPOLLOUT);
			consumer_wait(x, RP_NS_PER_S);
			rp_loop_fd_remove(&watch);
			continue;
		}
		/* A writable pipe takes PIPE_BUF bytes without blocking. */
		written = write(STDOUT_FILENO, rest.data, RP_MIN(rest.length, (size_t)PIPE_BUF));
		if (written > 0) {
			r->line_open = rest.data[written - 1] != '\n';
			rest = (struct rp_span){rest.data + written, rest.length - (size_t)written};
		} else if (errno == EPIPE) {
			x->signal_count++;
			x->last_signal = SIGPIPE;
		} else if (errno != EAGAIN) {
			fail(r, "cannot write to standard output", strerror(errno));
		}
	}
}

/*
 * Appends a JSON string to the terminated `text`, without control characters other than line feeds.
 */
static void text_append(char *text, size_t size, struct rp_span value)
{
	uint8_t *at = (uint8_t *)text + strlen(text);
	size_t length = 0;

	if (rp_json_is(value, '"'))
		length = rp_json_string_read(at, size - strlen(text) - 1, value);
	for (; length > 0; length--, at++)
		if ((*at < ' ' && *at != '\n' && *at != '\t') || *at == 0x7f)
			*at = '?';
	*at = '\0';
}

static void chunk_handle(struct request *r, struct rp_span value)
{
	char what[300] = "the job failed with ", why[4200] = "";
	ProtobufCBinaryData data;
	struct rp_output chunk;

	rp_output_read(&chunk, value);
	r->accepted = true;
	if (chunk.failed) {
		text_append(what, sizeof(what), chunk.code);
		text_append(why, sizeof(why), chunk.reason);
		fail(r, what, why);
	} else {
		data = data_decode(chunk.data, chunk.final ? (struct rp_span){0} : value);
		output_write(r, span_of(data));
		free(data.data);
	}
	r->may_exist = !chunk.final;
	if (chunk.final && r->status == RUNNING && r->replies.signal_count == 0)
		r->status = 0;
}

static void request_run(struct request *r)
{
	struct consumer *x = &r->replies;
	uint64_t end_ns = r->deadline_ns + LATE_NS;

	while (r->status == RUNNING && x->signal_count == 0) {
		const Mvccpb__Event *event = consumer_next(x);
		uint64_t now_ns = rp_loop_clock_ns();

		x->forgotten &= r->may_exist;
		if (event && !x->forgotten) {
			if (event->type == MVCCPB__EVENT__EVENT_TYPE__PUT)
				chunk_handle(r, span_of(event->kv->value));
			/* A slow reader may take the last chunks after the deadline. */
			end_ns = RP_MAX(r->deadline_ns, rp_loop_now_ns(x->client->loop)) + LATE_NS;
		} else if (x->state == CONSUMER_FAILED) {
			r->status = 1;
		} else if (x->forgotten) {
			fail(r, "the job failed with OUTCOME_UNKNOWN",
				"the response was lost with a node, and the job may have run");
		} else if (now_ns >= end_ns) {
			fail(r, "the job failed with DEADLINE_EXCEEDED",
				"no node has reported its end; check that the nodes are running");
		} else if (!r->accepted && x->state == CONSUMER_WATCHING &&
			   now_ns < r->deadline_ns) {
			/* An event shows that an earlier attempt has succeeded, so wait for one. */
			if (r->may_exist)
				pause_for(x->client, RETRY_NS, NULL);
			if (!x->response)
				submit(r, r->deadline_ns - now_ns);
		} else {
			consumer_wait(x, end_ns - now_ns);
		}
	}
}

/* Ends the program with a signal, so that the shell also stops a loop or a script. */
static int signal_raise(int signo)
{
	sigset_t set;

	sigemptyset(&set);
	sigaddset(&set, signo);
	signal(signo, SIG_DFL);
	sigprocmask(SIG_UNBLOCK, &set, NULL);
	raise(signo);
	return 128 + signo;
}

/* Returns true if the node refuses to show a queue's consumers to the user. */
static bool is_denied(struct client *c, const char *queue, const char *uuid)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	char key[KEY_BYTES];
	struct response a;

	snprintf(key, sizeof(key), "/q/%s/c/%s", queue, uuid);
	q.key = bytes_of(key);
	q.serializable = true;
	call_silently(c, KV_RANGE, &q.base, &a);
	free(a.data);
	return a.failed && a.code == RP_GRPC_PERMISSION_DENIED;
}

/* Names a temporary queue that the user may consume. */
static void reply_queue_choose(
	struct client *c, const char *queue, const char *uuid, char name[RP_NAME_BYTES_MAX + 1])
{
	snprintf(name, RP_NAME_BYTES_MAX + 1, "reply%s%.100s" RP_TEMPORARY_MARK "%s",
		c->user ? "." : "", c->user ?: "", uuid);
	/*
	 * A team that owns a prefix of queue names also owns every extension of its queue's name.
	 */
	if (is_denied(c, name, uuid))
		snprintf(name, RP_NAME_BYTES_MAX + 1, "%.200s.reply" RP_TEMPORARY_MARK "%s", queue,
			uuid);
}

int run(struct client *c, const struct options *o)
{
	struct request r = {.envelope = json_pack("{s:i}", "v", 1), .status = RUNNING};
	char uuid[RP_UUID_TEXT_BYTES + 1], reply_queue[RP_NAME_BYTES_MAX + 1];
	struct rp_bytebuf input = {0};
	int rc = queue_name_check(o->argv[0]) ?: envelope_fill(r.envelope, o);

	rc = rc ?: client_connect(c) ?: value_read(o, &input);
	if (rc == 0) {
		uuid_make(uuid);
		snprintf(r.key, sizeof(r.key), "/q/%s/p/%s", o->argv[0], uuid);
		reply_queue_choose(c, o->argv[0], uuid, reply_queue);
		json_object_set_new(r.envelope, "reply_to", json_text(reply_queue));
		r.data_member = data_encode((struct rp_span){input.data, input.length});
		r.deadline_ns = rp_loop_clock_ns() + (o->timeout_ns ?: TIMEOUT_NS);
		consumer_open(&r.replies, c, reply_queue);
		request_run(&r);
		if (r.line_open && isatty(STDOUT_FILENO))
			fputc('\n', stderr);
		/*
		 * Without a node, the job is cancelled when its reply queue has lost the consumer.
		 */
		if (r.may_exist && c->ready)
			key_delete(c, bytes_of(r.key));
		consumer_leave(&r.replies);
		rc = r.status;
	}
	free(r.data_member);
	json_decref(r.envelope);
	rp_bytebuf_free(&input);
	return rc == RUNNING ? signal_raise(r.replies.last_signal) : rc;
}
