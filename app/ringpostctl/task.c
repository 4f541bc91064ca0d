/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands for tasks. Submit, status, result and cancel use the key of the task
 * (docs/reference/keys.md), and the others use the Admin service. A command repeats its request at
 * any endpoint until a node answers.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include <queue/task.h>

#include "commands.h"
#include "json.h"
#include "keys.h"
#include "table.h"
#include "task_fingerprint.h"
#include "task_text.h"

/** The default of --timeout, except for `task result`. */
#define TIMEOUT_NS (30 * RP_NS_PER_S)
/** The longest wait of one get, and the further time for its response. */
#define WAIT_NS (30 * RP_NS_PER_S)
#define RESPONSE_NS (5 * RP_NS_PER_S)
/** The pause before another get, if the node has no space for a get that waits. */
#define CROWDED_PAUSE_NS RP_NS_PER_S
/** The exit status of `task result` after its timeout. */
#define STATUS_UNFINISHED 4
#define LIST_COUNT_DEFAULT 1000
#define TASK_SETTINGS_BYTES (SETTINGS_BYTES + sizeof(";fingerprint=18446744073709551615"))
/** The timeout of a call that visits all tasks of a queue. */
#define SCAN_TIMEOUT_NS (600 * RP_NS_PER_S)

/** The state of a command about one task. */
struct request {
	struct client *client;
	const char *queue, *id;
	uint64_t deadline_ns; /**< May be RP_NEVER. */
	char key[KEY_BYTES + TASK_SETTINGS_BYTES];
	bool outage_reported;
	uint64_t node; /**< The node that has answered last. */
	json_t *task;  /**< The value of the key in that answer, or NULL. */
};

/* Checks the queue and the id. Returns 0 or 2. */
static int request_init(struct request *r, struct client *c, const char *id)
{
	*r = (struct request){.client = c, .queue = c->options->argv[0], .id = id};
	if (id[0] == '\0' || strlen(id) > RP_MESSAGE_KEY_BYTES_MAX || strchr(id, '/'))
		return bad_usage("the id of a task must have 1 to 255 bytes and no slash");
	return queue_name_check(r->queue);
}

/* Starts the command's --timeout, whose default may be RP_NEVER. */
static void request_set_deadline(struct request *r, uint64_t default_timeout_ns)
{
	uint64_t timeout_ns = r->client->options->timeout_ns ?: default_timeout_ns;

	r->deadline_ns = timeout_ns == RP_NEVER ? RP_NEVER : rp_loop_clock_ns() + timeout_ns;
}

/* Begins a command about the task that the command line names. Returns 0, 1 or 2. */
static int request_open(struct request *r, struct client *c, uint64_t default_timeout_ns)
{
	int rc = request_init(r, c, c->options->argv[1]);

	if (rc != 0)
		return rc;
	rc = client_connect(c);
	request_set_deadline(r, default_timeout_ns);
	return rc;
}

static uint64_t request_left_ns(const struct request *r)
{
	uint64_t now_ns = rp_loop_clock_ns();

	return r->deadline_ns > now_ns ? r->deadline_ns - now_ns : 0;
}

static ProtobufCBinaryData request_key(struct request *r, const char *settings)
{
	snprintf(r->key, sizeof(r->key), "/q/%s/t/%s%s", r->queue, r->id, settings);
	return bytes_of(r->key);
}

/*
 * Decides whether to repeat a call, and connects to the next endpoint if so.
 *
 * @param a The result of the call. A refused login replaces the result.
 */
static bool request_recover(struct request *r, struct response *a)
{
	struct client *c = r->client;

	if (!a->failed) {
		c->outage = (struct outage){0};
		r->outage_reported = false;
	}
	if (!a->failed || !is_temporary(a->code) || request_left_ns(r) == 0)
		return false;
	if (!r->outage_reported)
		fprintf(stderr, "ringpostctl: the request at %s has failed: %s; retrying\n",
			c->endpoint, a->text);
	r->outage_reported = true;
	while (request_left_ns(r) > 0) {
		struct response login;
		bool has_ended = client_fail_over(c, RP_MIN(request_left_ns(r), WAIT_NS), &login);

		if (has_ended && !login.failed)
			return true;
		if (has_ended && !is_temporary(login.code)) {
			*a = login;
			break;
		}
	}
	return false;
}

