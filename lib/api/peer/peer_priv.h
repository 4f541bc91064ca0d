/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declarations that the files of the Peer service share. service.c has the methods, and
 * connection.c tracks which connections belong to peers.
 *
 * All functions run on the control thread.
 */

#include <api/peer/service.h>

struct rp_peer_service {
	struct rp_rpc *rpc;
	uint64_t connection_last; /**< The id of the newest connection that called Prove. */
};

/** Returns the peer state of the call's connection, and creates the state on first use. */
struct rp_rpc_peer_conn *peer_conn_get(struct rp_peer_service *service, struct rp_grpc_call *call);

/**
 * Checks that the call's connection has completed the Prove handshake.
 *
 * @return The state of the connection, or NULL if the call was finished with PERMISSION_DENIED.
 */
const struct rp_rpc_peer_conn *peer_conn_require(
	struct rp_peer_service *service, struct rp_grpc_call *call);
