/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declarations that the files of the Peer service share. service.c has the unary methods, deliver.c
 * has the Deliver stream, and connection.c tracks which connections belong to peers.
 *
 * All functions run on the control thread.
 */

#include <api/peer/service.h>
#include <base/util/list.h>

struct rp_peer_service {
	struct rp_rpc *rpc;
	struct rp_hmap delivers;  /**< The Deliver frames that await a result, by token. */
	uint64_t connection_last; /**< The id of the newest connection that called Prove. */
};

/** The handler of the Deliver stream. */
extern const struct rp_grpc_call_ops peer_deliver_ops;

/** Returns the peer state of the call's connection, and creates the state on first use. */
struct rp_rpc_peer_conn *peer_conn_get(struct rp_peer_service *service, struct rp_grpc_call *call);

/**
 * Checks that the call's connection has completed the Prove handshake.
 *
 * @return The state of the connection, or NULL if the call was finished with PERMISSION_DENIED.
 */
const struct rp_rpc_peer_conn *peer_conn_require(
	struct rp_peer_service *service, struct rp_grpc_call *call);

/**
 * Sends the result of one frame on the Deliver stream that brought the frame.
 *
 * @param response The response frame, which is copied.
 * @param status,text A gRPC status and its message; 0 and "" on success.
 * @return false if no frame has the token, which may then belong to a unary call.
 */
bool peer_deliver_complete(struct rp_peer_service *service, uint64_t token, struct rp_span response,
	int status, const char *text);
