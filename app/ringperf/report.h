/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Prints the results of the mode transport. result.h does the same for the other modes. */

#include "worker.h"

/** The input of a report. */
struct perf_setting {
	const struct perf_options *options;
	const struct rp_port_info *port; /**< NULL with kernel sockets. */
	const struct rp_eal_info *eal;
	const struct perf_worker *worker;
	unsigned done; /**< The number of completed tests in worker->results. */
};

/**
 * Returns true if a test completed without faults, and client and server agree on the counts and
 * checksums.
 */
bool perf_result_good(const struct perf_result *r);

/** Prints the setup and one line for each test on stdout. */
void perf_report_text(const struct perf_setting *s);

/** Prints the setup, the tests and the TCP counters as one line of JSON on stdout. */
void perf_report_json(const struct perf_setting *s);
