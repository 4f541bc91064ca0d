/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Password hashing with bcrypt on background threads.
 *
 * One hash takes about 50 ms at the default cost, which would stall every client of the control
 * thread. The control thread therefore makes a request, and auth_hasher_run() reports the result.
 *
 * - Requests with the same digest share one hash.
 * - Requesters take turns, both for the threads and for the reporting of the results.
 * - No hash starts unless a request still waits for it.
 *
 * Each request belongs to a connection or a call, whose limits therefore bound the requests.
 * Call all functions from the control thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/span.h>

struct auth_hasher;
struct auth_hash_request;

/** A keyed hash of a user name, a stored hash and a password, which no client can predict. */
struct auth_digest {
	uint8_t bytes[32];
};

/**
 * Receives the result of a request, which has ended with this call.
 *
 * @param hash The new hash, or the hash that was checked. An empty string means that hashing
 *   failed.
 * @param matches For a check: the password is correct.
 */
typedef void (*auth_hashed_fn)(void *ctx, const char *hash, bool matches);

/** Says whose turn a request takes (base/util/turns.h), and who gets the result. */
struct auth_requester {
	uint64_t owner, line;
	auth_hashed_fn done;
	void *ctx;
};

/**
 * Creates a hasher; never returns NULL. The threads start with the first requests.
 *
 * @param hashes A counter of the hashes that have started.
 */
struct auth_hasher *auth_hasher_new(uint64_t *hashes);

/** Waits for the running hashes, drops all requests without a callback, and frees `h`. */
void auth_hasher_free(struct auth_hasher *h);

/**
 * Requests the hash of a password with a random salt.
 *
 * @param password Copied.
 * @param cost The bcrypt cost, from 4 to 31.
 * @return The request, which is valid until its callback begins or until auth_hasher_cancel().
 */
struct auth_hash_request *auth_hasher_make(struct auth_hasher *h, const char *password,
	uint32_t cost, const struct auth_requester *requester);

/**
 * Requests the comparison of a password with `hash`, which is copied. Returns as auth_hasher_make()
 * does.
 *
 * @param digest Lets auth_hasher_join() find the comparison. May be NULL.
 */
struct auth_hash_request *auth_hasher_check(struct auth_hasher *h, const char *password,
	struct rp_span hash, const struct auth_digest *digest,
	const struct auth_requester *requester);

/** Requests the result of an earlier comparison with this digest. Returns NULL if none is left. */
struct auth_hash_request *auth_hasher_join(struct auth_hasher *h, const struct auth_digest *digest,
	const struct auth_requester *requester);

/** Requests a report that a password matches `hash`, for a password that is known to match. */
struct auth_hash_request *auth_hasher_confirm(
	struct auth_hasher *h, struct rp_span hash, const struct auth_requester *requester);

/** Returns true if the hash of a request is being computed, and no other request waits for it. */
bool auth_hasher_runs_only_for(const struct auth_hash_request *request);

/** Ends a request without a callback. */
void auth_hasher_cancel(struct auth_hasher *h, struct auth_hash_request *request);

/**
 * Starts hashes, and reports results for a bounded time.
 *
 * @return true if requests or hashes are still outstanding.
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
