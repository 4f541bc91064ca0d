/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The Admin methods for tasks. Admin.Tasks lists the tasks of a queue. Admin.Task reads the input
 * of one task, retries the task, or forgets its outcome. Admin.PeekTask describes a task for the
 * status page. Each method sends a command to the queue's dispatcher, and therefore works at any
 * node. A user needs permissions that cover the tasks.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <model/key.h>
#include <node/admin/admin_priv.h>
#include <queue/task.h>

#define TASK_ROWS_MAX 256u
#define PEEK_INPUT_BYTES ((size_t)1024)

/** A TaskView with its strings. */
struct task_item {
	Ringpost__V1__TaskView view;
	char id[RP_MESSAGE_KEY_BYTES_MAX + 1];
	char code[RP_TASK_CODE_BYTES_MAX + 1], reason[RP_QUEUE_REASON_BYTES_MAX + 1];
	char progress[RP_TASK_PROGRESS_BYTES_MAX + 1], frame[RP_FRAME_TEXT_BYTES_MAX + 1];
};

/** A call that waits for the result of a command. */
struct task_call {
	struct rp_list link;
	struct rp_operation op;
	struct rp_admin *admin;
	struct rp_grpc_call *call;
	char queue[RP_NAME_BYTES_MAX + 1], id[RP_MESSAGE_KEY_BYTES_MAX + 1];
	bool is_peek;
	uint32_t count, capacity;
	struct task_item items[]; /**< the rows of a listing */
};

static void item_fill(struct task_item *item, const struct rp_task_row *row)
{
	const struct rp_task_report *report = &row->report;

	snprintf(item->id, sizeof(item->id), "%.*s", (int)row->id.length, row->id.data);
	snprintf(item->code, sizeof(item->code), "%.*s", (int)report->code.length,
		report->code.data);
	snprintf(item->reason, sizeof(item->reason), "%.*s", (int)report->reason.length,
		report->reason.data);
	snprintf(item->progress, sizeof(item->progress), "%.*s", (int)report->progress.length,
		report->progress.data);
	snprintf(item->frame, sizeof(item->frame), "%.*s", (int)report->frame.length,
		report->frame.data);
	ringpost__v1__task_view__init(&item->view);
	item->view.id = item->id;
	item->view.state = (char *)rp_task_state_word(report->state);
	item->view.attempt = report->attempt;
	item->view.code = item->code;
	item->view.reason = item->reason;
	item->view.progress = item->progress;
	item->view.frame = item->frame;
	item->view.age_ns = row->age_ns;
	item->view.calls_function = row->calls_function;
}

/* ---- Calls ---- */

/* Returns a call with space for `capacity` rows, or NULL after refusing the queue's name. */
static struct task_call *task_call_new(
	struct rp_admin *admin, struct rp_grpc_call *call, const char *queue, uint32_t capacity)
{
	struct task_call *x;

	if (!rp_queue_name_is_valid(rp_span_of(queue))) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the queue name must have 1 to 255 bytes and no slash");
		return NULL;
	}
	x = rp_zalloc(sizeof(*x) + capacity * sizeof(x->items[0]));
	x->admin = admin;
	x->call = call;
	x->capacity = capacity;
	snprintf(x->queue, sizeof(x->queue), "%s", queue);
	rp_list_push_back(&admin->task_calls, &x->link);
	rp_grpc_call_set_user(call, x);
	return x;
}

static void task_call_free(struct task_call *x)
{
	rp_service_abandon(rp_queue_proxy_service(x->admin->queue_proxy), &x->op);
	rp_list_unlink(&x->link);
	free(x);
}

static void task_call_fail(struct task_call *x, enum rp_grpc_code code, const char *text)
{
	rp_grpc_call_finish(x->call, code, text);
	task_call_free(x);
}

static void task_call_refuse(struct task_call *x, enum rp_qstatus status)
{
	task_call_fail(
		x, (enum rp_grpc_code)rp_rpc_queue_status_code(status), rp_qstatus_text(status));
}

/* Submits a command, whose body is the object at `head` followed by the call's id. */
static void task_call_submit(
	struct task_call *x, enum rp_queue_command type, const void *head, size_t head_bytes)
{
	struct rp_service *service = rp_queue_proxy_service(x->admin->queue_proxy);
	struct rp_queue_request request = {.type = type,
		.name = rp_span_of(x->queue),
		.hash = rp_queue_hash(x->queue, strlen(x->queue))};

	if (rp_service_has_space(service, &request))
		rp_service_submit(service, &x->op, &request, (struct rp_span){head, head_bytes},
			rp_span_of(x->id));
	else
		task_call_fail(x, RP_GRPC_UNAVAILABLE,
			"ringpost: the ring to the shard is full; try again");
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct task_call *x = rp_grpc_call_user(call);

	if (x)
		task_call_free(x);
}

/* ---- Admin.Tasks ---- */

