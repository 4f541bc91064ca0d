/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A client inside the process, which uses keys and queues without gRPC. The sinks and the keys of
 * the embedding API are built on this client, and node/embed/ringpost.h describes the semantics in
 * more detail.
 *
 * All functions run on the control thread. Spans are borrowed only during the call. Every `done`
 * callback may be NULL.
 */

#include <base/loop/loop.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/units.h>
#include <node/control/component.h>
#include <node/control/control.h>

struct rp_control_consumer;
struct rp_control_watch;
struct rp_kv_version;

/** The state of the local client. */
struct control_local_client {
	/** The open consumers, by the broker's consumer id. */
	struct rp_hmap consumers;
	/**
	 * The operations in progress, those whose callback is due, and those that wait for ring
	 * space; then all watches and consumers.
	 */
	struct rp_list calls, finished, waiting, watches, all_consumers;
	/**
	 * `task` runs the callbacks that are due. `again` and `retry` resubmit the waiting
	 * operations.
	 */
	struct rp_loop_task task, again;
	struct rp_loop_timer retry;
};

/**
 * Reports the outcome of an operation. The callback runs once, and never from inside the function
 * that started the operation. `status` is a gRPC code.
 */
typedef void (*rp_control_done_fn)(void *ctx, int status, const char *message, int64_t result);

/** Writes a key. The result is the new revision. Message keys and reserved keys are refused. */
void rp_control_put(struct rp_control *ctl, struct rp_span key, struct rp_span value,
	rp_control_done_fn done, void *ctx);

/**
 * Starts to delete a single key.
 *
 * @param key The key, which is copied.
 * @param done Called once, after this function has returned. The result is the number of keys
 *   deleted.
 */
void rp_control_delete(
	struct rp_control *ctl, struct rp_span key, rp_control_done_fn done, void *ctx);

/**
 * Iterates in order over the keys in [key, end), as rp_kv_range() selects them.
 *
 * @param limit The most keys to visit; 0 for all.
 * @param fn Returns false to stop the iteration.
 * @return The number of calls of `fn`, or -EINVAL if the range spans both stores of Raft mode.
 */
ssize_t rp_control_range(struct rp_control *ctl, struct rp_span key, struct rp_span end,
	int64_t limit, bool (*fn)(void *ctx, const struct rp_kv_version *v), void *ctx);

/** The callbacks of a watch. `event` receives each put and delete. */
struct rp_control_watch_ops {
	void (*event)(void *ctx, const struct rp_kv_version *v);
	/** Reports that a compaction or a reload has ended and freed the watch. May be NULL. */
	void (*end)(void *ctx, int64_t compacted_revision);
};

/**
 * Watches the keys in [key, end), from `start_revision` on, or from now on if that is 0. Returns
 * NULL if the range is empty, or spans both stores of Raft mode.
 */
struct rp_control_watch *rp_control_watch(struct rp_control *ctl, struct rp_span key,
	struct rp_span end, int64_t start_revision, const struct rp_control_watch_ops *ops,
	void *ctx);

/** Cancels and frees a watch, which may be NULL. No callback follows. */
void rp_control_unwatch(struct rp_control_watch *w);

/**
 * Sends a message with the key `key` to a queue. `done` runs when the dispatcher has enqueued the
 * message.
 */
void rp_control_send(struct rp_control *ctl, struct rp_span queue, struct rp_span key,
	struct rp_span value, rp_control_done_fn done, void *ctx);

/**
 * A delivered message, valid during the callback. `key` is the message key that the producer chose.
 */
struct rp_control_message {
	uint64_t message_id;
	struct rp_span key, value;
	uint32_t attempt;
	int64_t revision;
};

/**
 * The callbacks of a consumer. `withdrawn` takes an unacked message back. `end` reports that the
 * node has closed and freed the consumer. Both may be NULL.
 */
struct rp_control_consumer_ops {
	void (*message)(void *ctx, const struct rp_control_message *m);
	void (*withdrawn)(void *ctx, uint64_t message_id);
	void (*end)(void *ctx, const char *reason);
};

/**
 * Opens a consumer of a queue, which may be a ClickHouse queue.
 *
 * @param uuid The consumer's identity, or NULL for a random one.
 * @param fields The consumer's settings as clients write them, such as ";prefetch=16", or "".
 * @param start_revision 0 for a new consumer, or the next revision of a consumer that resumes.
 * @return The consumer, or NULL with errno set: EINVAL for an invalid name or invalid fields, EBUSY
 *   during a drain, or EAGAIN if the node is not ready.
 */
struct rp_control_consumer *rp_control_consume(struct rp_control *ctl, struct rp_span queue,
	const uint8_t *uuid, const char *fields, int64_t start_revision,
	const struct rp_control_consumer_ops *ops, void *ctx);

/**
 * Closes and frees a consumer, which may be NULL. With `left`, its unacked messages are redelivered
 * at once.
 */
void rp_control_consumer_close(struct rp_control_consumer *k, bool left);

/** Acks the message `message_id`, or rejects the message if `reject` is true. */
void rp_control_consumer_ack(struct rp_control_consumer *k, uint64_t message_id, bool reject,
	rp_control_done_fn done, void *ctx);

/**
 * Gives up an unacked message, without reporting the result.
 *
 * @param delay_ms 0 rejects the message. Otherwise the message is retried after this time.
 * @param reason A text that is copied, and kept with the message.
 */
void rp_control_consumer_requeue(
	struct rp_control_consumer *k, uint64_t message_id, uint32_t delay_ms, const char *reason);

/**
 * Acks 1 to RP_RING_ACK_BATCH_MAX messages that are not jobs. The result is the number of messages
 * removed.
 */
void rp_control_consumer_acks(struct rp_control_consumer *k, const uint64_t *message_ids,
	unsigned count, rp_control_done_fn done, void *ctx);

/**
 * Sets up the local client. At shutdown, frees its consumers, watches and calls without invoking
 * callbacks.
 */
extern const struct control_component control_local_client_component;
