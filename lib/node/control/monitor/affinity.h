/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Finds the polling shards that are no longer pinned to their CPU. The kernel resets the affinity
 * of every thread when a cpuset changes, and so does `taskset -a`. Runs on the control thread.
 */

#include <node/admin/admin.h>
#include <node/control/core/env.h>

/** Calls `fn` with `arg` for each such shard. */
void control_affinity_check(const struct control_env *env, rp_admin_warning_fn fn, void *arg);
