/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The name under which operators see a worker that has not chosen a name. */

#include <stddef.h>

/**
 * Writes "HOST:PID" for the calling process, in visible ASCII characters without a semicolon. A
 * long host name is cut, so that the pid always fits. Any thread may call this function.
 *
 * @param size The size of `name` with the terminating NUL, at least 16.
 */
void rp_process_name(char *name, size_t size);
