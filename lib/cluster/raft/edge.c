/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Ends the membership of edge nodes; see "Edge nodes" in docs/internals/raft.md.
 *
 * Only the leader hears from every member. The leader therefore reports through the log which edge
 * nodes are down, and any member can then decide whom a new node displaces.
 */

#include "raft_priv.h"

/* The silence, in election timeouts, after which an edge node is down. */
#define DOWN_ELECTIONS 3
/* The same for a node that this leader has never heard, which may be starting or reconnecting. */
#define UNHEARD_DOWN_ELECTIONS 10
/* The silence after which an edge node is removed. */
#define GONE_ELECTIONS 60

/* ---- the leader ---- */

static enum rp_raft_edge_state edge_reported(const struct rp_raft_member *m)
{
	return m->down_rank != 0 ? RP_RAFT_EDGE_DOWN : RP_RAFT_EDGE_UP;
}

static enum rp_raft_edge_state edge_observed(struct rp_raft *r, const struct rp_raft_member *m)
{
	const struct raft_follower *f = &raft_peer_get(r, m->id)->follower;
	uint64_t elections = f->edge_silence_ns / r->election_ns;

	if (elections >= GONE_ELECTIONS)
		return RP_RAFT_EDGE_GONE;
	if (f->heard_ns == 0 && elections < UNHEARD_DOWN_ELECTIONS)
		return edge_reported(m);
	return elections >= DOWN_ELECTIONS ? RP_RAFT_EDGE_DOWN : RP_RAFT_EDGE_UP;
}

static void edge_on_reported(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft *r = ctx;

	r->edge.is_reporting = false;
}

/* Counts the silence of the edge nodes, and reports the changed node with the longest silence. */
static void edges_review(struct rp_raft *r, uint64_t elapsed_ns)
{
	struct rp_raft_command report = {.type = RP_RAFT_EDGE_REPORT};
	uint64_t longest_ns = 0;

	for (uint32_t i = 0; i < r->machine.member_count; i++) {
		const struct rp_raft_member *m = &r->machine.members[i];
		struct raft_follower *f;

		if (!m->is_edge)
			continue;
		f = &raft_peer_get(r, m->id)->follower;
		f->edge_silence_ns += elapsed_ns;
		if (edge_observed(r, m) == edge_reported(m) || f->edge_silence_ns < longest_ns)
			continue;
		longest_ns = f->edge_silence_ns;
		report.member = m->id;
		report.number = edge_observed(r, m);
	}
	if (report.member == 0 || r->edge.is_reporting)
		return;
	r->edge.is_reporting = true;
	raft_propose_as_leader(r, &report, edge_on_reported);
}

bool raft_edge_is_removed(const struct rp_raft *r, uint64_t node, uint64_t term)
{
	/* An edge node has its term from a leader that had applied the node's addition. */
	if (term == 0 || rp_raft_member_find(&r->machine, node))
		return false;
	return r->applied_term > term || (raft_leads(r) && r->applied_term == term);
}

/* ---- the edge node ---- */

/* The removal itself ends the member. After a failure, the leader removes the silent node. */
static void edge_on_left(void *ctx, const struct rp_raft_result *result)
{
}

void rp_raft_leave(struct rp_raft *r)
{
	rp_raft_propose(r, &(struct rp_raft_command){RP_RAFT_MEMBER_REMOVE, .member = r->id},
		edge_on_left, NULL);
}

static bool edge_has_lost_membership(const struct rp_raft *r)
{
	if (r->current)
		return !rp_raft_member_find(&r->machine, r->id);
	/* A node that was removed before it received the log knows nobody who would refuse it. */
	return r->now_ns - RP_MAX(r->started_ns, r->followed_ns) >= GONE_ELECTIONS * r->election_ns;
}

void raft_edge_run(struct rp_raft *r)
{
	uint64_t elapsed_ns = r->now_ns - r->edge.reviewed_ns;

	if (r->edge.is_self && edge_has_lost_membership(r))
		rp_raft_end(r, RP_RAFT_END_REMOVED);
	if (elapsed_ns < r->heartbeat_ns / 2)
		return;
	r->edge.reviewed_ns = r->now_ns;
	/* The time in which the leader was frozen, or had no majority, is nobody's silence. */
	if (raft_leads_fully(r) && raft_cluster_can_commit(r))
		edges_review(r, RP_MIN(elapsed_ns, 2 * r->heartbeat_ns));
}
