/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Explains why the bundle of links to a peer is down. The links themselves remember only their last
 * failure, which says nothing if they have never dialed, and misleads once the fault has changed.
 * All functions run on the control thread.
 */

#include <cluster/link/link.h>
#include <node/control/core/env.h>

/** The causes of a bundle that is down. If several apply, the first one counts. */
enum control_link_cause {
	CONTROL_LINK_UP,
	CONTROL_LINK_NOT_OFFERED,     /**< the peer offers no links, and is meant to use gRPC */
	CONTROL_LINK_OTHER_TRANSPORT, /**< only one of the two nodes has a DPDK port */
	CONTROL_LINK_MISMATCH,	      /**< see link_mismatch.h */
	CONTROL_LINK_PEER_DOWN,	      /**< the peer does not answer at its peer URL either */
	CONTROL_LINK_NO_ROUTE,	      /**< no port reaches any of the peer's link addresses */
	CONTROL_LINK_PORT_DOWN,	      /**< the ports of all paths are down */
	CONTROL_LINK_HELD_DOWN,
	CONTROL_LINK_REFUSED,
	CONTROL_LINK_SILENT, /**< no connection comes about */
};

/**
 * Finds the present cause.
 *
 * @param bundle The bundle as the shard that leads the links sees it.
 * @param text Receives the cause for an operator, or "" if the bundle is up.
 */
enum control_link_cause control_link_reason(const struct control_env *env,
	const struct rp_link_info *bundle, char *text, size_t text_size);

/** Returns the index of the only port through which the peer could be reached, or else -1. */
int control_link_only_port(const struct control_env *env, const struct rp_link_info *bundle);
