/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The HTTP path /metrics. The node serves the path on every client listener, and on a listener of
 * its own if metrics.listen is set. All functions run on the control thread.
 */

#include <api/http/request.h>
#include <api/grpc/server.h>
#include <base/loop/loop.h>
#include <node/metrics/metrics.h>
#include <node/control/core/component.h>

/** The rendered metrics in one format. All requests of one snapshot round share the page. */
struct control_metrics_page {
	char *text; /**< NULL until a request needs the page */
	size_t length;
	uint64_t round; /**< the snapshot round that the page shows */
};

/** The state of the component. */
struct control_prometheus {
	struct rp_http_handler handler;
	struct rp_grpc_server *server; /**< for metrics.listen, or NULL */
	struct control_metrics_page pages[RP_METRICS_OPENMETRICS + 1]; /**< by format */
	struct rp_loop_task release; /**< frees the pages once the round's requests are served */
};

/**
 * Listens on metrics.listen, if that option is set. Returns 0, or -errno with a message in `error`.
 */
int control_prometheus_listen(struct rp_control *ctl, char *error, size_t error_size);

/** Registers /metrics with the gRPC server. */
extern const struct control_component control_prometheus_component;
