/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Encodes the queue operations of a KV call as one command (queue/command.h), and submits the
 * command to the service. A put becomes a job if its value is an envelope; see
 * proto/etcd-jobs.md.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <api/etcd/job_json.h>
#include <api/grpc/unpacker.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/crc32c.h>

#include "kv_priv.h"
#include "watch_priv.h"

/* The result of parsing the value of a put. */
struct etcd_scan {
	/* For a message. */
	enum rp_envelope_kind kind;
	const char *error;
	struct rp_envelope envelope;
	/* For a chunk. */
	struct rp_output output;
	/*
	 * The fields below are set only by another thread. That thread has read a copy of the
	 * value, so `output` and the envelope's `headers` and `data` are no longer valid.
	 */
	bool is_converted;
	uint64_t token; /* Identifies the call, which may have ended meanwhile. */
	const char *headers_error;
	struct rp_span headers;
	struct rp_span converted; /* A job's value unless `job_flags` is 0, or a chunk's batch. */
	uint8_t job_flags;
};

static struct rp_span span_of(const void *first, const void *end)
{
	return (struct rp_span){first, (size_t)((const uint8_t *)end - (const uint8_t *)first)};
}

static struct rp_queue_request request_of(const struct etcd_call *c, enum rp_queue_command type)
{
	struct rp_span name = c->ops->key.name;

	return (struct rp_queue_request){
		.type = type, .name = name, .hash = rp_queue_hash(name.data, name.length)};
}

static void submit(
	struct etcd_call *c, enum rp_queue_command type, struct rp_span head, struct rp_span rest)
{
	struct rp_queue_request request = request_of(c, type);

	rp_service_submit(c->e->backend->service, &c->operation, &request, head, rest);
}

/* ---- Failures ---- */

/* Fails and frees a call. A `text` of NULL stands for the text of the status. */
static void refuse(struct etcd_call *c, enum rp_qstatus status, const char *text)
{
	struct rp_span name = c->ops->key.name;
	const struct rp_api_backend *b = c->e->backend;
	const char *quota = rp_qstatus_is_quota(status) && b->quota_prefix
				    ? b->quota_prefix(b->ctx, name)
				    : NULL;
	char buffer[800];

	snprintf(buffer, sizeof(buffer), "queue \"%.*s\"%s%s%s: %s", (int)name.length,
		(const char *)name.data, quota ? " with the prefix \"" : "", quota ?: "",
		quota ? "\"" : "", rp_qstatus_text(status));
	if (!text)
		text = status == RP_Q_TOO_LARGE ? rp_qstatus_text(status) : buffer;
	c->e->rpc->stats.queue_refused++;
	c->e->rpc->stats.jobs_refused += c->submits_job;
	rp_call_fail(&c->base,
		status == RP_Q_NOT_FOUND ? RP_GRPC_NOT_FOUND : rp_rpc_queue_status_code(status),
		text);
}

bool etcd_command_check(
	struct etcd_call *c, const struct rp_queue_result *result, struct rp_queue_result *rest)
{
	struct rp_span name = c->ops->key.name;
	enum rp_qstatus status = result->status;
	char text[800] = "";

	if (status == RP_Q_NOT_FOUND && c->ops->command == RP_QUEUE_RESPOND)
		status = RP_Q_NOT_LIVE;
	/* A missing message is an empty result, like a missing key, except for a single Put. */
	if (status == RP_Q_OK || (status == RP_Q_NOT_FOUND && c->kind != ETCD_CALL_QUEUE_PUT)) {
		c->e->rpc->stats.jobs += c->submits_job;
		*rest = *result;
		rest->buffer = NULL;
		if (c->ops->command == RP_QUEUE_ACK)
			rest->changed = c->op_count - RP_MIN(result->missing, c->op_count);
		return true;
	}
	if (status == RP_Q_GAP)
		snprintf(text, sizeof(text), "queue \"%.*s\": %s; the next chunk is %u",
			(int)name.length, (const char *)name.data, rp_qstatus_text(status),
			result->next_chunk);
	else if (status == RP_Q_HAS_RUN)
		snprintf(text, sizeof(text), "queue \"%.*s\" with the reply queue \"%.*s\": %s",
			(int)name.length, (const char *)name.data, (int)c->reply_to.length,
			(const char *)c->reply_to.data, rp_qstatus_text(status));
	else if (result->node == 0 && result->data.length > 0)
		snprintf(text, sizeof(text), "%.*s", (int)result->data.length,
			(const char *)result->data.data);
	refuse(c, status, text[0] ? text : NULL);
	return false;
}

