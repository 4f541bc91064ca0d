/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The traffic on the cables of some ports, for comparison with their line rates. The ports are
 * ringperf's own or those of a node. All functions are pure.
 */

#include "options.h"

enum perf_direction { PERF_RX, PERF_TX, PERF_DIRECTIONS };

/** The counters of the ports at one time, or their growth. */
struct perf_wire {
	uint64_t time_ns;
	struct perf_wire_port {
		/** As DPDK counts them: without the FCS, and one frame for all segments of TSO. */
		uint64_t bytes[PERF_DIRECTIONS], frames[PERF_DIRECTIONS];
		double line_gbit_s; /**< 0 if the port has no known speed. */
		uint32_t mtu;
	} ports[PERF_PORTS_MAX];
};

/** The load of one direction of one cable, including all framing. */
struct perf_line {
	double gbit_s;
	double line_gbit_s; /**< 0 if no port has a speed. */
};

/** Subtracts an earlier reading of the same ports, which leaves the growth in `wire`. */
void perf_wire_subtract(struct perf_wire *wire, const struct perf_wire *earlier);

/** Returns the direction and the port that have come closest to their line rate. */
struct perf_line perf_wire_busiest(const struct perf_wire *growth);

/** Returns the share of the line rate, which exceeds 1 if a virtual device beats its speed. */
static inline double perf_line_share(struct perf_line line)
{
	return line.line_gbit_s > 0 ? line.gbit_s / line.line_gbit_s : 0;
}
