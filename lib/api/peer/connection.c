/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tracks which gRPC connections belong to peers. The state is attached to a connection at the first
 * Prove call, and is freed when the connection closes.
 */

#include <stdlib.h>

#include <base/util/alloc.h>

#include "peer_priv.h"

static void on_conn_close(void *user)
{
	struct rp_rpc_peer_conn *conn = user;
	const struct rp_peer_backend *p = conn->rpc->backend->peer;

	if (p && p->connection_closed)
		p->connection_closed(p->ctx, conn->id);
	free(conn);
}

struct rp_rpc_peer_conn *peer_conn_get(struct rp_peer_service *service, struct rp_grpc_call *call)
{
	struct rp_http_conn *conn = rp_grpc_call_conn(call);
	struct rp_rpc_peer_conn *c = rp_http_conn_user(conn);

	if (c)
		return c;
	c = rp_zalloc(sizeof(*c));
	c->rpc = service->rpc;
	c->id = ++service->connection_last;
	rp_http_conn_set_user(conn, c, on_conn_close);
	return c;
}

const struct rp_rpc_peer_conn *peer_conn_require(
	struct rp_peer_service *service, struct rp_grpc_call *call)
{
	struct rp_rpc_peer_conn *conn = rp_http_conn_user(rp_grpc_call_conn(call));

	if (conn && conn->proved)
		return conn;
	service->rpc->stats.peer_unproved++;
	rp_rpc_refuse(call, RP_GRPC_PERMISSION_DENIED, RP_RPC_TEXT_NOT_PROVED);
	return NULL;
}
