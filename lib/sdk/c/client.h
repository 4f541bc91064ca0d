/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * libringpost, the client library for programs on the same host as ringpostd. A client exchanges
 * messages with one of the node's shards through shared memory. See libringpost(3).
 *
 * Requests are asynchronous. A request waits in the client's ring until rp_client_flush() or
 * rp_client_poll(), and its result arrives as an event from rp_client_poll(). Only
 * rp_client_connect() and rp_client_poll() can block. A request that fails with -EAGAIN was not
 * made, because the ring is full or the connection is down. Keep polling, and repeat the request
 * after RP_CLIENT_WRITABLE.
 *
 * The library reconnects by itself, and restores the subscriptions. The library starts no thread.
 * Only one thread at a time may use a client and its queues and consumers.
 *
 * Later versions append fields to the options, messages, subscriptions, jobs and events, so zero
 * these structs before setting fields. The inline functions pass the size of the program's struct
 * to the functions whose names end in _sized, which bindings for other languages call directly. The
 * library takes a missing field as zero, and refuses an unknown field that is not zero with EINVAL.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct rp_client;
struct rp_client_queue;
struct rp_client_consumer;

/**
 * A header of a message or a job. The name consists of visible ASCII characters other than the
 * colon, and the value contains no CR and no LF. Neither needs a terminating NUL. The headers of
 * one message may have 60,000 bytes, where each header counts 4 bytes besides its name and value.
 */
struct rp_client_header {
	const char *name;
	size_t name_bytes;
	const char *value;
	size_t value_bytes;
};

/** The socket that a client uses if neither the options nor $RINGPOST_SOCKET name one. */
#define RP_CLIENT_SOCKET_DEFAULT "/run/ringpost/client.sock"

/* ---- Connections ---- */

/** The arguments of rp_client_connect(). Zero selects the default of each field. */
struct rp_client_options {
	const char *path;	     /**< The node's shm.socket. */
	const char *user, *password; /**< The credentials, which a node without auth ignores. */
	const char *token;	     /**< A token of the etcd API, in place of a password. */
	/** The queue that the client uses most. That queue's shard then serves the client. */
	const char *main_queue;
	uint32_t timeout_ms; /**< How long to keep trying to connect. The default is 5000. */
};

/** Implements rp_client_connect(). */
struct rp_client *rp_client_connect_sized(const struct rp_client_options *options,
	size_t options_size, char *error, size_t error_size);

/**
 * Connects to a node and logs in.
 *
 * @param options Copied. May be NULL.
 * @param error Receives the cause of a failure, in at most `error_size` bytes. May be NULL.
 * @return The client, or NULL with errno set: EACCES if the login fails, EPROTO if the node has an
 *   incompatible version, ETIMEDOUT if no node accepted the client in time, or another value.
 */
static inline struct rp_client *rp_client_connect(
	const struct rp_client_options *options, char *error, size_t error_size)
{
	return rp_client_connect_sized(options, sizeof(*options), error, error_size);
}

/**
 * Creates a client from a socket on which a node has already accepted the client. The embedding
 * library uses this function. The client owns `socket` even after a failure, and never reconnects.
 *
 * @return The client, or NULL with errno set.
 */
struct rp_client *rp_client_adopt(int socket);

/**
 * Flushes the requests, closes the connection, and frees the client with its queues and consumers.
 * The node still executes the flushed requests, but a program that needs their results must poll
 * until rp_client_pending() returns 0 first. Unfinished jobs are cancelled. `client` may be NULL.
 */
void rp_client_close(struct rp_client *client);

/** Passes the requests to the node. Returns 0, or -EAGAIN if some acks have to wait for space. */
int rp_client_flush(struct rp_client *client);

/** Returns the number of batches, acks and jobs whose last event has not been returned yet. */
uint32_t rp_client_pending(const struct rp_client *client);

/* ---- Events ---- */

