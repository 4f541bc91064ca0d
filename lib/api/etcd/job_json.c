/* SPDX-License-Identifier: Apache-2.0 */

/* The JSON form of jobs, chunks and tasks. See job_json.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <api/etcd/job_json.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/base64.h>
#include <base/util/cost.h>
#include <model/json.h>

/** More than the names, the punctuation and the numbers of any object that this file writes. */
#define FRAME_BYTES 320

#define LITERAL(text) ((struct rp_span){(const uint8_t *)(text), sizeof(text) - 1})

static void *allocate(size_t bytes)
{
	return rp_malloc(bytes + RP_JSON_SLACK_BYTES);
}

static struct rp_span between(const uint8_t *first, const uint8_t *end)
{
	return (struct rp_span){first, (size_t)(end - first)};
}

static const uint8_t *end_of(struct rp_span s)
{
	return s.data + s.length;
}

static int compare_spans(struct rp_span a, struct rp_span b)
{
	if (a.length != b.length)
		return a.length < b.length ? -1 : 1;
	return a.length > 0 ? memcmp(a.data, b.data, a.length) : 0;
}

static struct rp_span placeholder_of(struct rp_data_member data)
{
	return rp_json_is(data.text, '"') ? LITERAL("\"\"") : LITERAL("0");
}

/* Returns the most bytes that write_data() writes. */
static size_t data_size(struct rp_data_member data, struct rp_span body)
{
	if (data.is_base64)
		return rp_base64_size(body.length) + 2;
	if (!rp_json_is(data.text, '"'))
		return body.length;
	return RP_JSON_STRING_BYTES_MAX(body.length);
}

/* Writes a body as a JSON value of the same kind as `data`. */
static uint8_t *write_data(uint8_t *out, struct rp_data_member data, struct rp_span body)
{
	if (data.is_base64)
		return rp_span_write(
			rp_base64_encode(rp_span_write(out, LITERAL("\"")), body), LITERAL("\""));
	return rp_json_is(data.text, '"') ? rp_json_string_write(out, body)
					  : rp_span_write(out, body);
}

/* ---- From JSON ---- */

/*
 * Decodes the data into at most data.text.length bytes. Returns the decoded size, or -EINVAL if the
 * data is absent or malformed.
 */
static ssize_t read_data(uint8_t *out, struct rp_data_member data)
{
	size_t length;

	if (data.text.length == 0)
		return -EINVAL;
	if (!rp_json_is(data.text, '"'))
		return (ssize_t)rp_json_compact(out, data.text);
	length = rp_json_string_read(out, data.text.length, data.text);
	return data.is_base64 ? rp_base64_decode(out, (struct rp_span){out, length})
			      : (ssize_t)length;
}

/*
 * Appends the client's `text` after a body; see RP_MESSAGE_ENCODED. Unless `data` is empty, a
 * placeholder replaces the data within the text.
 */
static uint8_t *write_encoding(uint8_t *out, struct rp_span text, struct rp_data_member data)
{
	uint8_t *at = out;
	uint32_t bytes;

	if (data.text.length > 0) {
		at = rp_span_write(at, between(text.data, data.text.data));
		at = rp_span_write(at, placeholder_of(data));
		text = between(end_of(data.text), end_of(text));
	}
	at = rp_span_write(at, text);
	bytes = (uint32_t)(at - out);
	return mempcpy(at, &bytes, sizeof(bytes));
}

void *rp_job_from_json(struct rp_message *out, struct rp_span text, const struct rp_envelope *e)
{
	uint8_t *value = allocate(text.length + FRAME_BYTES);
	ssize_t length = read_data(value, e->data);

	out->flags = length < 0 ? 0 : RP_MESSAGE_RAW | RP_MESSAGE_ENCODED;
	out->value =
		length < 0 ? text : between(value, write_encoding(value + length, text, e->data));
	return value;
}

