/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Requests to queues, their results, and deliveries to consumers.
 *
 * These types are the common language of the client APIs (lib/api, lib/node/embed and
 * lib/node/admin), the broker (lib/node/broker) and the queue backends. An API fills in one struct
 * rp_request, and the backend that serves the queue reads that same struct. The request names its
 * own completion callback, so no layer in between has to know who sent the request.
 *
 * Every callback in this file runs on the control thread. docs/internals/life-of-a-message.md
 * follows a put from the API to the consumer.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <model/job_output.h>
#include <model/qmsg.h>

/* ---- Requests ---- */

/** The operation of a request. Each comment names the fields that the operation reads. */
enum rp_request_type {
	/** Enqueues a message: key, value. The value may be a job envelope or a response chunk. */
	RP_REQUEST_PUT,
	/** Deletes a delivered message: message_id, uuid, flags. */
	RP_REQUEST_ACK,
	/** Acks several plain messages: uuid, and a value that is an array of uint64_t ids. */
	RP_REQUEST_ACK_BATCH,
	/** Reads a delivered message: message_id, uuid, flags. */
	RP_REQUEST_GET,
	/** Returns a delivered message to its queue: message_id, uuid, flags. */
	RP_REQUEST_REJECT,
	/** Cancels the job `job_id`, or everything with the message key if `job_id` is 0. */
	RP_REQUEST_CANCEL,
	/** Deletes ready messages, oldest first: messages_max. */
	RP_REQUEST_PURGE,
	/** Returns dead letters to their original queues, oldest first: messages_max. */
	RP_REQUEST_REPLAY,
	/** Sends a worker's response chunk: job_id, message_id, uuid, value, final. */
	RP_REQUEST_JOB_OUTPUT,
};

/** The outcome of a request. The struct and all pointers are valid only during the callback. */
struct rp_result {
	enum rp_qstatus status;
	const char *error; /**< An error text for the client, or NULL to use the status text. */
	uint32_t deleted;  /**< Messages that the request removed from the queue. */
	uint64_t job_id;   /**< PUT of a job envelope: the id of the new job. */

	/**
	 * The next three fields are set. Only a request with RP_QMSG_WANT_MESSAGE gets the message.
	 */
	bool has_message;
	struct rp_span value;
	uint64_t revision; /**< The mod_revision of the delivery, or 0 if there was none yet. */
	uint32_t attempt;  /**< The number of the delivery attempt, from 1. */

	uint32_t kept;		 /**< REPLAY: dead letters that remain in their queue. */
	enum rp_qstatus refusal; /**< REPLAY: why the last of those dead letters was refused. */
};

/** Completes a request. The callback may free the request and the bytes that it points to. */
typedef void (*rp_result_fn)(void *ctx, const struct rp_result *result);

/**
 * One operation on one queue. A backend copies the struct if it needs the fields later, but it
 * borrows the bytes of `name`, `key` and `value` until `done` runs.
 */
struct rp_request {
	enum rp_request_type type;
	struct rp_span name; /**< The name of the queue, at most RP_NAME_BYTES_MAX bytes. */
	uint32_t hash;	     /**< rp_queue_hash() of the name. */
	struct rp_span key;  /**< The message key. */
	struct rp_span value;
	uint64_t message_id;
	uint64_t job_id;
	uint8_t uuid[RP_UUID_BYTES]; /**< The consumer that received the message. */
	uint8_t flags;		     /**< RP_QMSG_NO_HOLDER and RP_QMSG_WANT_MESSAGE. */
	bool final;		     /**< The chunk is the last one, and completes the job. */
	uint32_t messages_max;	     /**< 0 means all messages. */
	uint64_t user;		     /**< A hash of the caller's user name, or 0 without auth. */

	/** Called exactly once for an accepted request, possibly before the submit returns. */
	rp_result_fn done;
	void *ctx;
};

/* ---- Consumers ---- */

/** A message for a consumer. The struct and all pointers are valid only during the callback. */
struct rp_delivery {
	uint64_t message_id;
	struct rp_span key;
	const struct rp_span *value; /**< The value, as `value_count` consecutive pieces. */
	uint32_t value_count;
	int64_t revision; /**< Increases with each event of the consumer, and stays below 2^53. */
	uint32_t attempt; /**< 1 for the first delivery of the message. */

