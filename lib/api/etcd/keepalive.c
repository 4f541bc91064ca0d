/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The stream Lease.LeaseKeepAlive.
 *
 * Each lease has one owner, the node that tracks the lease's expiry. On the owner a renewal only
 * resets a timer and writes nothing. Any other node forwards the renewal to the owner.
 *
 * Every request gets one response, in order. While a request waits for the owner, for a write or
 * for space, the service stops reading the stream. A stream therefore has at most one request in
 * progress.
 */
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>

#include <etcdserverpb/lease.pb-c.h>
#include <kv/mvcc/lease.h>

#include "etcd_priv.h"

/*
 * The time limit for one request, which is etcd's request timeout. Another node adopts the leases
 * of a failed owner within this time.
 */
#define KEEPALIVE_MAX_NS (7 * RP_NS_PER_S)
/* The interval between queries to an owner that does not respond. */
#define KEEPALIVE_RETRY_NS (200 * RP_NS_PER_MS)

/* One LeaseKeepAlive stream and its current request. */
struct etcd_keepalive {
	struct rp_list link;	    /**< In rp_etcd_service.keepalives. */
	struct rp_list unsent_link; /**< In keepalives_unsent while the response waits for space. */
	struct rp_list wait_link;   /**< In keepalives_waiting until the owner is queried again. */
	struct rp_etcd_service *e;
	struct rp_grpc_call *call; /**< NULL if the client has gone while `in_flight` was set. */
	/** The lease id of the request, and the TTL and the revision for the response. */
	int64_t id, ttl, revision;
	uint64_t deadline_ns; /**< The time at which the request times out. */
	uint64_t retry_ns;    /**< The time of the next query, while in keepalives_waiting. */
	/** A revoke or a query is in progress, so the struct must not be freed. */
	bool in_flight;
	bool half_closed;
	/** `op` and `txn` hold the revoke that the backend is applying. */
	struct rp_kv_system_op op;
	struct rp_kv_txn txn;
};

static void keepalive_free(struct etcd_keepalive *k)
{
	rp_list_unlink(&k->link);
	rp_list_unlink(&k->unsent_link);
	rp_list_unlink(&k->wait_link);
	k->e->rpc->stats.lease_streams--;
	free(k);
}

static void keepalive_finish(struct etcd_keepalive *k, int code, const char *message)
{
	struct rp_grpc_call *call = k->call;

	rp_grpc_call_set_user(call, NULL);
	k->call = NULL;
	if (!k->in_flight)
		keepalive_free(k);
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, message);
}

/* Sends the response to the current request. Returns false if the stream has no space. */
static bool keepalive_send(struct etcd_keepalive *k)
{
	Etcdserverpb__LeaseKeepAliveResponse m = ETCDSERVERPB__LEASE_KEEP_ALIVE_RESPONSE__INIT;
	Etcdserverpb__ResponseHeader h = rp_rpc_header(k->e->rpc, k->revision);
	uint8_t data[128];
	size_t length;

	m.header = &h;
	m.id = k->id;
	m.ttl = k->ttl;
	length = etcdserverpb__lease_keep_alive_response__get_packed_size(&m);
	RP_ASSERT(length <= sizeof(data));
	etcdserverpb__lease_keep_alive_response__pack(&m, data);
	return rp_grpc_call_queued_bytes(k->call) <= ETCD_STREAM_OUT_BYTES &&
	       rp_grpc_call_send(k->call, data, length, 0) == 0;
}

/*
 * Responds with `ttl`, where 0 means that the lease does not exist. May end the stream and free
 * `k`.
 */
static void keepalive_respond(struct etcd_keepalive *k, int64_t ttl)
{
	k->ttl = ttl;
	if (!keepalive_send(k)) {
		rp_list_push_back(&k->e->keepalives_unsent, &k->unsent_link);
		rp_grpc_call_pause_reading(k->call);
	} else if (k->half_closed) {
		keepalive_finish(k, RP_GRPC_OK, NULL);
	}
}

/* Resumes reading after the backend's response. Returns false if the stream has ended instead. */
static bool keepalive_resume(struct etcd_keepalive *k, int status, const char *message)
{
	k->in_flight = false;
	if (!k->call) {
		keepalive_free(k);
		return false;
	}
	if (status != RP_GRPC_OK) {
		keepalive_finish(k, status, message);
		return false;
	}
	rp_grpc_call_resume_reading(k->call);
	return true;
}

/* Continues after the revoke of an expired lease. */
static void keepalive_written(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	/* The lease is gone, whether this write or an earlier one revoked the lease. */
	if (keepalive_resume(done_ctx, status, message))
		keepalive_respond(done_ctx, 0);
}

