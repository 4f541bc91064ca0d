/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fixture of the Redis tests: a client and its msgbus state on an event loop, a wall clock that
 * the test controls, and synchronous wrappers for the asynchronous calls.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <base/loop/loop.h>
#include <connector/redis/msgbus.h>

#include "redis_server.h"

struct rig {
	bool redis;
	struct redis_server server;
	struct rp_loop *loop;
	struct rp_redis *s;
	struct rp_redis_config config;
	struct rp_msgbus *bus;
	struct rp_msgbus_config bus_config;
	uint64_t wall_ms;
};

/** A copy of a call's result. */
struct outcome {
	bool done;
	enum rp_redis_status status;
	char text[256];
	struct rp_msgbus_message *message;
	enum rp_msgbus_kind kind;
	uint64_t count;
};

/** Sets up the fixture, with its own redis-server if `redis` is true and in memory otherwise. */
void rig_create(struct rig *r, bool redis);

/* Replaces the client with a new one of the same owner, as a process restart would. */
void rig_restart(struct rig *r);

/** Destroys the client and the loop, and stops the server. */
void rig_destroy(struct rig *r);

/* Runs the loop until *done is true. Returns false after `ms` milliseconds. */
bool rig_wait(struct rig *r, const bool *done, unsigned ms);

/* Advances the test clock by `ms` milliseconds and runs the loop. */
void rig_pass(struct rig *r, unsigned ms);

/* Copies a result into the struct outcome `ctx`. This function is an rp_redis_done_fn. */
void rig_done(void *ctx, const struct rp_redis_result *result);

/** Frees the message of an outcome and resets the outcome for another call. */
void outcome_clear(struct outcome *o);

/*
 * Each of these functions makes one call, waits for it and returns its status. If `o` is not NULL,
 * it receives the result and must be cleared with outcome_clear().
 */
enum rp_redis_status rig_get(struct rig *r, const char *id, struct outcome *o);
enum rp_redis_status rig_run(struct rig *r, const struct rp_msgbus_message *m, struct outcome *o);
enum rp_redis_status rig_forward(
	struct rig *r, const struct rp_msgbus_message *m, struct outcome *o);
enum rp_redis_status rig_reply(struct rig *r, const struct rp_msgbus_message *m, struct outcome *o);
enum rp_redis_status rig_push(struct rig *r, const char *queue, const char *entry, uint32_t max);
uint64_t rig_length(struct rig *r, const char *queue);

/* Removes and returns the first entry of a list, or "". The next call overwrites the string. */
const char *rig_pop(struct rig *r, const char *queue);

/* Returns a new message from host 3 to host 7 that expires in `ttl_ms` milliseconds. */
struct rp_msgbus_message *rig_message(struct rig *r, const char *id, uint64_t ttl_ms);
