/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Password hashing with bcrypt on a background thread.
 *
 * One hash takes about 50 ms at the default cost, which would stall every client of the control
 * thread. The control thread therefore queues a task for a pending call, and later collects the
 * result with auth_hasher_run(). Call all functions from the control thread.
 */

#include <api/rpc/call.h>

/** The most tasks that may be outstanding at once. */
#define AUTH_HASHER_QUEUE_MAX 1024u
#define AUTH_TEXT_TOO_MANY "etcdserver: too many requests"

struct auth_hasher;

/**
 * Receives the result of a task, on the control thread.
 *
 * @param c The pending call of the task. The client of the call may have gone.
 * @param hash The new hash, or the hash that was checked. An empty string means that hashing
 * failed.
 * @param matches For auth_hasher_check(): the password is correct.
 */
typedef void (*auth_hashed_fn)(struct rp_call *c, const char *hash, bool matches);

/** Creates a hasher; never returns NULL. The thread starts with the first task. */
struct auth_hasher *auth_hasher_new(void);

/**
 * Waits for the running task, drops all other tasks without a callback, and frees `h`, which may be
 * NULL.
 */
void auth_hasher_free(struct auth_hasher *h);

/**
 * Queues a task that hashes a password with a random salt. A full queue drops a task of the busiest
 * caller, and fails that task's call with RESOURCE_EXHAUSTED.
 *
 * @param password Copied.
 * @param cost The bcrypt cost, from 4 to 31.
 * @param c A pending call, which must exist until `done` runs or auth_hasher_cancel() succeeds.
 * @return false if this task was not queued. The caller must then fail `c`.
 */
bool auth_hasher_make(struct auth_hasher *h, const char *password, uint32_t cost, struct rp_call *c,
	auth_hashed_fn done);

/**
 * Queues a task that compares a password with `hash`, which is copied. Otherwise works like
 * auth_hasher_make().
 */
bool auth_hasher_check(struct auth_hasher *h, const char *password, const char *hash,
	struct rp_call *c, auth_hashed_fn done);

/**
 * Removes the task of a call from the queue.
 *
 * @return false if the call has no queued task. A task that has started still delivers its result.
 */
bool auth_hasher_cancel(struct auth_hasher *h, const struct rp_call *c);

/** Receives the result of a login's task like auth_hashed_fn. `hash` is NULL for a dropped task. */
typedef void (*auth_login_hashed_fn)(void *login, const char *hash, bool matches);

/**
 * Queues a task that compares a password with `hash` for a login (login.h). If the queue drops this
 * task at once, `done` runs before the function returns.
 *
 * @param source Takes the place of the caller when callers take turns.
 */
void auth_hasher_check_login(struct auth_hasher *h, const char *password, struct rp_span hash,
	uint64_t source, auth_login_hashed_fn done, void *login);

/** Withdraws the task of a login, or discards the result if the task has started. */
void auth_hasher_detach_login(struct auth_hasher *h, const void *login);

/**
 * Runs the callbacks of the finished tasks.
 *
 * @return true if tasks are still outstanding.
 */
bool auth_hasher_run(struct auth_hasher *h);

/**
 * Hashes a password on the calling thread, which blocks meanwhile.
 *
 * @return A string that the caller frees, or NULL if hashing fails.
 */
char *auth_hash_make(const char *password, uint32_t cost);

/** Returns true if the password matches the bcrypt hash. Blocks the calling thread. */
bool auth_hash_matches(const char *password, const char *hash);
