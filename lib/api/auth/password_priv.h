/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The password check that Authenticate and the logins of the shards' protocols share.
 *
 * A password that bcrypt has verified is remembered as a keyed digest, until the user's record
 * changes. A further login with that password needs no hash. Checks of the same credentials that
 * overlap share one hash. A hash that has begun is remembered even if its client leaves.
 *
 * Any other check is a *guess*, and costs one hash, so the time of a failure does not show whether
 * the user exists. However, the mere absence of a quick success shows that a guess is wrong, and
 * a client need not stay for the hash. Guesses are therefore paced, and a check is compared with
 * the remembered password only when a guess would be allowed. Requesters take turns at that pace,
 * and a turn lasts until the requester's next guess.
 *
 * A source that has recently guessed is a *suspect*. Suspects leave a part of the allowed guesses
 * unused, so the other sources need not wait for the pace.
 *
 * Call all functions from the control thread.
 */

#include "hasher_priv.h"

struct auth_password_check;
struct auth_passwords;
struct rp_auth;

/**
 * Receives the result of a check, which has ended with this call.
 *
 * @param fault NULL if the password proves the user. Otherwise a static text for the log.
 */
typedef void (*auth_checked_fn)(void *ctx, const char *fault);

struct auth_credentials {
	const char *name, *password; /**< Borrowed until the check ends. */
	uint64_t owner, line;	     /**< See base/util/turns.h. */
	uint64_t source;	     /**< A hash of the client's host or account. */
};

/** Creates the state of the checks, which use `auth->hasher`. Never returns NULL. */
struct auth_passwords *auth_passwords_new(struct rp_auth *auth);

/** Drops all checks without a callback, and frees `p`. */
void auth_passwords_free(struct auth_passwords *p);

/**
 * Starts a check. `done` runs in a later call of auth_hasher_run().
 *
 * @return The check, which is valid until `done` begins or until auth_password_cancel().
 */
struct auth_password_check *auth_password_check(struct auth_passwords *p,
	const struct auth_credentials *credentials, auth_checked_fn done, void *ctx);

/** Ends a check without a callback. */
void auth_password_cancel(struct auth_password_check *check);

/** Passes a bounded number of checks to the hasher. Returns true if further checks wait. */
bool auth_passwords_run(struct auth_passwords *p);
