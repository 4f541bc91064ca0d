/* SPDX-License-Identifier: Apache-2.0 */

/* Admin.ForceNewCluster, which checks the operator's list of survivors for rp_raft_force(). */

#include <stdio.h>
#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <node/admin/method.h>
#include <node/control/cluster/force_admin.h>

/* The members that a request names. */
struct survivors {
	uint64_t ids[RP_RAFT_MEMBERS_MAX];
	uint32_t count;
};

static bool survives(const struct survivors *s, uint64_t id)
{
	for (uint32_t i = 0; i < s->count; i++)
		if (s->ids[i] == id)
			return true;
	return false;
}

static bool is_named(const struct rp_raft_member *member, const char *name)
{
	char *end;
	uint64_t id = strtoull(name, &end, 16);

	if (name[0] == '\0')
		return false;
	return strcmp(member->name, name) == 0 || (*end == '\0' && id == member->id);
}

/* Adds the member with a name or id to `s`. Returns NULL, or an error that the caller frees. */
static char *add_survivor(const struct rp_raft_machine *m, const char *name, struct survivors *s)
{
	unsigned matches = 0;
	uint64_t id = 0;

	for (uint32_t i = 0; i < m->member_count; i++) {
		if (!is_named(&m->members[i], name))
			continue;
		id = m->members[i].id;
		matches++;
	}
	if (matches == 0)
		return rp_format(
			"ringpost: this node knows no member \"%.128s\"; check the name, or run the command on another survivor",
			name);
	if (matches > 1)
		return rp_format(
			"ringpost: several members have the name \"%.128s\"; give an id", name);
	if (rp_raft_member_find(m, id)->is_edge)
		return rp_format(
			"ringpost: \"%.128s\" is an edge node, which joins the new cluster by itself; name only permanent members",
			name);
	if (!survives(s, id))
		s->ids[s->count++] = id;
	return NULL;
}

/* Returns true if the survivors can elect a leader without force. */
static bool are_majority(struct rp_raft *raft, const struct survivors *s)
{
	uint32_t voters = 0, surviving = 0;
	struct rp_raft_server server;

	for (uint32_t i = 0; rp_raft_server_get(raft, i, &server); i++) {
		voters += server.voter;
		surviving += server.voter && survives(s, server.id);
	}
	return surviving > voters / 2;
}

static bool is_running(struct control_env *env, uint64_t id)
{
	return id == env->config.self.node || control_peer_channel(env->peers, id);
}

/*
 * Checks that the survivors are exactly the permanent members that this node reaches. Returns NULL,
 * or an error that the caller frees.
 */
static char *check_survivors(struct control_env *env, const struct survivors *s)
{
	const struct rp_raft_machine *m = rp_raft_machine(control_raft_core(env->member));
	const struct rp_raft_member *end = m->members + m->member_count;

	for (const struct rp_raft_member *member = m->members; member < end; member++)
		if (!member->is_edge && is_running(env, member->id) && !survives(s, member->id))
			return rp_format(
				"ringpost: member %s is running, and may have the last copy of a queue; name that member as a survivor too, or stop the member",
				member->name);
	for (const struct rp_raft_member *member = m->members; member < end; member++)
		if (!is_running(env, member->id) && survives(s, member->id))
			return rp_format(
				"ringpost: this node is not connected to the survivor %s; start that member, and try again",
				member->name);
	return NULL;
}

/* Starts to force the new cluster. Returns NULL, or an error that the caller frees. */
static char *force(struct control_env *env, const struct survivors *s)
{
	struct rp_raft *raft = control_raft_core(env->member);
	char *error;

	if (env->raft->status->leader != 0)
		return rp_format(
			"ringpost: the cluster has a leader, so no majority is lost; remove lost members with `ringpostctl member remove`");
	error = check_survivors(env, s);
	if (error)
		return error;
	if (are_majority(raft, s) && !rp_raft_is_forcing(raft))
		return rp_format(
			"ringpost: the survivors are a majority, and elect a leader by themselves; if they do not, see `ringpostctl doctor`");
	if (rp_raft_force(raft, s->ids, s->count, rp_loop_now_ns(env->loop)) != 0)
		return rp_format(
			"ringpost: this node is still receiving the cluster's state; try again, or run the command on another survivor");
	RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
		"raft: an operator is forcing a new cluster of %u members", s->count);
	control_raft_kick(env->member);
	return NULL;
}

static void reply_with_progress(
	struct control_env *env, struct rp_grpc_call *call, const struct survivors *s)
{
	const struct rp_raft_machine *m = rp_raft_machine(control_raft_core(env->member));
	Ringpost__V1__ForceNewClusterReply reply = RINGPOST__V1__FORCE_NEW_CLUSTER_REPLY__INIT;
	char *others[RP_RAFT_MEMBERS_MAX];

	reply.others = others;
	for (uint32_t i = 0; i < m->member_count; i++) {
		const struct rp_raft_member *member = &m->members[i];

		/* A member that has never started has no name. */
		if (!member->is_edge && !survives(s, member->id))
			others[reply.n_others++] =
				(char *)(member->name[0] ? member->name : member->peer_urls);
	}
	reply.serving = env->raft->ready && env->raft->status->leader != 0;
	admin_reply(call, &reply.base);
}

/* Carries out a request. Returns NULL, or an error that the caller frees. */
static char *handle(
	struct control_env *env, const Ringpost__V1__ForceNewClusterRequest *q, struct survivors *s)
{
	if (!env->raft->kv)
		return rp_format(
			"ringpost: only a Raft cluster can lose its majority, and this node has no data_dir");
	for (size_t i = 0; i < q->n_survivors; i++) {
		char *error = add_survivor(
			rp_raft_machine(control_raft_core(env->member)), q->survivors[i], s);

		if (error)
			return error;
	}
	return q->accept_loss ? force(env, s) : NULL;
}

static void on_call(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__ForceNewClusterRequest *q =
		ringpost__v1__force_new_cluster_request__unpack(NULL, length, data);
	struct survivors survivors = {0};
	char *error;

	if (admin_reject_malformed(call, q))
		return;
	error = handle(ctx, q, &survivors);
	if (error)
		rp_grpc_call_finish(call, RP_GRPC_FAILED_PRECONDITION, error);
	else
		reply_with_progress(ctx, call, &survivors);
	free(error);
	ringpost__v1__force_new_cluster_request__free_unpacked(q, NULL);
}

int control_force_admin_register(struct control_env *env, struct rp_admin *admin)
{
	static const struct admin_method method = {"ForceNewCluster", {.on_message = on_call}};

	return admin_add_methods_for(admin, &method, 1, env);
}
