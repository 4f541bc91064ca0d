/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The rings between the planes: one single-producer single-consumer rte_ring per ordered pair
 * (shard to shard, control to shard, shard to control) that carries struct rp_ring_msg by value
 * (design 2.3). What the messages mean is in message.h; this file only moves them.
 *
 *   1. rp_ring_set_create() on the control thread after EAL's start, before any shard runs.
 *   2. Each side takes its end: rp_ring_endpoint(x, shard) or rp_ring_endpoint(x, RP_RING_CONTROL).
 * An end is used by one thread only.
 *   3. A turn of either loop: rp_ring_recv() until it gives nothing or the turn's budget is used,
 *      work, rp_ring_send(), and once at the turn's end rp_ring_flush(): it moves the backlog and
 *      rings whoever sleeps. Without the flush a sleeper may not learn of what was sent to it.
 *   4. To sleep: rp_ring_sleep() (shard), or rp_ring_sleep_begin(), epoll on rp_ring_fd(),
 *      rp_ring_sleep_end() (control).
 *   5. After the threads have stopped: recv on every end frees what the messages hold, then
 *      rp_ring_set_destroy().
 *
 * Token rule of the control<->shard rings. A ring of N usable slots is cut in three parts, normal,
 * reserve and answers: N = n + r + a. The producer knows the class of each message that it has in
 * the ring, and what the consumer has taken out.
 *
 *   - Class NORMAL is sent while the ring holds fewer than n NORMAL messages and fewer than n + r
 *     NORMAL and RESERVE ones together; otherwise send() says -EAGAIN and nothing is taken: the
 *     caller holds its message.
 *   - Class RESERVE (acknowledges, cancels, withdrawals) needs the second only. Past it the message
 *     waits in a bounded backlog of the sender, in order, and NORMAL ones are refused meanwhile;
 *     -EAGAIN only when the backlog is full too.
 *   - A message that wants an answer is sent with RP_RING_REQUEST. It also takes one of the `a`
 *     answer slots of the ring that comes back, and holds it until the answer has been received
 *     here; NORMAL asks may hold all but an eighth of them, RESERVE asks all.
 *   - Class ANSWER answers one message received with RP_RING_REQUEST, exactly one for each.
 *
 * Answers always fit. At any moment the answers that lie in a ring were each requests_pending for
 * by a message whose answer slot is still held by the asker, so there are at most a of them; NORMAL
 * and RESERVE together are at most n + r by the first rule; a + n + r = N. So send() of an ANSWER
 * never fails, no side ever waits with an answer in its hand, and both sides can always go on
 * draining what comes in: there is no cycle of waits. RP_ASSERT holds the callers to "exactly one
 * answer for each ask".
 *
 * Shard<->shard rings have no classes. When the ring is full, send() puts the message into a
 * bounded backlog of the sender, in order; flush() moves it on; the sender goes on draining its own
 * inputs. When the backlog is full as well, send() says -ENOBUFS, nothing is taken, and the caller
 * drops and counts, or holds.
 *
 * Wake-ups. Each end has an eventfd and a `sleeping` word. The sleeper stores sleeping = 1, passes
 * a full barrier and looks once more at everything that could wake it; a sender publishes its
 * messages, passes a full barrier (once a flush, not once a message) and reads the word. One of the
 * two sees the other, so no wake-up is lost, and nobody makes a system call for an end that is
 * awake. The same handshake tells an end that ran out of tokens when there are some again.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <node/ring/message.h>

struct rp_ring_set;
struct rp_ring_endpoint;

/** The control thread's end; shards are 0 .. shard_count - 1. */
#define RP_RING_CONTROL RP_SHARDS_MAX
#define RP_RING_ENDPOINTS_MAX (RP_SHARDS_MAX + 1)

/** Counters of an end; any thread may read them, relaxed. */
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

struct rp_ring_config {
	unsigned shard_count;		 /**< 1 .. RP_SHARDS_MAX */
	int control_socket;		 /**< NUMA socket, or SOCKET_ID_ANY (-1) */
	int shard_socket[RP_SHARDS_MAX]; /**< of the rings that the shard reads */
	uint32_t control_slots; /**< N of each control<->shard ring; 0 = 8191 (2^n - 1 wastes none)
				 */
	uint32_t control_reserve_slots;	 /**< r; 0 = N / 8 */
	uint32_t control_response_slots; /**< a; 0 = N / 2; n = N - r - a must be >= 1 */
	uint32_t control_backlog_slots;	 /**< for RESERVE messages of either side; 0 = 4096 */
	uint32_t shard_slots;		 /**< of each shard->shard ring; 0 = 1023 */
	uint32_t shard_backlog_slots;	 /**< of each shard->shard backlog; 0 = 1024 */
};

