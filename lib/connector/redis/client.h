/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An asynchronous client for the Redis lists on which the Redis backend keeps its queues.
 *
 * The client pushes entries to a list and reads entries with at-least-once delivery. A reader
 * atomically moves each entry to the list msgbus.held.<owner>.<queue>, where the entry stays until
 * an ack or a requeue. After a crash, the next client with the same owner recovers the unacked
 * entries from that list.
 *
 * Without a URL, the client keeps the lists in the memory of the process, and a crash loses the
 * lists. queue_backend.h builds Ringpost's queues on this client. See
 * docs/reference/redis-backend.md.
 *
 * Call every function on the thread of the event loop. No function blocks. Each `done` callback
 * runs exactly once, in a later loop iteration, unless the client is destroyed first.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <connector/redis/counters.h>
#include <connector/redis/message.h>

struct rp_loop;
struct rp_redis;

/** The outcomes of a call, each with the text that users see. */
#define RP_REDIS_STATUSES(X)                                             \
	X(OK, "success")                                                 \
	X(NOT_FOUND, "the message does not exist")                       \
	X(INVALID, "the message lacks its id or another required field") \
	X(EXPIRED, "the message has expired")                            \
	X(FULL, "storage is full")                                       \
	X(UNAVAILABLE, "the server cannot be reached")                   \
	X(TIMEOUT, "the server did not reply in time")                   \
	X(REFUSED, "the server refused the command")                     \
	X(MALFORMED, "the stored value is not a valid message")

enum rp_redis_status {
#define X(name, text) RP_REDIS_##name,
	RP_REDIS_STATUSES(X)
#undef X
		RP_REDIS_STATUS_COUNT,
};

/** Returns the static description of a status, for use in error messages. */
const char *rp_redis_status_text(enum rp_redis_status status);

/** Parameters of rp_redis_create(). */
struct rp_redis_config {
	struct rp_loop *loop; /**< must outlive the client */
	/**
	 * redis://[:password@]host[:port][/database] or unix:///path[?db=N]. An empty URL selects
	 * the in-memory driver.
	 */
	const char *url;
	const char *owner;	   /**< names this client's lists of unacked entries; the node id */
	uint32_t timeout_ms;	   /**< how long a call waits for Redis; 0 means 3000 */
	uint64_t memory_bytes_max; /**< size limit of the in-memory driver; 0 means 256 MiB */
	/** Returns the milliseconds since the Unix epoch. NULL selects the system clock. */
	uint64_t (*wall_ms)(void *ctx);
	void *ctx;
};

/**
 * Creates a client and starts to connect. An unreachable server is not an error, because the client
 * keeps reconnecting.
 *
 * @return The client, or NULL with errno EINVAL if the URL is malformed.
 */
struct rp_redis *rp_redis_create(const struct rp_redis_config *config);

/**
 * Destroys the client and all readers. Pending callbacks are not called.
 *
 * @param s The client, or NULL.
 */
void rp_redis_destroy(struct rp_redis *s);

/** Sets how many milliseconds later calls wait for a reply from Redis. */
void rp_redis_set_timeout(struct rp_redis *s, uint32_t timeout_ms);

/** The list from which rp_msgbus_queued() read a message. */
enum rp_msgbus_kind {
	RP_MSGBUS_KIND_FORWARD, /**< a message to send to a single destination */
	RP_MSGBUS_KIND_REPLY,
};

/** The result of a call. The result and all pointers are valid only during the callback. */
struct rp_redis_result {
	enum rp_redis_status status;
	/** the error, including the server's message; "" on success */
	const char *text;
	/** set by a successful rp_msgbus_get(), rp_msgbus_local() or rp_msgbus_queued() */
	struct rp_msgbus_message *message;
	enum rp_msgbus_kind kind; /**< set by rp_msgbus_queued() */
	/** rp_redis_length(): the list's length; rp_msgbus_run(): old entries dropped */
	uint64_t count;
};

typedef void (*rp_redis_done_fn)(void *ctx, const struct rp_redis_result *r);

/* ---- lists ---- */

/**
 * Appends an entry to a list.
 *
 * @param queue The Redis key of the list.
 * @param entry The bytes to append, which are copied.
 * @param max The call fails with RP_REDIS_FULL if the list already has this many entries. 0 means
 *   no limit.
 * @param done Receives the result; may be NULL.
 */
void rp_redis_push(struct rp_redis *s, const char *queue, struct rp_span entry, uint32_t max,
	rp_redis_done_fn done, void *ctx);

/** Queries the length of the list with the key `queue`. `done` receives the length in `count`. */
void rp_redis_length(struct rp_redis *s, const char *queue, rp_redis_done_fn done, void *ctx);

struct rp_redis_reader;

/**
 * Receives one entry from a reader. The entry stays unacked until `id` is passed to
 * rp_redis_reader_ack() or rp_redis_reader_requeue(). `entry` is valid only during the callback.
 */
typedef void (*rp_redis_entry_fn)(void *ctx, uint64_t id, struct rp_span entry);

/**
 * Starts to read a list, oldest entry first. Entries that the same owner left unacked come first.
 *
 * The reader starts without credit; see rp_redis_reader_grant(). A client may have only one reader
 * for each list. A reader that replaces a closed one may receive a few entries beyond the credit,
 * because commands of the closed reader can still be in flight.
 *
 * @param queue The Redis key of the list.
 * @param entry Called from the event loop, never from inside a function of this header.
 * @return The reader. This function does not fail.
 */
struct rp_redis_reader *rp_redis_reader_open(
	struct rp_redis *s, const char *queue, rp_redis_entry_fn entry, void *ctx);

/**
 * Allows the reader to deliver `more` entries in addition to its remaining credit. A value of 0
 * does nothing.
 */
void rp_redis_reader_grant(struct rp_redis_reader *t, uint32_t more);

/**
 * Deletes an unacked entry for good. If Redis is unreachable, the deletion is sent after the
 * reconnect. An unknown id is ignored.
 */
void rp_redis_reader_ack(struct rp_redis_reader *t, uint64_t id);

/**
 * Returns an unacked entry to the head of the list, where any reader can get the entry. An unknown
 * id is ignored.
 */
void rp_redis_reader_requeue(struct rp_redis_reader *t, uint64_t id);

/**
 * Stops the reader, requeues the unacked entries in their original order and frees it.
 *
 * @param t The reader, or NULL.
 */
void rp_redis_reader_close(struct rp_redis_reader *t);

/* ---- state ---- */

/** A snapshot of the client's state, for metrics and the Admin service. */
struct rp_redis_state {
	bool redis;	   /**< false for the in-memory driver */
	bool connected;	   /**< always true for the in-memory driver */
	char address[300]; /**< the server's address without the password, or "memory" */
	char error[200];   /**< why the connection is down, or "" */
	uint64_t bytes;	   /**< memory that entries occupy in this process */
	uint64_t entries;  /**< in-memory driver only: ready and unacked entries */
	uint32_t calls;	   /**< commands that wait for a reply */
	uint32_t readers;
	uint64_t held; /**< unacked entries of all readers */
};

/** Fills `state` with the current connection state and memory use of the client. */
void rp_redis_state_get(struct rp_redis *s, struct rp_redis_state *state);

/** Returns the client's counters. The pointer is valid until the client is destroyed. */
const struct rp_redis_counters *rp_redis_counters(const struct rp_redis *s);
