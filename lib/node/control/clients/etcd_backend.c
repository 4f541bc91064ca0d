/* SPDX-License-Identifier: Apache-2.0 */

/* Implements struct rp_api_backend; see etcd_backend.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <model/key.h>
#include <node/admin/keys.h>
#include <node/control/clients/etcd_backend.h>
#include <node/control/clients/peer_service.h>
#include <node/control/durable/omissions.h>
#include <node/control/monitor/health.h>
#include <node/control/clients/raft_backend.h>

struct control_etcd_backend {
	struct control_env *env;

	struct rp_api_backend ops;
	struct rp_admin *admin; /**< set before the listeners open */
	char refusal[208];	/**< the text of the last refused range */
};

/* ---- writes ---- */

static void backend_propose(
	void *ctx, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx)
{
	struct control_etcd_backend *b = ctx;

	control_writer_propose(b->env->writer, txn, done, done_ctx);
}

static void backend_record_write(void *ctx, const struct rp_route_key *key, struct rp_span value,
	int64_t lease, bool prev_kv, const struct rp_api_caller *caller, rp_api_done_fn done,
	void *done_ctx)
{
	struct control_etcd_backend *b = ctx;

	control_writer_record_write(
		b->env->writer, key, value, lease, prev_kv, caller, done, done_ctx);
}

static void backend_lease_query(
	void *ctx, uint64_t node, int64_t lease, bool renew, rp_api_lease_fn done, void *done_ctx)
{
	struct control_etcd_backend *b = ctx;

	if (b->env->raft->kv)
		control_raft_lease_query(b->env->raft_backend, node, lease, renew, done, done_ctx);
	else
		control_peer_lease_query(b->env->peers, node, lease, renew, done, done_ctx);
}

static int backend_check(void *ctx, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message)
{
	struct control_etcd_backend *b = ctx;
	const char *prefix = control_dividing_prefix(b->env->stores, key, end);

	/* The two stores of Raft mode have no revision in common. */
	if (prefix) {
		snprintf(b->refusal, sizeof(b->refusal),
			"ringpost: the range includes both keys that Raft replicates and keys under %.48s (local_prefix or zone_prefix); use a separate request for each part",
			prefix);
		*message = b->refusal;
		return RP_GRPC_INVALID_ARGUMENT;
	}
	if (access == RP_API_WRITE && control_key_is_reserved(key)) {
		*message = CONTROL_TEXT_RESERVED;
		return RP_GRPC_PERMISSION_DENIED;
	}
	/* Only a watch or a txn gets here, because backend_serve_own_key() takes such a Range. */
	if (rp_admin_range_is_unstored(key, end)) {
		*message = RP_ADMIN_TEXT_STATE_KEY;
		return RP_GRPC_INVALID_ARGUMENT;
	}
	return 0;
}

static bool backend_serve_own_key(
	void *ctx, struct rp_rpc *rpc, struct rp_grpc_call *call, const struct rp_kv_op *op)
{
	struct control_etcd_backend *b = ctx;

	if (op->type == RP_KV_OP_PUT)
		return rp_admin_serve_put(b->admin, rpc, call, &op->put);
	return rp_admin_serve_range(b->admin, rpc, call, &op->range);
}

/* ---- members ---- */

static uint32_t backend_members(void *ctx, const struct rp_api_member **members)
{
	struct control_etcd_backend *b = ctx;

	return b->env->raft->kv ? control_raft_members(b->env->raft_backend, members)
				: control_members_list(b->env->members, members);
}

static int backend_member_add(void *ctx, const char *const *peer_urls, uint32_t count,
	bool is_learner, const struct rp_api_caller *caller, struct rp_api_member *member,
	const char **message)
{
	struct control_etcd_backend *b = ctx;

	return control_members_add(
		b->env->members, peer_urls, count, is_learner, caller, member, message);
}

static int backend_member_remove(
	void *ctx, uint64_t id, const struct rp_api_caller *caller, const char **message)
{
	struct control_etcd_backend *b = ctx;

	return control_members_remove(b->env->members, id, caller, message);
}

static int backend_member_update(void *ctx, uint64_t id, const char *const *peer_urls,
	uint32_t count, const struct rp_api_caller *caller, const char **message)
{
	struct control_etcd_backend *b = ctx;

	return control_members_update(b->env->members, id, peer_urls, count, caller, message);
}

/* ---- status ---- */

static void backend_status(void *ctx, struct rp_api_status *status)
{
	struct control_etcd_backend *b = ctx;
	bool ready = control_is_ready(b->env->phase);
	uint64_t revision =
		(uint64_t)rp_kv_revision(rp_queue_proxy_kv(control_queue_proxy(b->env->host)));

	*status = (struct rp_api_status){
		/*
		 * Every ready node accepts writes, so every ready node reports itself as the
		 * leader.
		 */
		.leader = ready ? b->env->config.self.node : 0,
		.starting = !ready,
		.raft_index = revision,
		.raft_applied_index = revision,
		.unhealthy = ready ? NULL : "FIRST SYNC NOT DONE",
		.draining = control_is_draining(b->env->phase) ||
			    control_phase_stop(b->env->phase) != CONTROL_STOP_NONE,
		.refilling = control_safety_report(b->env->safety)->awaits_refill,
	};
	control_health_status(b->env->health, status);
	if (b->env->raft->kv)
		control_raft_amend_status(b->env->raft_backend, status);
}

