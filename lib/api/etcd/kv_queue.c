/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Translates KV requests on message keys into queue operations, and their results into KV responses
 * (docs/reference/keys.md).
 *
 *   request       on /q/NAME/p/KEY                   on the key of a delivered message
 *   Put           enqueues a message                 rejects, retries, extends or finishes it
 *   DeleteRange   cancels the jobs with KEY          acks the message
 *   Range         finds nothing                      reads the message
 *
 * On {delivered key}/N, a Put adds chunk N to the job's response, and a Range counts the chunks.
 *
 * The file also checks that the caller may write to the reply queue that a queue's record names.
 */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/etcd/job_json.h>
#include <etcdserverpb/rpc.pb-c.h>
#include <base/util/decimal.h>
#include <model/json.h>
#include <model/record.h>
#include <model/subject.h>

#include "kv_priv.h"
#include "reply_priv.h"

/*
 * Removes `word` from the front of `value`, together with the colon after the word. Returns false,
 * and changes nothing, unless the word is the whole value or is followed by a colon.
 */
static bool take_word(struct rp_span *value, const char *word, size_t length)
{
	size_t taken = RP_MIN(length + 1, value->length);

	if (value->length < length || memcmp(value->data, word, length) != 0 ||
		(taken > length && value->data[length] != ':'))
		return false;
	*value = (struct rp_span){value->data + taken, value->length - taken};
	return true;
}

/* Parses the optional delay of a retry, which precedes the reason. Returns false if too long. */
static bool take_delay(struct etcd_queue_op *out)
{
	const struct rp_span digits = rp_decimal_prefix(out->value);
	uint64_t delay_ms = UINT64_MAX;
	int rc = rp_decimal_parse(digits, UINT32_MAX, &delay_ms);

	if (rc == -EINVAL || !take_word(&out->value, (const char *)digits.data, digits.length)) {
		out->delay_ms = RP_QUEUE_RETRY_DEFAULT;
		return true;
	}
	out->delay_ms = (uint32_t)RP_MIN(delay_ms, RP_QUEUE_RETRY_MS_MAX);
	return rc == 0;
}

/* Completes the operation for `return:REVISION`, whose word has been removed from the value. */
static int return_op_of(struct etcd_queue_op *out, const char **message)
{
	uint64_t revision = 0;

	if (!rp_json_unsigned(out->value, &revision) || revision == 0) {
		*message =
			"queue key: a return must name the mod_revision of the delivery, as in `return:1234`";
		return RP_GRPC_INVALID_ARGUMENT;
	}
	out->command = RP_QUEUE_UNDELIVER;
	out->returned_event = revision;
	return RP_GRPC_OK;
}

/* Completes the operation for `fail:CODE[:REASON]`, whose word has been removed from the value. */
static int fail_op_of(struct etcd_queue_op *out, const char **message)
{
	bool is_valid;

	out->code = rp_subject_cut(&out->value, ':');
	is_valid = out->code.length > 0 && out->code.length <= RP_TASK_CODE_BYTES_MAX;
	for (size_t i = 0; is_valid && i < out->code.length; i++)
		is_valid = isgraph(out->code.data[i]);
	if (is_valid)
		return RP_GRPC_OK;
	*message =
		"queue key: a failure needs a code of 1 to 64 visible ASCII characters, as in `fail:BAD_INPUT:the file is empty`";
	return RP_GRPC_INVALID_ARGUMENT;
}

/*
 * Removes an optional `attempt:N:` from the value. Returns false if it is malformed, or if the rest
 * is no word that can name an attempt.
 */
static bool take_attempt(struct etcd_queue_op *out)
{
	static const char *const words[] = {"retry", "fault", "reject", "fail"};
	uint64_t attempt = 0;

	if (!take_word(&out->value, "attempt", strlen("attempt")))
		return true;
	if (!rp_json_unsigned(rp_subject_cut(&out->value, ':'), &attempt))
		return false;
	if (attempt == 0 || attempt > UINT32_MAX)
		return false;
	out->attempt = (uint32_t)attempt;
	for (size_t i = 0; i < RP_ARRAY_SIZE(words); i++) {
		struct rp_span rest = out->value;

		if (take_word(&rest, words[i], strlen(words[i])))
			return true;
	}
	return false;
}

