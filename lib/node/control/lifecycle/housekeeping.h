/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The periodic work of the control thread: the clock, certificate changes, health, zones, the heap
 * and the ports' link state. All functions run on the control thread.
 */

#include <stdint.h>

#include <base/loop/loop.h>
#include <node/control/core/component.h>

/** The recent sizes of something that lives on the heap. */
struct control_heap_use {
	uint64_t bytes;	     /**< the size a second ago */
	uint64_t peak_bytes; /**< the largest size since the heap was last trimmed */
};

/** The state of the component. */
struct control_housekeeping {
	struct rp_loop_timer second_timer, port_timer;
	struct control_heap_use store, queues;
	unsigned settled_s; /**< how long the store and the queues have not shrunk */
};

/** Starts and cancels the timers. */
extern const struct control_component control_housekeeping_component;