enum rp_client_status {
	RP_CLIENT_OK,
	/** The request may or may not have been executed, for example before a restart. */
	RP_CLIENT_UNKNOWN,
	RP_CLIENT_UNAVAILABLE, /**< The request was not executed. A later attempt may succeed. */
	RP_CLIENT_FULL,	       /**< The queue or the node has reached a limit. */
	RP_CLIENT_DENIED,      /**< The client lacks a permission. */
	RP_CLIENT_INVALID,
	RP_CLIENT_TOO_LARGE,
	RP_CLIENT_NO_CONSUMER, /**< No consumer or capable worker exists. */
	RP_CLIENT_NOT_FOUND,   /**< The consumer no longer has the message, or the job has ended. */
	/* The statuses below are the further ways in which a job can fail. */
	RP_CLIENT_DEADLINE_EXCEEDED,
	RP_CLIENT_CANCELLED,
	RP_CLIENT_REJECTED,
	RP_CLIENT_WORKER_LOST,
	RP_CLIENT_INTERNAL,
	RP_CLIENT_FAILED, /**< The worker has failed the job with a code of its own. */
};

enum rp_client_event_type {
	/** `consumer` has received message `id`. `count` is 1 for a first delivery, and so on. */
	RP_CLIENT_MESSAGE,
	/** The `count` publishes or responses from number `id` on have ended with `status`. */
	RP_CLIENT_CONFIRMED,
	/**
	 * The node has processed `count` acks, retries, rejects or returns. With
	 * RP_CLIENT_NOT_FOUND, the consumer no longer had some of those messages, and the others
	 * are settled.
	 */
	RP_CLIENT_SETTLED,
	/**
	 * The node has taken message `id` from `consumer`. A worker stops working on that job, and
	 * with `exact_slots` then calls rp_client_release().
	 */
	RP_CLIENT_REVOKED,
	/** The node has refused or ended the subscription. The program must still unsubscribe. */
	RP_CLIENT_ENDED,
	RP_CLIENT_JOB_OUTPUT, /**< `value` is the next response chunk of the job `id`. */
	/** The job `id` has ended with `status`. After a success, `value` is the last chunk. */
	RP_CLIENT_JOB_DONE,
	RP_CLIENT_WRITABLE, /**< A request that failed with -EAGAIN can be repeated. */
	/**
	 * The connection is lost, and the node redelivers the unacked messages. Each pending
	 * request then ends with RP_CLIENT_UNKNOWN. The event is repeated if the node denies the
	 * next login.
	 */
	RP_CLIENT_DISCONNECTED,
	RP_CLIENT_CONNECTED, /**< The library has connected again. */
};

/** An event. The pointers are valid until the next rp_client_poll() or rp_client_close(). */
struct rp_client_event {
	enum rp_client_event_type type;
	enum rp_client_status status;
	uint64_t id;
	uint32_t count;
	uint32_t key_bytes;
	struct rp_client_consumer *consumer; /**< NULL unless the event concerns a consumer. */
	const char *key;		     /**< The message key, without a terminating NUL. */
	const void *value;		     /**< The message, or the data of a job or a chunk. */
	size_t value_bytes;
	/** For a message that is a job, the time until the deadline. 0 for a plain message. */
	uint64_t left_us;
	const char *reason; /**< Explains a status other than RP_CLIENT_OK, and is "" otherwise. */
	/** For RP_CLIENT_JOB_DONE, the code with which the job has failed. Otherwise "". */
	const char *code;
	const void *headers; /**< The headers of a message or a job; see rp_client_header_next(). */
	size_t headers_bytes;
	/** For a message that is a job, the id that `ringpostctl job list` shows. Otherwise 0. */
	uint64_t job_id;
	uint64_t waited_us; /**< For a job, the time from the submission to this delivery. */
	bool idempotent;    /**< The message is a job that its requester has declared idempotent. */
};

/**
 * Reads the next header of an RP_CLIENT_MESSAGE event.
 *
 * @param position The caller sets the value to 0 before the first call.
 * @param header Receives the header, whose pointers are valid for as long as those of the event.
 * @return False if no header is left.
 */
bool rp_client_header_next(
	const struct rp_client_event *event, size_t *position, struct rp_client_header *header);

/** Implements rp_client_poll(). */
int rp_client_poll_sized(struct rp_client *client, struct rp_client_event *events,
	size_t event_size, unsigned max, int timeout_ms);

/**
 * Flushes the requests, and returns events.
 *
 * @param events Receives up to `max` events. `max` must be at least 1.
 * @param timeout_ms How long to wait for the first event. 0 does not wait, and -1 has no limit.
 * @return The number of events, 0 after the timeout, or -EINTR if a signal interrupted the wait.
 */