/* Makes a call, and repeats the call after temporary failures until the timeout. */
static void request_call(
	struct request *r, const char *path, const ProtobufCMessage *message, struct response *a)
{
	bool repeats;

	do {
		call_silently(r->client, path, message, a);
		repeats = request_recover(r, a);
	} while (repeats);
}

/* Prints the failure of a call, and returns 1. */
static int request_fail(const struct request *r, const char *verb, const struct response *a)
{
	fprintf(stderr, "ringpostctl: cannot %s task \"%s\": %s%s\n", verb, ESCAPED(r->id), a->text,
		login_hint(a->text));
	return 1;
}

/* Takes the task from a response. Returns 0, or 1 after printing that there is no such task. */
static int request_take_task(struct request *r, const Etcdserverpb__ResponseHeader *header,
	Mvccpb__KeyValue *const *kvs, size_t count)
{
	json_decref(r->task);
	r->task = NULL;
	r->node = header ? header->member_id : 0;
	if (count > 0)
		r->task = json_loadb(
			(const char *)kvs[0]->value.data, kvs[0]->value.len, JSON_ALLOW_NUL, NULL);
	if (r->task)
		return 0;
	fprintf(stderr,
		"ringpostctl: queue \"%s\" has no task \"%s\"; the id is wrong, or the outcome has expired; `ringpostctl task list` shows the known tasks\n",
		ESCAPED(r->queue), ESCAPED(r->id));
	return 1;
}

/* Takes the task from the result of a get. Returns 0 or 1. */
static int request_take_get(struct request *r, struct response *a)
{
	Etcdserverpb__RangeResponse *m;
	int rc;

	if (a->failed)
		return request_fail(r, "read", a);
	m = response_unpack(a, &etcdserverpb__range_response__descriptor);
	rc = m ? request_take_task(r, m->header, m->kvs, m->n_kvs) : 1;
	etcdserverpb__range_response__free_unpacked(m, NULL);
	return rc;
}

/* ---- output ---- */

static bool task_is(const json_t *task, const char *state)
{
	return strcmp(member_text(task, "state"), state) == 0;
}

static bool task_is_finished(const json_t *task)
{
	return task_is(task, "succeeded") || task_is(task, "failed") || task_is(task, "cancelled");
}

static int task_print_json(const struct request *r)
{
	json_t *root = json_head("ringpost.task", r->node);

	json_object_set_new(root, "queue", json_text(r->queue));
	json_object_update(root, r->task);
	return json_print(root);
}

/* Prints a task without its result. Returns 0 or 1. */
static int task_print(const struct request *r)
{
	json_object_del(r->task, "result");
	json_object_del(r->task, "result_base64");
	if (r->client->options->json)
		return task_print_json(r);
	task_status_print(r->task);
	return 0;
}

static void result_write(const json_t *task)
{
	const json_t *text = json_object_get(task, "result");
	char *base64 = json_dumps(json_object_get(task, "result_base64"), JSON_ENCODE_ANY);

	if (text) {
		fwrite(json_string_value(text), 1, json_string_length(text), stdout);
	} else if (base64) {
		struct rp_data_member member = {span_of(bytes_of(base64)), .is_base64 = true};
		ProtobufCBinaryData data = data_decode(member, (struct rp_span){0});

		fwrite(data.data, 1, data.len, stdout);
		free(data.data);
	}
	free(base64);
}

