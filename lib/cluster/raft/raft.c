/* SPDX-License-Identifier: Apache-2.0 */

/* The run function of a Raft member, and access to its state; see raft.h. */

#include "raft_priv.h"

/* One run applies about this much, so that a long backlog does not delay the heartbeats. */
#define APPLY_BYTES (2u << 20)

const struct rp_raft_machine *rp_raft_machine(const struct rp_raft *r)
{
	return &r->machine;
}

const struct rp_raft_status *rp_raft_status(const struct rp_raft *r)
{
	return &r->status;
}

uint64_t rp_raft_last_entry(const struct rp_raft *r, uint64_t *term)
{
	*term = raft_term_of(r, r->log.last);
	return r->log.last;
}

void rp_raft_configure(struct rp_raft *r, const struct rp_raft_settings *settings)
{
	/* The old samples were taken at another interval, so their ages no longer fit. */
	if (settings->history_ns != r->settings.history_ns) {
		memset(r->samples, 0, sizeof(r->samples));
		r->sample_ns = 0;
	}
	r->settings = *settings;
}

static void status_update(struct rp_raft *r)
{
	struct rp_raft_status *s = &r->status;
	uint64_t leader = s->end == RP_RAFT_END_NONE ? raft_known_leader(r) : 0;

	s->leader_changes += leader != 0 && (leader != s->leader || s->term != r->lib.current_term);
	s->leader = leader;
	s->can_commit = raft_cluster_can_commit(r);
	s->term = r->lib.current_term;
	s->last_index = r->log.last;
	s->commit_index = r->lib.commit_index;
	s->applied_index = r->applied;
	s->was_forced = r->applied_term >= r->stored_term + RAFT_FORCED_TERMS;
	s->voters = raft_voter_count(&r->lib.configuration);
}

/* Does the work of one run for a member that takes part, and returns the time of the next run. */
static uint64_t work(struct rp_raft *r)
{
	uint64_t next_ns, timeout_ns;
	bool backlog;

	if (raft_force_forbids_campaign(r))
		r->lib.election_timer_start = r->now_ns / RP_NS_PER_MS;
	raft_step_timeout(r);
	raft_send_commit(r);
	backlog = raft_apply_run(r, APPLY_BYTES);
	/* The machine may have stopped within an entry, and no snapshot may record that state. */
	if (r->status.end != RP_RAFT_END_NONE)
		return RP_NEVER;
	raft_behind_review(r);
	raft_duties_follow_leader(r);
	raft_reads_ask(r);
	raft_reads_complete(r, r->now_ns);
	if (r->now_ns >= r->tick_ns) {
		r->tick_ns = r->now_ns + r->heartbeat_ns;
		raft_proposals_expire(r, r->now_ns);
		raft_aside_review(r);
	}
	next_ns = raft_duties_run(r);
	raft_edge_run(r);
	raft_config_run(r);
	raft_proposals_run(r);
	/* The completed requests may have made new ones. */
	raft_reads_ask(r);
	raft_snapshot_run(r);
	raft_write_start(r);
	if (backlog)
		return r->now_ns;
	timeout_ns = RP_MAX(raft_timeout(&r->lib) * RP_NS_PER_MS, r->now_ns + RP_NS_PER_MS);
	return RP_MIN(RP_MIN(next_ns, timeout_ns), r->tick_ns);
}

uint64_t rp_raft_run(struct rp_raft *r, uint64_t now_ns, uint64_t wall_us)
{
	uint64_t next_ns = RP_NEVER;

	r->now_ns = RP_MAX(r->now_ns, now_ns);
	r->wall_us = wall_us;
	if (r->status.end == RP_RAFT_END_NONE)
		next_ns = work(r);
	if (r->status.end != RP_RAFT_END_NONE) {
		raft_proposals_expire(r, RP_NEVER);
		raft_reads_complete(r, RP_NEVER);
	}
	status_update(r);
	return next_ns;
}
