/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Translates KV requests on /q/NAME/t/ID into the commands for tasks, and their results into KV
 * responses (docs/reference/keys.md).
 *
 *   Put           submits the task
 *   Range         reads the task's state and outcome as JSON, and can wait for the outcome
 *   DeleteRange   cancels the task
 */
#include <stdlib.h>
#include <string.h>

#include <api/etcd/job_json.h>
#include <base/util/span.h>
#include <etcdserverpb/rpc.pb-c.h>
#include <model/json.h>
#include <model/subject.h>

#include "kv_priv.h"

/* ---- Settings ---- */

/* The settings of a task. Their numbers follow those of the attributes. */
enum setting {
	SETTING_ATTEMPTS = RP_ATTRIBUTE_COUNT,
	SETTING_KEEP_MS,
	SETTING_MAX_BYTES,
	SETTING_WAIT_MS,
	SETTING_UNKNOWN,
};

/* Returns an enum rp_attribute or an enum setting. */
static unsigned setting_find(struct rp_span name)
{
	enum rp_attribute attribute = rp_attribute_find(name);

	if (attribute != RP_ATTRIBUTE_COUNT)
		return attribute;
	if (rp_span_is(name, "attempts"))
		return SETTING_ATTEMPTS;
	if (rp_span_is(name, "keep_ms"))
		return SETTING_KEEP_MS;
	if (rp_span_is(name, "max_bytes"))
		return SETTING_MAX_BYTES;
	return rp_span_is(name, "wait_ms") ? SETTING_WAIT_MS : SETTING_UNKNOWN;
}

/* Stores a setting, or returns false if the value is invalid. `max_bytes` has its limit. */
static bool setting_store(struct etcd_task *t, unsigned setting, struct rp_span value)
{
	struct rp_task_fields *task = &t->fields.task;
	uint64_t number = 0;

	if (setting < RP_ATTRIBUTE_COUNT)
		return !rp_attribute_set(&t->fields.attributes, setting, value);
	if (!rp_json_unsigned(value, &number))
		return false;
	switch (setting) {
	case SETTING_ATTEMPTS:
		task->attempts = (uint16_t)number;
		return number >= 1 && number <= RP_TASK_ATTEMPTS_MAX;
	case SETTING_KEEP_MS:
		task->keep_ms = number;
		return number >= RP_TASK_KEEP_MS_MIN && number <= RP_TASK_KEEP_MS_MAX;
	case SETTING_MAX_BYTES:
		if (number > task->max_bytes)
			return false;
		task->max_bytes = (uint32_t)number;
		return true;
	case SETTING_WAIT_MS:
		t->wait_ms = (uint32_t)number;
		return number <= RP_TASK_WAIT_MS_MAX;
	default:
		return false;
	}
}

/* Parses the settings segment of a key, which may be empty. Returns false if it is invalid. */
static bool settings_parse(struct etcd_task *t, enum rp_kv_op_type type, struct rp_span segment)
{
	unsigned seen = 0;

	rp_subject_cut(&segment, ';');
	while (segment.data) {
		struct rp_span value = rp_subject_cut(&segment, ';');
		unsigned setting = setting_find(rp_subject_cut(&value, '='));
		bool suits_request =
			type == (setting == SETTING_WAIT_MS ? RP_KV_OP_RANGE : RP_KV_OP_PUT);

		if (!suits_request || (seen >> setting & 1) || !setting_store(t, setting, value))
			return false;
		seen |= 1u << setting;
	}
	return true;
}

static const char *settings_error_text(enum rp_kv_op_type type)
{
	if (type == RP_KV_OP_RANGE)
		return "task key: invalid settings segment; a get takes only ;wait_ms=0 to 60000";
	if (type == RP_KV_OP_DELETE)
		return "task key: a delete cannot have a settings segment";
	return "task key: invalid settings segment; expected ;attempts=1 to 65535, ;keep_ms=1000 up to 366 days, ;max_bytes= up to limits.message_bytes, and the attributes of a message, each at most once";
}

/* ---- Responses ---- */

/* Sends the response to a call. `kv` is NULL if the response describes no task. */
static void reply(struct etcd_call *c, Mvccpb__KeyValue *kv, bool is_cancelled)
{
	Etcdserverpb__ResponseHeader header = rp_rpc_header(c->e->rpc, rp_kv_revision(c->e->kv));

	if (c->ops->type == RP_KV_OP_PUT) {
		Etcdserverpb__PutResponse m = ETCDSERVERPB__PUT_RESPONSE__INIT;

		m.header = &header;
		m.prev_kv = c->ops->wants_message ? kv : NULL;
		rp_call_reply(&c->base, &m.base);
	} else if (c->ops->type == RP_KV_OP_DELETE) {
		Etcdserverpb__DeleteRangeResponse m = ETCDSERVERPB__DELETE_RANGE_RESPONSE__INIT;

		m.header = &header;
		m.deleted = is_cancelled;
		m.prev_kvs = &kv;
		m.n_prev_kvs = kv && c->ops->wants_message;
		rp_call_reply(&c->base, &m.base);
	} else {
		const Etcdserverpb__RangeRequest *request = (const void *)c->base.request;
		Etcdserverpb__RangeResponse m = ETCDSERVERPB__RANGE_RESPONSE__INIT;

		m.header = &header;
		m.count = kv != NULL;
		m.kvs = &kv;
		m.n_kvs = kv && !request->count_only;
		rp_call_reply(&c->base, &m.base);
	}
}

