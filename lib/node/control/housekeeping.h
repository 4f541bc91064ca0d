/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The periodic work of the control thread: the clock, certificate changes, health, zones, the heap
 * and the ports' link state. All functions run on the control thread.
 */

#include <stdint.h>

#include <base/loop/loop.h>
#include <node/control/component.h>

/** The state of the component. */
struct control_housekeeping {
	struct rp_loop_timer second_timer, port_timer;
	uint64_t store_bytes;	   /**< the size of the key-value store a second ago */
	uint64_t store_bytes_peak; /**< the largest size since the heap was last trimmed */
};

/** Starts and cancels the timers. */
extern const struct control_component control_housekeeping_component;
