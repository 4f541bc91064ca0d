/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Applies the configured policies. The prefix policy decides which keys clients may write and which
 * keys are replicated to which peer. The queue policies set the limits and behaviour of queues by
 * name. All functions run on the control thread.
 */

#include <base/util/units.h>
#include <base/util/bytes.h>
#include <node/control/core/component.h>

/**
 * Checks the zone of every peer again, and notifies the broker of a change. Call this function once
 * a second.
 */
void control_policy_check_zones(struct rp_control *ctl);

/* The next three functions are callbacks of the broker. `ctx` is the struct rp_control. */

/** Returns true if `key` may be replicated to `node` and accepted from `node`. */
bool control_policy_may_replicate(void *ctx, uint64_t node, struct rp_span key);

/** Returns true if `node` is known to be in the zone of this node. */
bool control_policy_same_zone(void *ctx, uint64_t node);

/**
 * Returns whether a local client may write `key`, which is false if the option readonly_prefix
 * covers the key. `ctx` is the struct rp_control.
 */
bool control_policy_writable(void *ctx, struct rp_span key);

/** Applies the policies at startup and on a reload. */
extern const struct control_component control_policy_component;
