/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The gRPC load generator behind the modes grpc and etcd-*. The generator opens
 * --connections channels, and keeps up to --window calls in progress on each. A mode supplies the
 * requests through struct calls_ops. All functions run on the run's thread.
 */

#include <api/grpc/client.h>
#include <base/loop/loop.h>

#include "mode.h"

/** The most bytes of a request besides its value. */
#define CALLS_OVERHEAD_BYTES 4096u

struct calls;

/** A place for one call in progress. */
struct perf_call {
	struct calls *calls;
	struct rp_grpc_channel *channel;
	uint64_t planned_ns, begun_ns;
	unsigned next; /**< Index of the next free entry. */
};

/** The parts that differ between modes. `path` is the method of a unary call. */
struct calls_ops {
	const char *path;
	/**
	 * Builds request number `n` and returns its length. *data must stay valid until the next
	 * request.
	 */
	size_t (*request)(struct calls *c, uint64_t n, const uint8_t **data);
	/**
	 * Polled once all channels are connected; the measurement starts when the result is true.
	 * May be NULL.
	 */
	bool (*ready)(struct calls *c);
	/** A response frees the entry but is not measured. The mode records completions itself. */
	bool silent;
};

/** The generator's state, stored in perf_run.state. */
struct calls {
	struct perf_run *run;
	const struct calls_ops *ops;
	struct rp_loop *loop;
	unsigned channel_count, ready_count, call_count, free;
	unsigned open; /**< Calls in progress. */
	bool started, failed;
	bool had_events;   /**< The last iteration of the event loop had work. */
	bool has_reported; /**< The cause of a failed call was printed. */
	uint64_t sent;
	const struct perf_call *building; /**< The call whose request is being built. */
	struct rp_grpc_channel **channels;
	bool *ready;	    /**< For each channel, whether the channel has connected. */
	uint64_t redial_ns; /**< When to redial the refused channels, or 0. */
	struct perf_call *all;
	uint8_t *buffer; /**< Space in which the mode builds a request. */
	uint8_t *value;	 /**< --size bytes for the value of a request. */
	void *mode;
	char reason[160];
};

/**
 * Creates the generator and starts to connect to --peer. Call calls_end() even after a failure.
 *
 * @return 0, or a negative errno with run->why set.
 */
int calls_begin(struct perf_run *r, const struct calls_ops *ops);

/** Starts the calls that are due and runs the event loop once. Implements perf_mode.poll. */
bool calls_poll(struct perf_run *r, uint64_t now_ns);

/** Closes the channels and frees the generator. Implements perf_mode.end. */
void calls_end(struct perf_run *r, uint64_t now_ns);

/** Ends the run with an error. The first reason is copied, and later ones are ignored. */
void calls_fail(struct calls *c, const char *reason);
