/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Executes the runs that need only kernel sockets or libringpost, on ordinary threads without EAL.
 *
 * One thread cannot keep several shards busy. A run of a divisible mode with several queues is
 * therefore divided into parts. A part is a run of its own, with a thread, a connection, some of
 * the queues, and a share of --rate and --count. The whole run adds up the results of its parts.
 */

#include "mode.h"

/** Returns the number of parts of a run, which is 1 for an undivided run. */
unsigned perf_threads_parts(const struct perf_run *run);

/**
 * Starts a run on a new thread, which owns the run until run->ended is set.
 *
 * @return 0, or a negative errno if the thread cannot be started.
 */
int perf_threads_run(struct perf_run *run);
