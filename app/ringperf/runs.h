/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Runs a mode from the command line, without the shell. */

#include "host.h"

/**
 * Executes options->mode on the main thread, including the setup and teardown of the
 * host. Returns the exit status.
 */
int perf_runs(struct perf_host *host, struct perf_options *options);
