/* SPDX-License-Identifier: Apache-2.0 */
/* The methods of ringpost.v1.Peer, and the life cycle of the service. See service.h. */
#include <errno.h>
#include <stdlib.h>

#include <api/rpc/call.h>
#include <base/util/assert.h>
#include <kv/mvcc/lease.h>
#include <ringpost/v1/peer.pb-c.h>

#include "peer_priv.h"

/* A unary call that waits for the backend. */
struct peer_call {
	struct rp_call base;
};

static const struct rp_call_type call_type = {.bytes = sizeof(struct peer_call)};

static void on_prove(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_peer_service *service = ctx;
	const struct rp_peer_backend *p = service->rpc->backend->peer;
	struct rp_peer_prove prove;
	struct peer_call *c;

	if (rp_peer_decode_prove((struct rp_span){.data = data, .length = length}, &prove)) {
		rp_rpc_refuse_malformed(service->rpc, call, "ProveRequest");
		return;
	}
	c = rp_call_new(service->rpc, call, &call_type, NULL);
	if (!c)
		return;
	prove.address = rp_http_conn_peer(rp_grpc_call_conn(call));
	prove.tls = rp_http_conn_is_tls(rp_grpc_call_conn(call));
	prove.peer_port = rp_http_conn_is_on_peer_port(rp_grpc_call_conn(call));
	p->prove(p->ctx, c->base.node.key, peer_conn_get(service, call)->id, &prove);
}

/*
 * Creates a pending call and sets `*node` to the id of the peer. Returns NULL if the call was
 * refused, for example because the connection has not passed Prove.
 */
static struct peer_call *peer_call_new(
	struct rp_peer_service *service, struct rp_grpc_call *call, uint64_t *node)
{
	const struct rp_rpc_peer_conn *conn = peer_conn_require(service, call);

	if (!conn)
		return NULL;
	*node = conn->node;
	return rp_call_new(service->rpc, call, &call_type, NULL);
}

static void on_apply(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_peer_service *service = ctx;
	const struct rp_peer_backend *p = service->rpc->backend->peer;
	uint64_t node;
	struct peer_call *c = peer_call_new(service, call, &node);

	if (c)
		p->apply(p->ctx, c->base.node.key, node,
			(struct rp_span){.data = data, .length = length});
}

static void on_sync(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_peer_service *service = ctx;
	const struct rp_peer_backend *p = service->rpc->backend->peer;
	uint64_t node;
	struct peer_call *c = peer_call_new(service, call, &node);

	if (c)
		p->sync(p->ctx, c->base.node.key, node,
			(struct rp_span){.data = data, .length = length});
}

static void on_deliver_one(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_peer_service *service = ctx;
	const struct rp_peer_backend *p = service->rpc->backend->peer;
	struct rp_span frame;
	struct peer_call *c;
	uint64_t node;

	if (rp_peer_decode_frame((struct rp_span){.data = data, .length = length}, &frame)) {
		rp_rpc_refuse_malformed(service->rpc, call, "Frame");
		return;
	}
	c = peer_call_new(service, call, &node);
	if (!c)
		return;
	p->deliver_one(p->ctx, c->base.node.key, node, frame);
}

/*
 * Returns the state and the remaining time of a lease as this node sees them. With `renew`, a live
 * lease that this node owns is renewed first.
 */
static struct rp_api_lease_time lease_time(struct rp_peer_service *service, int64_t id, bool renew)
{
	struct rp_api_lease_time t = {.state = RP_API_LEASE_NONE};
	uint64_t now_ns = rp_rpc_now_ns(service->rpc);
	struct rp_kv_lease l;

	if (rp_kv_lease_get(service->rpc->kv, id, 0, &l)) {
		if (l.expiry_ns == RP_NEVER)
			t.state = RP_API_LEASE_MOVED;
		else if (l.expiry_ns <= now_ns)
			t.state = RP_API_LEASE_EXPIRED;
		else
			t.state = RP_API_LEASE_LIVE;
	}
	if (t.state != RP_API_LEASE_LIVE)
		return t;
	if (renew)
		(void)rp_kv_lease_keepalive(service->rpc->kv, id, now_ns);
	if (rp_kv_lease_get(service->rpc->kv, id, now_ns, &l)) {
		t.ttl_s = l.ttl_s;
		t.left_s = l.left_s;
	}
	return t;
}

