/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The readiness check of `ringpostctl work --ready`, a shell command that decides the worker's
 * slots. One check runs at a time. The worker has no slots until the first check has succeeded, and
 * none after a check that has failed or has run for too long. No function blocks.
 */

#include "child.h"

struct readiness {
	char *command; /**< NULL if the worker has no check, and is always ready. */
	struct rp_loop *loop;
	uint32_t default_slots; /**< The slots after a successful check that names none. */
	uint32_t slots;		/**< The result of the last check. */
	bool has_result;
	struct child child;
	/** The timeout of a check that runs, or else the start of the next one. */
	uint64_t due_ns;
	char output[32]; /**< The start of the check's standard output, with a terminating NUL. */
};

/** Prepares the checks. `command` is borrowed, and may be NULL. */
void readiness_init(
	struct readiness *r, struct rp_loop *loop, char *command, uint32_t default_slots);

/** Starts, reads or ends a check, and updates `slots`. Call several times in a second. */
void readiness_step(struct readiness *r);

/** Kills the check that runs, if any. */
void readiness_close(struct readiness *r);