/* ---- Scans ---- */

static void scan_value(struct etcd_scan *scan, const struct etcd_queue_op *op)
{
	scan->is_converted = false;
	if (op->command == RP_QUEUE_RESPOND)
		rp_output_read(&scan->output, op->value);
	else
		scan->kind = rp_envelope_parse(&scan->envelope, op->value, &scan->error);
}

/* Returns the scan that was made in advance, or else makes a scan in `scratch`. */
static struct etcd_scan *scan_of(const struct etcd_queue_op *op, struct etcd_scan *scratch)
{
	if (op->scan)
		return op->scan;
	scan_value(scratch, op);
	return scratch;
}

void etcd_command_scan(struct etcd_call *c)
{
	for (struct etcd_queue_op *op = c->ops; op < c->ops + c->op_count; op++) {
		op->scan = rp_arena_alloc(&c->base.arena, sizeof(*op->scan));
		scan_value(op->scan, op);
	}
}

/* ---- Conversion on another thread ---- */

/*
 * Starts the result of a conversion with a scan, and with space for `bytes` further bytes. The scan
 * points into the result, which must therefore never grow.
 */
static struct etcd_scan *conversion_begin(
	const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out, size_t bytes)
{
	struct etcd_scan *scan = rp_malloc(sizeof(*scan) + bytes);

	*scan = (struct etcd_scan){.is_converted = true, .token = request->limit};
	out->bytes = (struct rp_bytebuf){.data = (uint8_t *)scan,
		.length = sizeof(*scan),
		.capacity = sizeof(*scan) + bytes};
	return scan;
}

static struct rp_span conversion_keep(struct rp_grpc_unpacked *out, struct rp_span bytes)
{
	uint8_t *start = out->bytes.data + out->bytes.length;

	RP_ASSERT(bytes.length <= rp_bytebuf_spare(&out->bytes));
	out->bytes.length += bytes.length;
	return span_of(start, rp_span_write(start, bytes));
}

static void convert_chunk(
	const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out)
{
	size_t bytes;
	uint8_t *batch = rp_chunk_from_json(request->input, &bytes);
	struct etcd_scan *scan = conversion_begin(request, out, bytes);

	scan->converted = conversion_keep(out, (struct rp_span){batch, bytes});
	free(batch);
}

static void convert_job(const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out)
{
	/* A converted value has only a placeholder and a length that its text lacks. */
	const size_t added_bytes_max = 16;
	struct rp_span text = request->input;
	struct etcd_scan *scan = conversion_begin(
		request, out, RP_JOB_HEADERS_BYTES_MAX + text.length + added_bytes_max);
	struct rp_message m;
	void *block;

	scan->kind = rp_envelope_parse(&scan->envelope, text, &scan->error);
	if (scan->kind != RP_ENVELOPE_OK)
		return;
	scan->headers_error = rp_headers_from_json(
		&scan->headers, out->bytes.data + out->bytes.length, scan->envelope.headers);
	out->bytes.length += scan->headers.length;
	block = rp_job_from_json(&m, text, &scan->envelope);
	scan->job_flags = m.flags;
	if (m.flags != 0)
		scan->converted = conversion_keep(out, m.value);
	free(block);
}