static inline int rp_client_poll(
	struct rp_client *client, struct rp_client_event *events, unsigned max, int timeout_ms)
{
	return rp_client_poll_sized(client, events, sizeof(*events), max, timeout_ms);
}

/**
 * Returns a descriptor for the program's own event loop, which stays the same across reconnects.
 * When the descriptor is readable, call rp_client_poll() with a timeout of 0 until the function
 * returns 0. Do the same before the first wait. Do not read or close the descriptor.
 */
int rp_client_fd(struct rp_client *client);

/** Returns the static name of a status, such as "FULL". */
const char *rp_client_status_name(enum rp_client_status status);

/* ---- Publishing ---- */

/**
 * Creates a handle for publishing to the queue `name`. The node creates the queue on first use.
 *
 * @return The handle, or NULL with errno set to EINVAL or ENOMEM.
 */
struct rp_client_queue *rp_client_queue_open(struct rp_client *client, const char *name);

/** Frees a handle, which may be NULL. Earlier publishes still get their results. */
void rp_client_queue_close(struct rp_client_queue *queue);

/**
 * Publishes a message. Consecutive messages for one queue form a batch of up to 256 messages, which
 * the node stores or refuses as a whole. A flush ends the batch.
 *
 * @param key The message key: 1 to 255 bytes without a slash.
 * @return The number that identifies the message in RP_CLIENT_CONFIRMED. A client's publishes,
 *   responses and jobs are numbered consecutively from 1. The errors are -EAGAIN, -EINVAL for an
 *   invalid key, and -EMSGSIZE for a value above the node's limits.message_bytes.
 */
int64_t rp_client_publish(struct rp_client_queue *queue, const char *key, size_t key_bytes,
	const void *value, size_t value_bytes);

/**
 * Publishes a message whose value the caller writes in place. Returns as rp_client_publish() does.
 *
 * @param value Receives the address of `value_bytes` bytes without any alignment. The caller fills
 *   the bytes before the next call of this library for the same client. That call publishes the
 *   message, even if it is rp_client_close(), unless it is rp_client_unreserve().
 */
int64_t rp_client_reserve(struct rp_client_queue *queue, const char *key, size_t key_bytes,
	size_t value_bytes, void **value);

/**
 * Abandons the message that the client's previous call, rp_client_reserve(), has begun. The node
 * sees nothing of the message, and the next publish, response or job gets its number.
 *
 * @return 0, or -ENOENT if the previous call was no successful reservation for `queue`.
 */
int rp_client_unreserve(struct rp_client_queue *queue);

/** A message for rp_client_publish_message(). The fields after `value_bytes` are optional. */
struct rp_client_message {
	const char *key;
	size_t key_bytes;
	const void *value;
	size_t value_bytes;
	const struct rp_client_header *headers;
	size_t header_count;
	bool has_priority;
	uint8_t priority;  /**< From 0 to 9, higher first. */
	uint32_t delay_ms; /**< The message is not delivered earlier. */
	const char *group; /**< The message group, of up to 255 bytes. */
	/** A key of up to 255 bytes. The consumer that last had the key is preferred. */
	const char *affinity;
};

/** Implements rp_client_publish_message(). */
int64_t rp_client_publish_message_sized(struct rp_client_queue *queue,
	const struct rp_client_message *message, size_t message_size);

/**
 * Publishes a message with headers or attributes. Returns as rp_client_publish() does, -EINVAL for
 * an invalid attribute, and -EMSGSIZE if the headers are too large. The node refuses a batch that
 * has an invalid header with RP_CLIENT_INVALID.
 */
static inline int64_t rp_client_publish_message(
	struct rp_client_queue *queue, const struct rp_client_message *message)
{
	return rp_client_publish_message_sized(queue, message, sizeof(*message));
}

/* ---- Consuming ---- */

