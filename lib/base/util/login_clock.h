/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The time that a new connection has for its handshake and its login.
 *
 * Only the client's own time counts. The clock stands still while the connection waits for the
 * node, for example for a handshake thread or a password hash. An overloaded node would otherwise
 * close the clients that the node itself has delayed, and would then repeat its work for them.
 *
 * A client may leave unnoticed while its connection waits, so the waits have a limit too.
 */

#include <stdbool.h>

#include <base/util/units.h>

/** The longest time for a login including all waits, as a multiple of the client's own time. */
#define RP_LOGIN_WAIT_FACTOR 6

struct rp_login_clock {
	uint64_t due_ns;     /**< The end of the client's time, if the clock is running. */
	uint64_t limit_ns;   /**< The end of the waits. */
	uint64_t stopped_ns; /**< The start of the present wait. */
	bool is_stopped;
};

/** Starts the clock of a connection whose client has `allowed_ns`. */
static inline void rp_login_clock_start(
	struct rp_login_clock *clock, uint64_t allowed_ns, uint64_t now_ns)
{
	*clock = (struct rp_login_clock){
		.due_ns = now_ns + allowed_ns,
		.limit_ns = now_ns + RP_LOGIN_WAIT_FACTOR * allowed_ns,
	};
}

/** Notes that the connection waits for the node. The connection may be waiting already. */
static inline void rp_login_clock_stop(struct rp_login_clock *clock, uint64_t now_ns)
{
	if (clock->is_stopped)
		return;
	clock->is_stopped = true;
	clock->stopped_ns = now_ns;
}

/** Notes that the node waits for the client again. The deadline may then be earlier. */
static inline void rp_login_clock_resume(struct rp_login_clock *clock, uint64_t now_ns)
{
	if (!clock->is_stopped)
		return;
	clock->is_stopped = false;
	clock->due_ns += now_ns - clock->stopped_ns;
}

/** Returns the time at which the login times out, unless the clock stops or resumes earlier. */
static inline uint64_t rp_login_clock_deadline(const struct rp_login_clock *clock)
{
	if (clock->is_stopped)
		return clock->limit_ns;
	return RP_MIN(clock->due_ns, clock->limit_ns);
}
