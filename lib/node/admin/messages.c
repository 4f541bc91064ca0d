/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The Admin methods for the messages of one queue. Admin.Messages lists the messages. Admin.Clear
 * purges messages, replays dead letters, or requeues parked messages. Admin.Cancel cancels jobs.
 * Listing, purging and replaying work only on the queue's dispatcher.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <api/etcd/job_json.h>
#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/page.h>
#include <model/key.h>
#include <queue/task.h>

/* ---- Admin.Messages ---- */

struct message_item {
	Ringpost__V1__QueueMessage m;
	char uuid[RP_UUID_TEXT_BYTES + 1];
};

/* Replaces the value of a job by the start of its envelope. Returns the length before the cut. */
static size_t show_envelope(struct rp_datapath_view_message *v)
{
	const struct rp_message *m = &v->info.message;
	struct rp_fields fields;
	struct rp_span text;
	void *block;

	if (!(m->flags & RP_MESSAGE_RAW) || !rp_fields_read(&fields, m))
		return m->value.length;
	block = rp_job_to_json(&text, m, &fields, fields.ttl_us);
	memmove(v->value, text.data, RP_MIN(text.length, RP_DATAPATH_VIEW_VALUE_BYTES));
	free(block);
	return text.length;
}

static void message_fill(struct message_item *x, struct rp_datapath_view_message *v)
{
	const struct rp_queue_message_info *i = &v->info;
	size_t length = show_envelope(v);

	ringpost__v1__queue_message__init(&x->m);
	x->uuid[0] = '\0';
	if (i->node) {
		rp_uuid_format(i->consumer, x->uuid);
		x->uuid[RP_UUID_TEXT_BYTES] = '\0';
	}
	x->m.id = i->id;
	x->m.key = v->key;
	x->m.state = (char *)i->state;
	x->m.reason = v->reason;
	x->m.age_ns = i->age_ns;
	x->m.expires = i->expires_in_ns != RP_NEVER;
	x->m.expires_in_ns = x->m.expires ? i->expires_in_ns : 0;
	x->m.attempt = i->deliveries;
	x->m.consumer_node = i->node;
	x->m.consumer = x->uuid;
	x->m.consumer_name = v->info.consumer_label;
	x->m.size = length + v->omitted_bytes;
	x->m.job = i->job_id;
	x->m.task = rp_flags_have_task(i->message.flags);
	x->m.left_us = i->left_ns / RP_NS_PER_US;
	x->m.priority = i->priority;
	x->m.waits_for = (char *)(i->waits_for ?: "");
	x->m.ready_in_ns = i->ready_in_ns;
	x->m.group = v->group;
	x->m.value.data = v->value;
	x->m.value.len = RP_MIN(length, RP_DATAPATH_VIEW_VALUE_BYTES);
}

static void messages_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__MessagesReply r = RINGPOST__V1__MESSAGES_REPLY__INIT;
	Ringpost__V1__QueueMessage *list[RP_DATAPATH_VIEW_MESSAGES_MAX];
	struct message_item items[RP_DATAPATH_VIEW_MESSAGES_MAX];
	struct rp_datapath_view *v = admin->snapshots->view;
	const struct rp_queue_info *q = &v->rows[0].queue;
	Ringpost__V1__Page page;

	if (admin_reject_missing_page(admin, a->call)) {
		return;
	}
	if (v->row_count > 0 && !q->local && q->dispatcher) {
		admin_reject_not_dispatcher(admin, a->call, a->args.query.name, q->dispatcher);
		return;
	}
	for (uint32_t i = 0; i < v->message_count; i++) {
		message_fill(&items[i], &v->messages[i]);
		list[i] = &items[i].m;
	}
	r.node = admin->config.self.node;
	r.messages = list;
	r.n_messages = v->message_count;
	r.page = &page;
	admin_page_fill(admin, &page, &a->args.query);
	admin_reply(a->call, &r.base);
}

static void on_messages(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_list_begin(ctx, call, data, length, RP_DATAPATH_VIEW_MESSAGES, messages_reply);
}

