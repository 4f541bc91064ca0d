/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Drain: moves all work off this node, so that the node can stop without losing messages.
 *
 * A drain starts only if a stop is safe (safety.h), or if the operator forces the drain. A queue
 * that fits on no other node keeps a drain from finishing, but not from moving the other queues.
 * The node refuses new consumers and reports that it is not ready. The shards transfer their queues
 * to peers and evict their consumers. This component polls the shards until nothing is left, and
 * then stops the node if the operator has asked for that. All functions run on the control thread.
 */

#include <durable/placement/safety.h>
#include <node/admin/admin.h>
#include <node/admin/snapshots.h>
#include <node/control/server/resource_limits.h>
#include <node/control/durable/safety.h>

struct control_drain;

/** Creates the component, as component.h describes. */
struct control_drain *control_drain_create(struct control_env *env);

/**
 * Asks for a drain, unless one is in progress.
 *
 * @param flags A set of enum rp_drain_flag. Only a cancellation or a refusal undoes a flag.
 * @param exit_fd -1, or the socket of a client that waits for the exit. The component takes over
 *   the socket and keeps the socket open, so the client sees the connection close when the node
 *   has gone.
 */
void control_drain_begin(struct control_drain *d, unsigned flags, int exit_fd);

/** Cancels a drain, if one is in progress, and closes the sockets of the waiting clients. */
void control_drain_cancel(struct control_drain *d);

/**
 * Makes a member that has fallen behind shed its work as in a drain, or ends that. Call this
 * function when control_is_behind() has changed.
 */
void control_drain_follow_member(struct control_drain *d);

/**
 * Returns the remaining work from the latest snapshots, and notes that a client is being informed.
 */
struct rp_admin_drain_progress control_drain_report(struct control_drain *d);

/** Sets up the timer, and releases the waiting clients at shutdown. */
extern const struct control_component control_drain_component;

/** Returns true if the node drains, and the operator has forced the drain. */
bool control_drain_is_forced(const struct control_drain *d);
