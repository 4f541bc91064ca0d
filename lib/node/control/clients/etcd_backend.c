/* SPDX-License-Identifier: Apache-2.0 */

/* Implements struct rp_api_backend; see etcd_backend.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/monitor/health.h>
#include <node/control/control_priv.h>
#include <model/key.h>

/* ---- writes ---- */

/** A write that waits for the broker's result. */
struct control_write {
	struct rp_hmap_node by_token;
	rp_api_done_fn done;
	void *done_ctx;
};

static struct control_write *write_new(struct rp_control *ctl, rp_api_done_fn done, void *done_ctx)
{
	struct control_write *w = calloc(1, sizeof(*w));

	RP_ASSERT(w != NULL);
	w->done = done;
	w->done_ctx = done_ctx;
	rp_hmap_insert(
		&ctl->etcd_backend.writes, &w->by_token, ++ctl->etcd_backend.write_token_last);
	return w;
}

static void write_fail(
	struct rp_control *ctl, struct control_write *w, int code, const char *message)
{
	rp_hmap_remove(&ctl->etcd_backend.writes, &w->by_token);
	w->done(w->done_ctx, code, message, NULL);
	free(w);
}

/*
 * Only the first key of a range is checked. A wider range delete may remove node records, but each
 * node then writes its record again.
 */
bool control_key_is_reserved(struct rp_span key)
{
	size_t n = strlen(RP_BROKER_PREFIX);

	return key.length >= n && memcmp(key.data, RP_BROKER_PREFIX, n) == 0;
}

static void backend_propose(
	void *ctx, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx)
{
	struct rp_control *ctl = ctx;
	struct control_write *w = write_new(ctl, done, done_ctx);

	if (rp_broker_propose(ctl->broker, txn, w->by_token.key, control_now(ctl)) != 0)
		write_fail(ctl, w, RP_GRPC_UNAVAILABLE, CONTROL_TEXT_NOT_READY);
	control_kick(ctl);
}

static void backend_record_write(void *ctx, const struct rp_route_key *key, struct rp_span value,
	int64_t lease, bool prev_kv, const struct rp_api_caller *caller, rp_api_done_fn done,
	void *done_ctx)
{
	struct rp_control *ctl = ctx;
	struct control_write *w = write_new(ctl, done, done_ctx);
	const char *message = "";
	int rc = rp_broker_record_write(ctl->broker, key, value, lease, prev_kv, w->by_token.key,
		&message, control_now(ctl));

	if (rc == -EAGAIN)
		write_fail(ctl, w, RP_GRPC_UNAVAILABLE, CONTROL_TEXT_NOT_READY);
	else if (rc == -EPERM)
		write_fail(ctl, w, RP_GRPC_PERMISSION_DENIED, message);
	else if (rc == -ENOSPC)
		write_fail(ctl, w, RP_GRPC_RESOURCE_EXHAUSTED, message);
	else if (rc != 0)
		write_fail(ctl, w, RP_GRPC_INVALID_ARGUMENT, message);
	control_kick(ctl);
}

void control_write_done(void *ctx, uint64_t token, const struct rp_kv_result *result)
{
	struct rp_control *ctl = ctx;
	struct rp_hmap_node *n = rp_hmap_find(&ctl->etcd_backend.writes, token);
	struct control_write *w;

	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct control_write, by_token);
	rp_hmap_remove(&ctl->etcd_backend.writes, &w->by_token);
	w->done(w->done_ctx, RP_GRPC_OK, "", result);
	free(w);
}

void control_writes_free(struct rp_control *ctl)
{
	for (size_t i = 0; ctl->etcd_backend.writes.chains && i < 1u << CONTROL_PENDING_BITS; i++)
		while (ctl->etcd_backend.writes.chains[i]) {
			struct control_write *w = RP_CONTAINER_OF(
				ctl->etcd_backend.writes.chains[i], struct control_write, by_token);

			rp_hmap_remove(&ctl->etcd_backend.writes, &w->by_token);
			free(w);
		}
}

static int backend_check(void *ctx, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message)
{
	if (access == RP_API_WRITE && control_key_is_reserved(key)) {
		*message = CONTROL_TEXT_RESERVED;
		return RP_GRPC_PERMISSION_DENIED;
	}
	return 0;
}

/* ---- status ---- */

