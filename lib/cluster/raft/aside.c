/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Chooses the one stuttering member that steps aside. See "Members that stutter" in
 * docs/internals/raft.md.
 *
 * The flags of each message describe the sender's health. The leader chooses the member, and keeps
 * sending the choice to all members, so the next leader begins with the same choice.
 */

#include "raft_priv.h"

/* A member that begins to stutter while another is aside stays in service for this long. */
#define STAY_NS (600 * RP_NS_PER_S)

/* Returns how long the leader must prefer another choice. A dead voter is noticed sooner. */
static uint64_t patience_ns(const struct rp_raft *r)
{
	return raft_hung_ns(r) * 3 / 2;
}

void rp_raft_set_stutter(struct rp_raft *r, enum rp_stutter_level level)
{
	r->aside.level = level;
}

/* Returns this member's values of WIRE_FLAG_UNSOUND and WIRE_FLAG_STUTTERS. */
static uint8_t own_flags(const struct rp_raft *r)
{
	bool may_step_aside = r->status.ready && !r->edge.is_self;

	if (r->aside.level == RP_STUTTER_NONE)
		return r->status.behind == RP_RAFT_BEHIND_LAG ? WIRE_FLAG_UNSOUND : 0;
	if (r->aside.level == RP_STUTTER_SEVERE && may_step_aside && r->now_ns >= r->aside.stay_ns)
		return WIRE_FLAG_UNSOUND | WIRE_FLAG_STUTTERS;
	return WIRE_FLAG_UNSOUND;
}

uint8_t raft_flags_of(struct rp_raft *r, uint64_t id)
{
	return id == r->id ? r->aside.flags | raft_disk_flags(r) : raft_peer_get(r, id)->flags;
}

/* Returns true if a server is this leader, or has responded within `limit_ns`. */
static bool is_heard(struct rp_raft *r, uint64_t id, uint64_t limit_ns)
{
	uint64_t heard_ns = id == r->id ? r->now_ns : raft_peer_get(r, id)->follower.heard_ns;

	return heard_ns != 0 && r->now_ns - heard_ns < limit_ns;
}

static bool has_sound_majority(struct rp_raft *r)
{
	const uint8_t faults = WIRE_FLAG_DISK_FULL | WIRE_FLAG_DISK_HUNG | WIRE_FLAG_UNSOUND;
	const struct raft_configuration *c = &r->lib.configuration;
	uint32_t count = 0;

	for (const struct raft_server *s = c->servers; s < c->servers + c->n; s++) {
		if (s->role == RAFT_VOTER && is_heard(r, s->id, raft_hung_ns(r)))
			count += !(raft_flags_of(r, s->id) & faults);
	}
	return count > raft_voter_count(c) / 2;
}

/* Returns the member that should be aside now, or 0. */
static uint64_t preferred_member(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->lib.configuration;
	uint64_t candidate = 0;

	if (!has_sound_majority(r))
		return 0;
	for (const struct raft_server *s = c->servers; s < c->servers + c->n; s++) {
		uint8_t flags = is_heard(r, s->id, r->votes.lost_ns) ? raft_flags_of(r, s->id) : 0;

		/* The chosen member stays aside until the recovery is complete. */
		if (s->id == r->aside.member && (flags & WIRE_FLAG_UNSOUND))
			return s->id;
		if (candidate == 0 && (flags & WIRE_FLAG_STUTTERS))
			candidate = s->id;
	}
	return candidate;
}

void raft_aside_set(struct rp_raft *r, uint64_t member)
{
	r->aside.member = member;
	r->aside.renewed_ns = r->behind.clock_ns;
}

/* Reviews the choice as the leader, and sends the result to the other members. */
static void choose_member(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->lib.configuration;
	uint64_t preferred = preferred_member(r), former = r->aside.member;
	bool is_settled;

	if (preferred != r->aside.preferred)
		r->aside.preferred_ns = r->now_ns;
	r->aside.preferred = preferred;
	is_settled = r->now_ns - RP_MAX(r->aside.preferred_ns, r->led_ns) >= patience_ns(r);
	raft_aside_set(r, is_settled ? preferred : former);
	if (former == 0 && r->aside.member == 0)
		return;
	for (const struct raft_server *s = c->servers; s < c->servers + c->n; s++)
		raft_send_numbers(r, s->id, WIRE_ASIDE, &r->aside.member, 1);
}

void raft_aside_review(struct rp_raft *r)
{
	bool is_other_aside = r->aside.member != 0 && r->aside.member != r->id;

	/* The work taken over from the other member may cause the stalls, and would on any node. */
	if (r->aside.level == RP_STUTTER_NONE)
		r->aside.stay_ns = is_other_aside ? r->now_ns + STAY_NS : 0;
	r->aside.flags = own_flags(r);
	if (raft_leads(r))
		choose_member(r);
	else if (r->behind.clock_ns - r->aside.renewed_ns >= 2 * patience_ns(r))
		r->aside.member = 0;
}
