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
#include "reply_priv.h"

/* ---- Settings ---- */

/* The settings of a task. Their numbers follow those of the attributes. */
enum setting {
	SETTING_ATTEMPTS = RP_ATTRIBUTE_COUNT,
	SETTING_KEEP_MS,
	SETTING_MAX_BYTES,
	SETTING_FINGERPRINT,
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
	if (rp_span_is(name, "fingerprint"))
		return SETTING_FINGERPRINT;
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
	case SETTING_FINGERPRINT:
		task->fingerprint = number;
		return number >= 1 && number <= UINT64_C(1) << 63;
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
	return "task key: invalid settings segment; expected ;attempts=1 to 65535, ;keep_ms=1000 up to 366 days, ;max_bytes= up to limits.message_bytes, ;fingerprint=1 to 2^63, and the attributes of a message, each at most once";
}

/* ---- Responses ---- */

/* Describes a task in a response. `report` is NULL if the KeyValue has only the key. */
static void outline_task(struct etcd_outline *o, enum etcd_field field,
	const struct etcd_queue_op *op, const struct rp_task_report *report)
{
	Mvccpb__KeyValue kv = MVCCPB__KEY_VALUE__INIT;
	struct rp_value value = {0};

	kv.key = rp_rpc_bytes(op->client_key);
	if (report)
		kv.version = report->attempt;
	if (report && op->wants_message)
		value = rp_task_report_value(op->task->ref.id, report);
	etcd_outline_kv(o, field, &kv, value);
}

/* Adds the fields after the header, for a task that exists. */
static void outline_response(
	struct etcd_outline *o, const struct etcd_call *c, const struct rp_task_report *report)
{
	const Etcdserverpb__RangeRequest *range = (const void *)c->base.request;
	const struct etcd_queue_op *op = c->ops;

	if (op->type == RP_KV_OP_PUT) {
		bool was_known = c->result.count > 0;

		if (was_known && op->wants_message)
			outline_task(o, ETCD_FIELD_PUT_PREV_KV, op, /* report= */ NULL);
	} else if (op->type == RP_KV_OP_DELETE) {
		etcd_fields_number(
			&o->fields, ETCD_FIELD_DELETE_DELETED, report->state == RP_TASK_CANCELLED);
		if (op->wants_message)
			outline_task(o, ETCD_FIELD_DELETE_PREV_KVS, op, report);
	} else {
		if (!range->count_only)
			outline_task(o, ETCD_FIELD_RANGE_KVS, op, report);
		etcd_fields_number(&o->fields, ETCD_FIELD_RANGE_COUNT, 1);
	}
}

static void respond_with_task(struct etcd_call *c)
{
	const bool exists = c->result.status != RP_Q_NOT_FOUND;
	const bool has_report = exists && c->ops->command != RP_QUEUE_TASK_SUBMIT;
	struct rp_task_report report = {0};
	struct etcd_reply *r;

	if (has_report && rp_task_result_read(&report, &c->result) != RP_Q_OK) {
		rp_call_fail(&c->base, RP_GRPC_INTERNAL,
			"task key: the dispatcher has sent a malformed report; repeat the request");
		return;
	}
	r = etcd_call_begin_reply(c);
	if (exists)
		outline_response(&r->outline, c, &report);
	etcd_reply_send(r);
}

/* ---- Requests ---- */

/* Moves the headers of a submission from its settings segment to the call's arena. */
static bool headers_take(struct etcd_call *c, struct rp_span *headers, struct rp_span *segment)
{
	uint8_t storage[RP_JOB_HEADERS_BYTES_MAX];
	uint8_t *copy;

	if (!rp_headers_take_setting(headers, storage, segment))
		return false;
	if (headers->length == 0) {
		headers->data = NULL;
		return true;
	}
	copy = rp_arena_alloc(&c->base.arena, headers->length);
	rp_span_write(copy, *headers);
	headers->data = copy;
	return true;
}

/* Fills the operation of a call, apart from the key. Returns an error text or NULL. */
static const char *op_fill(struct etcd_call *c, struct etcd_task *t, const struct rp_kv_op *op)
{
	struct etcd_queue_op *out = c->ops;
	struct rp_span segment = out->key.settings;

	if (op->type == RP_KV_OP_PUT) {
		out->command = RP_QUEUE_TASK_SUBMIT;
		out->client_key = op->put.key;
		out->value = op->put.value;
		out->wants_message = op->put.prev_kv;
		if (op->put.lease != 0 || op->put.ignore_lease || op->put.ignore_value)
			return "task key: a task cannot have a lease, and needs a value; set ;keep_ms= to limit the life of the outcome";
		if (!headers_take(c, &t->fields.headers, &segment))
			return "task key: " RP_HEADERS_SETTING_FAULT;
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
	return settings_parse(t, op->type, segment) ? NULL : settings_error_text(op->type);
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
	c->operation.done = etcd_call_on_result;
	c->respond = respond_with_task;
	message = op_fill(c, t, op);
	if (message)
		rp_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT, message);
	else
		etcd_call_queue(c, &caller);
}