static void on_converted(void *service, struct rp_grpc_unpacked *result)
{
	struct rp_etcd_service *e = service;
	struct etcd_scan *scan = (struct etcd_scan *)(void *)result->bytes.data;
	struct etcd_call *c = rp_call_find(e->rpc, scan->token, /* type= */ NULL);

	if (!c) {
		rp_bytebuf_free(&result->bytes);
		return;
	}
	c->converted = result->bytes;
	c->ops->scan = scan;
	c->is_converting = false;
	rp_grpc_call_charge(c->base.call, (ssize_t)c->converted.capacity);
}

int etcd_command_convert(struct etcd_call *c)
{
	const struct rp_grpc_unpack_request request = {
		.run = c->ops->command == RP_QUEUE_RESPOND ? convert_chunk : convert_job,
		.done = on_converted,
		.ctx = c->e,
		.input = c->ops->value,
		/* run() has no limit, and only passes the call's token on. */
		.limit = c->base.node.key};
	int error = rp_grpc_unpack(c->base.call, &request);

	c->is_converting = error == 0;
	return error;
}

/* ---- Submitting jobs and chunks ---- */

/* Fills the fields of a job, apart from the headers. Returns an error text or NULL. */
static const char *fill_fields(
	struct rp_job_request *job, const struct rp_envelope *e, uint32_t message_bytes)
{
	struct rp_fields *f = &job->fields;

	f->ttl_us = e->ttl_ms * 1000;
	f->attributes = e->attributes;
	f->is_idempotent = e->idempotent;
	f->meta.max_bytes = (uint32_t)RP_MIN(e->max_bytes ?: UINT64_MAX, (uint64_t)message_bytes);
	f->meta.reply_to = e->reply_to;
	f->meta.need_count = e->need_count;
	memcpy(f->meta.need, e->need, sizeof(f->meta.need));
	if (e->reply_to.length == job->queue.length &&
		memcmp(e->reply_to.data, job->queue.data, job->queue.length) == 0)
		return "job: reply_to must not name the queue of the job itself";
	if (rp_inbox_home(e->reply_to))
		return "job: reply_to must not name the inbox of another requester";
	return NULL;
}

/* Returns the rp_job_request.digest of a put's value, which is not empty. */
static uint64_t digest_of(struct rp_span value)
{
	return (uint64_t)value.length << 32 | rp_crc32c(0, value.data, value.length);
}

/* Copies the name of a job's reply queue to the call, for an error text. */
static void keep_reply_to(struct etcd_call *c, struct rp_span name)
{
	uint8_t *copy = rp_arena_alloc(&c->base.arena, name.length);

	rp_span_write(copy, name);
	c->reply_to = (struct rp_span){copy, name.length};
}

static void submit_job(struct etcd_call *c, const struct etcd_scan *scan, uint32_t message_bytes)
{
	const struct rp_envelope *e = &scan->envelope;
	struct rp_job_request job = {.queue = c->ops->key.name,
		.key = c->ops->key.message_key,
		.publish_flags = (e->fail_fast ? RP_QUEUE_PUBLISH_FAIL_FAST : 0) |
				 (e->wait ? RP_QUEUE_PUBLISH_WAIT : 0)};
	const char *error = fill_fields(&job, e, message_bytes);
	uint8_t headers[RP_JOB_HEADERS_BYTES_MAX];
	struct rp_message m;
	void *block = NULL;

	if (!error && scan->is_converted)
		error = scan->headers_error;
	else if (!error)
		error = rp_headers_from_json(&job.fields.headers, headers, e->headers);
	if (error) {
		refuse(c, RP_Q_INVALID, error);
		return;
	}
	if (scan->is_converted) {
		job.fields.headers = scan->headers;
		m.flags = scan->job_flags;
		m.value = m.flags != 0 ? scan->converted : c->ops->value;
	} else {
		block = rp_job_from_json(&m, c->ops->value, e);
	}
	job.value = m.value;
	job.message_flags = m.flags;
	if (e->reply_to.length > 0) {
		job.digest = digest_of(c->ops->value);
		keep_reply_to(c, e->reply_to);
	}
	if (rp_message_body(&m).length > message_bytes)
		refuse(c, RP_Q_TOO_LARGE, NULL);
	else
		rp_service_submit_job(c->e->backend->service, &c->operation, &job);
	free(block);
}