/* Appends a header, whose name and value are JSON values. Returns an error text or NULL. */
static const char *add_header(uint8_t *out, size_t *used, struct rp_span name, struct rp_span value)
{
	static const char too_large[] = "job envelope: headers: the headers exceed 60000 bytes";
	uint16_t lengths[2];
	uint8_t *at = out + *used + sizeof(lengths), *end = out + RP_JOB_HEADERS_BYTES_MAX;
	struct rp_header h;

	if (!rp_json_is(value, '"'))
		return "job envelope: headers: a value must be a string or a list of strings";
	if (*used + sizeof(lengths) >= RP_JOB_HEADERS_BYTES_MAX)
		return too_large;
	h.name = (struct rp_span){at, rp_json_string_read(at, (size_t)(end - at), name)};
	at += h.name.length;
	h.value = (struct rp_span){at, rp_json_string_read(at, (size_t)(end - at), value)};
	if (end_of(h.value) == end)
		return too_large;
	if (!rp_header_is_valid(&h))
		return "job envelope: headers: a name must be visible ASCII without a colon, and a "
		       "value must have no line break";
	lengths[0] = (uint16_t)h.name.length;
	lengths[1] = (uint16_t)h.value.length;
	memcpy(out + *used, lengths, sizeof(lengths));
	*used += rp_header_size(&h);
	return NULL;
}

const char *rp_headers_from_json(struct rp_span *list, uint8_t *out, struct rp_span member)
{
	const char *why = NULL;

	*list = (struct rp_span){out, 0};
	if (member.length == 0 || rp_json_is(member, 'n'))
		return NULL;
	if (!rp_json_is(member, '{'))
		return "job envelope: headers: expected an object";
	for (struct rp_span name; !why && (name = rp_json_next(&member)).length > 0;) {
		struct rp_span value = rp_json_next(&member), item;

		if (!rp_json_is(value, '['))
			why = add_header(out, &list->length, name, value);
		else
			while (!why && (item = rp_json_next(&value)).length > 0)
				why = add_header(out, &list->length, name, item);
	}
	return why;
}

bool rp_headers_take_setting(struct rp_span *list, uint8_t *out, struct rp_span *segment)
{
	static const char name[] = ";headers=";
	const uint8_t *start = NULL;
	struct rp_json_summary summary;
	struct rp_span object;

	*list = (struct rp_span){0};
	if (segment->length > 0)
		start = memmem(segment->data, segment->length, name, strlen(name));
	if (!start)
		return true;
	object = between(start + strlen(name), end_of(*segment));
	*segment = between(segment->data, start);
	if (!rp_json_scan(object, /* names= */ NULL, 0, /* values= */ NULL, &summary))
		return false;
	return rp_headers_from_json(list, out, object) == NULL;
}

/* Returns true if write_data() would spell a body exactly as the client did. */
static bool is_reproducible(struct rp_data_member data, struct rp_span body)
{
	uint8_t *text;
	bool same;

	if (data_size(data, body) < data.text.length)
		return false;
	text = allocate(data_size(data, body));
	same = compare_spans(between(text, write_data(text, data, body)), data.text) == 0;
	free(text);
	return same;
}

static size_t read_text(uint8_t *out, size_t size, struct rp_span value)
{
	return rp_json_is(value, '"') ? rp_json_string_read(out, size, value) : 0;
}

uint8_t *rp_chunk_from_output(struct rp_span text, const struct rp_output *o, size_t *batch_bytes)
{
	struct rp_message_header h = {0};
	uint8_t *batch = allocate(sizeof(h) + 2 * text.length + FRAME_BYTES);
	uint8_t *value = batch + sizeof(h), *end;
	struct rp_data_member removed = {0};
	ssize_t length = 0;

	if (o->failed) {
		const char *fallback = rp_process_code_name(RP_PROCESS_INTERNAL);

		h.key_bytes = (uint8_t)read_text(value, UINT8_MAX, o->code);
		if (h.key_bytes == 0)
			h.key_bytes = (uint8_t)(stpcpy((char *)value, fallback) - (char *)value);
		value += h.key_bytes;
		length = (ssize_t)read_text(value, RP_CHUNK_REASON_BYTES_MAX, o->reason);
	} else if (!o->final || o->data.text.length > 0) {
		length = read_data(value, o->data);
		/* An etcd requester receives the chunk unchanged, byte for byte. */
		if (length >= 0 &&
			is_reproducible(o->data, (struct rp_span){value, (size_t)length}))
			removed = o->data;
	}
	end = length < 0 ? rp_span_write(value, text)
			 : write_encoding(value + length, text, removed);
	h.value_bytes = (uint32_t)(end - value);
	h.flags = (length < 0 ? 0 : RP_MESSAGE_RAW | RP_MESSAGE_ENCODED) |
		  (o->final ? RP_MESSAGE_FINAL : 0) | (o->failed ? RP_MESSAGE_FAILED : 0);
	if (o->fault)
		h.flags |= RP_MESSAGE_FAULT;
	memcpy(batch, &h, sizeof(h));
	*batch_bytes = (size_t)(end - batch);
	return batch;
}

