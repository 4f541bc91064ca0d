/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The rings that connect the threads of a node.
 *
 * Every shard and the control thread own an endpoint. Each ordered pair of endpoints has a
 * single-producer, single-consumer rte_ring that carries struct rp_ring_msg by value. message.h
 * defines the messages; this file only transports them.
 *
 * Unless a comment says otherwise, only the thread that owns an endpoint may pass that endpoint to
 * a function. The usual sequence is:
 *
 * 1. The control thread calls rp_ring_set_create() after the EAL has started and before any shard
 *    runs.
 * 2. Each thread obtains its endpoint from rp_ring_endpoint().
 * 3. In each loop iteration, a thread receives messages, sends messages, and finally calls
 *    rp_ring_flush(). Only the flush wakes a sleeping receiver.
 * 4. An idle thread calls rp_ring_sleep_begin(), waits for rp_ring_fd(), and calls
 *    rp_ring_sleep_end().
 * 5. After the threads have stopped, the owner drains every endpoint to free the mbufs, and calls
 *    rp_ring_set_destroy().
 *
 * Backpressure between the control thread and a shard
 *
 * The slots of a ring are divided into n normal, r reserve and a response slots. The sender tracks
 * how many messages of each class (enum rp_ring_send_flags) are in the ring.
 *
 * - A NORMAL message is accepted while the ring has fewer than n NORMAL messages, and fewer than n
 *   + r NORMAL and RESERVE messages together. Otherwise the send fails with -EAGAIN.
 * - A RESERVE message needs only the second condition. When that fails, the message waits in the
 *   sender's bounded backlog. NORMAL messages are refused while the backlog is not empty, which
 *   preserves the order.
 * - A message with RP_RING_REQUEST also reserves a response slot in the opposite ring, until the
 *   response has been received. NORMAL requests may reserve seven eighths of the response slots,
 *   and RESERVE requests may reserve all.
 * - A RESPONSE message completes exactly one request, and bypasses the backlog.
 *
 * Every response in a ring has a reserved slot, so sending a response never fails. Both threads can
 * therefore always keep receiving, and full rings cannot cause a deadlock.
 *
 * Backpressure between shards
 *
 * Rings between shards have no classes. A message that finds the ring full waits in the sender's
 * backlog. When the backlog is full too, the send fails with -ENOBUFS.
 *
 * Outgoing frames have a lower limit, RP_RING_PACKETS_OUT_MAX, because their mbufs come from
 * pools that all shards share. A receiver that does not run therefore cannot empty those pools.
 *
 * Helper threads
 *
 * The threads that write to disk or compute TLS handshakes own no endpoint. Such a thread reports a
 * completion with rp_ring_helper_send(), on a small multi-producer ring that each shard has.
 *
 * Wakeups
 *
 * Each endpoint has an eventfd and a `sleeping` flag. A thread that wants to sleep sets the flag,
 * executes a full memory barrier, and checks its rings again. A sender enqueues messages, executes
 * a full barrier in rp_ring_flush(), and reads the flag. At least one of the two threads sees the
 * other's write, so no wakeup is lost, and a thread that is awake costs the sender no system call.
 * The same handshake wakes a sender when a full ring has space again.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <dataplane/ring/message.h>

/** Maximum number of unread PACKETS_OUT messages that rp_ring_post() allows on one ring. */
#define RP_RING_PACKETS_OUT_MAX 128
/**
 * rp_ring_post() refuses a DELIVERY while the unread ones on the ring have about this many
 * messages. Whatever follows on the ring then waits for a bounded amount of work.
 */
#define RP_RING_DELIVERED_MAX 4096
/**
 * rp_ring_post() refuses a shard's large PUBLISH or COMMAND while the unread large ones on the ring
 * have about this many bytes.
 */
#define RP_RING_COMMAND_BYTES_MAX (32u << 20)

struct rp_ring_set;
struct rp_ring_endpoint;

/** The id of the control thread's endpoint. The id of a shard's endpoint is the shard's index. */
#define RP_RING_CONTROL RP_SHARDS_MAX
#define RP_RING_ENDPOINTS_MAX (RP_SHARDS_MAX + 1)

/** The capacity of the ring from the helper threads to one shard. */
#define RP_RING_HELPER_SLOTS 63

