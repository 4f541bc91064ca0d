/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The component that runs the rmb bus (connector/rmb/bus.h) from the `store` options, and serves
 * the method Admin.Bus. All functions run on the control thread.
 */

#include <stdbool.h>

#include <node/control/core/component.h>

struct rp_metrics;

/** Lets the bus start its work. Call this function when the node has become ready. */
void control_rmb_ready(struct rp_control *ctl);

/** Returns true while a request from this host or for this host awaits its reply. */
bool control_rmb_busy(struct rp_control *ctl);

/** Adds the counters and gauges of the bus to `m`, if the node has a twin. */
void control_rmb_metrics(struct rp_control *ctl, struct rp_metrics *m);

/** Creates and destroys the bus. */
extern const struct control_component control_rmb_component;
