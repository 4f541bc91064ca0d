/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The JSON format of a job's response chunks, and the codes with which a job can fail
 * (docs/reference/jobs.md).
 *
 * A chunk that is a JSON object with "final":true ends the job, and fails the job if the object
 * also has an "error" object. Any other bytes are an intermediate chunk.
 *
 * The functions have no state and do not allocate. Any thread may call them.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

/** The failure codes of a job, each with the default reason that the submitter receives. */
#define RP_PROCESS_CODES(X)                                                     \
	X(DEADLINE_EXCEEDED, "the job's deadline passed before it completed")   \
	X(CANCELLED, "cancelled")                                               \
	X(REJECTED, "every worker that could run the job rejected it")          \
	X(WORKER_LOST, "the worker was lost and may have started the job")      \
	X(TOO_LARGE, "a response chunk exceeded max_bytes or the node's limit") \
	X(OVERLOADED, "the job was dropped because its queue is overloaded")    \
	X(INTERNAL, "the job can no longer be completed")

/** The code with which a worker reports an uncaught exception. Such a job is the worker's fault. */
#define RP_CODE_WORKER_ERROR "WORKER_ERROR"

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

/** The member that holds the data of an envelope or a chunk. */
struct rp_data_member {
	struct rp_span text; /**< The member's JSON value. Empty if there is no data. */
	bool is_base64;
};

/** Chooses between the JSON values of "data" and "data_base64", each of which may be empty. */
struct rp_data_member rp_data_member_of(struct rp_span data, struct rp_span base64);

/** A parsed response chunk. The spans are JSON values within the chunk, and may be empty. */
struct rp_output {
	bool final;
	bool failed; /**< The chunk is final and has an error, with `code` and `reason`. */
	bool fault;  /**< The chunk is final, and the worker marks the result as its own fault. */
	struct rp_span code, reason;
	struct rp_data_member data; /**< Only an object with a "v" of 1 or more has data. */
};

/** Parses a response chunk, which may consist of any bytes. */
void rp_output_read(struct rp_output *out, struct rp_span value);

/** Returns true if a value would end a job. Rules out most values without parsing them. */
bool rp_output_is_final(struct rp_span value);