static void backend_status(void *ctx, struct rp_api_status *status)
{
	struct rp_control *ctl = ctx;
	bool ready = control_is_ready(ctl);
	uint64_t revision = (uint64_t)rp_kv_revision(rp_broker_kv(ctl->broker));

	*status = (struct rp_api_status){
		/*
		 * Every ready node accepts writes, so every ready node reports itself as the
		 * leader.
		 */
		.leader = ready ? ctl->config.self.node : 0,
		.starting = !ready,
		.raft_index = revision,
		.raft_applied_index = revision,
		.unhealthy = ready ? NULL : "FIRST SYNC NOT DONE",
		.draining = control_is_draining(ctl) || ctl->stop.state != CONTROL_STOP_NONE,
		.refilling = ctl->safety.awaits_refill,
	};
	control_health_status(ctl, status);
}

/* ---- broadcast mode ---- */

/*
 * Returns true if locks, elections or revision compares on these keys would be unsafe, because
 * other nodes may write the keys too.
 */
static bool backend_coordination_unsafe(void *ctx, struct rp_span key, struct rp_span end)
{
	struct rp_control *ctl = ctx;

	if (ctl->conf->repl.single_endpoint || !control_has_peers(ctl))
		return false;
	return key.length == 0 || !ctl->policy || !rp_policy_is_local(ctl->policy, key, end);
}

void control_broadcast_warn(struct rp_control *ctl)
{
	/* Before the first sync, an address of this node may still count as a peer. */
	if (ctl->etcd_backend.broadcast_warned || ctl->raft.kv ||
		!rp_repl_ready(rp_broker_repl(ctl->broker)) || !control_has_peers(ctl))
		return;
	ctl->etcd_backend.broadcast_warned = true;
	RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
		"this cluster replicates keys by broadcast, not by consensus as etcd does: the last "
		"write wins, each node has its own revisions, and a Txn is atomic on one node only; %s",
		ctl->conf->repl.single_endpoint
			? "repl.single_endpoint is set, so clients that use locks, elections or "
			  "revision compares must all connect to the same node"
			: "locks, elections and revision compares are refused (see "
			  "repl.single_endpoint)");
}

static bool backend_has_peers(void *ctx)
{
	struct rp_control *ctl = ctx;

	/* A node that has connected to this one can replicate before it becomes a member. */
	return control_has_peers(ctl) || ctl->proofs.node_count > 0;
}

static bool backend_synced(void *ctx)
{
	struct rp_control *ctl = ctx;

	return control_is_ready(ctl);
}

static bool backend_draining(void *ctx)
{
	return control_is_draining(ctx);
}

static uint32_t backend_message_bytes(void *ctx)
{
	struct rp_control *ctl = ctx;

	return rp_conf_message_bytes(ctl->conf);
}

static bool backend_is_job(void *ctx, struct rp_span queue, bool has_reply_queue)
{
	struct rp_control *ctl = ctx;
	enum rp_queue_envelope policy = control_queue_policy(ctl, queue).envelope;

	return policy == RP_QUEUE_ENVELOPE_AUTO ? has_reply_queue
						: policy == RP_QUEUE_ENVELOPE_ALWAYS;
}

static struct rp_span backend_reply_to(void *ctx, struct rp_span queue)
{
	struct rp_span name = rp_span_of(control_queue_policy(ctx, queue).reply_to ?: "");

	/* A pattern may match the reply queue itself. */
	return rp_span_equal(name, queue) ? (struct rp_span){0} : name;
}

static const char *backend_quota_prefix(void *ctx, struct rp_span queue)
{
	const struct rp_quota *quota = control_catalog_quota(ctx, queue);

	return quota ? quota->prefix : NULL;
}

static uint64_t backend_now_ns(void *ctx)
{
	struct rp_control *ctl = ctx;

	return rp_loop_now_ns(ctl->loop);
}

void control_etcd_backend(struct rp_control *ctl, struct rp_api_backend *backend)
{
	*backend = (struct rp_api_backend){
		.ctx = ctl,
		.propose = backend_propose,
		.check = backend_check,
		.service = rp_broker_service(ctl->broker),
		.message_bytes = backend_message_bytes,
		.is_job = backend_is_job,
		.reply_to = backend_reply_to,
		.quota_prefix = backend_quota_prefix,
		.draining = backend_draining,
		.record_write = backend_record_write,
		.lease_query = control_peer_lease_query,
		.status = backend_status,
		.has_peers = backend_has_peers,
		.coordination_unsafe = backend_coordination_unsafe,
		.synced = backend_synced,
		.now_ns = backend_now_ns,
		.peer = &ctl->services.peer_backend,
	};
	control_members_backend(backend);
}
