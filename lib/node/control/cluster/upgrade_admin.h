/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Implements Admin.FinishUpgrade. The method has no state, and runs on the control thread. */

#include <node/control/cluster/peers.h>
#include <node/control/raft/raft.h>

struct rp_admin;

/** Registers the method. Returns 0 or -errno. */
int control_upgrade_admin_register(struct control_env *env, struct rp_admin *admin);