static void listing_reply(struct task_call *x, uint64_t cursor)
{
	Ringpost__V1__TasksReply r = RINGPOST__V1__TASKS_REPLY__INIT;
	Ringpost__V1__TaskView *list[TASK_ROWS_MAX];

	for (uint32_t i = 0; i < x->count; i++)
		list[i] = &x->items[i].view;
	r.node = x->admin->config.self.node;
	r.tasks = list;
	r.n_tasks = x->count;
	r.cursor = cursor;
	admin_reply(x->call, &r.base);
	task_call_free(x);
}

/* Collects the dispatcher's pages, which may be empty, until the reply is full. */
static void on_page(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct task_call *x = RP_CONTAINER_OF(op, struct task_call, op);
	const struct rp_queue_task_list *next = (const void *)result->data.data;
	struct rp_task_row row;
	struct rp_span rows;

	/* A queue without a dispatcher has no tasks. */
	if (result->status == RP_Q_NOT_FOUND) {
		listing_reply(x, /* cursor= */ 0);
		return;
	}
	if (result->status != RP_Q_OK || result->data.length < sizeof(*next)) {
		task_call_refuse(x, result->status == RP_Q_OK ? RP_Q_INVALID : result->status);
		return;
	}
	rows = (struct rp_span){(const uint8_t *)(next + 1), result->data.length - sizeof(*next)};
	while (x->count < x->capacity && rp_task_row_take(&row, &rows))
		item_fill(&x->items[x->count++], &row);
	if (next->next_id == 0 || x->count == x->capacity)
		listing_reply(x, next->next_id);
	else
		task_call_submit(x, RP_QUEUE_TASK_LIST, next, sizeof(*next));
}

