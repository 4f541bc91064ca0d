/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The server side of the peer service: passes the calls of authenticated peers to the broker, and
 * returns the responses. All functions run on the control thread.
 */

#include <api/peer/peer.h>
#include <node/control/core/component.h>

/**
 * Returns the callbacks that connect the peer service to this node. The result borrows `ctl` as the
 * callbacks' context.
 */
struct rp_peer_backend control_peer_service_backend(struct rp_control *ctl);

/**
 * Completes a peer's DeliverOne call; a callback of the broker.
 *
 * @param ctx The struct rp_control.
 * @param failed The shard has refused the frame.
 */
void control_peer_service_respond(void *ctx, uint64_t token, bool failed);