/*
 * Schedules another query after the owner did not respond, or ends the stream at the deadline. The
 * owner may be restarting, or another node may be about to adopt the lease.
 */
static void keepalive_wait(struct etcd_keepalive *k)
{
	uint64_t now_ns = rp_rpc_now_ns(k->e->rpc);

	if (now_ns >= k->deadline_ns) {
		keepalive_finish(k, RP_GRPC_UNAVAILABLE, RP_RPC_TEXT_TIMED_OUT);
		return;
	}
	k->retry_ns = now_ns + KEEPALIVE_RETRY_NS;
	rp_list_push_back(&k->e->keepalives_waiting, &k->wait_link);
}

/*
 * Revokes an expired lease. As in etcd, the client learns of the expiry only after the keys of the
 * lease have been deleted.
 */
static void keepalive_revoke(struct etcd_keepalive *k)
{
	rp_grpc_call_pause_reading(k->call);
	/*
	 * The Raft leader revokes the lease. A revoke from here could take effect under the next
	 * leader, after that leader has renewed the lease.
	 */
	if (k->e->backend->consensus) {
		keepalive_wait(k);
		return;
	}
	k->op = (struct rp_kv_system_op){.type = RP_KV_SYSTEM_REVOKE, .lease = k->id};
	k->txn = (struct rp_kv_txn){.system = &k->op, .system_count = 1};
	k->in_flight = true;
	k->e->backend->propose(k->e->backend->ctx, &k->txn, keepalive_written, k);
}

static void keepalive_on_owner_response(void *done_ctx, const struct rp_api_lease_time *t)
{
	struct etcd_keepalive *k = done_ctx;

	k->in_flight = false;
	if (!k->call) {
		keepalive_free(k);
		return;
	}
	switch (t->state) {
	case RP_API_LEASE_LIVE:
	case RP_API_LEASE_NONE:
		rp_grpc_call_resume_reading(k->call);
		keepalive_respond(k, t->state == RP_API_LEASE_LIVE ? t->ttl_s : 0);
		break;
	case RP_API_LEASE_EXPIRED:
		keepalive_revoke(k);
		break;
	case RP_API_LEASE_MOVED:
	case RP_API_LEASE_NO_RESPONSE:
		keepalive_wait(k);
		break;
	}
}

/*
 * Processes the current request: renews the lease here, revokes an expired lease, or queries the
 * owner.
 */
static void keepalive_run(struct etcd_keepalive *k)
{
	struct rp_etcd_service *e = k->e;
	struct rp_kv_lease lease;

	k->revision = rp_kv_revision(e->kv);
	switch (rp_kv_lease_keepalive(e->kv, k->id, rp_rpc_now_ns(e->rpc))) {
	case RP_KV_LEASE_NONE:
		keepalive_respond(k, 0);
		break;
	case RP_KV_LEASE_RENEWED:
		rp_kv_lease_get(e->kv, k->id, 0, &lease);
		keepalive_respond(k, lease.ttl_s);
		break;
	case RP_KV_LEASE_EXPIRED:
		keepalive_revoke(k);
		break;
	case RP_KV_LEASE_REMOTE:
		rp_kv_lease_get(e->kv, k->id, 0, &lease);
		k->in_flight = true;
		rp_grpc_call_pause_reading(k->call);
		etcd_lease_query_owner(e, &lease, true, keepalive_on_owner_response, k);
		break;
	}
}

static void keepalive_on_current(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	if (keepalive_resume(done_ctx, status, message))
		keepalive_run(done_ctx);
}

/* In Raft mode a barrier comes first, so that a deposed leader cannot renew a lease. */
static void keepalive_begin(struct etcd_keepalive *k)
{
	const struct rp_api_backend *b = k->e->backend;

	if (!b->consensus || b->consensus->barrier(b->consensus->ctx, keepalive_on_current, k)) {
		keepalive_run(k);
		return;
	}
	k->in_flight = true;
	rp_grpc_call_pause_reading(k->call);
}

static void keepalive_start(struct rp_grpc_call *call, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	struct etcd_keepalive *k;

	if (rp_rpc_refuse_if_stopped(e->rpc, call))
		return;
	if (rp_rpc_leader_missing(e->rpc, call)) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, "etcdserver: no leader");
		return;
	}
	k = rp_zalloc(sizeof(*k));
	k->e = e;
	k->call = call;
	rp_list_init(&k->unsent_link);
	rp_list_init(&k->wait_link);
	rp_list_push_back(&e->keepalives, &k->link);
	e->rpc->stats.lease_streams++;
	rp_grpc_call_set_user(call, k);
}