static void listing_ask(struct task_call *x, const Ringpost__V1__TasksRequest *q)
{
	struct rp_queue_task_list listing = {.next_id = q->cursor,
		.rows_left = x->capacity,
		.states = rp_task_states_of(rp_span_of(q->state)),
		.wants_progress = true,
		.rows_to_skip = q->skip,
		.function_hash = rp_task_code_hash(rp_span_of(q->function))};

	x->op.done = on_page;
	if (listing.states)
		task_call_submit(x, RP_QUEUE_TASK_LIST, &listing, sizeof(listing));
	else
		task_call_fail(x, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: state: expected waiting, delayed, running, succeeded, failed or cancelled");
}

static int check_tasks(struct rp_admin *admin, struct rp_grpc_call *call, struct rp_span request,
	const char **message)
{
	Ringpost__V1__TasksRequest *q =
		ringpost__v1__tasks_request__unpack(NULL, request.length, request.data);
	bool reads_all;
	int code = rp_auth_check_task_admin(rp_api_auth(admin->config.api), call,
		RP_TASK_ACCESS_READ, rp_span_of(q ? q->queue : ""), /* id= */ (struct rp_span){0},
		&reads_all, message);

	ringpost__v1__tasks_request__free_unpacked(q, NULL);
	return code;
}

static void on_tasks(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__TasksRequest *q = ringpost__v1__tasks_request__unpack(NULL, length, data);
	struct task_call *x;

	if (admin_reject_malformed(call, q))
		return;
	x = task_call_new(
		ctx, call, q->queue, q->max > 0 ? RP_MIN(q->max, TASK_ROWS_MAX) : TASK_ROWS_MAX);
	if (x)
		listing_ask(x, q);
	ringpost__v1__tasks_request__free_unpacked(q, NULL);
}

/* ---- Admin.Task ---- */

static void on_report(struct rp_operation *op, const struct rp_queue_result *result)
{
	Ringpost__V1__TaskReply r = RINGPOST__V1__TASK_REPLY__INIT;
	struct task_call *x = RP_CONTAINER_OF(op, struct task_call, op);
	struct rp_task_row row = {.id = rp_span_of(x->id)};
	enum rp_qstatus status = rp_task_result_read(&row.report, result);
	uint8_t json[RP_TASK_JSON_BYTES_MAX + sizeof("{}")];
	struct task_item item;

	if (status == RP_Q_NOT_FOUND) {
		task_call_fail(x, RP_GRPC_NOT_FOUND,
			"the queue has no task with this id; `ringpostctl task list` shows the known tasks");
		return;
	}
	if (status != RP_Q_OK) {
		task_call_refuse(x, status);
		return;
	}
	item_fill(&item, &row);
	r.node = x->admin->config.self.node;
	r.task = &item.view;
	r.changed = result->changed > 0;
	r.input.data = (uint8_t *)row.report.result.data;
	r.input.len = row.report.result.length;
	if (x->is_peek) {
		json[0] = '{';
		strcpy((char *)rp_task_json_write(json + 1, row.id, &row.report), "}");
		r.status = (char *)json;
		r.input_bytes = (uint32_t)r.input.len;
		r.input.len = RP_MIN(r.input.len, PEEK_INPUT_BYTES);
	}
	admin_reply(x->call, &r.base);
	task_call_free(x);
}

/*
 * Checks the user's permissions for a request, and sets `*reads_all` as in struct rp_task_caller.
 */
static int check_task_request(struct rp_admin *admin, struct rp_grpc_call *call,
	const Ringpost__V1__TaskRequest *q, bool *reads_all, const char **message)
{
	bool changes = strcmp(q->act, "retry") == 0 || strcmp(q->act, "forget") == 0;

	return rp_auth_check_task_admin(rp_api_auth(admin->config.api), call,
		changes ? RP_TASK_ACCESS_CANCEL : RP_TASK_ACCESS_READ, rp_span_of(q->queue),
		rp_span_of(q->id), reads_all, message);
}

static int check_task(struct rp_admin *admin, struct rp_grpc_call *call, struct rp_span request,
	const char **message)
{
	static const Ringpost__V1__TaskRequest empty = RINGPOST__V1__TASK_REQUEST__INIT;
	Ringpost__V1__TaskRequest *q =
		ringpost__v1__task_request__unpack(NULL, request.length, request.data);
	bool reads_all;
	int code = check_task_request(admin, call, q ?: &empty, &reads_all, message);

	ringpost__v1__task_request__free_unpacked(q, NULL);
	return code;
}

/* Returns the caller of a permitted request. The dispatcher checks who has submitted the task. */
static struct rp_task_caller task_caller(struct task_call *x, const Ringpost__V1__TaskRequest *q)
{
	const char *user, *message;
	bool reads_all;

	if (!admin_call_needs_login(x->admin, x->call))
		return (struct rp_task_caller){.reads_all = true};
	check_task_request(x->admin, x->call, q, &reads_all, &message);
	user = rp_auth_identify(rp_api_auth(x->admin->config.api), x->call).user;
	return (struct rp_task_caller){rp_task_user(rp_span_of(user ?: "")), reads_all};
}

static void task_ask(struct task_call *x, const Ringpost__V1__TaskRequest *q)
{
	const struct rp_task_caller caller = task_caller(x, q);

	x->op.done = on_report;
	snprintf(x->id, sizeof(x->id), "%s", q->id);
	if (!rp_task_id_is_valid(rp_span_of(q->id))) {
		task_call_fail(x, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: id: expected 1 to 255 bytes without a slash");
	} else if (x->is_peek || strcmp(q->act, "input") == 0) {
		struct rp_queue_task_get request = {caller};

		if (x->is_peek)
			request.flags = RP_TASK_WANT_PROGRESS | RP_TASK_WANT_HISTORY;
		if (strcmp(q->act, "input") == 0)
			request.flags |= RP_TASK_WANT_INPUT | RP_TASK_WANT_LONG;
		task_call_submit(x, RP_QUEUE_TASK_GET, &request, sizeof(request));
	} else if (strcmp(q->act, "retry") == 0) {
		const struct rp_queue_task_retry request = {caller, .ends_delay = !q->only_failed};

		task_call_submit(x, RP_QUEUE_TASK_RETRY, &request, sizeof(request));
	} else if (strcmp(q->act, "forget") == 0) {
		const struct rp_queue_task_forget request = {
			caller, q->only_failed, rp_task_code_hash(rp_span_of(q->only_code))};

		task_call_submit(x, RP_QUEUE_TASK_FORGET, &request, sizeof(request));
	} else {
		task_call_fail(x, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: act: expected input, retry or forget");
	}
}

static void task_call_begin(
	struct rp_admin *admin, struct rp_grpc_call *call, struct rp_span request, bool is_peek)
{
	Ringpost__V1__TaskRequest *q =
		ringpost__v1__task_request__unpack(NULL, request.length, request.data);
	struct task_call *x;

	if (admin_reject_malformed(call, q))
		return;
	x = task_call_new(admin, call, q->queue, /* capacity= */ 0);
	if (x) {
		x->is_peek = is_peek;
		task_ask(x, q);
	}
	ringpost__v1__task_request__free_unpacked(q, NULL);
}

static void on_task_act(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	task_call_begin(ctx, call, (struct rp_span){data, length}, /* is_peek= */ false);
}

static void on_task_peek(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	task_call_begin(ctx, call, (struct rp_span){data, length}, /* is_peek= */ true);
}

void admin_tasks_fini(struct rp_admin *admin)
{
	while (admin->task_calls.next && !rp_list_empty(&admin->task_calls))
		task_call_free(rp_list_entry(admin->task_calls.next, struct task_call, link));
}

int admin_tasks_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Tasks", {.on_message = on_tasks, .on_cancel = on_cancel}, .check = check_tasks},
		{"Task", {.on_message = on_task_act, .on_cancel = on_cancel}, .check = check_task},
		{"PeekTask", {.on_message = on_task_peek, .on_cancel = on_cancel},
			.check = check_task},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
