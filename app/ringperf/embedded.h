/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node that --node-config runs inside ringperf, through the public embedding API. The queue
 * modes then run on the lcore of one of the node's shards. A process has at most one such node.
 */

#include <sdk/c/client.h>

#include "mode.h"

/**
 * Starts the node on its own thread, and waits until the node is ready. Call this function on the
 * main thread.
 *
 * @return 0, or an exit status after printing the error.
 */
int perf_embedded_start(const struct perf_options *options);

/** Stops the node and waits for its thread. No run may be in progress. */
void perf_embedded_stop(void);

/**
 * Connects a client of libringpost to the embedded node, or else to the node at `path`.
 *
 * @param path The node's socket, or NULL for the library's default.
 * @param main_queue The queue whose shard is to serve the client.
 * @return The client, or NULL after ending the run with an error.
 */
struct rp_client *perf_run_connect(struct perf_run *run, const char *path, const char *main_queue);

/** Returns a connected socket on which the embedded node serves gRPC, or -1. */
int perf_embedded_admin(void);

/**
 * Lets the shard poll a run that has begun, and blocks until the run has finished or is stopped.
 */
void perf_embedded_poll(struct perf_run *run);
