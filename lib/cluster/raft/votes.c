/* SPDX-License-Identifier: Apache-2.0 */

/* The rule by which the leader chooses the voters; see votes.h. */

#include <cluster/raft/raft.h>
#include <cluster/raft/votes.h>

/* The cluster survives the loss of a rack that has at most this many votes. */
#define RACK_VOTES_MAX (RP_RAFT_VOTERS_MAX / 2)

struct roster {
	const struct rp_vote_member *begin, *end;
};

/* A sick leader is not swapped, but passes the leadership on. */
static bool has_live_vote(const struct rp_vote_member *m)
{
	return m->is_voter && (m->is_leader || m->health != RP_VOTE_LOST);
}

static bool is_steady(const struct rp_vote_member *m)
{
	return m->health == RP_VOTE_STEADY;
}

/* Counts the other members in the rack of `m` that `matches` accepts. */
static uint32_t count_rack_mates(struct roster all, const struct rp_vote_member *m,
	bool (*matches)(const struct rp_vote_member *))
{
	uint32_t count = 0;

	for (const struct rp_vote_member *other = all.begin; other < all.end; other++)
		if (other != m && m->rack != 0 && other->rack == m->rack && matches(other))
			count++;
	return count;
}

/* Returns true if the steady members could take all votes without giving a rack the majority. */
static bool can_spread(struct roster all)
{
	uint32_t votes = 0;

	for (const struct rp_vote_member *m = all.begin; m < all.end; m++) {
		const struct roster earlier = {all.begin, m};

		if (is_steady(m) && count_rack_mates(earlier, m, is_steady) < RACK_VOTES_MAX)
			votes++;
	}
	return votes >= RP_RAFT_VOTERS_MAX;
}

/* Chooses the stand-by whose rack has the fewest votes, if any has at least the health `worst`. */
static struct rp_vote_change choose_promotion(
	struct roster all, enum rp_vote_step step, enum rp_vote_health worst)
{
	struct rp_vote_change choice = {RP_VOTE_KEEP};
	uint32_t fewest = UINT32_MAX;

	for (const struct rp_vote_member *m = all.begin; m < all.end; m++) {
		uint32_t votes = count_rack_mates(all, m, has_live_vote);

		if (m->is_voter || m->health > worst || votes >= fewest)
			continue;
		fewest = votes;
		choice = (struct rp_vote_change){step, m->id};
	}
	return choice;
}

/*
 * Chooses the voter with the worst health, and then with the most votes in its rack. The leader can
 * always stay, because a rack with too many votes has other voters.
 */
static struct rp_vote_change choose_demotion(struct roster all)
{
	struct rp_vote_change choice = {RP_VOTE_KEEP};
	uint32_t highest = 0;

	for (const struct rp_vote_member *m = all.begin; m < all.end; m++) {
		/* A fresh voter is as good as a steady one. */
		uint32_t health = is_steady(m) ? RP_VOTE_FRESH : m->health;
		uint32_t rank =
			health * RP_RAFT_MEMBERS_MAX + count_rack_mates(all, m, has_live_vote);

		if (!m->is_voter || m->is_leader || rank <= highest)
			continue;
		highest = rank;
		choice = (struct rp_vote_change){RP_VOTE_DEMOTE, m->id};
	}
	return choice;
}

struct rp_vote_change rp_votes_next(const struct rp_vote_member *members, uint32_t count)
{
	const struct roster all = {members, members + count};
	bool has_lost_voter = false, has_rack_majority = false;
	uint32_t voters = 0;

	for (const struct rp_vote_member *m = all.begin; m < all.end; m++) {
		if (!m->is_voter)
			continue;
		voters++;
		has_lost_voter |= !has_live_vote(m);
		has_rack_majority |= count_rack_mates(all, m, has_live_vote) >= RACK_VOTES_MAX;
	}
	/* A swap is half done, or a forced cluster has begun with all survivors as voters. */
	if (voters > RP_RAFT_VOTERS_MAX)
		return choose_demotion(all);
	if (voters < RP_RAFT_VOTERS_MAX)
		return choose_promotion(all, RP_VOTE_FILL, RP_VOTE_FRESH);
	if (has_lost_voter)
		return choose_promotion(all, RP_VOTE_REPLACE, RP_VOTE_STEADY);
	if (has_rack_majority && can_spread(all))
		return choose_promotion(all, RP_VOTE_SPREAD, RP_VOTE_STEADY);
	return (struct rp_vote_change){RP_VOTE_KEEP};
}
