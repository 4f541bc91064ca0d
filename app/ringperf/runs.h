/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The command `ringperf run`.
 */

#include "host.h"

/**
 * Executes the command `ringperf run` on the main thread, including the setup and teardown of the
 * host. Returns the exit status.
 */
int perf_runs(struct perf_host *host, struct perf_options *options);