static uint8_t backend_cluster_version(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	return control_cluster_version(b->env);
}

/* ---- snapshots ---- */

static struct rp_api_survey *backend_survey_queues(void *ctx, rp_api_survey_fn done, void *done_ctx)
{
	struct control_etcd_backend *b = ctx;

	return omissions_survey(b->env, done, done_ctx);
}

static void backend_on_backup(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	omissions_on_backup(b->env);
}

/* ---- broadcast mode ---- */

/*
 * Returns true if locks, elections or revision compares on these keys would be unsafe, because
 * other nodes may write the keys too.
 */
static bool backend_coordination_unsafe(void *ctx, struct rp_span key, struct rp_span end)
{
	struct control_etcd_backend *b = ctx;

	if (b->env->raft->kv &&
		(key.length == 0 || !control_key_is_second(b->env->stores, key, end)))
		return false;
	if (b->env->conf->repl.single_endpoint || !control_has_peers(b->env->host))
		return false;
	return key.length == 0 || !control_prefix_policy(b->env->stores) ||
	       !rp_policy_is_local(control_prefix_policy(b->env->stores), key, end);
}

static bool backend_has_peers(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	/* A node that has connected to this one can replicate before it becomes a member. */
	return control_has_peers(b->env->host) || control_proof_has_any_node(b->env->proofs);
}

static bool backend_synced(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	return control_is_ready(b->env->phase);
}

static bool backend_behind(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	return control_is_behind(b->env->phase);
}

static bool backend_draining(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	return control_is_draining(b->env->phase);
}

static uint32_t backend_message_bytes(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	return b->env->conf->limits.message_bytes;
}

static bool backend_is_job(void *ctx, struct rp_span queue, bool has_reply_queue)
{
	struct control_etcd_backend *b = ctx;
	enum rp_queue_envelope policy = control_queue_policy(b->env->catalog, queue).envelope;

	return policy == RP_QUEUE_ENVELOPE_AUTO ? has_reply_queue
						: policy == RP_QUEUE_ENVELOPE_ALWAYS;
}

static struct rp_span backend_reply_to(void *ctx, struct rp_span queue)
{
	struct control_etcd_backend *b = ctx;
	struct rp_span name =
		rp_span_of(control_queue_policy(b->env->catalog, queue).reply_to ?: "");

	/* A pattern may match the reply queue itself. */
	return rp_span_equal(name, queue) ? (struct rp_span){0} : name;
}

static const char *backend_quota_prefix(void *ctx, struct rp_span queue)
{
	struct control_etcd_backend *b = ctx;
	const struct rp_quota *quota = control_catalog_quota(b->env->catalog, queue);

	return quota ? quota->prefix : NULL;
}

static uint64_t backend_now_ns(void *ctx)
{
	struct control_etcd_backend *b = ctx;

	return rp_loop_now_ns(b->env->loop);
}

static int backend_init(void *ctx, struct control_error *error)
{
	struct control_etcd_backend *b = ctx;

	b->ops = (struct rp_api_backend){
		.ctx = b,
		.propose = backend_propose,
		.check = backend_check,
		.serve_own_key = backend_serve_own_key,
		.service = rp_queue_proxy_service(control_queue_proxy(b->env->host)),
		.message_bytes = backend_message_bytes,
		.is_job = backend_is_job,
		.reply_to = backend_reply_to,
		.quota_prefix = backend_quota_prefix,
		.draining = backend_draining,
		.record_write = backend_record_write,
		.lease_query = backend_lease_query,
		.members = backend_members,
		.member_add = backend_member_add,
		.member_remove = backend_member_remove,
		.member_update = backend_member_update,
		.status = backend_status,
		.cluster_version = backend_cluster_version,
		.survey_queues =
			b->env->raft->kv && b->env->config.shards ? backend_survey_queues : NULL,
		.cancel_survey = omissions_cancel,
		.on_backup = backend_on_backup,
		.has_peers = backend_has_peers,
		.coordination_unsafe = backend_coordination_unsafe,
		.synced = backend_synced,
		.behind = backend_behind,
		.now_ns = backend_now_ns,
		.peer = control_peer_service_backend(b->env->peer_service),
		.consensus = control_raft_consensus(b->env->raft_backend),
	};
	control_services_set_backend(b->env->services, &b->ops);
	return 0;
}

void control_etcd_backend_set_admin(struct control_etcd_backend *b, struct rp_admin *admin)
{
	b->admin = admin;
}

struct control_etcd_backend *control_etcd_backend_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_etcd_backend, env);
}

const struct control_component control_etcd_backend_component = {
	.name = "etcd backend",
	.init = backend_init,
};