/*
 * Submits or refuses the puts of a call if one of them is a job. Returns false for plain messages.
 */
static bool try_job(struct etcd_call *c, uint32_t message_bytes)
{
	const struct rp_api_backend *b = c->e->backend;
	struct rp_span queue = c->ops->key.name;
	struct etcd_scan scratch;

	for (uint32_t i = 0; i < c->op_count; i++) {
		struct etcd_scan *scan = scan_of(&c->ops[i], &scratch);
		struct rp_envelope *e = &scan->envelope;
		const char *error = scan->error;

		if (scan->kind == RP_ENVELOPE_NONE)
			continue;
		if (!e->has_reply_to)
			e->reply_to = b->reply_to(b->ctx, queue);
		if (!b->is_job(b->ctx, queue, e->has_reply_to || e->reply_to.length > 0))
			continue;
		c->submits_job = true;
		if (c->op_count > 1)
			error = "job: a job cannot be part of a txn with several puts; put each job separately";
		else if (c->ops->key.settings.length > 0)
			error = "job: the key of a job cannot have a settings segment; set the attributes as members of the envelope";
		if (error)
			refuse(c, RP_Q_INVALID, error);
		else
			submit_job(c, scan, message_bytes);
		return true;
	}
	return false;
}

/* Sends a chunk, or asks for the number of a job's chunks. */
static void respond(struct etcd_call *c)
{
	const struct rp_route_key *key = &c->ops->key;
	struct rp_response response = {.message_id = key->message_id};
	uint8_t *batch = NULL;

	if (c->op_count > 1) {
		refuse(c, RP_Q_INVALID,
			"job: a chunk for an inbox cannot be part of a txn with several puts; put each chunk separately");
		return;
	}
	if (c->ops->type == RP_KV_OP_PUT) {
		struct etcd_scan scratch;
		const struct etcd_scan *scan = scan_of(c->ops, &scratch);

		if (scan->is_converted) {
			response.batch = scan->converted;
		} else {
			batch = rp_chunk_from_output(
				c->ops->value, &scan->output, &response.batch.length);
			response.batch.data = batch;
		}
		response.number = key->chunk;
		response.count = 1;
	}
	if (key->has_chunk) {
		rp_service_respond(
			c->e->backend->service, &c->operation, key->name, key->uuid, &response);
	} else {
		/* The worker has put the chunk on the producer key of an inbox. */
		struct rp_queue_respond fixed = {.number = RP_CHUNK_NEXT,
			.count = 1,
			.key_bytes = (uint8_t)key->message_key.length};
		uint8_t head[sizeof(fixed) + RP_MESSAGE_KEY_BYTES_MAX];
		uint8_t *end =
			rp_span_write(mempcpy(head, &fixed, sizeof(fixed)), key->message_key);

		submit(c, RP_QUEUE_RESPOND, span_of(head, end), response.batch);
	}
	free(batch);
}

/* ---- Plain messages ---- */

/*
 * Returns the fields of a plain message, whose settings segment has been checked. The headers are
 * in `storage`, which has RP_JOB_HEADERS_BYTES_MAX bytes.
 */
static const struct rp_fields *fields_of(
	const struct etcd_queue_op *op, struct rp_fields *f, uint8_t *storage)
{
	struct rp_span segment = op->key.settings;

	*f = (struct rp_fields){0};
	rp_headers_take_setting(&f->headers, storage, &segment);
	rp_attributes_parse(&f->attributes, segment);
	return f;
}

