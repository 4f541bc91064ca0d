/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The graceful stop of a node, which SIGTERM, SIGINT or rp_control_request_stop() starts. Each
 * phase ends when its work is done or its timeout expires. All functions run on the control thread.
 */

#include <stdatomic.h>
#include <stdint.h>

#include <base/loop/loop.h>
#include <node/control/core/component.h>

/** The phases of a stop, in order. */
enum control_stop_state {
	CONTROL_STOP_NONE,
	/**
	 * The node still serves until the stop is safe and the sinks have finished their writes,
	 * for up to stop.grace_ms.
	 */
	CONTROL_STOP_WAITING,
	/**
	 * The listeners are closed, and the shards transfer their queues, for up to stop.grace_ms.
	 */
	CONTROL_STOP_TRANSFERRING,
	/** The client connections and the links close. */
	CONTROL_STOP_CLOSING,
	/** The event loop ends. */
	CONTROL_STOP_DONE,
};

/** The state of the component. */
struct control_stop {
	enum control_stop_state state;
	uint64_t wait_deadline_ns; /**< loop time at which CONTROL_STOP_WAITING times out */
	bool has_logged_wait;
	uint32_t shards_done; /**< shards that have finished the current phase */
	struct rp_loop_timer timer;
	/** set by any thread; the event loop clears the flag and begins the stop */
	_Atomic bool requested;
};

/** Starts the stop. A repeated call ends CONTROL_STOP_WAITING, or else ends the loop at once. */
void control_stop_begin(struct rp_control *ctl);

/**
 * Records that a shard has finished a phase; a callback of the broker. `ctx` is the struct
 * rp_control.
 */
void control_stop_on_shard_done(void *ctx, unsigned shard, uint32_t phase);

/** Sets up and cancels the timer. */
extern const struct control_component control_stop_component;