/* Prints the end of `task result`, and returns the exit status. */
static int outcome_print(const struct request *r)
{
	const json_t *error = json_object_get(r->task, "error");
	bool is_json = r->client->options->json;

	if (is_json && task_print_json(r) != 0)
		return 1;
	if (task_is(r->task, "succeeded")) {
		if (!is_json)
			result_write(r->task);
		return 0;
	}
	if (!task_is_finished(r->task)) {
		fprintf(stderr, "ringpostctl: task \"%s\" is still %s after the --timeout\n",
			ESCAPED(r->id), ESCAPED(member_text(r->task, "state")));
		return STATUS_UNFINISHED;
	}
	fprintf(stderr, "ringpostctl: the task failed with %s: %s\n",
		ESCAPED(member_text(error, "code")), ESCAPED(member_text(error, "reason")));
	return 1;
}

/* ---- submit ---- */

/* Returns what a user can do about a known task, whose status may be NULL, to run it again. */
static const char *rerun_remedy(const json_t *task)
{
	if (task_is(task, "failed"))
		return "; use `task retry` or `task forget` to run it again";
	if (task_is_finished(task))
		return "; use `task forget` to run it again";
	return "";
}

/*
 * Reports that the id of a submission is known. Returns 0, or 1 if the known task has other data.
 * A task without a fingerprint passes.
 */
static int known_id_report(struct request *r, uint64_t fingerprint)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	Etcdserverpb__RangeResponse *m;
	struct response a;
	uint64_t known;

	q.key = request_key(r, "");
	request_call(r, KV_RANGE, &q.base, &a);
	if (a.failed)
		return request_fail(r, "read", &a);
	m = response_unpack(&a, &etcdserverpb__range_response__descriptor);
	/* The outcome may have expired since the submission. */
	if (m && m->n_kvs > 0)
		request_take_task(r, m->header, m->kvs, m->n_kvs);
	etcdserverpb__range_response__free_unpacked(m, NULL);
	known = strtoull(member_text(r->task, "fingerprint"), NULL, 10);
	if (fingerprint != 0 && known != 0 && known != fingerprint) {
		fprintf(stderr,
			"ringpostctl: task \"%s\" already exists with other data, and is unchanged; give another --id, or free this one with `task forget`\n",
			ESCAPED(r->id));
		return 1;
	}
	if (!r->client->options->json)
		fprintf(stderr, "ringpostctl: task \"%s\" already exists, and is unchanged%s\n",
			ESCAPED(r->id), rerun_remedy(r->task));
	return 0;
}

/* Prints the confirmation of a submission. Returns 0 or 1. */
static int submission_print(struct request *r, const Etcdserverpb__PutResponse *m)
{
	if (!r->client->options->json) {
		puts(r->id);
		return 0;
	}
	r->node = m->header ? m->header->member_id : 0;
	json_decref(r->task);
	r->task = json_pack("{s:o, s:b}", "id", json_text(r->id), "created", !m->prev_kv);
	return task_print_json(r);
}

/* Puts the task. `fingerprint` may be 0. */
static void submission_put(struct request *r, const char *settings, uint64_t fingerprint,
	const struct rp_bytebuf *data, struct response *a)
{
	Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
	char all[TASK_SETTINGS_BYTES];

	/* The headers must be the last setting. */
	if (fingerprint != 0) {
		snprintf(all, sizeof(all), "/;fingerprint=%" PRIu64 "%s", fingerprint,
			settings + strspn(settings, "/"));
		settings = all;
	}
	q.key = request_key(r, settings);
	q.value = (ProtobufCBinaryData){.data = data->data, .len = data->length};
	q.prev_kv = true;
	request_call(r, KV_PUT, &q.base, a);
}

/* Puts the task, and prints its id. Returns 0 or 1. */
static int submit(struct request *r, const char *settings, const struct rp_bytebuf *data)
{
	const struct options *o = r->client->options;
	const uint64_t fingerprint = o->task_id ? task_fingerprint(o, data) : 0;
	Etcdserverpb__PutResponse *m;
	struct response a;
	int rc = 0;

	submission_put(r, settings, fingerprint, data, &a);
	/* A node of 0.11 does not know the setting. */
	if (fingerprint != 0 && a.failed && strstr(a.text, "invalid settings segment"))
		submission_put(r, settings, /* fingerprint= */ 0, data, &a);
	if (a.failed) {
		request_fail(r, "submit", &a);
		if (r->outage_reported || is_temporary(a.code))
			fprintf(stderr,
				"ringpostctl: the task may exist; repeat the command with --id %s\n",
				ESCAPED(r->id));
		return 1;
	}
	m = response_unpack(&a, &etcdserverpb__put_response__descriptor);
	if (!m)
		return 1;
	if (m->prev_kv)
		rc = known_id_report(r, fingerprint);
	rc = rc ?: submission_print(r, m);
	etcdserverpb__put_response__free_unpacked(m, NULL);
	return rc;
}

