/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Parses and writes job envelopes (docs/reference/jobs.md).
 *
 * A put submits a job if the value is a JSON object with "v":1 and a "ttl_ms" field. That object is
 * the job's envelope. Any other value is a plain message. An envelope with an invalid field is
 * refused with an error, because the producer clearly meant to submit a job.
 *
 * The control thread handles the value of a put in these steps:
 *
 * 1. rp_envelope_parse() reads the value.
 * 2. rp_envelope_ceil() applies the node's limits.
 * 3. rp_envelope_meta() extracts the fields that travel with the message.
 * 4. rp_envelope_clear() frees the parsed document.
 *
 * The functions have no shared state, and allocate through jansson.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>
#include <model/job_meta.h>

struct json_t;

#define RP_ENVELOPE_VERSION 1
/** The deepest nesting of objects and arrays in an envelope, including the "data" field. */
#define RP_ENVELOPE_DEPTH_MAX 64
/** The largest valid "ttl_ms". */
#define RP_ENVELOPE_TTL_MS_MAX (1ull << 40)

enum rp_envelope_kind {
	RP_ENVELOPE_NONE, /**< The value is a plain message. */
	/** The value is a valid envelope. */
	RP_ENVELOPE_OK,
	RP_ENVELOPE_BAD, /**< The value is an envelope with an invalid field. */
};

/** The fields of an envelope, apart from the job's data. */
struct rp_envelope {
	uint64_t ttl_ms;    /**< The time from submission to the job's deadline, at least 1. */
	uint64_t max_bytes; /**< The size limit of a response chunk, or 0 if not given. */
	/** The priority level, 0 to RP_PROCESS_PRIORITY_MAX. Valid if `has_priority` is set. */
	uint8_t priority;
	/** With `fail_fast`, the put fails if no worker could take the job. */
	bool has_priority, fail_fast;
	struct rp_span reply_to; /**< The queue for the responses. Empty if not given. */
	/** The capabilities that a worker must have to receive the job. */
	uint32_t need_count;
	struct rp_span need[RP_PROCESS_NEEDS_MAX];
	struct json_t *doc; /**< The parsed JSON document, which owns the bytes of the spans. */
};

/**
 * Returns false for most plain messages, without parsing the value. An envelope starts with '{' and
 * contains "ttl_ms" literally, without JSON escapes.
 */
bool rp_envelope_is_possible(struct rp_span value);

/**
 * Determines whether a value is a job envelope, and parses the envelope.
 *
 * @param out Receives the fields. After RP_ENVELOPE_OK, the caller must call rp_envelope_clear().
 *   `out` does not borrow from `value`.
 * @param why Receives a static error text for RP_ENVELOPE_BAD, and NULL otherwise.
 * @return The kind of the value.
 */
enum rp_envelope_kind rp_envelope_parse(
	struct rp_envelope *out, struct rp_span value, const char **why);

/** Frees the parsed document and zeroes `e`. Safe after any result of rp_envelope_parse(). */
void rp_envelope_clear(struct rp_envelope *e);

/** A node's upper limits for a job's lifetime and chunk size. 0 means no limit. */
struct rp_envelope_limits {
	uint64_t ttl_ms, output_bytes;
};

/**
 * Lowers the envelope's `ttl_ms` and `max_bytes` to the node's limits. An envelope without
 * `max_bytes` takes the node's limit.
 */
void rp_envelope_ceil(struct rp_envelope *e, const struct rp_envelope_limits *limits);

/**
 * Extracts the job metadata that the shards need from an envelope.
 *
 * @return The metadata, whose spans are valid until `e` is cleared. `max_bytes` is capped at
 *   UINT32_MAX.
 */
struct rp_meta rp_envelope_meta(const struct rp_envelope *e);

/**
 * Formats an envelope as JSON.
 *
 * @param data The job's data. Valid UTF-8 goes into "data", and other bytes go into "data_base64".
 *   A span with a NULL pointer omits both fields.
 * @param length Receives the length of the text in bytes.
 * @return A terminated string that the caller frees, or NULL if `reply_to` or a capability is not
 *   valid UTF-8 or memory runs out.
 */
char *rp_envelope_write(const struct rp_envelope *e, struct rp_span data, size_t *length);
