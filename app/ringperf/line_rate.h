/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The mode line-rate, which finds out how much two nodes carry, and what limits them.
 *
 * The producer at --socket defines one queue for each shard and link, with a reply queue for each.
 * A consumer at the other node (line_rate_consumer.h) answers every message with a short reply, so
 * only the bytes that have reached the consumer count. A short run of single messages first
 * measures the round trip of the idle path. The producer reads the counters of both nodes at both
 * ends of the measured time, and line_rate_report.h draws the conclusion.
 */

#include "host.h"

/** Runs either end of the mode on the main thread, and returns the exit status. */
int perf_line_rate(struct perf_host *h, const struct perf_options *options);