	/* The remaining fields are zero unless the message is a job. */
	uint64_t job_id;
	uint64_t left_us; /**< Time until the job's deadline. */
	uint8_t priority;
	uint32_t max_bytes; /**< The job's size limit for one response chunk, or 0. */
};

/** The callbacks through which a backend reaches a consumer. `consumer` is the consumer's id. */
struct rp_consumer_ops {
	/**
	 * Passes a message to the client. The API reports later that the message was written.
	 *
	 * @return 0 on success. -EAGAIN applies backpressure: the backend keeps the message until
	 * the API reports that the consumer is writable. Any other error is permanent.
	 */
	int (*deliver)(void *ctx, uint64_t consumer, const struct rp_delivery *delivery);
	/** Takes back a delivered message, for example a cancelled job. Errors are ignored. */
	int (*withdraw)(void *ctx, uint64_t consumer, uint64_t message_id, struct rp_span key,
		int64_t revision);
	/**
	 * Reports that the backend has closed the consumer, so the id is no longer valid.
	 *
	 * @param reason A static text for the client.
	 * @param reconnect True if the client should connect again, and false if it must stop.
	 */
	void (*end)(void *ctx, uint64_t consumer, const char *reason, bool reconnect);
};

/** Describes a consumer to open. The backend copies what it needs. */
struct rp_consumer_params {
	struct rp_span name; /**< The name of the queue. */
	uint32_t hash;	     /**< rp_queue_hash() of the name. */
	uint8_t uuid[RP_UUID_BYTES];
	/** Redeliver the unacked messages from this revision on. 0 starts a new generation. */
	int64_t start_revision;
	/** If not 0, other users cannot ack, reject or respond to this consumer's messages. */
	uint64_t user;
	const struct rp_consumer_ops *ops; /**< Must outlive the consumer. */
	void *ctx;
};

/** Why an API closes a consumer. The reason decides what happens to the unacked messages. */
enum rp_consumer_close {
	/** The client has queues.resume_ms to reconnect and keep the messages. */
	RP_CONSUMER_CLOSE_DISCONNECTED,
	/** The client has left for good, so the messages are requeued at once. */
	RP_CONSUMER_CLOSE_LEFT,
	/** The server closed the consumer, and the client may still be working. */
	RP_CONSUMER_CLOSE_SHUTDOWN,
};

/* ---- Backends ---- */

/**
 * The operations of a queue backend. The shards and the Redis backend each implement the
 * operations, and the broker picks one of the two for every queue. The functions of the same names
 * in node/broker/broker.h document the arguments and the errors.
 *
 * The broker assigns the consumer ids. A backend ignores an id that it does not know.
 */
struct rp_backend_ops {
	int (*submit)(void *backend, const struct rp_request *request);
	int (*consumer_open)(void *backend, const struct rp_consumer_params *params,
		uint64_t consumer, int64_t *revision);
	void (*consumer_close)(void *backend, uint64_t consumer, enum rp_consumer_close reason);
	/** NULL if the backend does not track writes. */
	void (*consumer_written)(void *backend, uint64_t consumer, uint64_t message_id);
	void (*consumer_writable)(void *backend, uint64_t consumer);
};

/** The reason that a consumer receives when another one opens with the same uuid. */
#define RP_CONSUMER_TEXT_REPLACED "queue consumer: replaced by a later watch of the same uuid"

/* ---- Jobs of the job API ---- */

enum rp_run_event_kind {
	RP_RUN_OUTPUT, /**< A response chunk; more events follow. */
	RP_RUN_FINAL,  /**< The last response chunk. */
	RP_RUN_FAILED, /**< The job has ended without a final chunk. */
};

/** An event of a job that was submitted with Process.Run. Valid only during the callback. */
struct rp_run_event {
	enum rp_run_event_kind kind;
	struct rp_span value;	   /**< OUTPUT and FINAL: the chunk as the worker sent it. */
	enum rp_process_code code; /**< FAILED: the error code. */
	const char *reason;	   /**< FAILED: an error text, or NULL to use the code's text. */
};