int task_submit_command(struct client *c, const struct options *o)
{
	char uuid[RP_UUID_TEXT_BYTES + 1], settings[SETTINGS_BYTES];
	struct rp_bytebuf data = {0};
	struct request r;
	int rc;

	uuid_make(uuid);
	rc = request_init(&r, c, o->task_id ?: uuid);
	rc = rc ?: settings_format(settings, o);
	rc = rc ?: client_connect(c) ?: value_read(o, &data);
	if (rc == 0) {
		request_set_deadline(&r, TIMEOUT_NS);
		rc = submit(&r, settings, &data);
	}
	json_decref(r.task);
	rp_bytebuf_free(&data);
	return rc;
}

/* ---- status, result and cancel ---- */

int task_status_command(struct client *c, const struct options *o)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	struct response a;
	struct request r;
	int rc = request_open(&r, c, TIMEOUT_NS);

	if (rc != 0)
		return rc;
	q.key = request_key(&r, "");
	request_call(&r, KV_RANGE, &q.base, &a);
	rc = request_take_get(&r, &a) ?: task_print(&r);
	json_decref(r.task);
	return rc;
}

/* Makes one get that waits for the outcome for as long as the command's timeouts allow. */
static void outcome_wait(struct request *r, struct response *a)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	uint64_t wait_ns = RP_MIN(request_left_ns(r), WAIT_NS);
	struct client *c = r->client;
	char settings[32];

	if (c->options->command_timeout_ns > 0)
		wait_ns = RP_MIN(wait_ns, c->options->command_timeout_ns / 2);
	snprintf(settings, sizeof(settings), "/;wait_ms=%" PRIu64,
		(uint64_t)((wait_ns + RP_NS_PER_MS - 1) / RP_NS_PER_MS));
	q.key = request_key(r, settings);
	c->timeout_ns = wait_ns + RESPONSE_NS;
	call_silently(c, KV_RANGE, &q.base, a);
	c->timeout_ns = 0;
	if (a->code != RP_GRPC_RESOURCE_EXHAUSTED)
		return;
	pause_for(c, RP_MIN(request_left_ns(r), CROWDED_PAUSE_NS), NULL);
	q.key = request_key(r, "");
	call_silently(c, KV_RANGE, &q.base, a);
}

/* Waits until the task is finished or the timeout has passed. Returns the exit status. */
static int outcome_fetch(struct request *r)
{
	do {
		struct response a;
		bool repeats;

		do {
			outcome_wait(r, &a);
			repeats = request_recover(r, &a);
		} while (repeats);
		if (a.failed && is_temporary(a.code)) {
			request_fail(r, "read", &a);
			return STATUS_UNFINISHED;
		}
		if (request_take_get(r, &a) != 0)
			return 1;
	} while (!task_is_finished(r->task) && request_left_ns(r) > 0);
	return outcome_print(r);
}

int task_result_command(struct client *c, const struct options *o)
{
	struct request r;
	int rc = request_open(&r, c, RP_NEVER);

	if (rc != 0)
		return rc;
	rc = outcome_fetch(&r);
	json_decref(r.task);
	return rc;
}

