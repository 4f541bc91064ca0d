/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs the stop guard (node/raft_adapter/stop_guard.h), and implements Admin.SafeToStop. Without
 * data_dir, the guard finds every stop safe and records nothing. Admin.SafeToStop also checks that
 * the memory queues fit on the peers, and that the node could join again. All functions run on the
 * control thread.
 */

#include <node/admin/snapshots.h>
#include <node/control/catalog/catalog.h>
#include <node/control/core/phase.h>
#include <node/control/durable/durable.h>
#include <node/raft_adapter/stop_report.h>

struct rp_admin;

struct control_safety;

/**
 * Creates the component, as component.h describes.
 *
 * @param on_refill Called when `awaits_refill` may have changed.
 */
struct control_safety *control_safety_create(
	struct control_env *env, void (*on_refill)(void *ctx), void *ctx);

/** Sets the node's intent; see rp_stop_guard_intend(). */
void control_safety_intend(struct control_safety *safety, enum rp_stop_kind kind, bool is_firm);

/** Works as rp_stop_guard_leave(). Returns true without data_dir. */
bool control_safety_leave(struct control_safety *safety);

/** Starts a check now. Call this function when the member has caught up with Raft. */
void control_safety_update(struct control_safety *safety);

/**
 * Returns the number of messages that durable queues lose with this node. The shards must have
 * stopped.
 */
uint64_t control_safety_messages_lost(struct control_safety *safety);

/** Receives the answer of control_safety_ask(), which is valid during the call. */
typedef void (*control_safety_fn)(void *ctx, const struct rp_stop_reasons *reasons);

/**
 * Asks what a stop would do to Raft and to all queues now, as Admin.SafeToStop does.
 *
 * @param done Called once with `ctx`, unless the node stops first.
 */
void control_safety_ask(struct control_safety *safety, control_safety_fn done, void *ctx);

/** Registers Admin.SafeToStop. Returns 0 or -errno. */
int control_safety_admin_register(struct control_safety *safety, struct rp_admin *admin);

/** Runs the checks. The component follows the durable queues. */
extern const struct control_component control_safety_component;

/** Returns the result of the latest check. */
const struct rp_stop_report *control_safety_report(const struct control_safety *safety);
