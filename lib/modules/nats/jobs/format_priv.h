/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The text formats of jobs over NATS: names, attributes, errors (docs/reference/nats-jobs.md). */

#include <modules/nats/conn/output_priv.h>

#define JOB_PREFIX "$RP."
#define JOB_TIMEOUT_HEADER "Ringpost-Timeout-Ms"
#define JOB_TOKEN_BYTES 32
/** The size of an escaped byte. */
#define JOB_ESCAPE_BYTES 3
/** The size of the longest queue name or message key with escapes. */
#define JOB_ESCAPED_BYTES_MAX (JOB_ESCAPE_BYTES * 255)

/** A refusal or a failure, as the client gets it. */
struct job_error {
	struct rp_span code, reason;
	char text[512]; /**< Holds a formatted reason. */
};

/** Fills in an error with a static code, and returns false. */
bool job_fail_with(struct job_error *error, const char *code, const char *format, ...)
	__attribute__((format(printf, 3, 4)));

/**
 * Fills in the error for a command that a queue has not confirmed, and returns false. `queue` may
 * be empty.
 */
bool job_fail_by_status(struct job_error *error, struct rp_span queue, enum rp_qstatus status);

/** Returns true if the client passes rp_rights_check_publish(). Otherwise counts a denial. */
bool job_check_producer(struct rp_nats_conn *conn, struct rp_span queue, struct rp_span key,
	struct job_error *error);

/** Returns true if the client may be a worker of a queue. Otherwise counts a denial. */
bool job_check_worker(struct rp_nats_conn *conn, struct rp_span queue, struct job_error *error);

/** Removes the first token from a subject if the token is a 64-bit number, or returns false. */
bool job_take_number(struct rp_span *subject, uint64_t *out);

/** Writes a name as subject tokens, and returns the address after them. */
uint8_t *job_escape(uint8_t *out, struct rp_span name);

/** Works as job_escape() for the value of a header, and escapes only control characters. */
uint8_t *job_escape_header(uint8_t *out, struct rp_span text);

/**
 * Undoes job_escape(), or returns false if the tokens are malformed or the name is too long.
 *
 * @param name Receives the name, which points into `storage`.
 */
bool job_unescape(struct rp_span tokens, uint8_t storage[RP_NAME_BYTES_MAX], struct rp_span *name);

/** Returns NULL, or a static text that says why a name cannot be that of a job's queue. */
const char *job_queue_fault(const struct rp_nats_conn *conn, struct rp_span name);

/**
 * Decodes the name of a queue from subject tokens, and checks the name.
 *
 * @param name Receives the name, which points into `storage` or into `tokens`.
 */
bool job_queue_read(struct rp_nats_conn *conn, struct rp_span tokens,
	uint8_t storage[RP_NAME_BYTES_MAX], struct rp_span *name, struct job_error *error);

/**
 * Derives the UUID of a consumer from a client's token and from the user's name, so that neither
 * another user nor a listing of consumers leads to the same UUID.
 *
 * @return False unless the token consists of JOB_TOKEN_BYTES hexadecimal digits.
 */
bool job_uuid_of(
	const struct rp_nats_conn *conn, struct rp_span token, uint8_t uuid[RP_UUID_BYTES]);

/** Writes 16 bytes as a token, which rp_uuid_parse() can read. */
void job_token_write(uint8_t token[JOB_TOKEN_BYTES], const uint8_t bytes[RP_UUID_BYTES]);

/** Writes a random token. */
void job_token_new(struct rp_nats *nats, uint8_t token[JOB_TOKEN_BYTES]);

/** What a client submits. */
enum job_kind { JOB_KIND_JOB, JOB_KIND_MESSAGE, JOB_KIND_TASK };

/**
 * Reads a job, a plain message or a task, and checks the client's permissions.
 *
 * @param r Has the queue, and receives the rest. The spans point into the message and into
 *   nats_shard_jobs.header_list. `ttl_us` stays as it is without a header, and `key` is empty
 *   without one.
 */
bool job_request_read(struct rp_nats_conn *conn, const struct nats_message *m, enum job_kind kind,
	struct rp_job_request *r, struct job_error *error);

/**
 * Reads the headers of a request about a known task, or returns false with an error.
 *
 * @param wait_ms Receives the longest wait, and stays as it is without a header. NULL if the
 *                request cannot wait.
 */
bool job_wait_read(
	struct rp_nats *nats, struct rp_span block, uint64_t *wait_ms, struct job_error *error);

/** What a basic worker wants after an error, according to the header Ringpost-Retry. */
struct job_retry {
	enum { JOB_RETRY_DEFAULT, JOB_RETRY_AFTER_DELAY, JOB_RETRY_NEVER } kind;
	uint32_t delay_ms;
};

/**
 * Returns true if the headers of a reply report an error, to which `error` then points.
 *
 * @param retry Stays as it is without the header. NULL unless the reply concerns a task.
 */
bool job_reply_read_error(struct rp_nats *nats, struct rp_span block, struct job_error *error,
	struct job_retry *retry);

/** Returns a header block, or nothing for a client that cannot parse HMSG. */
static inline struct rp_span job_headers_for(
	const struct rp_nats_conn *conn, struct rp_span headers)
{
	return conn->client.wants_headers ? headers : SPAN("");
}

/**
 * Starts a message. The caller writes `payload_bytes` bytes at the returned address, and then calls
 * nats_message_commit() with the address after them.
 *
 * @param address "SUBJECT SID" or "SUBJECT SID REPLY".
 * @param headers A header block, which is left out for a client without headers. May be empty.
 * @param copied_bytes The part of `payload_bytes` that needs room; see nats_output_put().
 */
uint8_t *job_message_begin(struct rp_nats_conn *conn, struct rp_span address,
	struct rp_span headers, size_t payload_bytes, size_t copied_bytes);

/**
 * Sends a whole message, as job_message_begin() describes it. `buffer` contains the payload, or is
 * NULL.
 */
void job_message_send(struct rp_nats_conn *conn, struct rp_span address, struct rp_span headers,
	struct rp_buffer *buffer, struct rp_span payload);

/** Answers a request with an error. Without an address or headers, the client gets -ERR. */
void job_send_error(struct rp_nats_conn *conn, struct rp_span to, const struct job_error *error);

/** Works as job_send_error(), and adds up to 128 bytes of header lines with their line breaks. */
void job_send_error_with(struct rp_nats_conn *conn, struct rp_span to,
	const struct job_error *error, struct rp_span lines);