static void publish(struct etcd_call *c)
{
	uint32_t message_bytes = c->e->backend->message_bytes(c->e->backend->ctx);
	const struct rp_span last_value = c->ops[c->op_count - 1].value;
	size_t bytes = sizeof(struct rp_queue_publish);
	uint8_t headers[RP_JOB_HEADERS_BYTES_MAX];
	struct rp_queue_publish *head;
	struct rp_fields f;
	uint8_t *at;

	if (try_job(c, message_bytes))
		return;
	for (uint32_t i = 0; i < c->op_count; i++) {
		if (c->ops[i].value.length > message_bytes) {
			refuse(c, RP_Q_TOO_LARGE, NULL);
			return;
		}
		bytes += sizeof(struct rp_message_header) + c->ops[i].key.message_key.length +
			 c->ops[i].value.length;
		if (c->ops[i].key.settings.length > 0)
			bytes += rp_fields_size(fields_of(&c->ops[i], &f, headers));
	}
	/*
	 * The last value is the second part of the body, so a single message needs no extra copy.
	 */
	head = rp_malloc(bytes - last_value.length);
	*head = (struct rp_queue_publish){.count = c->op_count};
	at = (uint8_t *)(head + 1);
	for (uint32_t i = 0; i < c->op_count; i++) {
		const struct etcd_queue_op *op = &c->ops[i];
		struct rp_message_header *h = (void *)at;

		/* Only the dispatcher knows whether a message is a response chunk. */
		*h = (struct rp_message_header){.value_bytes = (uint32_t)op->value.length,
			.key_bytes = (uint8_t)op->key.message_key.length,
			.flags = rp_output_is_final(op->value) ? RP_MESSAGE_FINAL : 0};
		at = rp_span_write(at + sizeof(*h), op->key.message_key);
		if (op->key.settings.length > 0) {
			h->fields_bytes = (uint16_t)rp_fields_size(fields_of(op, &f, headers));
			h->flags |= rp_fields_write(at, &f);
			at += h->fields_bytes;
		}
		if (i + 1 < c->op_count)
			at = rp_span_write(at, op->value);
	}
	submit(c, RP_QUEUE_PUBLISH, span_of(head, at), last_value);
	free(head);
}

static uint8_t flags_of(const struct etcd_queue_op *op)
{
	return (op->key.kind == RP_KEY_DELIVERED_SHORT ? RP_QUEUE_ANY_CONSUMER : 0) |
	       (op->wants_message ? RP_QUEUE_WANT_MESSAGE : 0);
}

static void ack(struct etcd_call *c)
{
	struct rp_queue_range *ranges = rp_malloc(c->op_count * sizeof(*ranges));
	struct rp_queue_ack head = {0};
	uint32_t count = 0;

	memcpy(head.consumer, c->ops->key.uuid, RP_UUID_BYTES);
	for (uint32_t i = 0; i < c->op_count; i++) {
		head.flags |= flags_of(&c->ops[i]);
		count = rp_ranges_add(ranges, count, c->ops[i].key.message_id);
	}
	submit(c, RP_QUEUE_ACK, span_of(&head, &head + 1), span_of(ranges, ranges + count));
	free(ranges);
}

static void cancel(struct etcd_call *c)
{
	struct rp_span key = c->ops->key.message_key;
	const struct rp_queue_cancel head = {.job.key_bytes = (uint8_t)key.length};

	submit(c, RP_QUEUE_CANCEL, RP_COMMAND_SPAN(head), key);
}

static void finish_message(struct etcd_call *c, struct rp_queue_message_ref ref)
{
	const struct rp_queue_finish head = {
		ref, c->ops->attempt, .is_failure = c->ops->code.length > 0};
	uint8_t error[RP_TASK_ERROR_BYTES_MAX];
	struct rp_span rest = c->ops->value;

	if (head.is_failure)
		rest = rp_task_error_write(error, rp_task_error_of(c->ops->code, rest));
	submit(c, RP_QUEUE_FINISH, RP_COMMAND_SPAN(head), rest);
}

