/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Commands for the queues. A command that the service cannot take, or that arises within a callback
 * of the service, waits in a list, so that all commands of a shard stay in order.
 */

#include <api/nats/state_priv.h>

struct nats_request;

/** Receives a command's result, possibly within nats_submit(). The connection may have closed. */
typedef void nats_done_fn(const struct nats_request *request, const struct rp_queue_result *result);

/** A command. The spans are copied, except a `rest` that lies in `buffer`. */
struct nats_command {
	enum rp_queue_command type;
	struct rp_span queue;
	uint32_t hash;
	struct rp_span head, rest; /**< The two parts of the body. */
	struct rp_buffer *buffer;  /**< See rp_queue_request.buffer. */
	nats_done_fn *done;	   /**< May be NULL. */
	/** If set, `*slot` points to the request until its result or nats_request_disown(). */
	struct nats_request **slot;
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

/** Submits a command for a connection, which then exists at least until the result. */
void nats_submit(struct rp_nats_conn *conn, const struct nats_command *command);

/**
 * Returns the operation for a call of the service that keeps `bytes` bytes until its result. The
 * connection pays for those bytes and waits for the result, as for a command. `done` may be NULL.
 */
struct rp_operation *nats_operation_new(
	struct rp_nats_conn *conn, size_t bytes, nats_done_fn *done);

/** Frees such an operation if the service has not taken it. */
void nats_operation_free(struct rp_operation *op);

/** Submits the deferred commands, as far as the service takes them. Returns true if any waited. */
bool nats_submit_deferred(struct rp_nats *nats);

/** Ignores the result of the request in a slot, and empties the slot. The slot may be empty. */
void nats_request_disown(struct nats_request **slot);

/** Frees all requests of a listener without completing them. */
void nats_requests_free(struct rp_nats *nats);