int task_cancel_command(struct client *c, const struct options *o)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Etcdserverpb__DeleteRangeResponse *m;
	struct response a;
	struct request r;
	int rc = request_open(&r, c, TIMEOUT_NS);

	if (rc != 0)
		return rc;
	q.key = request_key(&r, "");
	q.prev_kv = true;
	request_call(&r, KV_DELETE, &q.base, &a);
	if (a.failed)
		return request_fail(&r, "cancel", &a);
	m = response_unpack(&a, &etcdserverpb__delete_range_response__descriptor);
	if (!m)
		return 1;
	rc = request_take_task(&r, m->header, m->prev_kvs, m->n_prev_kvs) ?: task_print(&r);
	if (rc == 0 && m->deleted == 0) {
		fprintf(stderr, "ringpostctl: task \"%s\" had already finished, and is unchanged\n",
			ESCAPED(r.id));
		rc = 1;
	}
	etcdserverpb__delete_range_response__free_unpacked(m, NULL);
	json_decref(r.task);
	return rc;
}

/* ---- list, input, retry and forget ---- */

/* Converts a task of the Admin service to the form of a task's key. Returns a new reference. */
static json_t *task_of_view(const Ringpost__V1__TaskView *view)
{
	json_t *task = json_pack("{s:o, s:o, s:I}", "id", json_text(view->id), "state",
		json_text(view->state), "attempt", (json_int_t)view->attempt);

	if (view->progress[0] != '\0')
		json_object_set_new(task, "progress", json_text(view->progress));
	if (view->code[0] != '\0')
		json_object_set_new(task, "error",
			json_pack("{s:o, s:o}", "code", json_text(view->code), "reason",
				json_text(view->reason)));
	if (view->frame[0] != '\0')
		json_object_set_new(
			json_object_get(task, "error"), "frame", json_text(view->frame));
	return task;
}

/* Makes a call about all tasks of the queue. Returns the reply, or NULL after printing an error. */
static void *scan_call(struct client *c, const char *path, const ProtobufCMessage *message,
	const ProtobufCMessageDescriptor *reply)
{
	struct request r = {.client = c, .queue = c->options->argv[0]};
	struct response a;

	request_set_deadline(&r, TIMEOUT_NS);
	c->timeout_ns = SCAN_TIMEOUT_NS;
	request_call(&r, path, message, &a);
	if (!a.failed)
		return response_unpack(&a, reply);
	fprintf(stderr, "ringpostctl: the request for the tasks of queue \"%s\" has failed: %s%s\n",
		ESCAPED(r.queue), a.text, login_hint(a.text));
	return NULL;
}

/* Prints a line for each task. The cells of a table would cut the ids and the errors. */
static void list_print(const json_t *tasks)
{
	int id_width = (int)strlen("ID");
	const json_t *task;
	size_t i;

	json_array_foreach(tasks, i, task)
	{
		id_width = RP_MAX(id_width, (int)strlen(member_text(task, "id")));
	}
	printf("%-*s  %-9s  %7s  %7s  %s\n", id_width, "ID", "STATE", "ATTEMPT", "AGE",
		"PROGRESS OR ERROR");
	json_array_foreach(tasks, i, task)
	{
		const json_t *error = json_object_get(task, "error");
		char age[TABLE_CELL_SIZE];

		text_ns(age, (uint64_t)json_integer_value(json_object_get(task, "age_ns")));
		printf("%-*s  %-9s  %7" JSON_INTEGER_FORMAT "  %7s", id_width,
			ESCAPED(member_text(task, "id")), ESCAPED(member_text(task, "state")),
			json_integer_value(json_object_get(task, "attempt")), age);
		if (json_object_get(task, "progress")) {
			printf("  %s", ESCAPED(member_text(task, "progress")));
		} else if (error) {
			fputs("  ", stdout);
			task_error_print(error);
		}
		putchar('\n');
	}
}

static bool has_filter(const struct options *o)
{
	return o->task_code || o->task_function;
}

static bool passes_filter(const struct options *o, const Ringpost__V1__TaskView *view)
{
	size_t length;

	if (o->task_code && strcmp(view->code, o->task_code) != 0)
		return false;
	if (!o->task_function || view->calls_function)
		return true;
	/*
	 * A success and a cancelled task keep no headers, but the SDKs also put the name in the id.
	 */
	length = strlen(o->task_function);
	return strncmp(view->id, o->task_function, length) == 0 && view->id[length] == ':';
}

