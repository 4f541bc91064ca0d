/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Bounds on the work and the memory that one request can cause (docs/reference/limits.md). The gRPC
 * server keeps the accounts. This file tells the server who a caller is and what a request costs.
 */

#include <stdlib.h>

#include "auth_priv.h"

/* The largest request that the node decodes for a caller who has not logged in. */
#define ANONYMOUS_REQUEST_BYTES 8192
/* The cost of one allocation beyond its size: the allocator's header and the converted form. */
#define DECODE_BLOCK_BYTES 128
/* A request may decode to twice its size, plus this much, plus a share for each txn operation. */
#define DECODE_BASE_BYTES (1u << 20)
#define DECODE_OP_BYTES 2048
/* A caller with less than this fraction of a pool is admitted even when the pool is full. */
#define POOL_SHARES 64

void etcd_admit(const struct etcd_method *m, struct rp_grpc_call *call)
{
	struct rp_grpc_conn *conn = rp_grpc_call_conn(call);
	const struct etcd_conn *peer = rp_grpc_conn_user(conn);
	struct rp_etcd_caller caller = {0};

	if (peer && peer->proved)
		return;
	if (m->of_nodes) {
		rp_grpc_call_restrict(call, ANONYMOUS_REQUEST_BYTES, RP_GRPC_PERMISSION_DENIED,
			ETCD_TEXT_NOT_PROVED);
	} else if (!m->e->auth->enabled) {
		rp_grpc_conn_identify(conn, RP_GRPC_CLIENT, NULL);
	} else if (!rp_grpc_conn_has_user(conn)) {
		/* A valid token or certificate identifies the connection as a side effect. */
		etcd_auth_identify(m->e, call, &caller);
		if (caller.auth_code != RP_GRPC_OK)
			rp_grpc_call_restrict(call, ANONYMOUS_REQUEST_BYTES,
				RP_GRPC_UNAUTHENTICATED, AUTH_TEXT_BAD_TOKEN);
		else if (!caller.user)
			rp_grpc_call_restrict(call, ANONYMOUS_REQUEST_BYTES,
				RP_GRPC_INVALID_ARGUMENT,
				m->auth == ETCD_AUTH_OPEN ? "etcdserver: request is too large"
							  : AUTH_TEXT_USER_EMPTY);
	}
}

bool etcd_pool_refuses(struct rp_etcd *e, struct rp_grpc_call *call, uint64_t used)
{
	uint32_t size = e->config.waiting_calls_max;

	if (used < size || rp_grpc_call_caller_holds(call) <= size / POOL_SHARES)
		return false;
	etcd_refuse(call, RP_GRPC_RESOURCE_EXHAUSTED, "etcdserver: too many requests");
	return true;
}

uint32_t etcd_txn_total_max(const struct rp_etcd *e)
{
	return rp_kv_txn_ops_max(e->kv) * ETCD_TXN_TOTAL_FACTOR;
}

/* Frees are not subtracted, so the limit also bounds the copying that merged fields cause. */
struct decode_budget {
	size_t used, limit;
};

static void *decode_alloc(void *ctx, size_t size)
{
	struct decode_budget *budget = ctx;

	budget->used += size + DECODE_BLOCK_BYTES;
	return budget->used <= budget->limit ? malloc(size) : NULL;
}

static void decode_free(void *ctx, void *p)
{
	free(p);
}

void *etcd_decode(const struct rp_etcd *e, const ProtobufCMessageDescriptor *d, const uint8_t *data,
	size_t length, size_t *bytes)
{
	struct decode_budget budget = {.limit = 2 * length + DECODE_BASE_BYTES +
						(size_t)etcd_txn_total_max(e) * DECODE_OP_BYTES};
	ProtobufCAllocator allocator = {decode_alloc, decode_free, &budget};
	ProtobufCMessage *m = protobuf_c_message_unpack(d, &allocator, length, data);

	if (bytes)
		*bytes = budget.used;
	return m;
}
