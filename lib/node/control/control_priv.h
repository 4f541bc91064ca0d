/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The assembly of the control thread, which owns the environment and the event loop. Only the files
 * at the top of this folder and the unit tests may include this header.
 */

#include <stdatomic.h>

#include <node/control/clients/etcd_backend.h>
#include <node/control/clients/listeners.h>
#include <node/control/clients/local_client.h>
#include <node/control/clients/logins.h>
#include <node/control/clients/peer_service.h>
#include <node/control/control.h>
#include <node/control/core/module.h>
#include <node/control/core/snapshots.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/control/lifecycle/housekeeping.h>
#include <node/control/lifecycle/stop.h>
#include <node/control/clients/raft_backend.h>
#include <node/control/cluster/raft_transport.h>

struct rp_control {
	struct control_env env;
	struct control_components components;

	/* The event loop. */
	struct rp_loop_fd ring_watch;
	struct rp_loop_signals signals;
	void (*wake_fn)(void *ctx); /**< see rp_control_on_wake() */
	void *wake_ctx;
	/** Set by any thread. The event loop clears the flag and calls wake_fn. */
	_Atomic bool woken;
	bool alone; /**< the first sync found no peer */
};

/** Creates all components, and fills in ctl->components. `config` supplies the secrets. */
void control_assemble(struct rp_control *ctl, const struct rp_control_config *config);
