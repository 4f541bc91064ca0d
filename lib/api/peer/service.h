/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The server side of ringpost.v1.Peer, the gRPC service that the control threads of a cluster use
 * among themselves (proto/ringpost/v1/peer.proto).
 *
 * A connection must first call Prove to show that the other side knows the cluster secret. Until
 * then every other method is refused with PERMISSION_DENIED. The service answers Lease from the
 * store. Every other request goes to a callback of struct rp_peer_backend (peer.h) with a
 * token. The node completes each token exactly once, during the callback or later, with one of the
 * functions below. A result for a call that no longer exists is counted and dropped.
 *
 * All functions run on the control thread.
 */

#include <api/peer/peer.h>
#include <api/rpc/method.h>
#include <api/rpc/rpc.h>

struct rp_peer_service;

/**
 * Creates the service.
 *
 * @param rpc Borrowed; must outlive the service.
 * @return The service; never NULL.
 */
struct rp_peer_service *rp_peer_service_create(struct rp_rpc *rpc);

/** Frees the service; `service` may be NULL. The gRPC server must have been destroyed before. */
void rp_peer_service_destroy(struct rp_peer_service *service);

/** Returns the methods for the interceptor. The table is empty if the node has no peer backend. */
struct rp_rpc_service rp_peer_service_methods(struct rp_peer_service *service);

/**
 * Completes Apply, Sync or DeliverOne successfully.
 *
 * @param response The encoded response, which is empty for DeliverOne. Copied.
 */
void rp_peer_reply(struct rp_peer_service *service, uint64_t token, struct rp_span response);

/**
 * Completes any request with an error.
 *
 * @param text The status message, which is copied.
 */
void rp_peer_fail(
	struct rp_peer_service *service, uint64_t token, int grpc_status, const char *text);

/**
 * Completes one step of the Prove handshake.
 *
 * @param peer_node If `reply->proved` is set, the connection belongs to this node until the
 *   connection closes.
 * @param reply The response, which is copied.
 */
void rp_peer_reply_prove(struct rp_peer_service *service, uint64_t token, uint64_t peer_node,
	const struct rp_peer_prove_reply *reply);
