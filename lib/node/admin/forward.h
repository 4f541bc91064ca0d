/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Forwards an Admin call to another node, so that an administrator reaches the whole cluster
 * through one node.
 *
 * The caller names the node in the metadata `ringpost-node`, as a hexadecimal id. This node passes
 * the request unchanged to the same method of ringpost.v1.PeerAdmin, over the authenticated
 * connection to that peer, and passes the response back. All functions run on the control thread.
 */

#include <node/admin/admin.h>

/** The largest request that a node forwards or accepts from a peer. */
#define ADMIN_FORWARD_REQUEST_BYTES 8192
/** The metadata that a forwarded call has if admin_call_reads_messages() is true for its caller. */
#define ADMIN_FORWARD_READS_MESSAGES "ringpost-reads-messages"

/** Returns true if peers may call the Admin method with this name, such as "Status". */
bool admin_forward_allows(const char *method);

/**
 * Forwards a call if its metadata names another node. The caller has already passed the access
 * check.
 *
 * @param method The method's name in admin.proto.
 * @param data The serialized request, of `length` bytes, which is copied.
 * @param reads_messages The result of admin_call_reads_messages().
 * @return false if this node must handle the call. Otherwise the call has been forwarded or failed.
 */
bool admin_forward(struct rp_admin *admin, struct rp_grpc_call *call, const char *method,
	const uint8_t *data, size_t length, bool reads_messages);

/** Cancels the peer's work for a cancelled call. Returns false if the call was not forwarded. */
bool admin_forward_cancel(struct rp_admin *admin, const struct rp_grpc_call *call);
