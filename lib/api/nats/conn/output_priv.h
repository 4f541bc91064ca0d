/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Buffers, and the lines that the server sends. Sending only appends to the connection's output. */

#include <api/nats/state_priv.h>

/** The smallest buffer. A connection's larger buffers are freed when they are idle. */
#define BUFFER_BYTES_MIN 4096
/** The room for a verb, two sizes and the separators. */
#define FRAMING_BYTES 64

/** An error of the JetStream API. Clients act on `err_code`, which is that of nats-server. */
struct nats_error {
	int code, err_code;
	char text[320];
};

#define ERROR_BAD_REQUEST 400, 10003
#define ERROR_DENIED 403, 10003
#define ERROR_UNAVAILABLE 503, 10008

/** Fills in an error, and returns false. */
bool nats_fail(struct nats_error *error, int code, int err_code, const char *format, ...)
	__attribute__((format(printf, 4, 5)));

/** Returns a new JSON object with the member "error". */
json_t *nats_error_json(const struct nats_error *error);

/** Returns a new string with the wall-clock time `age_ns` ago, in the format of RFC 3339. */
json_t *nats_time_json(const struct rp_nats *nats, uint64_t age_ns);

/** Returns a new string with the name under which clients know a node. */
json_t *nats_node_name_json(const struct rp_nats *nats, uint64_t node);

/** Returns a new string with the name of the cluster, which is its id in hexadecimal. */
json_t *nats_cluster_name_json(const struct rp_nats *nats);

/** Makes room for `bytes` more bytes. `conn` pays for the memory, and may be NULL. */
void nats_buffer_grow(struct rp_nats_conn *conn, struct rp_bytebuf *b, size_t bytes);

/** Frees a buffer's memory, and leaves the buffer empty. */
void nats_buffer_free(struct rp_nats_conn *conn, struct rp_bytebuf *b);

/** Returns the address of room for `bytes` bytes. The caller then advances `length`. */
static inline uint8_t *nats_buffer_reserve(
	struct rp_nats_conn *conn, struct rp_bytebuf *b, size_t bytes)
{
	if (!b->data || rp_bytebuf_spare(b) < bytes)
		nats_buffer_grow(conn, b, bytes);
	return b->data + b->length;
}

/** Adds `bytes` bytes to a buffer, and returns their address. */
static inline void *nats_buffer_append(
	struct rp_nats_conn *conn, struct rp_bytebuf *b, size_t bytes)
{
	uint8_t *p = nats_buffer_reserve(conn, b, bytes);

	b->length += bytes;
	return p;
}

/** Writes a number of at most 20 decimal digits, and returns the address after the number. */
uint8_t *nats_put_number(uint8_t *out, uint64_t value);

/** Returns the size of a connection's unsent output. */
static inline size_t nats_output_bytes(const struct rp_nats_conn *conn)
{
	return conn->backlog_bytes + rp_bytebuf_used(&conn->output);
}

/** Returns the oldest contiguous part of the unsent output. */
struct rp_span nats_output_front(const struct rp_nats_conn *conn);

/** Removes the first bytes of that part. */
void nats_output_consume(struct rp_nats_conn *conn, size_t bytes);

/** Removes the unsent output, within rp_nats.budget. Returns true if none is left. */
bool nats_output_discard(struct rp_nats_conn *conn);

/** Makes room for nats_output_reserve(). */
void nats_output_grow(struct rp_nats_conn *conn, size_t bytes);

/** Returns room for `bytes` bytes of output. nats_output_commit() must follow. */
static inline uint8_t *nats_output_reserve(struct rp_nats_conn *conn, size_t bytes)
{
	if (!conn->output.data || rp_bytebuf_spare(&conn->output) < bytes)
		nats_output_grow(conn, bytes);
	return conn->output.data + conn->output.length;
}

/** Sends the reserved bytes before `end`, unless the connection's output has ended. */
static inline void nats_output_commit(struct rp_nats_conn *conn, const uint8_t *end)
{
	if (!conn->output_ended)
		conn->output.length = (size_t)(end - conn->output.data);
	nats_wake_output(conn);
}

/** Does the work of nats_output_put() for a payload that stays in its buffer. */
uint8_t *nats_output_share(struct rp_nats_conn *conn, const uint8_t *end, struct rp_buffer *buffer,
	struct rp_span payload);

/**
 * Writes a payload at `p`, within reserved room for nats_copied_bytes() and a line break.
 *
 * @param buffer Contains the payload, or is NULL.
 * @return The address for the line break.
 */
static inline uint8_t *nats_output_put(
	struct rp_nats_conn *conn, uint8_t *p, struct rp_buffer *buffer, struct rp_span payload)
{
	return nats_shares(buffer, payload) ? nats_output_share(conn, p, buffer, payload)
					    : rp_span_write(p, payload);
}

/** Bytes that are collected for later output. Set up the list, and zero the rest. */
struct nats_parts {
	struct rp_list older;
	struct rp_bytebuf newest;
	size_t bytes;
};

/** Adds a payload, which may stay in `buffer`, to collected bytes. `conn` pays for the memory. */
void nats_parts_add(struct rp_nats_conn *conn, struct nats_parts *parts, struct rp_buffer *buffer,
	struct rp_span payload);

/** Works as nats_output_put() for collected bytes, of which only `newest` is copied. */
uint8_t *nats_parts_put(struct rp_nats_conn *conn, uint8_t *p, struct nats_parts *parts);

/** Frees collected bytes. */
void nats_parts_free(struct rp_nats_conn *conn, struct nats_parts *parts);

/** Drops the large payload that a connection is receiving, if any. */
void nats_large_free(struct rp_nats_conn *conn);

/** Sends bytes as they are. */
void nats_send(struct rp_nats_conn *conn, struct rp_span bytes);

/** Sends the server's description. */
void nats_send_info(struct rp_nats_conn *conn);

/**
 * Refuses an operation without closing the connection. Clients treat only a permissions violation
 * as an error that leaves the connection open.
 *
 * @param operation "Publish" or "Subscription".
 */
void nats_send_violation(
	struct rp_nats_conn *conn, const char *operation, struct rp_span subject, const char *why);

/** Returns the text of a reply address. The functions below ignore an empty address. */
static inline struct rp_span nats_reply_span(const struct nats_reply *reply)
{
	return (struct rp_span){reply->text, reply->length};
}

/** Sends a reply with a payload. */
void nats_send_reply(struct rp_nats_conn *conn, struct rp_span to, struct rp_span payload);

/** Sends a reply whose payload is JSON, and releases `json`. */
void nats_send_json(struct rp_nats_conn *conn, struct rp_span to, json_t *json);

/** Sends a reply without a payload. The format gives a status code and optional header lines. */
void nats_send_status(struct rp_nats_conn *conn, struct rp_span to, const char *format, ...)
	__attribute__((format(printf, 3, 4)));

/** Reports that nothing serves the subject of a request, if the client has asked for such reports.
 */
void nats_send_no_responders(struct rp_nats_conn *conn, struct rp_span to);