/* Completes the operation for a Put: an enqueue, a chunk, or a word on a delivered key. */
static int put_op_of(struct etcd_queue_op *out, const struct rp_kv_put *p, const char **message)
{
	if (p->lease != 0) {
		*message = "queue key: a message cannot have a lease";
		return RP_GRPC_INVALID_ARGUMENT;
	}
	if (p->ignore_value || p->ignore_lease) {
		*message = rp_kv_error_text(RP_KV_KEY_NOT_FOUND);
		return RP_GRPC_INVALID_ARGUMENT;
	}
	out->client_key = p->key;
	out->value = p->value;
	if (out->key.kind == RP_KEY_PRODUCE || out->key.has_chunk) {
		out->command = out->key.has_chunk || rp_inbox_home(out->key.name)
				       ? RP_QUEUE_RESPOND
				       : RP_QUEUE_PUBLISH;
		return RP_GRPC_OK;
	}
	if (!take_attempt(out)) {
		*message =
			"queue key: `attempt:` must name the version of the delivery before a retry, a reject or a failure, as in `attempt:2:retry`";
		return RP_GRPC_INVALID_ARGUMENT;
	}
	out->command = RP_QUEUE_EXTEND;
	if (take_word(&out->value, "extend", strlen("extend")))
		return RP_GRPC_OK;
	out->command = RP_QUEUE_REJECT;
	if (take_word(&out->value, "reject", strlen("reject")))
		return RP_GRPC_OK;
	out->command = RP_QUEUE_FINISH;
	if (take_word(&out->value, "result", strlen("result")))
		return RP_GRPC_OK;
	if (take_word(&out->value, "fail", strlen("fail")))
		return fail_op_of(out, message);
	out->command = RP_QUEUE_RETRY;
	if (take_word(&out->value, "return", strlen("return")))
		return return_op_of(out, message);
	if (take_word(&out->value, "fault", strlen("fault")))
		out->is_fault = true;
	if (!take_word(&out->value, "retry", strlen("retry")))
		*message =
			"queue key: only `reject[:<reason>]`, `[fault:]retry[:<ms>][:<reason>]`, `return:<revision>`, `result:<bytes>`, `fail:<code>[:<reason>]` or `extend[:<progress>]` can be put on a delivered message";
	else if (!take_delay(out))
		*message = "queue key: the delay of a retry must be below 2^32 milliseconds";
	else
		return RP_GRPC_OK;
	return RP_GRPC_INVALID_ARGUMENT;
}

/* Returns what is wrong with the settings segment of a producer key, or NULL. */
static const char *settings_fault(const struct rp_kv_op *op, const struct rp_route_key *key)
{
	uint8_t storage[RP_JOB_HEADERS_BYTES_MAX];
	struct rp_span segment = key->settings, headers;
	struct rp_attributes attributes;

	if (op->type != RP_KV_OP_PUT || rp_inbox_home(key->name))
		return "queue key: only the put of a message can have a settings segment";
	if (!rp_headers_take_setting(&headers, storage, &segment))
		return "queue key: " RP_HEADERS_SETTING_FAULT;
	if (segment.length > 0 && !rp_attributes_parse(&attributes, segment))
		return "queue key: invalid settings segment; expected ;priority=0 to 9, ;delay_ms=a number below 2^32, and ;group= or ;affinity= with 1 to 255 bytes, each at most once";
	return NULL;
}

int etcd_queue_op_of(struct rp_etcd_service *e, struct etcd_queue_op *out,
	const struct rp_kv_op *op, const struct rp_route_key *key,
	const struct rp_api_caller *caller, const char **message)
{
	int code;

	*out = (struct etcd_queue_op){.type = op->type, .key = *key};
	if (key->settings.length > 0 && (*message = settings_fault(op, key)))
		return RP_GRPC_INVALID_ARGUMENT;
	switch (op->type) {
	case RP_KV_OP_PUT:
		code = put_op_of(out, &op->put, message);
		if (code != RP_GRPC_OK || (key->kind != RP_KEY_PRODUCE && !key->has_chunk))
			return code;
		/*
		 * A chunk arrives under the key of its job, whatever key the worker has put. The
		 * empty key checks all keys.
		 */
		return rp_auth_check_value(e->auth, key->name,
			key->has_chunk ? (struct rp_span){0} : key->message_key, out->value, caller,
			message);
	case RP_KV_OP_DELETE:
		if (key->has_chunk) {
			*message =
				"queue key: a chunk cannot be deleted; delete the delivered key to finish the job";
			return RP_GRPC_INVALID_ARGUMENT;
		}
		out->command = key->kind == RP_KEY_PRODUCE ? RP_QUEUE_CANCEL : RP_QUEUE_ACK;
		out->client_key = op->del.key;
		out->wants_message = op->del.prev_kv;
		return RP_GRPC_OK;
	case RP_KV_OP_RANGE:
		if (key->kind == RP_KEY_PRODUCE)
			break;
		out->command = key->has_chunk ? RP_QUEUE_RESPOND : RP_QUEUE_GET;
		out->client_key = op->range.key;
		out->wants_message = true;
		/* The count is an empty response of the worker, which can end the delivery. */
		if (key->has_chunk)
			return rp_auth_check(e->auth, RP_API_WRITE, op->range.key,
				(struct rp_span){0}, caller, message);
		return RP_GRPC_OK;
	case RP_KV_OP_NONE:
	case RP_KV_OP_TXN:
		break;
	}
	*message =
		"queue key: a producer key cannot be read; watch a consumer key to receive messages";
	return RP_GRPC_INVALID_ARGUMENT;
}