uint8_t *rp_chunk_from_json(struct rp_span text, size_t *batch_bytes)
{
	struct rp_output output;

	rp_output_read(&output, text);
	return rp_chunk_from_output(text, &output, batch_bytes);
}

/* ---- To JSON ---- */

static uint8_t *write_number(uint8_t *out, const char *prefix, uint64_t number)
{
	return out + sprintf((char *)out, "%s%" PRIu64, prefix, number);
}

/* Returns the text that an etcd client has put, possibly with a placeholder for the data. */
static struct rp_span client_text(const struct rp_message *m)
{
	struct rp_span body = rp_message_body(m);

	if (body.length == m->value.length)
		return m->value;
	return between(end_of(body), end_of(m->value) - sizeof(uint32_t));
}

static enum rp_value_form form_of(struct rp_data_member data)
{
	if (data.is_base64)
		return RP_VALUE_BASE64;
	return rp_json_is(data.text, '"') ? RP_VALUE_STRING : RP_VALUE_AS_IS;
}

/* Copies a part of a client's text. If the number `ttl` lies in that part, `ttl_ms` replaces it. */
static uint8_t *write_with_ttl(
	uint8_t *out, struct rp_span part, struct rp_span ttl, uint64_t ttl_ms)
{
	if (ttl.length == 0 || ttl.data < part.data || ttl.data >= end_of(part))
		return rp_span_write(out, part);
	out = rp_span_write(out, between(part.data, ttl.data));
	out = write_number(out, "", ttl_ms);
	return rp_span_write(out, between(end_of(ttl), end_of(part)));
}

/*
 * Restores the text of an etcd client, and returns the cost. A `ttl_ms` other than 0 replaces that
 * of the text. The text without its data has at most the size of a request.
 */
static int64_t restore(struct rp_value *v, uint64_t ttl_ms)
{
	static const char *const names[] = {"ttl_ms", "data", "data_base64"};
	const struct rp_message *m = &v->message;
	struct rp_span text = client_text(m), found[3], ttl = {0}, hole = {end_of(text), 0};
	const int64_t cost = rp_cost_parse(text.length);
	struct rp_json_summary summary;
	struct rp_data_member data;
	uint8_t *head_end, *tail_end;

	if (!rp_json_scan(text, names, RP_ARRAY_SIZE(names), found, &summary)) {
		v->body = text;
		return cost;
	}
	if (ttl_ms != 0)
		ttl = found[0];
	data = rp_data_member_of(found[1], found[2]);
	if ((m->flags & RP_MESSAGE_ENCODED) &&
		compare_spans(data.text, placeholder_of(data)) == 0) {
		hole = data.text;
		v->body = rp_message_body(m);
		v->form = form_of(data);
	}
	v->block = allocate(text.length + FRAME_BYTES);
	head_end = write_with_ttl(v->block, between(text.data, hole.data), ttl, ttl_ms);
	tail_end = write_with_ttl(head_end, between(end_of(hole), end_of(text)), ttl, ttl_ms);
	v->head = between(v->block, head_end);
	v->tail = between(head_end, tail_end);
	return cost;
}

/* Makes raw bytes the last member of a value's object. */
static void end_with_member(struct rp_value *v, const char *name, struct rp_span body)
{
	v->member = name;
	v->form = RP_VALUE_STRING;
	v->body = body;
	v->tail = LITERAL("}");
}