/** Returns the bytes of DPDK memory that the rings of `shards` shards take at default sizes. */
uint64_t rp_ring_memory_bytes(unsigned shards);

/** NULL and errno: EINVAL, ENOMEM, EMFILE. Control thread, EAL running. */
struct rp_ring_set *rp_ring_set_create(const struct rp_ring_config *config);
/** NULL is fine. Messages still inside are forgotten, not freed: drain first. */
void rp_ring_set_destroy(struct rp_ring_set *x);

/** borrow, valid until destroy; RP_ASSERT on an id that does not exist. */
struct rp_ring_endpoint *rp_ring_endpoint(struct rp_ring_set *x, unsigned id);
unsigned rp_ring_endpoint_id(const struct rp_ring_endpoint *e);

/**
 * Copies *m into the ring to `to` (not this end itself). take on 0: what the message holds (mbufs)
 * is the receiver's. -EAGAIN: out of tokens, hold it and try again when rp_ring_space() is not 0
 * (the end is woken for that); -ENOBUFS: shard->shard, ring and backlog full. `flags` is an
 * enum rp_ring_how; between shards it must be RP_RING_NORMAL.
 */
int rp_ring_send(
	struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m, unsigned flags);

/** rp_ring_send() with the `flags` of m->type (between shards: NORMAL). */
int rp_ring_post(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m);

/**
 * How many messages sent with `flags` would be taken now; UINT32_MAX is never returned. For ANSWER:
 * flags many answers are responses_owed to `to`. 0 also marks the end as one that waits for tokens,
 * so that it is woken when there are some.
 */
uint32_t rp_ring_space(struct rp_ring_endpoint *e, unsigned to, unsigned flags);

/** Up to `max` messages of one sender, oldest first. take: what they hold is the caller's. */
unsigned rp_ring_recv(
	struct rp_ring_endpoint *e, unsigned from, struct rp_ring_msg *out, unsigned max);

/**
 * Up to `max` messages from whoever has some, each sender's in order, the senders in turn: the next
 * call begins behind the one that this call ended with. `from` (may be NULL) gets the sender of
 * each.
 */
unsigned rp_ring_recv_any(
	struct rp_ring_endpoint *e, struct rp_ring_msg *out, uint8_t *from, unsigned max);

/** How many messages to that end wait in the backlog. */
uint32_t rp_ring_backlog(const struct rp_ring_endpoint *e, unsigned to);

/** Moves the backlog, rings sleepers. How many messages are still in the backlog. */
uint32_t rp_ring_flush(struct rp_ring_endpoint *e);

/**
 * Is there something to receive, or did the receiver of a backlog or of a refused message take
 * something out? The latter is told once: then try again.
 */
bool rp_ring_pending(struct rp_ring_endpoint *e);

/** The eventfd of this end (borrow), for epoll; readable when it was is_woken. */
int rp_ring_fd(const struct rp_ring_endpoint *e);

/**
 * Declares this end asleep. False: there is work, do not sleep (and the end is awake again). True:
 * now block on rp_ring_fd(), then rp_ring_sleep_end(). Flushes first.
 */
bool rp_ring_sleep_begin(struct rp_ring_endpoint *e);
/** Declares this end awake and clears its eventfd. Harmless when it did not sleep. */
void rp_ring_sleep_end(struct rp_ring_endpoint *e);

/** Wakes end `to`, asleep or not (a stop, a signal). Any thread. */
void rp_ring_wake(struct rp_ring_set *x, unsigned to);

/** Messages in the ring between two endpoints, and flags many it takes; 0, 0: there is none. Any
 * thread.
 */
void rp_ring_usage(
	const struct rp_ring_set *x, unsigned from, unsigned to, uint32_t *used, uint32_t *size);

/** A copy of the counters. Any thread. */
void rp_ring_get_stats(const struct rp_ring_endpoint *e, struct rp_ring_stats *out);
