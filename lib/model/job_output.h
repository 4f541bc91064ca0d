/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The JSON format of a job's response chunks, and the codes with which a job can fail
 * (docs/reference/jobs.md).
 *
 * A worker responds to a job with a series of chunks, called outputs in this file. A chunk that is
 * a JSON object with "final":true completes the job. Any other bytes are an intermediate chunk.
 * When a job fails, the node writes a final chunk with an "error" object.
 *
 * The functions have no shared state, so any thread may call them. They allocate memory.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

/** The failure codes of a job, each with the default reason that the submitter receives. */
#define RP_PROCESS_CODES(X)                                                     \
	X(DEADLINE_EXCEEDED, "the job's deadline passed before it completed")   \
	X(CANCELLED, "cancelled")                                               \
	X(NO_CONSUMER, "the last worker that could run the job has left")       \
	X(REJECTED, "every worker that could run the job rejected it")          \
	X(WORKER_LOST, "the worker was lost and may have started the job")      \
	X(TOO_LARGE, "a response chunk exceeded max_bytes or the node's limit") \
	X(OVERLOADED, "the job was dropped because its queue was full")         \
	X(INTERNAL, "the job can no longer be completed")

enum rp_process_code {
#define X(name, text) RP_PROCESS_##name,
	RP_PROCESS_CODES(X)
#undef X
		RP_PROCESS_CODE_COUNT,
};

/**
 * Returns the static name of a failure code as written in JSON, or "INTERNAL" for an unknown value.
 */
const char *rp_process_code_name(enum rp_process_code code);

/** Returns the static default reason of a failure code, or "" for an unknown value. */
const char *rp_process_code_text(enum rp_process_code code);

/**
 * Formats the final chunk of a failed job: {"v":1,"final":true,"error":{"code":...,"reason":...}}.
 *
 * @param reason A UTF-8 text, or NULL for the code's default reason.
 * @param length Receives the length of the result in bytes.
 * @return A terminated string that the caller frees. Never NULL.
 */
char *rp_failure_write(enum rp_process_code code, const char *reason, size_t *length);

/**
 * Formats a response chunk: {"v":1,"data":...}.
 *
 * @param data The content. Bytes that are not valid UTF-8 go into "data_base64". A span with a NULL
 *   pointer omits the field.
 * @param final True adds "final":true.
 * @param length Receives the length of the result in bytes.
 * @return A terminated string that the caller frees. Never NULL.
 */
char *rp_output_write(struct rp_span data, bool final, size_t *length);

/** The status that a response chunk reports. */
struct rp_output {
	/** The chunk completes the job. */
	bool final;
	bool failed; /**< The chunk is final and has an error, described by `code` and `reason`. */
	enum rp_process_code code;
	char reason[256];
};

/**
 * Reads the status of a response chunk. An unknown error code becomes RP_PROCESS_INTERNAL, and a
 * long reason is truncated.
 *
 * @param value Arbitrary bytes. A value that is not a JSON object counts as an intermediate chunk.
 */
void rp_output_read(struct rp_output *out, struct rp_span value);

/**
 * Extracts the data from a job envelope or a response chunk. A string in "data" is returned as is,
 * any other "data" is returned as JSON, and "data_base64" is decoded.
 *
 * @param copy, length Receive the data and its size in bytes. The caller frees *copy.
 * @return False if `value` is not a version 1 object with valid data, or if memory runs out.
 *   Callers then treat the whole value as the data.
 */
bool rp_process_data(struct rp_span value, uint8_t **copy, size_t *length);
