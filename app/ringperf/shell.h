/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The interactive shell of ringperf, which offers testpmd's commands. */

#include "host.h"

/**
 * Runs the shell on the main thread until `quit`, the end of the input or a signal.
 *
 * @return The exit status.
 */
int perf_shell(struct perf_host *host, struct perf_options *options);