static void on_lease(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_peer_service *service = ctx;
	Ringpost__V1__LeaseTime response = RINGPOST__V1__LEASE_TIME__INIT;
	Ringpost__V1__LeaseAsk *m = rp_rpc_unpack(
		service->rpc, call, &ringpost__v1__lease_ask__descriptor, data, length);
	struct rp_api_lease_time t;

	if (!m)
		return;
	if (peer_conn_require(service, call)) {
		t = lease_time(service, m->lease, m->renew);
		response.state = (Ringpost__V1__LeaseState)t.state;
		response.ttl_s = t.ttl_s;
		response.left_s = t.left_s;
		rp_rpc_reply(call, &response.base);
	}
	rp_rpc_message_free(&m->base);
}

static void on_definitions(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_peer_service *service = ctx;
	const struct rp_peer_backend *p = service->rpc->backend->peer;
	Ringpost__V1__DefinitionsRequest *m = rp_rpc_unpack(
		service->rpc, call, &ringpost__v1__definitions_request__descriptor, data, length);
	struct peer_call *c;
	uint64_t node;

	if (!m)
		return;
	if ((c = peer_call_new(service, call, &node)))
		p->definitions(p->ctx, c->base.node.key, m->revision);
	rp_rpc_message_free(&m->base);
}

static const struct rp_grpc_call_ops prove_ops = {
	.on_message = on_prove, .on_cancel = rp_call_on_cancel};
static const struct rp_grpc_call_ops apply_ops = {
	.on_message = on_apply, .on_cancel = rp_call_on_cancel};
static const struct rp_grpc_call_ops sync_ops = {
	.on_message = on_sync, .on_cancel = rp_call_on_cancel};
static const struct rp_grpc_call_ops deliver_one_ops = {
	.on_message = on_deliver_one, .on_cancel = rp_call_on_cancel};
static const struct rp_grpc_call_ops lease_ops = {.on_message = on_lease};
static const struct rp_grpc_call_ops definitions_ops = {
	.on_message = on_definitions, .on_cancel = rp_call_on_cancel};

/* Sends an already encoded response unless the peer has gone, and frees the pending call. */
static void reply_bytes(struct peer_call *c, const void *data, size_t length)
{
	if (c->base.call)
		rp_grpc_call_reply(c->base.call, data, length);
	else
		c->base.rpc->stats.results_dropped++;
	rp_call_free(&c->base);
}

void rp_peer_reply(struct rp_peer_service *service, uint64_t token, struct rp_span response)
{
	struct peer_call *c = rp_call_find(service->rpc, token, &call_type);

	if (c)
		reply_bytes(c, response.data, response.length);
}

void rp_peer_fail(
	struct rp_peer_service *service, uint64_t token, int grpc_status, const char *text)
{
	struct peer_call *c = rp_call_find(service->rpc, token, &call_type);

	if (c)
		rp_call_fail(&c->base, grpc_status, text);
}

void rp_peer_reply_prove(struct rp_peer_service *service, uint64_t token, uint64_t peer_node,
	const struct rp_peer_prove_reply *reply)
{
	struct peer_call *c = rp_call_find(service->rpc, token, &call_type);
	size_t length;
	void *message;

	if (!c)
		return;
	if (reply->proved && c->base.call) {
		struct rp_rpc_peer_conn *conn = peer_conn_get(service, c->base.call);

		conn->proved = true;
		conn->node = peer_node;
		rp_http_conn_identify(rp_grpc_call_conn(c->base.call), RP_HTTP_TRUSTED, NULL);
	}
	message = rp_peer_encode_prove_reply(reply, &length);
	reply_bytes(c, message, length);
	free(message);
}

static const struct rp_rpc_method methods[] = {
	{RP_PEER_PATH_PROVE, RP_GRPC_UNARY, &prove_ops, true},
	{RP_PEER_PATH_APPLY, RP_GRPC_UNARY, &apply_ops, false},
	{RP_PEER_PATH_SYNC, RP_GRPC_UNARY, &sync_ops, false},
	{RP_PEER_PATH_DELIVER_ONE, RP_GRPC_UNARY, &deliver_one_ops, false},
	{RP_PEER_PATH_LEASE, RP_GRPC_UNARY, &lease_ops, true},
	{RP_PEER_PATH_DEFINITIONS, RP_GRPC_UNARY, &definitions_ops, false},
};

struct rp_rpc_service rp_peer_service_methods(struct rp_peer_service *service)
{
	return (struct rp_rpc_service){.methods = methods,
		.count = service->rpc->backend->peer ? RP_ARRAY_SIZE(methods) : 0,
		.ctx = service,
		.peers_only = true};
}

struct rp_peer_service *rp_peer_service_create(struct rp_rpc *rpc)
{
	struct rp_peer_service *service = calloc(1, sizeof(*service));

	RP_ASSERT(service != NULL);
	service->rpc = rpc;
	return service;
}

void rp_peer_service_destroy(struct rp_peer_service *service)
{
	if (!service)
		return;
	free(service);
}
