/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The figures that the reports derive from a run. The main thread calls these functions. */

#include "mode.h"

/** A shard or a thread that has work for more than this share of the time is a limit. */
#define PERF_BUSY_RATIO_MAX 0.9

/** Returns true if the run's operations had scheduled times, and thus a corrected latency. */
bool perf_run_is_open_loop(const struct perf_run *run);

/** Returns the operations that the run allows in flight on each connection, or 0 for no limit. */
uint32_t perf_run_shown_window(const struct perf_run *run);

/** Returns the number of connections that have such a window. */
uint32_t perf_run_connections(const struct perf_run *run);

/** Returns where the run's queue keeps its work. `copies` is 0 if that is unknown. */
struct perf_storage perf_run_storage(const struct perf_run *run);

/** Returns true if the run uses a queue of a node or of a JetStream server. */
bool perf_run_has_queue(const struct perf_run *run);

/** Returns true if the run has a consumer of messages, to which --no-read applies. */
bool perf_run_has_consumer(const struct perf_run *run);

/**
 * Returns the Gbit/s of the completed operations' payload in the busier direction. In the modes
 * that handle frames, the payload is the whole frame without its FCS.
 */
double perf_run_gbit_s(const struct perf_run *run);

/** Returns the load of the busiest of ringperf's own ports, or of those of --endpoint. */
struct perf_line perf_run_line(const struct perf_run *run);

/** Returns the node's busy TSC cycles for each message or job of a run with --endpoint. */
double perf_run_message_cycles(const struct perf_run *run);

/** Returns the same cycles for each byte of the messages, or of the jobs and their responses. */
double perf_run_byte_cycles(const struct perf_run *run);

/** Returns true if the run has measured its generator's busy time. */
bool perf_run_has_busy_ratio(const struct perf_run *run);

/** Returns the share of the measured window in which the busiest thread or lcore had work. */
double perf_run_busy_ratio(const struct perf_run *run);

/**
 * Returns a constant text that says why ringperf itself may have limited a run, and what helps.
 * Returns NULL if there is no sign of that.
 */
const char *perf_run_generator_limit(const struct perf_run *run);

/** Returns why an open loop fell behind its schedule. */
const char *perf_run_lag_reason(const struct perf_run *r);
