/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Connects the ClickHouse and PostgreSQL sinks (lib/connector) to the queues and keys of this
 * node. All functions run on the control thread.
 */

#include <node/metrics/metrics.h>
#include <node/control/core/component.h>

/**
 * Lets the sinks start consuming. Call this function when the node has synchronized with its peers.
 */
void control_sinks_ready(struct rp_control *ctl);

/**
 * Pauses or resumes the sinks. A paused sink finishes its current writes and starts no new ones.
 */
void control_sinks_pause(struct rp_control *ctl, bool on);

/** Returns true while a sink has a write or an ack in progress. */
bool control_sinks_busy(struct rp_control *ctl);

/** Adds the metrics of the configured sinks to `m`. */
void control_sinks_metrics(struct rp_control *ctl, struct rp_metrics *m);

/** Creates the configured sinks, and pauses them during a drain. */
extern const struct control_component control_sinks_component;

/**
 * Checks the options of the sinks in `conf`, before a start or a reload.
 *
 * @return 0, or -EINVAL with a message in `error`.
 */
int control_sinks_check(
	struct rp_control *ctl, const struct rp_conf *conf, char *error, size_t error_size);