/** The counters of an endpoint. Any thread may read the counters with rp_ring_get_stats(). */
#define RP_RING_COUNTERS(X)                                                                       \
	X(sent, "Messages that the thread put into rings")                                        \
	X(received, "Messages that the thread took from rings")                                   \
	X(no_token, "Sends deferred because the thread had no flow-control token for the ring")   \
	X(backlogged, "Messages that waited in the sender's backlog because the ring was full")   \
	X(backlog_full, "Messages to a shard refused because the ring and its backlog were full") \
	X(wakeups, "Times the thread woke another thread through its eventfd")                    \
	X(sleeps, "Times the thread slept while it waited for ring messages")

struct rp_ring_stats {
#define X(name, text) uint64_t name;
	RP_RING_COUNTERS(X)
#undef X
};

/** The sizes and placement of the rings. A size of 0 selects the default. */
struct rp_ring_config {
	unsigned shard_count; /**< 1 to RP_SHARDS_MAX. */
	/** NUMA socket of the rings that the control thread reads, or SOCKET_ID_ANY. */
	int control_socket;
	int shard_socket[RP_SHARDS_MAX]; /**< NUMA socket of the rings that each shard reads. */
	/**
	 * Total slots of each ring to or from the control thread. The default is 8191, because an
	 * rte_ring of 2^k - 1 slots wastes no memory.
	 */
	uint32_t control_slots;
	/** Reserve slots among control_slots. The default is an eighth. */
	uint32_t control_reserve_slots;
	/**
	 * Response slots among control_slots. The default is half. At least one normal slot must
	 * remain.
	 */
	uint32_t control_response_slots;
	/** Backlog of each ring to or from the control thread. The default is 4096. */
	uint32_t control_backlog_slots;
	/** Slots of each ring between shards. The default is 1023. */
	uint32_t shard_slots;
	/** Backlog of each ring between shards. The default is 1024. */
	uint32_t shard_backlog_slots;
};

/**
 * Estimates the DPDK memory that the rings need at their default sizes. Any thread may call this
 * function.
 *
 * @param shards The number of shards, at least 1.
 * @return The size in bytes.
 */
uint64_t rp_ring_memory_bytes(unsigned shards);

/**
 * Creates all endpoints and rings of a node. Call this function on the control thread, with the EAL
 * running.
 *
 * @param config Copied.
 * @return The set, or NULL with errno set to EINVAL, ENOMEM or EMFILE.
 */
struct rp_ring_set *rp_ring_set_create(const struct rp_ring_config *config);

/**
 * Frees the endpoints and rings after all threads have stopped using them. The mbufs of unread
 * messages are not freed, so drain the rings first.
 *
 * @param x The set, or NULL.
 */
void rp_ring_set_destroy(struct rp_ring_set *x);

/**
 * Looks up an endpoint. Any thread may call this function.
 *
 * @param id A shard index or RP_RING_CONTROL. An unknown id fails an assertion.
 * @return The endpoint, which is valid until the set is destroyed.
 */
struct rp_ring_endpoint *rp_ring_endpoint(struct rp_ring_set *x, unsigned id);

/** Returns the endpoint's shard index, or RP_RING_CONTROL. Any thread may call this function. */
unsigned rp_ring_endpoint_id(const struct rp_ring_endpoint *e);

/**
 * Sends a message with explicit flags. Most callers use rp_ring_post() instead.
 *
 * @param to The id of another endpoint.
 * @param m Copied. On success the receiver becomes the owner of the message's mbufs. On failure the
 *   caller keeps the mbufs.
 * @param flags A combination of enum rp_ring_send_flags. Between shards the value must be
 *   RP_RING_NORMAL.
 * @return 0 on success. -EAGAIN if a ring to or from the control thread has no space for this
 *   class; the endpoint is woken when the caller should retry. -ENOBUFS if a ring between shards
 *   and its backlog are both full.
 */
int rp_ring_send(
	struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m, unsigned flags);

/**
 * Sends a message with the flags that message.h defines for its type.
 *
 * @return The result of rp_ring_send(), whose ownership rules also apply. -EAGAIN for a PACKETS_OUT
 *   beyond RP_RING_PACKETS_OUT_MAX, for a DELIVERY beyond RP_RING_DELIVERED_MAX, and for a command
 *   beyond RP_RING_COMMAND_BYTES_MAX.
 */
int rp_ring_post(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m);

