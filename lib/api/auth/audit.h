/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Names callers in the log, and logs the calls that destroy or read out data in bulk
 * (docs/how-to/security.md). Any thread may call these functions.
 */

#include <api/rpc/backend.h>

/** The size of a caller's description, with the terminator. */
#define RP_AUDIT_ACTOR_BYTES (RP_API_USER_BYTES_MAX + 128)

/**
 * Describes a caller, for example as 'user "alice" at 10.0.0.1:4711'.
 *
 * @param user The user name, or NULL for an anonymous caller.
 * @return `out`.
 */
char *rp_audit_actor(char out[RP_AUDIT_ACTOR_BYTES], const char *user, const char *address);

/**
 * Logs "audit: ACTOR asked to ACTION", without a rate limit. Call this function after the access
 * check and before the work, so that a caller cannot avoid the line by cancelling the call.
 *
 * @param format Describes the action, and begins with a verb.
 */
__attribute__((format(printf, 2, 3))) void rp_audit(const char *actor, const char *format, ...);
