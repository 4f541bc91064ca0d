/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between a sink and the node that runs the sink.
 *
 * A sink is a consumer inside the node that writes messages to a database. There are two, in
 * clickhouse/ and postgres/. A sink reaches the node's queues only through struct rp_sink_host.
 * docs/how-to/sinks.md describes the guarantees.
 *
 * A sink writes the messages of a queue in order. The sink waits at a message that may succeed
 * later, so that a retry never overwrites a newer row.
 *
 * Every call and callback runs on the control thread and must not block.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

struct rp_loop;

/** A message that a queue delivers to a sink. */
struct rp_sink_message {
	uint64_t message_id;
	struct rp_span key, value; /**< The spans are valid only during the callback. */
	/** Delivery count; 1 for the first delivery. */
	uint32_t attempt;
};

/** Callbacks from the node to a sink's consumer. */
struct rp_sink_consumer_ops {
	/** Delivers a message. The message stays unacked until the sink acks or rejects it. */
	void (*message)(void *ctx, const struct rp_sink_message *m);
	/**
	 * Reports that the queue took an unacked message back. The sink should not write that
	 * message.
	 */
	void (*withdrawn)(void *ctx, uint64_t message_id);
	/**
	 * Reports that the node closed the consumer. The handle is now invalid, and the queue
	 * redelivers the unacked messages.
	 */
	void (*end)(void *ctx, const char *reason);
};

/**
 * Reports the completion of an operation of struct rp_sink_host.
 *
 * @param status A gRPC status code; 0 on success.
 * @param message The error text if status is not 0.
 * @param result For an ack, the number of messages that were still unacked.
 */
typedef void (*rp_sink_done_fn)(void *ctx, int status, const char *message, int64_t result);

/** The gRPC status INVALID_ARGUMENT: the operation can never succeed. */
#define RP_SINK_STATUS_INVALID 3
/** The gRPC status UNAVAILABLE: the operation failed for now and can be retried. */
#define RP_SINK_STATUS_UNAVAILABLE 14
/** The largest number of message ids in one call of rp_sink_host.acks. */
#define RP_SINK_ACKS_MAX 128

/**
 * The queue operations that the node provides to a sink. A `done` callback may be NULL, and never
 * runs before the operation has returned.
 */
struct rp_sink_host {
	void *ctx;
	/**
	 * Opens a consumer that has at most `prefetch` unacked messages. Returns the handle, or
	 * NULL with errno set if the sink should try again later.
	 */
	void *(*consume)(void *ctx, struct rp_span queue, uint32_t prefetch,
		const struct rp_sink_consumer_ops *ops, void *ops_ctx);
	/** Closes a consumer. The queue redelivers the unacked messages. */
	void (*close)(void *consumer);
	/** Acknowledges one message. */
	void (*ack)(void *consumer, uint64_t message_id, rp_sink_done_fn done, void *done_ctx);
	/**
	 * Acknowledges up to RP_SINK_ACKS_MAX messages. The status is UNAVAILABLE if some of the
	 * acks failed.
	 */
	void (*acks)(void *consumer, const uint64_t *message_id, unsigned count,
		rp_sink_done_fn done, void *done_ctx);
	/**
	 * Gives up a message that the database has refused. The message moves to the dead-letter
	 * queue of its queue. Without a dead-letter queue, the message is parked.
	 *
	 * @param reason The database's error, which the node copies.
	 */
	void (*reject)(void *consumer, uint64_t message_id, const char *reason);
	/**
	 * Puts a refused value on a queue, whatever the queue's dedup_s and fail_fast are. The node
	 * copies the arguments.
	 *
	 * @param reason NULL for a dead letter. Otherwise the value is parked with this error, and
	 *   in Raft mode a queue without a definition is first defined to be on disk.
	 */
	void (*send)(void *ctx, struct rp_span queue, struct rp_span key, struct rp_span value,
		const char *reason, rp_sink_done_fn done, void *done_ctx);
};

/**
 * What a sink knows about a message after an error that either the message or the database may have
 * caused, such as the exception of a trigger.
 *
 * When the oldest message fails alone, the sink *probes*: it tries the later messages one at a
 * time. If a probe succeeds and the earlier message then fails again, the sink refuses that
 * message. A failure of the whole table therefore refuses nothing.
 */
enum rp_sink_suspicion {
	RP_SINK_UNSUSPECTED,
	RP_SINK_SUSPECTED, /**< The message has failed alone, so the probes skip it. */
	RP_SINK_ACCUSED,   /**< A probe has succeeded since, so another failure refuses it. */
};

/** The most probes between two backoffs. The next round continues with the following message. */
#define RP_SINK_PROBES_MAX 64

/**
 * Returns the delay before the next retry: 1 s, doubling with each failure up to 8 s.
 *
 * @param failures The number of consecutive failures.
 */
uint64_t rp_sink_backoff_ns(uint32_t failures);