int etcd_queue_check_record(struct rp_etcd_service *e, struct rp_span value,
	const struct rp_api_caller *caller, const char **message)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], end[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_dispatcher_record fields;
	size_t length;

	rp_route_dispatcher_parse(&fields, value.data, value.length);
	if (fields.reply_to.length == 0)
		return RP_GRPC_OK;
	/*
	 * A reply can have any message key, so the caller needs write access to all producer keys
	 * of the reply queue.
	 */
	length = (size_t)rp_route_key_produce(
		fields.reply_to, (struct rp_span){(const uint8_t *)"", 0}, key, sizeof(key));
	memcpy(end, key, length);
	end[length - 1]++;
	return rp_auth_check(e->auth, RP_API_WRITE, (struct rp_span){key, length},
		(struct rp_span){end, length}, caller, message);
}

/* ---- Responses ---- */

/* The part of a result that belongs to a range or a delete. */
struct result_share {
	uint32_t count; /* The messages that the operation has found or removed. */
	bool has_kv;	/* The response describes a message, with the following fields. */
	Mvccpb__KeyValue kv;
	struct rp_value value;
};

static void share_describe(
	struct result_share *share, const struct rp_queue_found *found, const struct rp_message *m)
{
	struct rp_fields fields;

	share->has_kv = true;
	share->kv.mod_revision = (int64_t)found->event;
	share->kv.create_revision = (int64_t)found->event;
	share->kv.version = found->deliveries;
	if ((m->flags & RP_MESSAGE_JOB) && rp_fields_read(&fields, m)) {
		share->kv.lease = (int64_t)fields.job_id;
		share->value = rp_job_value(m, fields.ttl_us);
	} else {
		share->value.body = m->value;
	}
}

/* Removes the message of a range or a delete from a result. The share owns no memory. */
static struct result_share take_share(const struct etcd_queue_op *op, struct rp_queue_result *rest)
{
	struct result_share share = {.kv = MVCCPB__KEY_VALUE__INIT};
	const struct rp_queue_found *found;
	struct rp_span data = rest->data;
	struct rp_message m;

	share.kv.key = rp_rpc_bytes(op->client_key);
	if (rest->status != RP_Q_OK)
		return share;
	if (op->command == RP_QUEUE_CANCEL) {
		share.count = rest->changed;
		return share;
	}
	if (op->command == RP_QUEUE_RESPOND) {
		share.count = 1;
		share.has_kv = true;
		return share;
	}
	found = rp_result_next(&data, &m);
	/* An ack that has found all its messages lists them only on request. */
	if (found ? found->id != op->key.message_id : rest->changed == 0)
		return share;
	rest->changed -= rest->changed > 0;
	rest->data = data;
	share.count = 1;
	if (found && op->wants_message)
		share_describe(&share, found, &m);
	return share;
}

/* Adds the fields of a DeleteRangeResponse after the header. */
static void outline_ack(
	struct etcd_outline *o, const struct etcd_queue_op *op, struct rp_queue_result *rest)
{
	struct result_share share = take_share(op, rest);

	etcd_fields_number(&o->fields, ETCD_FIELD_DELETE_DELETED, share.count);
	if (share.has_kv)
		etcd_outline_kv(o, ETCD_FIELD_DELETE_PREV_KVS, &share.kv, share.value);
}

/* Adds the fields of a RangeResponse after the header. `request` is NULL within a txn. */
static void outline_get(struct etcd_outline *o, const struct etcd_queue_op *op,
	struct rp_queue_result *rest, const Etcdserverpb__RangeRequest *request)
{
	struct result_share share = take_share(op, rest);
	char chunks[16];