/* Submits a command for one message. */
static void refer_to_message(struct etcd_call *c)
{
	const struct etcd_queue_op *op = c->ops;
	struct rp_queue_message_ref ref = {.id = op->key.message_id, .flags = flags_of(op)};
	struct rp_span reason = {
		op->value.data, RP_MIN(op->value.length, RP_QUEUE_REASON_BYTES_MAX)};
	const struct rp_span none = {0};

	memcpy(ref.consumer, op->key.uuid, RP_UUID_BYTES);
	if (op->is_fault)
		ref.flags |= RP_QUEUE_FAULT;
	if (op->command == RP_QUEUE_GET) {
		submit(c, op->command, RP_COMMAND_SPAN((struct rp_queue_get){ref}), none);
	} else if (op->command == RP_QUEUE_EXTEND) {
		submit(c, op->command, RP_COMMAND_SPAN((struct rp_queue_extend){ref}),
			rp_task_progress_cut(op->value));
	} else if (op->command == RP_QUEUE_REJECT) {
		const struct rp_queue_reject head = {ref, .attempt = op->attempt};

		submit(c, op->command, RP_COMMAND_SPAN(head), reason);
	} else if (op->command == RP_QUEUE_RETRY) {
		const struct rp_queue_retry head = {
			ref, .delay_ms = op->delay_ms, .attempt = op->attempt};

		/* A traceback may follow the reason, and the dispatcher cuts both. */
		reason.length = RP_MIN(op->value.length, RP_TASK_ERROR_BYTES_MAX);
		submit(c, op->command, RP_COMMAND_SPAN(head), reason);
	} else if (op->command == RP_QUEUE_UNDELIVER) {
		const struct rp_queue_undeliver head = {ref, op->returned_event, .has_event = true};

		submit(c, op->command, RP_COMMAND_SPAN(head), none);
	} else {
		finish_message(c, ref);
	}
}

/* ---- Tasks ---- */

static void submit_task_command(struct etcd_call *c)
{
	const struct rp_api_backend *b = c->e->backend;
	const struct etcd_queue_op *op = c->ops;
	struct etcd_task *t = op->task;

	if (op->command == RP_QUEUE_TASK_GET)
		rp_service_get_task(b->service, &c->operation, &t->ref, t->wait_ms,
			op->wants_message ? RP_TASK_WANT_RESULT | RP_TASK_WANT_HISTORY : 0);
	else if (op->command == RP_QUEUE_TASK_CANCEL)
		rp_service_change_task(b->service, &c->operation, &t->ref, RP_QUEUE_TASK_CANCEL);
	else if (op->value.length > b->message_bytes(b->ctx))
		refuse(c, RP_Q_TOO_LARGE, NULL);
	else
		rp_service_submit_task(b->service, &c->operation, &t->ref, &t->fields, op->value,
			/* buffer= */ NULL, b->cluster_version ? b->cluster_version(b->ctx) : 0);
}

/* ---- All commands ---- */

/* Returns true if the call acts on a message for a local consumer of a different user. */
static bool is_foreign(const struct etcd_call *c)
{
	const struct etcd_queue_op *op = c->ops;
	uint64_t owner;

	if (c->user == 0 || op->key.kind != RP_KEY_DELIVERED || op->command == RP_QUEUE_GET)
		return false;
	owner = etcd_consumer_user(c->e, &op->key);
	return owner != 0 && owner != c->user;
}

bool etcd_command_can_submit(struct etcd_call *c)
{
	const struct rp_queue_request request = request_of(c, c->ops->command);

	return rp_service_has_space(c->e->backend->service, &request);
}

void etcd_command_submit(struct etcd_call *c)
{
	const struct rp_api_backend *b = c->e->backend;
	enum rp_queue_command command = c->ops->command;

	if (b->synced && !b->synced(b->ctx))
		refuse(c, RP_Q_NO_DISPATCHER, RP_API_TEXT_NOT_READY);
	else if (is_foreign(c))
		refuse(c, RP_Q_NOT_HOLDER, NULL);
	else if (command == RP_QUEUE_PUBLISH)
		publish(c);
	else if (command == RP_QUEUE_RESPOND)
		respond(c);
	else if (command == RP_QUEUE_ACK)
		ack(c);
	else if (command == RP_QUEUE_CANCEL)
		cancel(c);
	else if (c->ops->task)
		submit_task_command(c);
	else
		refer_to_message(c);
}
