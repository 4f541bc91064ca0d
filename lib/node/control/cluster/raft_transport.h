/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Carries the messages of the Raft member, answers Raft.Join, and keeps the peers in line with the
 * members. The component does nothing in broadcast mode. All functions run on the control thread.
 */

#include <node/control/cluster/peers.h>
#include <node/control/raft/raft.h>

#define RAFT_PATH_STREAM "/ringpost.v1.Raft/Stream"

struct control_raft_transport;

/** Creates the component, as component.h describes. */
struct control_raft_transport *control_raft_transport_create(struct control_env *env);

/** Offers the Raft service. At shutdown, the server and the channels must have been destroyed. */
extern const struct control_component control_raft_transport_component;