/* ---- Admin.Clear and Admin.Cancel ---- */

/** An act of a ClearRequest. */
struct act {
	const char *name;
	/** The enum rp_queue_command that does the work, or 0 for rp_service_clear(). */
	uint8_t command;
	uint8_t how; /**< An enum rp_queue_purge_act, or else an enum rp_queue_outcome. */
};

static const struct act acts[] = {
	{"purge", 0, RP_QUEUE_PURGED},
	{"replay", 0, RP_QUEUE_REPLAYED},
	{"remove", RP_QUEUE_PURGE, RP_QUEUE_REMOVE_ANY},
	{"drop", RP_QUEUE_PURGE, RP_QUEUE_REMOVE_PARKED},
	{"requeue", RP_QUEUE_PURGE, RP_QUEUE_REQUEUE_PARKED},
	{"purge outcomes", RP_QUEUE_PURGE, RP_QUEUE_REMOVE_OUTCOMES},
	{"retry", RP_QUEUE_PURGE, RP_QUEUE_RETRY_FAILED},
	{"forget", RP_QUEUE_PURGE, RP_QUEUE_FORGET_FAILED},
	{"delete", RP_QUEUE_REMOVE},
};

/** A Clear or Cancel call that waits for the result from the queue's shard. */
struct clear_call {
	struct rp_list node;
	struct rp_operation op;
	struct rp_admin *admin;
	struct rp_grpc_call *call; /**< NULL if the client has gone */
	char queue[RP_NAME_BYTES_MAX + 1], key[RP_MESSAGE_KEY_BYTES_MAX + 1];
	const struct act *act; /**< NULL for a Cancel */
	uint32_t count;	       /**< the messages that the call's earlier commands have handled */
	uint64_t too_old;      /**< the failures that those commands have left for their age */
};

static void clear_free(struct clear_call *x)
{
	rp_service_abandon(rp_queue_proxy_service(x->admin->queue_proxy), &x->op);
	rp_list_unlink(&x->node);
	free(x);
}

static void cancel_reply(
	struct rp_admin *admin, struct clear_call *x, const struct rp_queue_result *answer)
{
	Ringpost__V1__CancelReply r = RINGPOST__V1__CANCEL_REPLY__INIT;

	if (answer->status != RP_Q_OK && answer->status != RP_Q_NOT_FOUND) {
		rp_grpc_call_finish(x->call,
			(enum rp_grpc_code)rp_rpc_queue_status_code(answer->status),
			rp_qstatus_text(answer->status));
		return;
	}
	r.node = admin->config.self.node;
	r.queue = x->queue;
	r.key = x->key;
	r.jobs = answer->changed;
	admin_reply(x->call, &r.base);
}

static const char *kept_reason(const struct rp_queue_result *answer)
{
	if (answer->kept == 0)
		return "";
	if (answer->refusal == RP_Q_OK)
		return "the dead-letter queue moved to another node; repeat the command there";
	if (answer->refusal == RP_Q_INVALID)
		return "the message has no dead-letter header that names a valid queue";
	return rp_qstatus_text(answer->refusal);
}

static struct rp_queue_request clear_request(const struct clear_call *x, enum rp_queue_command type)
{
	return (struct rp_queue_request){.type = type,
		.name = {(const uint8_t *)x->queue, strlen(x->queue)},
		.hash = rp_queue_hash(x->queue, strlen(x->queue))};
}

/* Fails and frees a new call, and returns true, if the ring to the queue's shard is full. */
static bool clear_refuse_if_full(struct clear_call *x, enum rp_queue_command type)
{
	const struct rp_queue_request request = clear_request(x, type);

	if (x->count > 0 ||
		rp_service_has_space(rp_queue_proxy_service(x->admin->queue_proxy), &request))
		return false;
	rp_grpc_call_finish(
		x->call, RP_GRPC_UNAVAILABLE, "ringpost: the ring to the shard is full; try again");
	clear_free(x);
	return true;
}