	if (request && request->keys_only) {
		share.value = (struct rp_value){0};
	} else if (op->command == RP_QUEUE_RESPOND) {
		snprintf(chunks, sizeof(chunks), "%u", rest->next_chunk);
		share.kv.value = rp_rpc_bytes(rp_span_of(chunks));
	}
	if (share.has_kv && !(request && request->count_only))
		etcd_outline_kv(o, ETCD_FIELD_RANGE_KVS, &share.kv, share.value);
	etcd_fields_number(&o->fields, ETCD_FIELD_RANGE_COUNT, share.count);
}

void etcd_queue_outline_op(struct etcd_outline *o, const struct etcd_queue_op *op,
	struct rp_queue_result *rest, int64_t revision)
{
	uint32_t entry = etcd_outline_open(o, ETCD_FIELD_TXN_RESPONSES), response;

	if (op->type == RP_KV_OP_PUT) {
		response = etcd_outline_open_response(o, ETCD_FIELD_OP_PUT, revision);
	} else if (op->type == RP_KV_OP_DELETE) {
		response = etcd_outline_open_response(o, ETCD_FIELD_OP_DELETE, revision);
		outline_ack(o, op, rest);
	} else {
		response = etcd_outline_open_response(o, ETCD_FIELD_OP_RANGE, revision);
		outline_get(o, op, rest, /* request= */ NULL);
	}
	etcd_outline_close(o, response);
	etcd_outline_close(o, entry);
}

/* ---- Calls with one operation ---- */

static void respond_to_put(struct etcd_call *c)
{
	Etcdserverpb__ResponseHeader header = rp_rpc_header(c->e->rpc, rp_kv_revision(c->e->kv));
	Etcdserverpb__PutResponse m = ETCDSERVERPB__PUT_RESPONSE__INIT;

	m.header = &header;
	rp_call_reply(&c->base, &m.base);
}

static void respond_to_get_or_ack(struct etcd_call *c)
{
	struct etcd_reply *r = etcd_call_begin_reply(c);

	if (c->kind == ETCD_CALL_QUEUE_GET)
		outline_get(&r->outline, c->ops, &c->result, (const void *)c->base.request);
	else
		outline_ack(&r->outline, c->ops, &c->result);
	etcd_reply_send(r);
}

/*
 * Validates one queue operation and submits the operation as a pending call. Takes ownership of
 * `request`.
 */
static void queue_one(struct rp_etcd_service *e, struct rp_grpc_call *call,
	ProtobufCMessage *request, enum etcd_call_kind kind, const struct rp_kv_op *op,
	const struct rp_route_key *key)
{
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	struct etcd_queue_op queue_op;
	const char *message;
	int code = etcd_queue_op_of(e, &queue_op, op, key, &caller, &message);
	struct etcd_call *c;

	if (code != RP_GRPC_OK) {
		rp_rpc_message_free(request);
		rp_rpc_refuse(call, code, message);
		return;
	}
	c = etcd_call_new(e, call, kind, request);
	if (!c)
		return;
	c->ops = rp_arena_alloc(&c->base.arena, sizeof(c->ops[0]));
	*c->ops = queue_op;
	c->op_count = 1;
	c->operation.done = etcd_call_on_result;
	c->respond = kind == ETCD_CALL_QUEUE_PUT ? respond_to_put : respond_to_get_or_ack;
	etcd_call_queue(c, &caller);
}

void etcd_queue_put(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__PutRequest *request, const struct rp_route_key *key)
{
	struct rp_kv_op op = {.type = RP_KV_OP_PUT, .put = etcd_put_of(request)};

	queue_one(e, call, &request->base, ETCD_CALL_QUEUE_PUT, &op, key);
}

void etcd_queue_delete(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__DeleteRangeRequest *request, const struct rp_route_key *key)
{
	struct rp_kv_op op = {.type = RP_KV_OP_DELETE, .del = etcd_delete_of(request)};

	queue_one(e, call, &request->base, ETCD_CALL_QUEUE_ACK, &op, key);
}

void etcd_queue_get(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__RangeRequest *request, const struct rp_route_key *key)
{
	struct rp_kv_op op = {.type = RP_KV_OP_RANGE, .range = etcd_range_of(request)};

	queue_one(e, call, &request->base, ETCD_CALL_QUEUE_GET, &op, key);
}
