/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Drain: moves all work off this node, so that the node can stop without losing messages.
 *
 * A drain starts only if a stop is safe (safety.h), or if the operator forces the drain.
 * The node refuses new consumers and reports that it is not ready. The shards transfer their queues
 * to peers and evict their consumers. This component polls the shards until nothing is left, and
 * then stops the node if the operator has asked for that. All functions run on the control thread.
 */

#include <base/loop/loop.h>
#include <durable/safety.h>
#include <node/admin/admin.h>
#include <node/control/core/component.h>

/** The most clients that can wait for the node to exit. One more replaces the oldest. */
#define CONTROL_EXIT_WAITERS_MAX 16u

/** The stages of a drain, in order. A cancellation returns from any stage to CONTROL_DRAIN_OFF. */
enum control_drain_state {
	CONTROL_DRAIN_OFF,
	/** The node serves as usual until the answer. A refusal returns to CONTROL_DRAIN_OFF. */
	CONTROL_DRAIN_ASKING,
	/**
	 * The sinks finish their writes. The queues stay, so that the sinks can send their acks.
	 */
	CONTROL_DRAIN_FLUSHING_SINKS,
	/** The shards transfer their queues and evict their consumers. */
	CONTROL_DRAIN_TRANSFERRING,
	/**
	 * Nothing is left, and a stop is safe. If either changes, the state returns to
	 * CONTROL_DRAIN_TRANSFERRING.
	 */
	CONTROL_DRAIN_DRAINED,
};

/** The state of the component. */
struct control_drain {
	enum control_drain_state state;
	unsigned flags;			  /**< a set of enum rp_drain_flag */
	char refusal[RP_STOP_TEXT_BYTES]; /**< why the last drain has not started, or "" */
	uint64_t drained_ns; /**< loop time from which the delay before the exit counts */
	struct rp_loop_timer timer;
	/** sockets of `drain --exit`; a circular buffer */
	int exit_waiters[CONTROL_EXIT_WAITERS_MAX];
	uint32_t exit_waiter_count; /**< the number of sockets ever added */
	bool exit_waiter_unaware; /**< no response has said "drained" since the last waiter came */
};

/**
 * Asks for a drain, unless one is in progress.
 *
 * @param flags A set of enum rp_drain_flag. Only a cancellation or a refusal undoes a flag.
 * @param exit_fd -1, or the socket of a client that waits for the exit. The component takes over
 * the socket and keeps the socket open, so the client sees the connection close when the node has
 * gone.
 */
void control_drain_begin(struct rp_control *ctl, unsigned flags, int exit_fd);

/** Cancels a drain, if one is in progress, and closes the sockets of the waiting clients. */
void control_drain_cancel(struct rp_control *ctl);

/**
 * Returns the remaining work from the latest snapshots, and notes that a client is being informed.
 */
struct rp_admin_drain_progress control_drain_report(struct rp_control *ctl);

/** Sets up the timer, and releases the waiting clients at shutdown. */
extern const struct control_component control_drain_component;
