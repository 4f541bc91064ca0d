/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Converts between the JSON that etcd clients exchange and the jobs, chunks and tasks of the shards
 * (docs/reference/jobs.md).
 *
 * The body of a message is the data of its JSON object. The rest of the object travels as the
 * value's encoding (RP_MESSAGE_ENCODED), with a placeholder for the data: "" for a string or for
 * base64, and 0 for any other JSON value. An object without data travels as it is.
 *
 * The functions have no state. They abort if the process is out of memory.
 */

#include <api/etcd/value.h>
#include <model/envelope.h>
#include <queue/service.h>

/**
 * Sets the `value` and the `flags` of a job for a valid envelope.
 *
 * @param text The envelope, which the value may borrow.
 * @return A block that the caller frees after using the value, or NULL.
 */
void *rp_job_from_json(struct rp_message *out, struct rp_span text, const struct rp_envelope *e);

/**
 * Converts the member "headers" of an envelope to a header list.
 *
 * @param out Has space for RP_JOB_HEADERS_BYTES_MAX bytes, and is the start of `list`.
 * @return NULL, or a static error text.
 */
const char *rp_headers_from_json(struct rp_span *list, uint8_t *out, struct rp_span member);

/**
 * Removes the setting `;headers=OBJECT` from a settings segment, and converts it as
 * rp_headers_from_json() does. That setting is the last, because its JSON may contain semicolons.
 *
 * @return False if the headers are invalid. Without the setting, `list` is empty.
 */
bool rp_headers_take_setting(struct rp_span *list, uint8_t *out, struct rp_span *segment);

/** Describes a failure of rp_headers_take_setting() to a client. */
#define RP_HEADERS_SETTING_FAULT \
	"invalid headers; expected a JSON object of at most 60000 bytes as the last setting, whose names are visible ASCII without a colon, and whose strings have no line break"

/** Encodes any value that a worker has put as a batch of one chunk. The caller frees the batch. */
uint8_t *rp_chunk_from_json(struct rp_span text, size_t *batch_bytes);

/** Works as rp_chunk_from_json() for a text from which rp_output_read() has filled `o`. */
uint8_t *rp_chunk_from_output(struct rp_span text, const struct rp_output *o, size_t *batch_bytes);

/**
 * Returns the recipe for the envelope of a job, which borrows from the message.
 *
 * @param m A job that rp_fields_read() accepts.
 * @param left_us The time for "ttl_ms".
 */
struct rp_value rp_job_value(const struct rp_message *m, uint64_t left_us);

/**
 * Builds the envelope of a small job in one step.
 *
 * @param fields The job's decoded fields.
 * @param left_us The time for "ttl_ms".
 * @param text Receives the envelope, which may borrow from the message.
 * @return A block that the caller frees after using the text, or NULL.
 */
void *rp_job_to_json(struct rp_span *text, const struct rp_message *m,
	const struct rp_fields *fields, uint64_t left_us);

/** Builds the value with which an etcd requester receives a chunk. Works as rp_job_to_json(). */
void *rp_chunk_to_json(struct rp_span *text, const struct rp_message *m);

/** Returns the recipe for the value with which an etcd client reads a task. Borrows the result. */
struct rp_value rp_task_report_value(struct rp_span id, const struct rp_task_report *report);

/**
 * Describes the delivery of a task to its worker, apart from the data.
 *
 * @return A block that the caller frees after using the text.
 */
void *rp_task_delivery_to_json(
	struct rp_span *text, const struct rp_fields *fields, uint64_t age_ns);

/**
 * Returns the recipe for the value that an etcd consumer sees for the first message of a delivery.
 * The recipe borrows from the batch, and owns no memory before rp_value_measure().
 *
 * @param key Receives the message key that the consumer sees.
 * @param job_id Receives the id of a job, or 0 for a plain message or a chunk.
 */
struct rp_value rp_delivery_value(
	struct rp_span *key, uint64_t *job_id, const struct rp_queue_delivery *delivery);
