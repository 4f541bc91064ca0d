/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides whether a peer is in the zone of this node. Keys below zone_prefix are replicated only
 * inside a zone. All functions run on the control thread.
 */

#include <node/control/core/component.h>

struct control_peer;

/**
 * Updates peer->in_zone from the option peer_zones and from the peer's node record. Logs an error
 * if the two disagree.
 *
 * @return True if peer->in_zone has changed.
 */
bool control_zone_update(struct control_peer *peer, const struct rp_conf *conf);
