/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the parsers of job envelopes, response chunks and job metadata. The JSON scanner must
 * agree with jansson, and envelopes, chunks and metadata must survive a round trip.
 */

#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include <base/util/assert.h>
#include <model/json.h>
#include <model/reply_to.h>
#include <api/etcd/job_json.h>
#include <model/reply_to.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_meta(const struct rp_meta *m)
{
	uint8_t bytes[RP_META_BYTES_MAX];
	uint32_t n = rp_meta_write(m, bytes);
	struct rp_meta back;

	RP_ASSERT(rp_meta_read(&back, (struct rp_span){bytes, n}));
	RP_ASSERT(back.mode == m->mode && back.need_count == m->need_count &&
		  back.reply_to.length == m->reply_to.length && back.wait_max_ms == m->wait_max_ms);
	/*
	 * A max_bytes whose two highest bits are 1 and 0 marks a recoverable job. The encoder
	 * therefore replaces such a limit of a plain job with the largest limit.
	 */
	if (m->mode == RP_JOB_PLAIN && m->max_bytes >> 30 == 2)
		RP_ASSERT(back.max_bytes == UINT32_MAX);
	else
		RP_ASSERT(back.max_bytes == m->max_bytes);
}

static bool same(struct rp_span a, struct rp_span b)
{
	return a.length == b.length && (a.length == 0 || memcmp(a.data, b.data, a.length) == 0);
}

static void check_scanner(struct rp_span value)
{
	json_error_t error;
	json_t *doc = json_loadb((const char *)value.data, value.length, JSON_ALLOW_NUL, &error);
	struct rp_json_summary summary = {0};
	struct rp_span none;

	/* Only jansson limits the range of numbers and the characters of names. */
	if (doc || json_error_code(&error) == json_error_invalid_syntax ||
		json_error_code(&error) == json_error_invalid_utf8)
		RP_ASSERT(rp_json_scan(value, NULL, 0, &none, &summary) == json_is_object(doc) ||
			  memchr(value.data, 0, value.length));
	json_decref(doc);
}

/* Delivers a job with 5 ms left, and submits the delivered envelope again. */
static void check_job(const struct rp_message *m, const struct rp_fields *fields)
{
	struct rp_message again = {0};
	struct rp_envelope e;
	struct rp_span text;
	const char *why;
	void *block = rp_job_to_json(&text, m, fields, 5000), *value;

	RP_ASSERT(rp_envelope_parse(&e, text, &why) == RP_ENVELOPE_OK && e.ttl_ms == 5);
	value = rp_job_from_json(&again, text, &e);
	RP_ASSERT(
		!(m->flags & RP_MESSAGE_RAW) || same(rp_message_body(&again), rp_message_body(m)));
	free(value);
	free(block);
}

/* The permission check must see the reply queue that the node uses. */
static void check_reply_to(struct rp_span value, const struct rp_envelope *e)
{
	char queue[RP_NAME_BYTES_MAX + 1];
	enum rp_reply_to seen = rp_reply_to_read(value, queue);

	RP_ASSERT(seen != RP_REPLY_TO_NONE);
	if (e->reply_to.length > 0 && seen != RP_REPLY_TO_UNCLEAR)
		RP_ASSERT(seen == RP_REPLY_TO_NAMED &&
			  same((struct rp_span){(uint8_t *)queue, strlen(queue)}, e->reply_to));
}

static void check_envelope(struct rp_span value)
{
	static uint8_t headers[RP_JOB_HEADERS_BYTES_MAX];
	struct rp_message m = {.value = value, .flags = RP_MESSAGE_RAW};
	struct rp_fields fields = {0};
	struct rp_envelope e;
	const char *why;
	void *block;

	if (rp_envelope_parse(&e, value, &why) != RP_ENVELOPE_OK ||
		rp_headers_from_json(&fields.headers, headers, e.headers)) {
		check_job(&m, &(struct rp_fields){0});
		return;
	}
	RP_ASSERT(e.ttl_ms >= 1 && e.attributes.priority <= RP_PROCESS_PRIORITY_MAX &&
		  e.need_count <= RP_PROCESS_NEEDS_MAX && rp_headers_check(fields.headers));
	check_reply_to(value, &e);
	m.fields = fields.headers;
	check_job(&m, &fields);
	block = rp_job_from_json(&m, value, &e);
	check_job(&m, &fields);
	free(block);
}

static void check_chunk(struct rp_span value)
{
	struct rp_span batch, text;
	uint8_t *bytes = rp_chunk_from_json(value, &batch.length);
	const struct rp_message m = rp_message_read(batch.data = bytes);
	void *block = rp_chunk_to_json(&text, &m);
	struct rp_batch_summary summary;

	RP_ASSERT(rp_chunks_check(batch, 1, &summary) && same(text, value));
	free(block);
	free(bytes);
	block = rp_chunk_to_json(
		&text, &(struct rp_message){.value = value, .flags = RP_MESSAGE_RAW});
	RP_ASSERT(!rp_output_is_final(text));
	free(block);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	/* An exact-size copy lets a sanitizer detect overreads. */
	uint8_t *copy = malloc(size + (size == 0));
	struct rp_span value = {copy, size};
	struct rp_meta meta;

	RP_ASSERT(copy != NULL);
	if (size > 0)
		memcpy(copy, data, size);
	check_envelope(value);
	check_chunk(value);
	check_scanner(value);
	if (rp_meta_read(&meta, value))
		check_meta(&meta);
	free(copy);
	return 0;
}
