/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Collects the metrics of the whole node, for Prometheus, Admin.Stats, DPDK telemetry and embedding
 * programs. All functions run on the control thread.
 */

#include <node/metrics/metrics.h>
#include <node/control/core/component.h>

/**
 * Adds every metric of the node to `m`. Call this function from a snapshot callback; see
 * rp_snapshots_wait().
 */
void control_metrics_collect(struct rp_control *ctl, struct rp_metrics *m);