/* Submits the command of a call, whose body is the object at `head` followed by the call's key. */
static void clear_submit(
	struct clear_call *x, enum rp_queue_command type, const void *head, size_t head_bytes)
{
	struct rp_service *service = rp_queue_proxy_service(x->admin->queue_proxy);
	struct rp_queue_request request = clear_request(x, type);

	if (clear_refuse_if_full(x, type))
		return;
	rp_service_submit(service, &x->op, &request, (struct rp_span){head, head_bytes},
		(struct rp_span){(const uint8_t *)x->key, strlen(x->key)});
}

/* Completes a Clear or a Cancel with the result from the shard, or continues a long Clear. */
static void on_result(struct rp_operation *op, const struct rp_queue_result *answer)
{
	Ringpost__V1__ClearReply r = RINGPOST__V1__CLEAR_REPLY__INIT;
	struct clear_call *x = RP_CONTAINER_OF(op, struct clear_call, op);
	struct rp_admin *admin = x->admin;
	/* A queue that does not exist counts as empty. */
	bool succeeded = answer->status == RP_Q_OK || answer->status == RP_Q_NOT_FOUND;

	if (!x->call) {
		clear_free(x);
		return;
	}
	if (!x->act) {
		cancel_reply(admin, x, answer);
	} else if (answer->status == RP_Q_NOT_HOLDER) {
		rp_grpc_call_finish(x->call, RP_GRPC_FAILED_PRECONDITION,
			"another node dispatches the queue; send the request to the dispatcher that `ringpostctl queues` shows");
	} else if (answer->status == RP_Q_STALL && !x->act->command) {
		/* ABORTED promises that no message has been removed, so ringpostctl asks again. */
		rp_grpc_call_finish(x->call, RP_GRPC_ABORTED,
			"the queue is being purged, replayed or transferred; try again");
	} else if (!succeeded) {
		rp_grpc_call_finish(x->call,
			(enum rp_grpc_code)rp_rpc_queue_status_code(answer->status),
			rp_qstatus_text(answer->status));
	} else if (answer->data.length == sizeof(struct rp_queue_purge)) {
		x->count += answer->changed;
		x->too_old += answer->too_old;
		clear_submit(x, RP_QUEUE_PURGE, answer->data.data, answer->data.length);
		return;
	} else {
		r.node = admin->config.self.node;
		r.queue = x->queue;
		r.act = (char *)x->act->name;
		r.messages = x->count + answer->changed;
		r.kept = answer->kept;
		if (x->act->how == RP_QUEUE_RETRY_FAILED && x->act->command == RP_QUEUE_PURGE)
			r.older = x->too_old + answer->too_old;
		r.reason = (char *)kept_reason(answer);
		admin_reply(x->call, &r.base);
	}
	clear_free(x);
}

static struct clear_call *clear_new(
	struct rp_admin *admin, struct rp_grpc_call *call, const char *queue)
{
	struct clear_call *x = calloc(1, sizeof(*x));

	RP_ASSERT(x != NULL);
	x->op.done = on_result;
	x->admin = admin;
	x->call = call;
	snprintf(x->queue, sizeof(x->queue), "%s", queue);
	rp_list_push_back(&admin->clears, &x->node);
	rp_grpc_call_set_user(call, x);
	return x;
}

/* Purges or replays up to `count_max` messages of the call's queue. */
static void clear_all(struct clear_call *x, uint32_t count_max)
{
	if (clear_refuse_if_full(x, RP_QUEUE_PURGE))
		return;
	rp_service_clear(rp_queue_proxy_service(x->admin->queue_proxy), &x->op,
		rp_span_of(x->queue), x->act->how, count_max);
}

static void clear_ask(
	struct rp_admin *admin, struct rp_grpc_call *call, const Ringpost__V1__ClearRequest *q)
{
	struct rp_span name = {(const uint8_t *)q->queue, strlen(q->queue)};
	const struct act *act = NULL;
	struct clear_call *x;