/**
 * Counts the messages that rp_ring_send() would accept now. If the ring is full, the endpoint is
 * woken when the receiver makes space.
 *
 * @param to The id of another endpoint.
 * @param flags The flags that the messages would be sent with.
 * @return The number of messages. For RP_RING_RESPONSE, the number of responses owed to `to`.
 */
uint32_t rp_ring_space(struct rp_ring_endpoint *e, unsigned to, unsigned flags);

/**
 * Receives messages from one sender, oldest first.
 *
 * @param from The id of the sender.
 * @param out Receives up to `max` messages. The caller becomes the owner of their mbufs.
 * @return The number of messages received, which may be 0.
 */
unsigned rp_ring_recv(
	struct rp_ring_endpoint *e, unsigned from, struct rp_ring_msg *out, unsigned max);

/**
 * Receives messages from all senders. Each sender's messages stay in order. Successive calls serve
 * the senders round-robin, so a busy sender cannot starve the others.
 *
 * @param out Receives up to `max` messages. The caller becomes the owner of their mbufs.
 * @param from Receives the sender's id for each message. May be NULL.
 * @return The number of messages received, which may be 0.
 */
unsigned rp_ring_recv_any(
	struct rp_ring_endpoint *e, struct rp_ring_msg *out, uint8_t *from, unsigned max);

/**
 * Sends a message from a helper thread to a shard, and wakes the shard. The messages of one thread
 * stay in order.
 *
 * The caller waits while the ring is full, and a shard that has stopped makes no space. The helper
 * threads together must therefore keep at most RP_RING_HELPER_SLOTS messages in flight to a shard.
 *
 * @param m Copied. The type must be a component's type.
 */
void rp_ring_helper_send(struct rp_ring_set *x, unsigned shard, const struct rp_ring_msg *m);

/**
 * Receives the oldest message that a helper thread has sent to a shard's endpoint.
 *
 * @return False if there is no message.
 */
bool rp_ring_helper_recv(struct rp_ring_endpoint *e, struct rp_ring_msg *out);

/** Returns true if a message of another endpoint or of a helper thread waits for the shard `e`. */
bool rp_ring_has_input(const struct rp_ring_endpoint *e);

/** Returns the number of messages for endpoint `to` that wait in this endpoint's backlog. */
uint32_t rp_ring_backlog(const struct rp_ring_endpoint *e, unsigned to);

/**
 * Moves backlogged messages into their rings and wakes the endpoints that have new messages or new
 * space. Call this function at the end of every loop iteration.
 *
 * @return The number of messages that remain in the backlogs.
 */
uint32_t rp_ring_flush(struct rp_ring_endpoint *e);

/**
 * Checks whether the endpoint has work to do.
 *
 * @return True if a message can be received, or if a ring that was full has gained space. New space
 *   is reported only once, so the caller must retry its sends.
 */
bool rp_ring_pending(struct rp_ring_endpoint *e);

/**
 * Returns the eventfd that becomes readable when the endpoint is woken. The endpoint owns the
 * descriptor.
 */
int rp_ring_fd(const struct rp_ring_endpoint *e);

/**
 * Flushes the endpoint and announces that its thread is about to sleep.
 *
 * @return True if the thread may now wait for rp_ring_fd(), and must then call rp_ring_sleep_end().
 *   False if work is pending and the thread must stay awake.
 */
bool rp_ring_sleep_begin(struct rp_ring_endpoint *e);

/**
 * Marks the endpoint as awake and resets its eventfd. The call is harmless if the thread did not
 * sleep.
 */
void rp_ring_sleep_end(struct rp_ring_endpoint *e);

/**
 * Wakes an endpoint unconditionally, for example to make its thread notice a stop request. Any
 * thread may call this function.
 *
 * @param to The id of the endpoint.
 */
void rp_ring_wake(struct rp_ring_set *x, unsigned to);

/**
 * Reports how full the ring from one endpoint to another is. Any thread may call this function.
 *
 * @param used Receives the number of unread messages, or 0 if the ring does not exist.
 * @param size Receives the capacity in messages, or 0 if the ring does not exist.
 */
void rp_ring_usage(
	const struct rp_ring_set *x, unsigned from, unsigned to, uint32_t *used, uint32_t *size);

/** Copies the endpoint's counters to `out`. Any thread may call this function. */
void rp_ring_get_stats(const struct rp_ring_endpoint *e, struct rp_ring_stats *out);