static void on_task_result(struct rp_operation *operation, const struct rp_queue_result *result)
{
	struct etcd_call *c = RP_CONTAINER_OF(operation, struct etcd_call, operation);
	Mvccpb__KeyValue kv = MVCCPB__KEY_VALUE__INIT;
	struct rp_task_report report;
	struct rp_queue_result rest;
	struct rp_span text = {0};
	void *block = NULL;

	if (!etcd_command_check(c, result, &rest))
		return;
	kv.key = rp_rpc_bytes(c->ops->client_key);
	if (rest.status == RP_Q_NOT_FOUND) {
		reply(c, NULL, false);
	} else if (c->ops->command == RP_QUEUE_TASK_SUBMIT) {
		bool was_known = rest.count > 0;

		reply(c, was_known ? &kv : NULL, false);
	} else if (rp_task_result_read(&report, &rest) == RP_Q_OK) {
		if (c->ops->wants_message)
			block = rp_task_report_to_json(&text, c->ops->task->ref.id, &report);
		kv.value = rp_rpc_bytes(text);
		kv.version = report.attempt;
		reply(c, &kv, report.state == RP_TASK_CANCELLED);
		free(block);
	} else {
		rp_call_fail(&c->base, RP_GRPC_INTERNAL,
			"task key: the dispatcher has sent a malformed report; repeat the request");
	}
}

/* ---- Requests ---- */

/* Fills the operation of a call, apart from the key. Returns an error text or NULL. */
static const char *op_fill(struct etcd_call *c, struct etcd_task *t, const struct rp_kv_op *op)
{
	struct etcd_queue_op *out = c->ops;

	if (op->type == RP_KV_OP_PUT) {
		out->command = RP_QUEUE_TASK_SUBMIT;
		out->client_key = op->put.key;
		out->value = op->put.value;
		out->wants_message = op->put.prev_kv;
		if (op->put.lease != 0 || op->put.ignore_lease || op->put.ignore_value)
			return "task key: a task cannot have a lease, and needs a value; set ;keep_ms= to limit the life of the outcome";
	} else if (op->type == RP_KV_OP_DELETE) {
		out->command = RP_QUEUE_TASK_CANCEL;
		out->client_key = op->del.key;
		out->wants_message = op->del.prev_kv;
	} else {
		const Etcdserverpb__RangeRequest *request = (const void *)c->base.request;

		out->command = RP_QUEUE_TASK_GET;
		out->client_key = op->range.key;
		out->wants_message = !request->keys_only && !request->count_only;
		if (request->revision != 0)
			return "task key: a task has no revisions; get the task without one";
	}
	return settings_parse(t, op->type, out->key.settings) ? NULL
							      : settings_error_text(op->type);
}

static enum rp_task_access access_of(enum rp_kv_op_type type)
{
	if (type == RP_KV_OP_PUT)
		return RP_TASK_ACCESS_SUBMIT;
	return type == RP_KV_OP_DELETE ? RP_TASK_ACCESS_CANCEL : RP_TASK_ACCESS_READ;
}

/* Copies the caller's name for a call that may outlive the caller's token. */
static const char *user_copy(struct etcd_call *c, const struct rp_api_caller *caller)
{
	const char *user = caller->user ?: "";

	return strcpy(rp_arena_alloc(&c->base.arena, strlen(user) + 1), user);
}

void etcd_task_call(struct rp_etcd_service *e, struct rp_grpc_call *call, ProtobufCMessage *request,
	const struct rp_kv_op *op, const struct rp_route_key *key)
{
	const bool submits = op->type == RP_KV_OP_PUT;
	struct etcd_call *c = etcd_call_new(
		e, call, submits ? ETCD_CALL_QUEUE_PUT : ETCD_CALL_QUEUE_GET, request);
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = NULL;
	struct etcd_task *t;
	int code;

	if (!c)
		return;
	t = rp_arena_alloc(&c->base.arena, sizeof(*t));
	t->ref = (struct rp_task_ref){
		.queue = key->name, .id = key->message_key, .user = user_copy(c, &caller)};
	t->access = access_of(op->type);
	code = rp_auth_check_task(e->auth, t->access, key->name, key->message_key, &caller,
		&t->ref.reads_all, &message);
	if (code == RP_GRPC_OK && submits)
		code = rp_auth_check_value(
			e->auth, key->name, key->message_key, op->put.value, &caller, &message);
	if (code != RP_GRPC_OK) {
		rp_call_fail(&c->base, code, message);
		return;
	}
	t->fields.task.max_bytes = e->backend->message_bytes(e->backend->ctx);
	c->ops = rp_arena_alloc(&c->base.arena, sizeof(c->ops[0]));
	*c->ops = (struct etcd_queue_op){.type = op->type, .key = *key, .task = t};
	c->op_count = 1;
	c->operation.done = on_task_result;
	message = op_fill(c, t, op);
	if (message)
		rp_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT, message);
	else
		etcd_call_queue(c, &caller);
}
