/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between the Redis client and the two storage drivers. driver_server.c talks to a
 * Redis server, and driver_memory.c emulates one inside the process.
 *
 * A driver offers lists of byte strings, values with an expiry time, and readers that track unacked
 * entries. A driver may call `done` before the operation returns, but delivers entries only from
 * the event loop.
 *
 * All functions run on the thread of the event loop.
 */

#include <base/util/list.h>
#include <base/loop/loop.h>
#include <connector/redis/client.h>
#include <connector/redis/util_priv.h>

/** The result of a driver operation, valid only during the callback. */
struct driver_reply {
	enum rp_redis_status status;
	const char *text; /**< the server's error message, or "" */
	struct rp_span value;
	uint64_t count;
};
typedef void (*driver_done_fn)(void *ctx, const struct driver_reply *a);

/** What a push does when the list is at the limit. */
enum driver_overflow {
	DRIVER_OVERFLOW_REFUSE, /**< fail with RP_REDIS_FULL */
	DRIVER_OVERFLOW_TRIM,	/**< drop the oldest entries and report their number in `count` */
};

/**
 * The writes of rp_msgbus_forward(), which a driver applies atomically: two values with expiry
 * times, and `entries` appended to `list`.
 */
struct driver_forward {
	const char *key, *sender_key;
	struct rp_span value, sender;
	uint64_t ttl_ms, sender_ttl_ms;
	const char *list;
	const char *const *entries;
	uint32_t entry_count;
};

/**
 * The operations of a driver. `b` is the driver's state. Operations that share a name with a
 * function of client.h behave as described there.
 */
struct redis_driver {
	void (*destroy)(void *b);
	void (*set_timeout)(void *b, uint32_t timeout_ms);
	void (*get)(void *b, const char *key, driver_done_fn done, void *ctx);
	void (*push)(void *b, const char *list, struct rp_span value, uint32_t max,
		enum driver_overflow full, driver_done_fn done, void *ctx);
	void (*forward)(void *b, const struct driver_forward *f, driver_done_fn done, void *ctx);
	void (*length)(void *b, const char *list, driver_done_fn done, void *ctx);
	void *(*reader_open)(void *b, const char *list, const char *unacked_key,
		rp_redis_entry_fn entry, void *ctx);
	void (*grant)(void *reader, uint32_t more);
	void (*ack)(void *reader, uint64_t id);
	void (*requeue)(void *reader, uint64_t id);
	void (*reader_close)(void *reader);
	void (*state)(void *b, struct rp_redis_state *state);
};

struct driver_config {
	struct rp_loop *loop;
	const char *url;
	uint32_t timeout_ms;
	uint64_t memory_bytes_max;
	uint64_t (*wall_ms)(void *ctx);
	void *ctx;
	struct rp_redis_counters *counters;
};

/** Creates the state of the in-memory driver. This function does not fail. */
void *redis_memory_create(const struct driver_config *init);

/**
 * Creates the state of the server driver and starts to connect.
 *
 * @return The state, or NULL with errno EINVAL if the URL is malformed.
 */
void *redis_server_driver_create(const struct driver_config *init);
extern const struct redis_driver redis_memory_driver, redis_server_driver;
