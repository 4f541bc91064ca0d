/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Answers a new node on behalf of a member; see join.h. No answer removes or changes a permanent
 * member.
 */

#include <stdio.h>

#include <cluster/raft/join.h>

#include "raft_priv.h"

/* Returns true if a server has had a data directory, with which the server may have voted. */
static bool has_started(const struct rp_raft *r, uint64_t id)
{
	const struct rp_raft_member *member = rp_raft_member_find(&r->machine, id);

	for (uint32_t i = 0; i < r->peer_count; i++)
		if (r->peers[i].id == id && r->peers[i].disk != 0)
			return true;
	return id == r->id || (member && member->disk != 0);
}

static bool has_name_of(const struct rp_raft_member *member, const struct rp_join_self *node)
{
	return member->name[0] != '\0' && strcmp(member->name, node->name) == 0;
}

/*
 * Returns the member with the node's name, or else the member with the node's URL, or NULL. An edge
 * node that is down does not count, because the new node displaces that member.
 */
static const struct rp_raft_member *namesake_of(
	const struct rp_raft_machine *m, const struct rp_join_self *node)
{
	const struct rp_raft_member *found = NULL;

	for (const struct rp_raft_member *member = m->members;
		member < m->members + m->member_count; member++) {
		if (member->down_rank != 0 && member->id != node->founder)
			continue;
		if (has_name_of(member, node))
			return member;
		if (rp_raft_urls_overlap(member->peer_urls, node->urls))
			found = member;
	}
	return found;
}

/*
 * Returns true if the node is a founder of this cluster, and the cluster has no history. After the
 * first election, only a leader can tell whether the node has had a log before.
 */
static bool is_awaited_founder(const struct rp_join_call *call)
{
	const struct rp_join_self *node = &call->request.self;
	struct rp_raft *r = call->raft;

	if (raft_term_of(r, r->log.last) > 1)
		return false;
	return memcmp(node->cluster, call->cluster, RP_UUID_BYTES) == 0 &&
	       raft_server_find(&r->lib.configuration, node->founder) &&
	       !has_started(r, node->founder);
}

/* Returns NULL, or the reason why the node may not add itself. */
static const char *refusal_of(const struct rp_join_call *call)
{
	if (call->request.self.token != call->token)
		return "the two nodes differ in initial_cluster_token; give the new node the peer's token, or correct initial_cluster";
	if (call->refusal)
		return call->refusal;
	if (!raft_machine_has_space(&call->raft->machine))
		return rp_raft_error_text(RP_RAFT_TOO_MANY_MEMBERS);
	return NULL;
}

static void answer_refuse(struct rp_join_answer *a, const char *reason)
{
	a->kind = RP_JOIN_REFUSED;
	snprintf(a->reason, sizeof(a->reason), "%s", reason);
}

/* A cluster that still awaits a founder may start at any version up to that of the others. */
static uint8_t newest_version_of(const struct rp_raft *r)
{
	uint8_t founding_version =
		RP_MIN(r->machine.founding_version, (uint8_t)RP_CLUSTER_VERSION_MAX);

	return RP_MAX(r->status.cluster_version, founding_version);
}

static struct rp_join_answer answer_of(const struct rp_join_call *call, bool is_current)
{
	const struct rp_join_self *node = &call->request.self;
	const struct rp_raft_member *member = namesake_of(&call->raft->machine, node);
	struct rp_join_answer a = {.is_current = is_current};
	const char *refusal = refusal_of(call);
	bool is_taken = false;

	memcpy(a.cluster, call->cluster, RP_UUID_BYTES);
	if (member) {
		a.member = member->id;
		a.has_name = has_name_of(member, node);
		a.is_learner = member->learner && !member->is_joining && !member->is_edge;
		a.is_edge = member->is_edge;
		is_taken = has_started(call->raft, member->id) ||
			   !rp_raft_urls_overlap(member->peer_urls, node->urls);
		/* An edge node has only the place that the same process has asked for. */
		if (member->is_edge || node->is_edge)
			is_taken = is_current && member->id != node->founder;
	}
	if (is_taken)
		a.kind = RP_JOIN_TAKEN;
	else if (!is_current)
		a.kind = is_awaited_founder(call) ? RP_JOIN_FOUNDING : RP_JOIN_NO_LEADER;
	else if (member)
		a.kind = RP_JOIN_RESERVED;
	else if (refusal)
		answer_refuse(&a, refusal);
	else
		a.kind = RP_JOIN_VACANT;
	rp_join_check_version(&call->request, call->raft->status.cluster_version,
		newest_version_of(call->raft), &a);
	return a;
}

/* The member list shows the outcome, also if another member has added the node first. */
static void on_node_added(void *ctx, const struct rp_raft_result *result)
{
	struct rp_join_call *call = ctx;
	struct rp_join_answer a = answer_of(call, true);

	if (a.kind == RP_JOIN_VACANT && result->error != RP_RAFT_OK)
		answer_refuse(&a, rp_raft_error_text(result->error));
	call->done(call, &a);
}

static enum rp_raft_add add_kind_for(const struct rp_join_request *request)
{
	if (request->self.is_edge)
		return RP_RAFT_ADD_EDGE;
	return request->stays_learner ? RP_RAFT_ADD_LEARNER : RP_RAFT_ADD_JOINING;
}

static void on_members_current(void *ctx, const struct rp_raft_result *result)
{
	struct rp_join_call *call = ctx;
	const struct rp_join_request *request = &call->request;
	struct rp_join_answer a = answer_of(call, result->error == RP_RAFT_OK);
	bool is_asked = memcmp(request->target, call->cluster, RP_UUID_BYTES) == 0;
	bool is_replay = raft_machine_has_removed(&call->raft->machine, request->member);

	if (a.kind != RP_JOIN_VACANT || !is_asked || is_replay) {
		call->done(call, &a);
		return;
	}
	call->is_proposed = true;
	rp_raft_propose(call->raft,
		&(struct rp_raft_command){.type = RP_RAFT_MEMBER_ADD,
			.member = request->member,
			.number = add_kind_for(request),
			.name = request->self.name,
			.urls = request->self.urls,
			.bytes = {&request->newest_version, sizeof(request->newest_version)}},
		on_node_added, call);
}

void rp_join_serve(struct rp_join_call *call)
{
	bool is_current;

	/* The first leader may need the vote of the founder that asks. */
	if (call->raft->status.leader == 0) {
		struct rp_join_answer a = answer_of(call, false);

		call->done(call, &a);
		return;
	}
	is_current = rp_raft_barrier(call->raft, on_members_current, call);
	if (is_current)
		on_members_current(call, &(struct rp_raft_result){0});
}