static void keepalive_message(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	struct etcd_keepalive *k = rp_grpc_call_user(call);
	Etcdserverpb__LeaseKeepAliveRequest *m = rp_rpc_decode(
		e->rpc, &etcdserverpb__lease_keep_alive_request__descriptor, data, length, NULL);
	struct rp_api_caller caller;
	const char *message = NULL;
	int code;

	if (!m) {
		e->rpc->stats.malformed++;
		keepalive_finish(k, RP_GRPC_INTERNAL,
			"grpc: error unmarshalling request: LeaseKeepAliveRequest does not decode");
		return;
	}
	k->id = m->id;
	k->deadline_ns = rp_rpc_now_ns(e->rpc) + KEEPALIVE_MAX_NS;
	rp_rpc_message_free(&m->base);
	caller = rp_auth_identify(e->auth, call);
	code = rp_auth_check_user(e->auth, &caller, false, &message);
	if (code == RP_GRPC_OK)
		code = rp_auth_check_lease(e->auth, RP_API_WRITE, k->id, &caller, &message);
	if (code != RP_GRPC_OK)
		keepalive_finish(k, code, message);
	else
		keepalive_begin(k);
}

static void keepalive_half_close(struct rp_grpc_call *call, void *ctx)
{
	struct etcd_keepalive *k = rp_grpc_call_user(call);

	if (!k)
		return;
	k->half_closed = true;
	if (!k->in_flight && rp_list_empty(&k->unsent_link) && rp_list_empty(&k->wait_link))
		keepalive_finish(k, RP_GRPC_OK, NULL);
}

static void keepalive_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct etcd_keepalive *k = rp_grpc_call_user(call);

	if (!k)
		return;
	k->call = NULL;
	rp_list_unlink(&k->unsent_link);
	rp_list_unlink(&k->wait_link);
	if (!k->in_flight)
		keepalive_free(k);
}

const struct rp_grpc_call_ops etcd_lease_keepalive_ops = {
	.on_start = keepalive_start,
	.on_message = keepalive_message,
	.on_half_close = keepalive_half_close,
	.on_cancel = keepalive_cancel,
};

static void keepalives_retry_owner(struct rp_etcd_service *e)
{
	struct rp_list waiting, *n;

	rp_list_init(&waiting);
	rp_list_splice_back(&waiting, &e->keepalives_waiting);
	while ((n = rp_list_pop_front(&waiting))) {
		struct etcd_keepalive *k = rp_list_entry(n, struct etcd_keepalive, wait_link);

		if (k->retry_ns > e->rpc->now_ns) {
			rp_list_push_back(&e->keepalives_waiting, n);
			continue;
		}
		rp_grpc_call_resume_reading(k->call);
		keepalive_begin(k);
	}
}

uint64_t etcd_keepalives_next_ns(const struct rp_etcd_service *e)
{
	/* All keepalives wait for the same interval, so the head of the list is due first. */
	return rp_list_empty(&e->keepalives_waiting)
		       ? RP_NEVER
		       : rp_list_entry(e->keepalives_waiting.next, struct etcd_keepalive, wait_link)
				 ->retry_ns;
}

void etcd_keepalives_run(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	keepalives_retry_owner(e);
	rp_list_foreach_safe (n, t, &e->keepalives_unsent) {
		struct etcd_keepalive *k = rp_list_entry(n, struct etcd_keepalive, unsent_link);

		if (!keepalive_send(k))
			continue;
		rp_list_unlink(&k->unsent_link);
		rp_grpc_call_resume_reading(k->call);
		if (k->half_closed)
			keepalive_finish(k, RP_GRPC_OK, NULL);
	}
}

void etcd_keepalives_leader_lost(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->keepalives) {
		struct etcd_keepalive *k = rp_list_entry(n, struct etcd_keepalive, link);

		if (k->call && rp_rpc_leader_missing(e->rpc, k->call))
			keepalive_finish(k, RP_GRPC_UNAVAILABLE, RP_API_TEXT_NO_LEADER);
	}
}

void etcd_keepalives_stop(struct rp_etcd_service *e, const char *message)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->keepalives) {
		struct etcd_keepalive *k = rp_list_entry(n, struct etcd_keepalive, link);

		if (k->call)
			keepalive_finish(k, RP_GRPC_UNAVAILABLE, message);
	}
}

void etcd_keepalives_free(struct rp_etcd_service *e)
{
	struct rp_list *n;

	/* The only keepalives left are those whose revoke or query never completed. */
	while ((n = rp_list_pop_front(&e->keepalives)))
		keepalive_free(rp_list_entry(n, struct etcd_keepalive, link));
}