/*
 * Appends up to `count_max` tasks that pass the filter to the array `tasks`, and stores the
 * answering node. `state` may be empty. Returns 0 or 1.
 */
static int list_fetch(
	struct client *c, const char *state, uint32_t count_max, json_t *tasks, uint64_t *node)
{
	Ringpost__V1__TasksRequest q = RINGPOST__V1__TASKS_REQUEST__INIT;
	bool is_cut = false;

	q.queue = c->options->argv[0];
	q.state = (char *)state;
	q.function = c->options->task_function ?: "";
	do {
		Ringpost__V1__TasksReply *m;

		if (!has_filter(c->options))
			q.max = count_max - (uint32_t)json_array_size(tasks);
		m = scan_call(c, "/ringpost.v1.Admin/Tasks", &q.base,
			&ringpost__v1__tasks_reply__descriptor);
		if (!m)
			return 1;
		for (size_t i = 0; i < m->n_tasks; i++) {
			json_t *task;

			if (!passes_filter(c->options, m->tasks[i]))
				continue;
			is_cut = json_array_size(tasks) == count_max;
			if (is_cut)
				break;
			task = task_of_view(m->tasks[i]);
			json_object_set_new(
				task, "age_ns", json_integer((json_int_t)m->tasks[i]->age_ns));
			json_array_append_new(tasks, task);
		}
		*node = m->node;
		q.cursor = m->cursor;
		ringpost__v1__tasks_reply__free_unpacked(m, NULL);
	} while (q.cursor != 0 && json_array_size(tasks) < count_max);
	if (is_cut || q.cursor != 0)
		fprintf(stderr,
			"ringpostctl: the list ends after %u tasks; raise --count for more\n",
			count_max);
	return 0;
}

/*
 * Explains an empty selection if the queue has no task at all. A misspelt name would otherwise read
 * as a queue without failures.
 */
static void emptiness_report(struct client *c)
{
	Ringpost__V1__TasksRequest q = RINGPOST__V1__TASKS_REQUEST__INIT;
	Ringpost__V1__TasksReply *m;
	struct response a;

	q.queue = c->options->argv[0];
	q.max = 1;
	c->timeout_ns = 0;
	call_silently(c, "/ringpost.v1.Admin/Tasks", &q.base, &a);
	m = a.failed ? NULL : response_unpack(&a, &ringpost__v1__tasks_reply__descriptor);
	if (m && m->n_tasks == 0 && m->cursor == 0)
		fprintf(stderr,
			"ringpostctl: queue \"%s\" has no tasks in any state; `ringpostctl queues` lists the queues\n",
			ESCAPED(q.queue));
	ringpost__v1__tasks_reply__free_unpacked(m, NULL);
}

/* Checks the value of --state, which may be NULL. Returns 0 or 2. */
static int state_check(const char *word)
{
	if (!word)
		return 0;
	for (unsigned state = 0; state < RP_TASK_STATE_COUNT; state++)
		if (strcmp(word, rp_task_state_word(state)) == 0)
			return 0;
	return bad_usage(
		"--state: expected waiting, delayed, running, succeeded, failed or cancelled");
}

int task_list_command(struct client *c, const struct options *o)
{
	json_t *tasks = json_array();
	uint64_t node = 0;
	int rc = state_check(o->task_state) ?: queue_name_check(o->argv[0]) ?: client_connect(c);

	if (rc == 0)
		rc = list_fetch(
			c, o->task_state ?: "", o->count ?: LIST_COUNT_DEFAULT, tasks, &node);
	if (rc == 0 && o->json) {
		json_t *root = json_head("ringpost.task_list", node);

		json_object_set_new(root, "queue", json_text(o->argv[0]));
		json_object_set(root, "tasks", tasks);
		rc = json_print(root);
	} else if (rc == 0) {
		list_print(tasks);
		if (json_array_size(tasks) == 0)
			emptiness_report(c);
	}
	json_decref(tasks);
	return rc;
}

