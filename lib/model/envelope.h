/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Parses job envelopes (docs/reference/jobs.md).
 *
 * An envelope is a JSON object with a "v" of 1 or more and a "ttl_ms" member. Any other value is a
 * plain message. An envelope with an invalid member is refused with an error, because the producer
 * clearly meant to submit a job. api/etcd/job_json.h converts between envelopes and messages.
 *
 * The functions have no state and do not allocate. Any thread may call them.
 */

#include <model/attributes.h>
#include <model/job_meta.h>
#include <model/job_output.h>

/** The deepest nesting of objects and arrays in an envelope, including the "data" member. */
#define RP_ENVELOPE_DEPTH_MAX 64
/** The largest valid "ttl_ms". */
#define RP_ENVELOPE_TTL_MS_MAX (1ull << 40)

enum rp_envelope_kind {
	RP_ENVELOPE_NONE, /**< The value is a plain message. */
	RP_ENVELOPE_OK,	  /**< The value is a valid envelope. */
	RP_ENVELOPE_BAD,  /**< The value is an envelope with an invalid member. */
};

/** The members of an envelope. The spans point into the value or the struct itself. */
struct rp_envelope {
	uint64_t ttl_ms;    /**< The time from submission to the job's deadline, at least 1. */
	uint64_t max_bytes; /**< The size limit of a response chunk, or 0 if not given. */
	struct rp_attributes attributes;
	bool fail_fast;		 /**< The put fails if the queue has no worker. */
	bool wait;		 /**< The put succeeds even if no worker has the capabilities. */
	bool idempotent;	 /**< The job may run again if its worker crashes. */
	bool has_reply_to;	 /**< Also set for an invalid envelope. */
	struct rp_span reply_to; /**< The queue for the responses. Empty if not given. */
	/** The capabilities that a worker must have to receive the job. */
	uint32_t need_count;
	struct rp_span need[RP_PROCESS_NEEDS_MAX];
	struct rp_span headers; /**< The JSON text of the member, which has not been checked. */
	struct rp_data_member data;
	uint8_t reply_to_bytes[RP_NAME_BYTES_MAX + 1], need_bytes[RP_PROCESS_NEED_BYTES_MAX + 1];
	uint8_t group_bytes[RP_ATTRIBUTE_BYTES_MAX + 1], affinity_bytes[RP_ATTRIBUTE_BYTES_MAX + 1];
};

/** Returns false for most plain messages, without parsing the value. */
bool rp_envelope_is_possible(struct rp_span value);

/**
 * Determines whether a value is a job envelope, and parses the envelope.
 *
 * @param out Receives the members. Undefined after RP_ENVELOPE_NONE.
 * @param why Receives a static error text for RP_ENVELOPE_BAD, and NULL otherwise.
 * @return The kind of the value.
 */
enum rp_envelope_kind rp_envelope_parse(
	struct rp_envelope *out, struct rp_span value, const char **why);
