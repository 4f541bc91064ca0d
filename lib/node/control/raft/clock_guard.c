/* SPDX-License-Identifier: Apache-2.0 */

/* Decides whether the durable queues may use this node's wall clock; see clock_guard.h. */

#include <base/util/log.h>
#include <cluster/raft/clocks.h>
#include <node/control/core/env.h>
#include <node/control/raft/clock_guard.h>

/* A starting node waits this long for the members that could settle a difference of the clocks. */
#define LISTEN_NS (10 * RP_NS_PER_S)
/* The pause between two reviews. The node's readiness waits for the first kind. */
#define LISTENING_REVIEW_NS (10 * RP_NS_PER_MS)
#define REVIEW_NS (500 * RP_NS_PER_MS)

/* Returns this host's wall clock minus its monotonic clock. */
static int64_t own_offset_ns(void)
{
	struct timespec wall;

	clock_gettime(CLOCK_REALTIME, &wall);
	return (int64_t)((uint64_t)wall.tv_sec * RP_NS_PER_S + (uint64_t)wall.tv_nsec -
			 rp_loop_clock_ns());
}

/* Fills in the clock of a peer, if the peer has been heard since this node's start. */
static void read_peer_clock(const struct rp_repl *repl, struct rp_member_clock *clock)
{
	struct rp_repl_peer_info peer;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		if (!rp_repl_peer_get(repl, i, &peer) || peer.node != clock->id)
			continue;
		if (peer.wall_offset_us == 0)
			continue;
		clock->wall_us = peer.wall_offset_us;
		clock->is_heard = true;
		/* A member that has changed its address also has an entry for the old address. */
		if (peer.connected)
			return;
	}
}

/* Lists the permanent members' clocks as they read at the monotonic time 0. Returns the count. */
static uint32_t read_clocks(struct rp_raft *raft, const struct rp_repl *repl,
	struct rp_member_clock own, struct rp_member_clock clocks[RP_RAFT_MEMBERS_MAX])
{
	struct rp_raft_server server;
	uint32_t count = 0;

	for (uint32_t i = 0; rp_raft_server_get(raft, i, &server); i++) {
		struct rp_member_clock clock = {.id = server.id};

		if (server.is_edge)
			continue;
		if (server.id == own.id)
			clock = own;
		else
			read_peer_clock(repl, &clock);
		clock.is_voter = server.voter;
		clocks[count++] = clock;
	}
	return count;
}

/* Notes the members with a wrong clock, and returns the verdict on this node's clock. */
static enum rp_clock_verdict judge_members(struct clock_guard *guard,
	const struct rp_member_clock *clocks, uint32_t count, uint64_t self)
{
	/* An edge node is not in the list. That node has no copies, so any clock will do. */
	enum rp_clock_verdict own = RP_CLOCK_CONFIRMED;

	guard->wrong_count = 0;
	guard->error_s = 0;
	for (uint32_t i = 0; i < count; i++) {
		int64_t error_us = 0;
		enum rp_clock_verdict verdict =
			rp_clocks_judge(clocks, count, &clocks[i], &error_us);

		if (verdict == RP_CLOCK_WRONG)
			guard->wrong[guard->wrong_count++] = clocks[i].id;
		if (clocks[i].id != self)
			continue;
		own = verdict;
		guard->error_s = error_us / 1000000;
	}
	return own;
}

/* Returns the next stage of a node that has not accepted its clock yet. */
static enum clock_guard_stage next_stage(
	const struct clock_guard *guard, enum rp_clock_verdict verdict, uint64_t now_ns)
{
	bool has_listened = now_ns >= guard->listen_until_ns;

	switch (verdict) {
	case RP_CLOCK_UNHEARD:
		return has_listened ? CLOCK_GUARD_WITHHOLDING : guard->stage;
	case RP_CLOCK_UNDECIDED:
		return has_listened ? CLOCK_GUARD_ACCEPTED : guard->stage;
	case RP_CLOCK_WRONG:
		return CLOCK_GUARD_WITHHOLDING;
	case RP_CLOCK_DISPUTED:
	case RP_CLOCK_CONFIRMED:
		break;
	}
	return CLOCK_GUARD_ACCEPTED;
}

static void set_stage(
	struct clock_guard *guard, enum clock_guard_stage stage, enum rp_clock_verdict verdict)
{
	if (stage == guard->stage)
		return;
	guard->stage = stage;
	/* The health check reports a wrong clock. */
	if (verdict == RP_CLOCK_UNHEARD)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"this member uses none of its copies of durable queues until it has compared its clock with those of a majority; check its connections to the other members");
	else if (verdict == RP_CLOCK_UNDECIDED || verdict == RP_CLOCK_DISPUTED)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"the members' clocks differ by more than a minute, and no majority says which is right, so this member relies on its own; if that clock is wrong, TTLs, delays and results end at the wrong time; synchronize the clocks of all hosts with NTP");
}

bool clock_guard_review(
	struct clock_guard *guard, struct rp_raft *raft, const struct rp_repl *repl, uint64_t self)
{
	const uint64_t now_ns = rp_loop_clock_ns();
	const int64_t offset_ns = own_offset_ns();
	const struct rp_member_clock own = {
		.id = self, .wall_us = offset_ns / 1000, .is_heard = true};
	const enum clock_guard_stage old_stage = guard->stage;
	const bool was_wrong = guard->error_s != 0;
	struct rp_member_clock clocks[RP_RAFT_MEMBERS_MAX];
	const uint32_t count = read_clocks(raft, repl, own, clocks);
	const enum rp_clock_verdict verdict = judge_members(guard, clocks, count, self);

	if (guard->listen_until_ns == 0)
		guard->listen_until_ns = now_ns + LISTEN_NS;
	if (old_stage != CLOCK_GUARD_ACCEPTED || verdict == RP_CLOCK_CONFIRMED)
		guard->wall_offset_ns = offset_ns;
	if (old_stage != CLOCK_GUARD_ACCEPTED)
		set_stage(guard, next_stage(guard, verdict, now_ns), verdict);
	guard->review_ns =
		now_ns + (guard->stage == CLOCK_GUARD_LISTENING ? LISTENING_REVIEW_NS : REVIEW_NS);
	return guard->stage != old_stage || (guard->error_s != 0) != was_wrong;
}

bool clock_guard_is_wrong(const struct clock_guard *guard, uint64_t node)
{
	for (uint32_t i = 0; i < guard->wrong_count; i++)
		if (guard->wrong[i] == node)
			return true;
	return false;
}
