/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between a shard and the client protocols that end on that shard.
 *
 * A protocol serves its connections on any shard, but each queue lives on the one shard that the
 * hash of its name selects. The service hides that difference. A request for a queue of this shard
 * goes straight to the queue engine (queue.h), and any other request crosses a ring. Requests for
 * one queue stay in order.
 *
 * Each protocol has its own service on each shard. Only that shard's thread may call the service,
 * and the callbacks run on that thread. A callback may run before the call that caused it returns,
 * and must not call the service.
 */

#include <queue/queue.h>

/** Tokens and handles must be below this value, because the shard uses the higher bits. */
#define RP_QUEUE_CLIENT_ID_LIMIT (1ull << 56)

/** The callbacks of a protocol. Pointers and spans in arguments are valid only during the call. */
struct rp_queue_client_ops {
	/** Completes the request with this token. */
	void (*result)(void *ctx, uint64_t token, const struct rp_queue_result *result);
	/**
	 * Passes messages to a subscription. The protocol must take the messages, and later reports
	 * them to written(). A subscription has at most 1 MiB of unwritten events, plus one
	 * message.
	 */
	void (*deliver)(void *ctx, uint64_t handle, const struct rp_queue_delivery *delivery);
	/** See rp_queue_ops.revoke(). A revocation is an event, which written() also reports. */
	void (*revoke)(void *ctx, uint64_t handle, uint64_t event, uint64_t id, struct rp_span key);
	/** Asks the protocol to drop a subscription's unwritten events, and to call recalled(). */
	void (*recall)(void *ctx, uint64_t handle);
	/** Reports that a subscription has ended. The protocol drops its events and the handle. */
	void (*ended)(void *ctx, uint64_t handle, enum rp_queue_end reason);
};

/**
 * The calls of a protocol. `hash` is rp_queue_hash() of the subscription's queue. Callbacks for a
 * handle can still arrive after unsubscribe(), so a protocol never reuses a handle.
 */
struct rp_queue_service {
	/**
	 * Submits a command whose body is `head` followed by `rest`. Both are copied, and their
	 * lengths add up to request->body_bytes.
	 *
	 * @return 0 if result() will be called exactly once. -EAGAIN applies backpressure: the
	 *   protocol stops reading from that client and submits again in a later loop iteration.
	 */
	int (*submit)(struct rp_queue_service *service, const struct rp_queue_request *request,
		struct rp_span head, struct rp_span rest);
	/** See rp_queues_prefetch(). */
	void (*prefetch)(
		struct rp_queue_service *service, const struct rp_span *names, unsigned count);
	/** Opens a subscription. Returns 0 or -EAGAIN. A refusal is reported through ended(). */
	int (*subscribe)(
		struct rp_queue_service *service, const struct rp_queue_subscription *request);
	/** Closes a subscription. This call and the two below cannot fail. */
	void (*unsubscribe)(struct rp_queue_service *service, uint32_t hash, uint64_t handle,
		enum rp_queue_close how);
	/** See rp_queue_written(). */
	void (*written)(
		struct rp_queue_service *service, uint32_t hash, uint64_t handle, uint64_t event);
	/** See rp_queue_recalled(). */
	void (*recalled)(struct rp_queue_service *service, uint32_t hash, uint64_t handle,
		uint64_t first_dropped);
};
