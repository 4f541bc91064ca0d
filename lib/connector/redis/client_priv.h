/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The internals of the Redis client. msgbus.c uses these declarations to add further calls.
 *
 * All functions run on the thread of the event loop.
 */

#include <connector/redis/driver_priv.h>

#define REDIS_TEXT_SIZE 256

/** A call whose `done` callback has not run yet. */
struct redis_call {
	/** in rp_redis.open, rp_redis.finished or a waiter list of msgbus.c */
	struct rp_list node;
	struct rp_redis *s;
	rp_redis_done_fn done;
	void *ctx;
	struct rp_redis_result result;
	char text[REDIS_TEXT_SIZE];
	/** if set, entry `ack_id` is acked after `done` returns */
	struct rp_redis_reader *ack_reader;
	uint64_t ack_id;
};

/** The driver-independent part of a reader. */
struct rp_redis_reader {
	struct rp_list node; /**< in rp_redis.readers */
	struct rp_redis *s;
	/** The driver's reader. */
	void *reader;
	rp_redis_entry_fn entry;
	void *ctx;
};

struct rp_redis {
	struct rp_loop *loop;
	const struct redis_driver *ops;
	/** The driver's state, which is the first argument of the functions in `ops`. */
	void *backend;
	char *owner;
	uint64_t (*wall_ms)(void *ctx);
	void *wall_ctx;
	struct rp_list open, finished, readers;
	/** Runs the callbacks of the finished calls. */
	struct rp_loop_task task;
	struct rp_redis_counters counters;
};

/** Returns the client's wall-clock time in milliseconds since the Unix epoch. */
uint64_t redis_now_ms(struct rp_redis *s);

/** Allocates a call and adds the call to the client's open calls. `done` may be NULL. */
struct redis_call *redis_call_new(struct rp_redis *s, rp_redis_done_fn done, void *ctx);

/**
 * Records the result of a call and schedules the callback for a later loop iteration.
 *
 * @param text Detail to append to the status text, or NULL.
 * @param message The message to return, or NULL. The call takes ownership.
 */
void redis_call_finish(struct redis_call *c, enum rp_redis_status status, const char *text,
	struct rp_msgbus_message *message);

/** Finishes the call `ctx` with the driver's reply. This function is a driver_done_fn. */
void redis_call_on_reply(void *ctx, const struct driver_reply *a);

/** Frees every call in a list without running the callback. */
void redis_calls_free(struct rp_list *calls);