/* Prints the reply to an act of Admin.Task, and returns the exit status. */
typedef int act_print_fn(const struct request *r, const Ringpost__V1__TaskReply *m);

/* Calls Admin.Task for the task of a request. */
static void act_call(struct request *r, const char *act, struct response *a)
{
	Ringpost__V1__TaskRequest q = RINGPOST__V1__TASK_REQUEST__INIT;

	q.queue = (char *)r->queue;
	q.id = (char *)r->id;
	q.act = (char *)act;
	/* A listed task may have run again since the listing. */
	q.only_failed = has_filter(r->client->options);
	q.only_code = (char *)(r->client->options->task_code ?: "");
	request_call(r, "/ringpost.v1.Admin/Task", &q.base, a);
}

/* Runs an act of Admin.Task, which errors call `verb`. Returns the exit status. */
static int act_run(struct client *c, const char *act, const char *verb, act_print_fn *print)
{
	Ringpost__V1__TaskReply *m;
	struct response a;
	struct request r;
	int rc = request_open(&r, c, TIMEOUT_NS);

	if (rc != 0)
		return rc;
	act_call(&r, act, &a);
	if (a.failed)
		return request_fail(&r, verb, &a);
	m = response_unpack(&a, &ringpost__v1__task_reply__descriptor);
	if (!m)
		return 1;
	r.node = m->node;
	r.task = m->task ? task_of_view(m->task) : NULL;
	rc = print(&r, m);
	json_decref(r.task);
	ringpost__v1__task_reply__free_unpacked(m, NULL);
	return rc;
}

/* Prints why an act does not apply to a task in its present state, and returns 1. */
static int act_refuse(const struct request *r, const char *rule)
{
	fprintf(stderr, "ringpostctl: task \"%s\" has the state %s; %s\n", ESCAPED(r->id),
		ESCAPED(member_text(r->task, "state")), rule);
	return 1;
}

static int input_print(const struct request *r, const Ringpost__V1__TaskReply *m)
{
	if (task_is_finished(r->task) && !task_is(r->task, "failed"))
		return act_refuse(r, "only unfinished and failed tasks keep their input");
	if (m->input.len > 0)
		fwrite(m->input.data, 1, m->input.len, stdout);
	return 0;
}

static int retry_print(const struct request *r, const Ringpost__V1__TaskReply *m)
{
	if (m->changed)
		return task_print(r);
	if (task_is(r->task, "failed"))
		return act_refuse(
			r, "its input is missing, so forget the task and submit it again");
	if (task_is(r->task, "delayed"))
		return act_refuse(r,
			"its dispatcher is too old to end a delay, so the task runs by itself afterwards");
	return act_refuse(r, "only a failed or delayed task can be retried");
}

static int forget_print(const struct request *r, const Ringpost__V1__TaskReply *m)
{
	if (!m->changed)
		return act_refuse(r, "cancel the task before you forget it");
	if (r->client->options->json)
		return task_print(r);
	printf("task \"%s\" forgotten\n", ESCAPED(r->id));
	return 0;
}

/* Returns the age above which an act on several failed tasks leaves a failure alone. */
static uint64_t age_max_ns(const struct options *o, const char *act)
{
	if (strcmp(act, "retry") != 0)
		return RP_NEVER;
	return o->since_ns ?: RP_TASK_OLD_AGE_MS * RP_NS_PER_MS;
}

/*
 * Prints how many failed tasks are `done`, such as "retried", and how many were too old for that.
 * Returns 0 or 1.
 */
static int count_print(
	struct client *c, uint64_t node, uint32_t count, uint64_t older, const char *done)
{
	const struct options *o = c->options;
	json_t *root;

	if (!o->json) {
		printf("%u failed task%s %s\n", count, text_plural(count), done);
		if (older > 0)
			printf("%" PRIu64 " older failure%s left; `--since 366d` takes all\n",
				older, text_plural(older));
		else if (count == 0)
			emptiness_report(c);
		return 0;
	}
	root = json_head("ringpost.task", node);
	json_object_set_new(root, "queue", json_text(o->argv[0]));
	json_object_set_new(root, done, json_integer(count));
	if (older > 0)
		json_object_set_new(root, "older", json_integer((json_int_t)older));
	return json_print(root);
}