/** The settings of a consumer. Zero selects the default of each field. */
struct rp_client_subscription {
	/**
	 * The most unacked messages. The default is the queue's policy, or 256 messages or 1 job.
	 */
	uint32_t prefetch;
	const char *match;	  /**< The consumer gets only message keys with this prefix. */
	const char *capabilities; /**< A worker's capabilities, separated by commas. */
	const uint8_t *uuid;	  /**< The consumer's identity, 16 bytes. The default is random. */
	void *ctx;		  /**< The value of rp_client_consumer_ctx(). */
	/**
	 * A delivery keeps its slot until the program has ended the delivery, even after
	 * RP_CLIENT_REVOKED or RP_CLIENT_DISCONNECTED; see rp_client_release(). Otherwise those
	 * events free the slot at once. The library returns a delivery that finds no free slot, as
	 * after a failover, without an event.
	 */
	bool exact_slots;
	bool not_ready; /**< The consumer starts with 0 slots; see rp_client_set_slots(). */
	/**
	 * The consumer's name for operators: up to 63 visible ASCII characters other than the
	 * semicolon. The default is HOST:PID.
	 */
	const char *name;
	/**
	 * Turns at_most_once off: if this worker crashes or unsubscribes, its jobs that have had no
	 * chunk run again at another worker. By default only idempotent jobs do, and the others
	 * fail with RP_CLIENT_WORKER_LOST.
	 */
	bool reruns_jobs;
};

/** Implements rp_client_subscribe(). */
struct rp_client_consumer *rp_client_subscribe_sized(struct rp_client *client, const char *name,
	const struct rp_client_subscription *settings, size_t settings_size);

/**
 * Starts a consumer of the queue `name`. The node reports a refusal with RP_CLIENT_ENDED.
 *
 * @param settings Copied. May be NULL.
 * @return The consumer, or NULL with errno set to EINVAL, ENOMEM, or ENOSPC if the client has 256
 *   consumers.
 */
static inline struct rp_client_consumer *rp_client_subscribe(
	struct rp_client *client, const char *name, const struct rp_client_subscription *settings)
{
	return rp_client_subscribe_sized(client, name, settings, sizeof(*settings));
}

/**
 * Changes a consumer's prefetch, which is the number of a worker's slots. With 0 the consumer is
 * not ready, but keeps its messages and jobs, and still counts as a capable worker. Deliveries that
 * are already on their way can still arrive; see rp_client_return(). The number survives a
 * reconnect.
 *
 * @return 0, -EINVAL after rp_client_stop(), or -ENOTCONN if the node has ended the subscription.
 */
int rp_client_set_slots(struct rp_client_consumer *consumer, uint32_t slots);

/**
 * Stops the deliveries to a consumer for good, by setting its prefetch to 0. The consumer keeps its
 * messages and jobs, and still counts as a capable worker. Deliveries that are already on their way
 * still arrive. The consumer stays stopped after a reconnect.
 *
 * @return 0, or -ENOTCONN if the node has ended the subscription.
 */
int rp_client_stop(struct rp_client_consumer *consumer);

/**
 * Ends and frees a consumer, which may be NULL. Earlier acks count, and the other messages go to
 * other consumers. If the program has got a job and has not ended it, the consumer's jobs end as
 * after a crash. A task that the program has got and has not ended fails if it is in its last
 * attempt. Events that the program already has may still point to the consumer.
 */
void rp_client_unsubscribe(struct rp_client_consumer *consumer);

/** Returns the `ctx` of the consumer's settings. */
void *rp_client_consumer_ctx(const struct rp_client_consumer *consumer);

/**
 * Acks the message `id`, which removes the message from its queue. An ack completes a job with an
 * empty last chunk, which follows the job's earlier chunks.
 *
 * @return 0, -EAGAIN, or -ENOTCONN if the connection or the subscription has ended, in which case
 *   the node redelivers the message.
 */
int rp_client_ack(struct rp_client_consumer *consumer, uint64_t id);

/**
 * Returns the message `id` to its queue, for any consumer after `delay_ms`.
 *
 * @param reason A text for the dead letter, or NULL.
 * @return As for rp_client_ack().
 */
int rp_client_retry(
	struct rp_client_consumer *consumer, uint64_t id, uint32_t delay_ms, const char *reason);

/**
 * Returns the message `id` to its queue, for other consumers only. See rp_client_retry(). If every
 * worker rejects a job, the requester gets the last reason. A job that has had a chunk fails.
 */
int rp_client_reject(struct rp_client_consumer *consumer, uint64_t id, const char *reason);

