/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.FinishUpgrade, which proposes RP_RAFT_VERSION_RAISE.
 *
 * The machine only knows the versions that the members have last published. A member that has
 * stopped since then may be going back to the old release, so every member must also be online.
 */

#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/method.h>
#include <node/control/cluster/upgrade_admin.h>

/* The time in which a member that has just started comes online and publishes its version. */
#define START_NS (5 * RP_NS_PER_S)
/* The election timeouts in which a leader commits a command, or finds an edge node down. */
#define LEADER_ELECTIONS 15

/* Gets the versions of a member's running process. Returns false if the member is not online. */
static bool running_record(struct control_env *env, uint64_t id, struct rp_node_record *out)
{
	struct rp_queue_proxy *proxy = control_queue_proxy(env->host);

	if (id == env->config.self.node) {
		*out = (struct rp_node_record){
			.version = RP_VERSION, .newest_version = RP_CLUSTER_VERSION_MAX};
		return true;
	}
	if (!control_peer_channel(env->peers, id) ||
		rp_repl_state_of(rp_queue_proxy_repl(proxy), id) != RP_REPL_ONLINE)
		return false;
	return rp_queue_proxy_node_get(proxy, id, out);
}

/* Returns the newest version that any member supports, without the edge nodes that are down. */
static uint8_t target_version(const struct rp_raft_machine *m)
{
	uint8_t version = RP_CLUSTER_VERSION_MAX;

	for (uint32_t i = 0; i < m->member_count; i++)
		if (m->members[i].down_rank == 0)
			version = RP_MAX(version, m->members[i].newest_version);
	return version;
}

/*
 * Returns NULL, or a text that the caller frees and that says why a member cannot follow. Lowers
 * `patience_ns` to the time for which a wait makes sense.
 */
static char *obstacle_of(struct control_env *env, const struct rp_raft_member *member,
	uint8_t version, uint64_t *patience_ns)
{
	/* A member that has never started has no name. */
	const char *name = member->name[0] ? member->name : member->peer_urls;
	struct rp_node_record record;

	if (member->down_rank != 0)
		return NULL;
	if (!running_record(env, member->id, &record)) {
		if (member->is_edge)
			return rp_format(
				"edge node %s is out of reach, but no leader has found the node down; stop the node, or repair its network",
				name);
		*patience_ns = RP_MIN(*patience_ns, START_NS);
		return rp_format(
			"member %s is down; start the member with release " RP_CLUSTER_VERSION_FORMAT
			", or remove it with `ringpostctl member remove`",
			name, version);
	}
	if (record.newest_version < version) {
		*patience_ns = 0;
		return rp_format(
			"node %s runs release %s; upgrade the node to release " RP_CLUSTER_VERSION_FORMAT,
			name, record.version, version);
	}
	if (rp_raft_member_blocks(member, version))
		return rp_format(
			"node %s has not yet written its version to the Raft log; see `ringpostctl doctor`",
			name);
	return NULL;
}

/* The caller learns the outcome from its next call. */
static void on_raised(void *ctx, const struct rp_raft_result *result)
{
}

static void finish(struct control_env *env, struct rp_grpc_call *call, bool dry_run)
{
	Ringpost__V1__FinishUpgradeReply reply = RINGPOST__V1__FINISH_UPGRADE_REPLY__INIT;
	struct rp_raft *raft = control_raft_core(env->member);
	const struct rp_raft_machine *m = rp_raft_machine(raft);
	const struct rp_raft_command command = {RP_RAFT_VERSION_RAISE, .number = target_version(m)};
	char *obstacles[RP_RAFT_MEMBERS_MAX];

	reply.cluster_version = rp_format(RP_CLUSTER_VERSION_FORMAT, m->version);
	reply.finished = m->version >= command.number;
	reply.obstacles = obstacles;
	reply.patience_ns =
		START_NS + LEADER_ELECTIONS * RP_NS_PER_MS * env->conf->election_timeout;
	for (uint32_t i = 0; !reply.finished && i < m->member_count; i++) {
		char *obstacle = obstacle_of(
			env, &m->members[i], (uint8_t)command.number, &reply.patience_ns);

		if (obstacle)
			obstacles[reply.n_obstacles++] = obstacle;
	}
	if (!dry_run && !reply.finished && reply.n_obstacles == 0) {
		rp_raft_propose(raft, &command, on_raised, NULL);
		control_raft_kick(env->member);
	}
	admin_reply(call, &reply.base);
	for (size_t i = 0; i < reply.n_obstacles; i++)
		free(obstacles[i]);
	free(reply.cluster_version);
}

static void on_call(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__FinishUpgradeRequest *q =
		ringpost__v1__finish_upgrade_request__unpack(NULL, length, data);
	struct control_env *env = ctx;

	if (admin_reject_malformed(call, q))
		return;
	if (control_raft_view(env->member)->ready)
		finish(env, call, q->dry_run);
	else
		rp_grpc_call_finish(call, RP_GRPC_FAILED_PRECONDITION,
			"ringpost: this node has not caught up with a Raft leader; see `ringpostctl doctor`");
	ringpost__v1__finish_upgrade_request__free_unpacked(q, NULL);
}

int control_upgrade_admin_register(struct control_env *env, struct rp_admin *admin)
{
	static const struct admin_method method = {"FinishUpgrade", {.on_message = on_call}};

	return admin_add_methods_for(admin, &method, 1, env);
}
