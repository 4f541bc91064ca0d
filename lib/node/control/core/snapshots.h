/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Requests the snapshots of the shards through the queue proxy. All functions run on the control
 * thread.
 */

#include <node/admin/snapshots.h>
#include <node/control/core/queue_proxy_host.h>

struct control_snapshots;

/** Creates the component, as component.h describes. */
struct control_snapshots *control_snapshots_create(
	struct control_env *env, struct control_queue_proxy_host *host);

/** Returns the snapshots. The address is valid at once, and the contents after the start. */
struct rp_snapshots *control_snapshots_get(struct control_snapshots *s);

/** Allocates and frees the snapshots. */
extern const struct control_component control_snapshots_component;