	for (size_t i = 0; i < RP_ARRAY_SIZE(acts); i++)
		act = strcmp(q->act, acts[i].name) == 0 ? &acts[i] : act;
	if (!rp_queue_name_is_valid(name)) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the queue name must have 1 to 255 bytes and no slash");
		return;
	}
	if (!act) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: act: expected purge, purge outcomes, replay, remove, drop, requeue, retry, forget or delete");
		return;
	}
	if ((strcmp(act->name, "remove") == 0 && q->id == 0) || q->id == UINT64_MAX) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: id: expected a message id from `ringpostctl queue peek`");
		return;
	}
	x = clear_new(admin, call, q->queue);
	x->act = act;
	if (act->command == RP_QUEUE_REMOVE)
		clear_submit(x, RP_QUEUE_REMOVE, "", 0);
	else if (act->command)
		clear_submit(x, RP_QUEUE_PURGE,
			&(struct rp_queue_purge){q->id, q->id ? q->id + 1 : UINT64_MAX, act->how,
				q->since_ms ?: RP_TASK_OLD_AGE_MS},
			sizeof(struct rp_queue_purge));
	else
		clear_all(x, q->max);
}

static void on_clear(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__ClearRequest *q = ringpost__v1__clear_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	clear_ask(ctx, call, q);
	ringpost__v1__clear_request__free_unpacked(q, NULL);
}

/* Lets the owner of a queue retry or forget its failed tasks. The other acts need the role root. */
static int check_clear(struct rp_admin *admin, struct rp_grpc_call *call, struct rp_span request,
	const char **message)
{
	Ringpost__V1__ClearRequest *q =
		ringpost__v1__clear_request__unpack(NULL, request.length, request.data);
	bool reads_all;
	int code;

	if (q && (strcmp(q->act, "retry") == 0 || strcmp(q->act, "forget") == 0))
		code = rp_auth_check_task_admin(rp_api_auth(admin->config.api), call,
			RP_TASK_ACCESS_CANCEL, rp_span_of(q->queue), /* id= */ (struct rp_span){0},
			&reads_all, message);
	else
		code = admin_check_access(admin, call, "Clear", NULL, message);
	ringpost__v1__clear_request__free_unpacked(q, NULL);
	return code;
}

static void cancel_ask(
	struct rp_admin *admin, struct rp_grpc_call *call, const Ringpost__V1__CancelRequest *q)
{
	struct rp_span name = {(const uint8_t *)q->queue, strlen(q->queue)};
	struct rp_span key = {(const uint8_t *)q->key, strlen(q->key)};
	const struct rp_queue_cancel cancel = {.job = {q->job, (uint8_t)key.length}};
	struct clear_call *x;

	if (!rp_queue_name_is_valid(name) || key.length == 0 ||
		key.length > RP_MESSAGE_KEY_BYTES_MAX) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the queue name and the message key must each have 1 to 255 bytes, and the name no slash");
		return;
	}
	x = clear_new(admin, call, q->queue);
	snprintf(x->key, sizeof(x->key), "%s", q->key);
	clear_submit(x, RP_QUEUE_CANCEL, &cancel, sizeof(cancel));
}

static void on_cancel_job(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__CancelRequest *q = ringpost__v1__cancel_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	cancel_ask(ctx, call, q);
	ringpost__v1__cancel_request__free_unpacked(q, NULL);
}

static void on_clear_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct clear_call *x = rp_grpc_call_user(call);

	if (x)
		x->call = NULL;
}

void admin_messages_fini(struct rp_admin *admin)
{
	while (admin->clears.next && !rp_list_empty(&admin->clears))
		clear_free(rp_list_entry(admin->clears.next, struct clear_call, node));
}

int admin_messages_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Messages", {.on_message = on_messages, .on_cancel = admin_on_cancel}},
		{"Clear", {.on_message = on_clear, .on_cancel = on_clear_cancel},
			.check = check_clear},
		{"Cancel", {.on_message = on_cancel_job, .on_cancel = on_clear_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
