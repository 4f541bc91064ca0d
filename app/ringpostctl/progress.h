/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* A progress bar on standard error, which is drawn only on a terminal. */

#include <stdint.h>

/**
 * Draws the bar, at most ten times a second.
 *
 * @param what The name of the step, such as "saving messages".
 * @param total_bytes The expected amount, which `done_bytes` may exceed.
 */
void progress_show(const char *what, uint64_t done_bytes, uint64_t total_bytes);

/** Erases the bar, if there is one. Call this function before printing anything else. */
void progress_clear(void);
