/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The consuming end of the mode line-rate (line_rate.h). All functions run on the main thread.
 *
 * The producer orders a consumer with a job in the queue NAME-line-rate, where NAME is --queue. The
 * worker of that job, `ringperf line-rate --serve`, consumes until the job is revoked. The consumer
 * therefore also ends if the producer is killed.
 */

#include "host.h"

/** The suffix of --queue that names the queue of the jobs, and begins the other queues' names. */
#define PERF_LINE_RATE_SUFFIX "-line-rate"

/** What the producer asks of the consumer. The struct is the data of the job. */
struct perf_line_order {
	uint64_t producer_node; /**< Keeps the queues of several producers apart. */
	uint32_t queues, window;
	uint32_t no_read;
	uint32_t reserved;
};

/** One end of the traffic. */
struct perf_line_end {
	struct perf_options options;
	char prefix[PERF_QUEUE_NAME_BYTES]; /**< The --queue of `options`. */
	uint32_t numbers[PERF_PARTS_MAX], reply_numbers[PERF_PARTS_MAX];
	struct perf_run *run;
	bool is_started;
};

/** Prepares an end for the queues of an order. perf_line_end_free() frees the end's run. */
void perf_line_end_init(struct perf_line_end *end, const struct perf_options *o,
	const struct perf_line_order *order);

/** Starts a run with the end's present options. A failure ends the run with an error. */
void perf_line_end_start(struct perf_line_end *end, struct perf_host *h);

/** Stops the end's run, if one was started, and waits for its threads. */
void perf_line_end_stop(struct perf_line_end *end, struct perf_host *h);

/** Frees an end that is stopped or zeroed. */
void perf_line_end_free(struct perf_line_end *end);

/** Works on the orders of producers until a signal arrives. Returns the exit status. */
int perf_line_serve(struct perf_host *h);
