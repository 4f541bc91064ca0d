/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Commands for the queues. A command that the service cannot take, or that arises within a callback
 * of the service, waits in a line, so that the commands of each user stay in order.
 */

#include <modules/nats/conn/work_priv.h>

struct nats_request;

/** Receives a command's result, possibly within nats_submit(). The connection may have closed. */
typedef void nats_done_fn(const struct nats_request *request, const struct rp_queue_result *result);

/** A command. The spans are copied, except a `rest` that lies in `buffer`. */
struct nats_command {
	enum rp_queue_command type;
	bool is_unawaited; /**< See rp_queue_request.is_unawaited. */
	struct rp_span queue;
	uint32_t hash;
	struct rp_span head, rest; /**< The two parts of the body. */
	struct rp_buffer *buffer;  /**< See rp_queue_request.buffer. */
	nats_done_fn *done;	   /**< May be NULL. */
	/** If set, `*handle` points to the request until its result or nats_request_disown(). */
	struct nats_request **handle;
	/** The cost of `done`, if high. A deferred command pays in advance. */
	uint32_t result_cost;
	uint64_t argument;   /**< For `done`. */
	struct rp_span data; /**< For `done`. */
};

struct nats_request {
	struct rp_list link;
	struct rp_operation op;
	struct rp_nats_conn *conn;
	struct nats_command command; /**< The body is valid only while the request is deferred. */
	uint8_t *body;		     /**< The copy of a deferred body, or NULL. */
	size_t charged_bytes;
	uint8_t text[];
};

/** Prepares the lists of a new listener. */
void nats_requests_init(struct rp_nats *nats);

/**
 * Submits a command for a connection, which then exists at least until the result. A command that
 * would have to wait ends with RP_Q_LIMIT if its user has exhausted the memory.
 */
void nats_submit(struct rp_nats_conn *conn, const struct nats_command *command);

/**
 * Returns the operation for a call of the service that keeps `bytes` bytes until its result. The
 * connection pays for those bytes and waits for the result, as for a command. `done` may be NULL.
 */
struct rp_operation *nats_operation_new(
	struct rp_nats_conn *conn, size_t bytes, nats_done_fn *done);

/** Works as nats_operation_new() with the `queue`, `done`, `argument` and `data` of a command. */
struct rp_operation *nats_operation_for(
	struct rp_nats_conn *conn, size_t bytes, const struct nats_command *command);

/** Frees such an operation if the service has not taken it. */
void nats_operation_free(struct rp_operation *op);

/** Submits the deferred commands, as far as the service takes them. Returns true if any waited. */
bool nats_submit_deferred(struct rp_nats *nats);

/** Ignores the result of the request in `*handle`, if any, and sets `*handle` to NULL. */
void nats_request_disown(struct nats_request **handle);

/** Frees all requests of a listener without completing them. */
void nats_requests_free(struct rp_nats *nats);

/**
 * Defers all commands, because a callback of the service has begun.
 *
 * @return The argument for nats_callback_end().
 */
static inline bool nats_callback_begin(struct rp_nats *nats)
{
	bool was_in_callback = nats->commands.in_callback;

	nats->commands.in_callback = true;
	return was_in_callback;
}

/** Undoes nats_callback_begin(). */
static inline void nats_callback_end(struct rp_nats *nats, bool was_in_callback)
{
	nats->commands.in_callback = was_in_callback;
}

/** Counts a queued API request of `bytes` bytes as one of the connection's open commands. */
void nats_queued_add(struct rp_nats_conn *conn, size_t bytes);

/** Undoes nats_queued_add(), and resumes the connection. */
void nats_queued_remove(struct rp_nats_conn *conn, size_t bytes);

/** Notes that the client publishes. Lame-duck mode waits for a pause between the publishes. */
static inline void nats_note_publish(struct rp_nats_conn *conn)
{
	conn->commands.published_ns = conn->nats->now_ns;
}