/**
 * Returns the message `id`, which the program has not begun, to its queue. The delivery counts
 * neither as an attempt nor as a failure. The message can come back at once while the consumer has
 * a free slot, so call rp_client_set_slots() first.
 *
 * @return As for rp_client_ack(), or -ENOENT if the consumer no longer has the message. -EINVAL for
 *   a consumer without `exact_slots`, or for a job that has had a chunk.
 */
int rp_client_return(struct rp_client_consumer *consumer, uint64_t id);

/**
 * Ends the delivery of the message `id` without a result, when the work has stopped after
 * RP_CLIENT_REVOKED or RP_CLIENT_DISCONNECTED. For a consumer with `exact_slots`, the call frees
 * the slot at the next flush. An ack, a retry, a reject, a return, a last chunk or a failure ends a
 * delivery too, also if the request fails with -ENOTCONN. An unknown id is ignored.
 */
void rp_client_release(struct rp_client_consumer *consumer, uint64_t id);

/**
 * Marks the coming result of the message `id` as the worker's own fault, which counts towards the
 * worker's ejection. The result is an ack, a retry, a last chunk or a failure. A requester sees no
 * difference. A failure with the code "WORKER_ERROR" needs no mark.
 *
 * @return 0, -ENOMEM, or -ENOTCONN as for rp_client_ack().
 */
int rp_client_fault(struct rp_client_consumer *consumer, uint64_t id);

/* ---- Jobs ---- */

/** A job. The fields after `ttl_ms` are optional. */
struct rp_client_job {
	const char *queue;
	const void *data;
	size_t data_bytes;
	uint64_t ttl_ms;    /**< The job fails if the job has not ended after this time. */
	uint32_t max_bytes; /**< The size limit of a response chunk. */
	const char *need;   /**< The capabilities that the worker needs, separated by commas. */
	bool fail_fast;	    /**< The job fails at once if the queue has no worker. */
	bool has_priority;
	uint8_t priority; /**< From 0 to 9, higher first. */
	bool wait; /**< The job is accepted even if no worker has the capabilities in `need`. */
	const struct rp_client_header *headers;
	size_t header_count;
	/** As in struct rp_client_message. `ttl_ms` includes the delay. */
	uint32_t delay_ms;
	const char *group, *affinity;
	/**
	 * A second run does no harm, so the job survives a worker's crash before its first chunk.
	 */
	bool idempotent;
};

/** Implements rp_client_submit(). */
int64_t rp_client_submit_sized(
	struct rp_client *client, const struct rp_client_job *job, size_t job_size);

/**
 * Submits a job. RP_CLIENT_JOB_OUTPUT events follow, and then exactly one RP_CLIENT_JOB_DONE.
 *
 * @return The job's number, which is the `id` of its events. The errors are -EAGAIN, -EINVAL and
 *   -EMSGSIZE.
 */
static inline int64_t rp_client_submit(struct rp_client *client, const struct rp_client_job *job)
{
	return rp_client_submit_sized(client, job, sizeof(*job));
}

/** Cancels the job with the number `job`, unless the job has ended. Returns 0 or -EAGAIN. */
int rp_client_cancel(struct rp_client *client, uint64_t job);

/**
 * Sends a response chunk for the job that `consumer` received as message `id`. Consecutive
 * chunks of one job form a batch, as messages do. If the node refuses a chunk, the job fails.
 *
 * The confirmation is delayed while the requester is behind. While a job has more than 256 KiB of
 * unconfirmed chunks, the function returns -EAGAIN for that job, except for the last chunk. The
 * worker can continue with its other jobs.
 *
 * @param last The chunk completes the job, which then needs no ack.
 * @return As for rp_client_publish(), or -ENOTCONN as for rp_client_ack().
 */
int64_t rp_client_respond(struct rp_client_consumer *consumer, uint64_t id, const void *data,
	size_t data_bytes, bool last);

/**
 * Fails the job that `consumer` received as message `id`. No other worker tries the job. The
 * requester gets the earlier chunks, and then RP_CLIENT_JOB_DONE with the code and the reason.
 *
 * @param code 1 to 255 visible ASCII characters, such as "BAD_INPUT".
 * @param reason A UTF-8 text, which is cut to 4096 bytes, or NULL.
 * @return As for rp_client_respond(), or -EINVAL for an invalid code.
 */
int64_t rp_client_fail(
	struct rp_client_consumer *consumer, uint64_t id, const char *code, const char *reason);

#ifdef __cplusplus
}
#endif
