/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The /ringpost/... commands of DPDK's telemetry socket, for tools such as dpdk-telemetry.py. All
 * functions run on the control thread.
 */

#include <node/control/core/component.h>

/**
 * Starts collecting the data that a telemetry thread has requested. Call this function in every
 * loop iteration.
 */
void control_telemetry_poll(struct rp_control *ctl);

/** Registers the commands. At shutdown, makes waiting and later commands fail. */
extern const struct control_component control_telemetry_component;