/* Orders headers by name. Headers with the same name keep the order of the list. */
static int compare_headers(const void *left, const void *right)
{
	const struct rp_header *a = left, *b = right;

	return compare_spans(a->name, b->name)
		       ?: (a->name.data > b->name.data) - (a->name.data < b->name.data);
}

/* Writes the member "headers". The values of a repeated name become a list. */
static uint8_t *write_headers(uint8_t *out, struct rp_span list)
{
	struct rp_header *h = allocate((list.length / sizeof(uint32_t) + 1) * sizeof(*h));
	size_t count = 0;

	while (rp_headers_next(&list, &h[count]))
		count++;
	qsort(h, count, sizeof(*h), compare_headers);
	out = rp_span_write(out, LITERAL(",\"headers\":{"));
	for (size_t i = 0; i < count; i++) {
		bool first = i == 0 || compare_spans(h[i - 1].name, h[i].name) != 0;
		bool last = i + 1 == count || compare_spans(h[i].name, h[i + 1].name) != 0;

		if (i > 0)
			*out++ = ',';
		if (first)
			out = rp_span_write(rp_json_string_write(out, h[i].name),
				last ? LITERAL(":") : LITERAL(":["));
		out = rp_json_string_write(out, h[i].value);
		if (last && !first)
			*out++ = ']';
	}
	free(h);
	return rp_span_write(out, LITERAL("}"));
}

/* Sets the recipe for the envelope of a job, and returns the cost. */
static int64_t prepare_envelope(struct rp_value *v, const struct rp_fields *fields)
{
	uint64_t ttl_ms = RP_MAX(v->left_us / 1000, (uint64_t)1);
	const struct rp_meta *meta = &fields->meta;
	const struct rp_message *m = &v->message;
	uint8_t *block, *at;

	if ((m->flags & (RP_MESSAGE_RAW | RP_MESSAGE_ENCODED)) != RP_MESSAGE_RAW)
		return restore(v, ttl_ms);
	block = allocate(RP_JSON_STRING_BYTES_MAX(m->fields.length) + FRAME_BYTES);
	at = write_number(block, "{\"v\":1,\"ttl_ms\":", ttl_ms);
	if (meta->reply_to.length > 0)
		at = rp_json_string_write(
			rp_span_write(at, LITERAL(",\"reply_to\":")), meta->reply_to);
	if (meta->max_bytes > 0)
		at = write_number(at, ",\"max_bytes\":", meta->max_bytes);
	for (uint32_t i = 0; i < meta->need_count; i++)
		at = rp_json_string_write(
			rp_span_write(at, i == 0 ? LITERAL(",\"need\":[") : LITERAL(",")),
			meta->need[i]);
	if (meta->need_count > 0)
		*at++ = ']';
	if (fields->is_idempotent)
		at = rp_span_write(at, LITERAL(",\"idempotent\":true"));
	if (fields->attributes.has_priority)
		at = write_number(at, ",\"priority\":", fields->attributes.priority);
	if (fields->attributes.delay_ms > 0)
		at = write_number(at, ",\"delay_ms\":", fields->attributes.delay_ms);
	if (fields->attributes.group.length > 0)
		at = rp_json_string_write(
			rp_span_write(at, LITERAL(",\"group\":")), fields->attributes.group);
	if (fields->attributes.affinity.length > 0)
		at = rp_json_string_write(
			rp_span_write(at, LITERAL(",\"affinity\":")), fields->attributes.affinity);
	if (fields->headers.length > 0)
		at = write_headers(at, fields->headers);
	v->block = block;
	v->head = between(block, at);
	end_with_member(v, "data", m->value);
	return RP_COST_ITEM + rp_cost_parse(m->fields.length);
}

static int64_t prepare_job(struct rp_value *v)
{
	struct rp_fields fields;
	bool has_fields = rp_fields_read(&fields, &v->message);

	RP_ASSERT(has_fields);
	return prepare_envelope(v, &fields);
}

