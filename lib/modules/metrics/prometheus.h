/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The HTTP path /metrics. The node serves the path on every client listener, and on a listener of
 * its own if metrics.listen is set. The page has the stable metrics, and /metrics?all has every
 * metric. login.h says who may read the page. All functions run on the control thread.
 */

#include <api/grpc/server.h>
#include <node/admin/snapshots.h>
#include <node/control/monitor/metrics.h>
#include <node/metrics/metrics.h>

struct prometheus;

/** Allocates the state, which borrows `env`. The caller frees the state with free(). */
struct prometheus *prometheus_create(struct control_env *env);

/**
 * Listens on metrics.listen, if that option is set. Returns 0, or -errno with a message in `error`.
 */
int prometheus_listen(struct prometheus *p, char *error, size_t error_size);

/** Registers /metrics with the node's gRPC server. Returns as prometheus_listen(). */
int prometheus_init(struct prometheus *p, char *error, size_t error_size);

/** Reads metrics.password_file again, and applies cors and host_whitelist to metrics.listen. */
void prometheus_reload(struct prometheus *p, const struct rp_conf *next);

/**
 * Closes metrics.listen and ends the rendering. The state must outlive the node's gRPC server,
 * which cancels the requests that still wait.
 */
void prometheus_fini(struct prometheus *p);
