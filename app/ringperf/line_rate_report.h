/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The result of the mode line-rate, and the conclusion about its limit. */

#include <jansson.h>

#include "mode.h"

enum { PERF_SENDER, PERF_RECEIVER, PERF_LINE_ENDS };

struct perf_line_node {
	uint64_t id;
	char name[64]; /**< Escaped for a terminal. */
	struct perf_shards shards;
};

/** The links from the sender to the receiver. */
struct perf_line_links {
	unsigned count; /**< 0 if the links are down. */
	unsigned downs;
	bool uses_kernel;
	uint64_t bytes[RP_SHARDS_MAX];
};

/** The counters of two nodes at one time, or their growth during the measured time. */
struct perf_line_rate {
	struct perf_line_node nodes[PERF_LINE_ENDS];
	struct perf_line_links links;
	struct perf_line line; /**< The load of the busier node's port, for the growth. */
	uint64_t idle_round_trip_ns;
	uint64_t stream_window_bytes; /**< deliver.window_kib of the two nodes. */
};

/** Subtracts an earlier reading of the same nodes, and sets `line`. */
void perf_line_rate_subtract(struct perf_line_rate *result, const struct perf_line_rate *earlier);

/** Prints the shards, the links, the answer and the limit. `run` is the producer's run. */
void perf_line_rate_text(const struct perf_line_rate *result, const struct perf_run *run);

/** Returns a new JSON object with the same facts. */
json_t *perf_line_rate_json(const struct perf_line_rate *result, const struct perf_run *run);
