/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs the broker (node/broker) on the control thread. The broker performs no I/O, so this
 * component supplies its time, its ring messages and its callbacks. All functions run on the
 * control thread.
 */

#include <stdint.h>

#include <base/loop/loop.h>
#include <node/control/core/component.h>

/** The state of the component. The broker itself is in struct rp_control. */
struct control_broker_host {
	bool alone;		  /**< the first sync found no peer */
	struct rp_loop_task task; /**< runs the broker and the etcd services; see control_kick() */
	struct rp_loop_timer timer; /**< triggers the next run at the earliest deadline */
	uint64_t timer_ns;	    /**< the loop time for which `timer` is set */
};

/**
 * Passes one burst of messages from the shards' rings to the broker, and flushes the control
 * thread's service. Returns false if there was no work.
 */
bool control_broker_host_receive(struct rp_control *ctl);

/**
 * Runs the work that event handlers have left for the etcd services and the key-value store. Call
 * this function after every loop iteration that handled an event, because that work has no event of
 * its own.
 */
void control_broker_host_after_events(struct rp_control *ctl);

/**
 * Creates and destroys the broker, and publishes changes of name, zone and drain state to peers.
 */
extern const struct control_component control_broker_host_component;

/** Reports that the node is ready, if it is. Call this function when either store becomes ready. */
void control_broker_host_announce(struct rp_control *ctl);