/* Runs an act of Admin.Task on a listed task, and counts a change. Returns 0 or 1. */
static int act_on_listed(struct client *c, const char *act, const json_t *task, uint32_t *count)
{
	struct request r = {
		.client = c, .queue = c->options->argv[0], .id = member_text(task, "id")};
	Ringpost__V1__TaskReply *m;
	struct response a;

	request_set_deadline(&r, TIMEOUT_NS);
	act_call(&r, act, &a);
	/* The outcome may have expired since the listing. */
	if (a.failed)
		return a.code == RP_GRPC_NOT_FOUND ? 0 : request_fail(&r, act, &a);
	m = response_unpack(&a, &ringpost__v1__task_reply__descriptor);
	if (!m)
		return 1;
	*count += m->changed;
	ringpost__v1__task_reply__free_unpacked(m, NULL);
	return 0;
}

/* The listing ends before the first retry, so a task that fails again is not retried twice. */
static int act_on_filtered(
	struct client *c, const struct options *o, const char *act, const char *done)
{
	json_t *tasks = json_array();
	uint64_t node = 0, older = 0;
	uint32_t count = 0;
	int rc = queue_name_check(o->argv[0]) ?: client_connect(c);

	if (rc == 0)
		rc = list_fetch(c, "failed", UINT32_MAX, tasks, &node);
	for (size_t i = 0; rc == 0 && i < json_array_size(tasks); i++) {
		const json_t *task = json_array_get(tasks, i);
		uint64_t age_ns = (uint64_t)json_integer_value(json_object_get(task, "age_ns"));

		if (age_ns > age_max_ns(o, act))
			older++;
		else
			rc = act_on_listed(c, act, task, &count);
	}
	json_decref(tasks);
	return rc ?: count_print(c, node, count, older, done);
}

/* Runs an act of Admin.Clear on all failed tasks, which the output then calls `done`. */
static int act_on_failures(
	struct client *c, const struct options *o, const char *act, const char *done)
{
	Ringpost__V1__ClearRequest q = RINGPOST__V1__CLEAR_REQUEST__INIT;
	Ringpost__V1__ClearReply *m;
	int rc = queue_name_check(o->argv[0]) ?: client_connect(c);

	if (rc != 0)
		return rc;
	q.queue = o->argv[0];
	q.act = (char *)act;
	q.since_ms = o->since_ns / RP_NS_PER_MS;
	m = scan_call(
		c, "/ringpost.v1.Admin/Clear", &q.base, &ringpost__v1__clear_reply__descriptor);
	if (!m)
		return 1;
	rc = count_print(c, m->node, m->messages, m->older, done);
	ringpost__v1__clear_reply__free_unpacked(m, NULL);
	return rc;
}

int task_input_command(struct client *c, const struct options *o)
{
	return act_run(c, "input", "read", input_print);
}

/* Runs an act on the task with the given id, or on the failed tasks that the options select. */
static int act_on_selection(struct client *c, const struct options *o, const char *act,
	const char *done, act_print_fn *print)
{
	bool has_id = o->argc > 1;

	if (has_id == (o->all || has_filter(o)))
		return bad_usage(
			"task %s: give either the id of a task, or --all, --code or --function",
			act);
	if (has_id && o->since_ns > 0)
		return bad_usage(
			"--since: the option needs --all, --code or --function, and no id");
	if (has_filter(o))
		return act_on_filtered(c, o, act, done);
	if (o->all)
		return act_on_failures(c, o, act, done);
	return act_run(c, act, act, print);
}

int task_retry_command(struct client *c, const struct options *o)
{
	return act_on_selection(c, o, "retry", "retried", retry_print);
}

int task_forget_command(struct client *c, const struct options *o)
{
	return act_on_selection(c, o, "forget", "forgotten", forget_print);
}