struct rp_value rp_job_value(const struct rp_message *m, uint64_t left_us)
{
	return (struct rp_value){.prepare = prepare_job, .message = *m, .left_us = left_us};
}

void *rp_job_to_json(struct rp_span *text, const struct rp_message *m,
	const struct rp_fields *fields, uint64_t left_us)
{
	struct rp_value v = {.message = *m, .left_us = left_us};

	prepare_envelope(&v, fields);
	return rp_value_finish(text, &v);
}

static void prepare_failure(struct rp_value *v)
{
	const struct rp_message *m = &v->message;
	uint8_t *at;

	v->block = allocate(RP_JSON_STRING_BYTES_MAX(m->key.length) + FRAME_BYTES);
	at = rp_span_write(v->block, LITERAL("{\"v\":1,\"final\":true,\"error\":{\"code\":"));
	at = rp_json_string_write(at, m->key);
	at = rp_span_write(at, LITERAL(",\"reason\":"));
	v->head = between(v->block, at);
	v->form = RP_VALUE_STRING;
	v->body = rp_message_body(m);
	v->tail = LITERAL("}}");
}

static int64_t prepare_chunk(struct rp_value *v)
{
	const struct rp_message *m = &v->message;
	const bool is_final = m->flags & RP_MESSAGE_FINAL;
	const bool has_failed = m->flags & RP_MESSAGE_FAILED;
	const bool is_encoded = m->flags & RP_MESSAGE_ENCODED;

	if (is_encoded && !has_failed)
		return restore(v, 0);
	if (is_encoded) {
		v->body = client_text(m);
	} else if (has_failed) {
		prepare_failure(v);
	} else if (is_final && m->value.length == 0) {
		v->body = LITERAL("{\"v\":1,\"final\":true}");
	} else if (m->flags & RP_MESSAGE_RAW) {
		v->head = is_final ? LITERAL("{\"v\":1,\"final\":true") : LITERAL("{\"v\":1");
		end_with_member(v, "data", m->value);
	} else {
		v->body = m->value;
	}
	return RP_COST_ITEM;
}

void *rp_chunk_to_json(struct rp_span *text, const struct rp_message *m)
{
	return rp_value_finish(text, &(struct rp_value){.prepare = prepare_chunk, .message = *m});
}

struct rp_value rp_task_report_value(struct rp_span id, const struct rp_task_report *report)
{
	struct rp_value v = {.block = allocate(RP_TASK_JSON_BYTES_MAX + FRAME_BYTES)};
	uint8_t *at = rp_span_write(v.block, LITERAL("{"));

	v.head = between(v.block, rp_task_json_write(at, id, report));
	v.tail = LITERAL("}");
	if (report->state == RP_TASK_SUCCEEDED)
		end_with_member(&v, "result", report->result);
	return v;
}

void *rp_task_delivery_to_json(
	struct rp_span *text, const struct rp_fields *fields, uint64_t age_ns)
{
	uint8_t *block = allocate(RP_JSON_STRING_BYTES_MAX(fields->headers.length) + FRAME_BYTES);
	uint8_t *at = write_number(block, "{\"task\":true,\"waited_ms\":", age_ns / RP_NS_PER_MS);

	at = write_number(at, ",\"max_bytes\":", fields->task.max_bytes);
	if (fields->headers.length > 0)
		at = write_headers(at, fields->headers);
	*text = between(block, rp_span_write(at, LITERAL("}")));
	return block;
}

struct rp_value rp_delivery_value(
	struct rp_span *key, uint64_t *job_id, const struct rp_queue_delivery *delivery)
{
	const struct rp_message m = rp_message_read(delivery->batch.data);
	struct rp_fields fields;

	*key = delivery->job_id ? delivery->job_key : m.key;
	*job_id = 0;
	if (delivery->job_id)
		return (struct rp_value){.prepare = prepare_chunk, .message = m};
	if (!(m.flags & RP_MESSAGE_JOB) || !rp_fields_read(&fields, &m))
		return (struct rp_value){.body = m.value};
	*job_id = fields.job_id;
	return rp_job_value(&m, rp_job_left_us(&fields, delivery->age_ns));
}
