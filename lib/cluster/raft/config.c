/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Makes the Raft configuration follow the member list, and transfers the leadership.
 *
 * Operators change only the member list, with ordinary commands. The leader then changes one server
 * at a time. A new member starts as a stand-by, and becomes a voter after catching up. Adding
 * a member therefore never costs the cluster its quorum. The rule in votes.h chooses the voters.
 */

#include <inttypes.h>
#include <stdio.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <cluster/raft/votes.h>

#include "raft_priv.h"

/* libraft requires unique addresses, so an address is the id in 16 digits and then the URLs. */
#define ADDRESS_ID_BYTES 16
/* A stand-by that lacks at most this many committed entries has caught up. */
#define CAUGHT_UP_ENTRIES 64

bool raft_config_is_valid(struct rp_span bytes)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);
	uint64_t ids[RP_RAFT_MEMBERS_MAX], count, voters = 0;
	char prefix[ADDRESS_ID_BYTES + 1];

	if (rp_read_u8(&r) != 1)
		return false;
	count = rp_read_le64(&r);
	for (uint64_t i = 0; i < count; i++) {
		size_t length;
		uint8_t role;

		if (i == RP_RAFT_MEMBERS_MAX || (ids[i] = rp_read_le64(&r)) == 0)
			return false;
		for (uint64_t k = 0; k < i; k++)
			r.bad |= ids[k] == ids[i];
		snprintf(prefix, sizeof(prefix), "%016" PRIx64, ids[i]);
		length = strnlen((const char *)r.pos, rp_reader_left(&r));
		if (length < ADDRESS_ID_BYTES || length >= ADDRESS_ID_BYTES + RP_RAFT_URLS_BYTES ||
			memcmp(r.pos, prefix, ADDRESS_ID_BYTES) != 0)
			return false;
		rp_read_bytes(&r, length + 1);
		role = rp_read_u8(&r);
		r.bad |= role != RAFT_VOTER && role != RAFT_STANDBY;
		voters += role == RAFT_VOTER;
	}
	return !r.bad && voters > 0;
}

struct raft_configuration raft_config_decode(struct rp_span bytes)
{
	struct raft_configuration c;
	int status = raft_configuration_decode(
		&(struct raft_buffer){(void *)bytes.data, bytes.length}, &c);

	RP_ASSERT(status == 0);
	return c;
}

void raft_config_add(struct raft_configuration *c, uint64_t id, const char *urls, int role)
{
	char address[ADDRESS_ID_BYTES + RP_RAFT_URLS_BYTES];
	int status;

	snprintf(address, sizeof(address), "%016" PRIx64 "%s", id, urls);
	status = raft_configuration_add(c, id, address, role);
	RP_ASSERT(status == 0);
}

void raft_config_encode(struct raft_configuration *c, struct rp_bytebuf *b)
{
	struct raft_buffer encoded;
	int status = raft_configuration_encode(c, &encoded);

	RP_ASSERT(status == 0);
	rp_bytebuf_append(b, encoded.base, encoded.len);
	raft_free(encoded.base);
	raft_configuration_close(c);
}

const char *raft_server_urls(const struct raft_server *s)
{
	return s->address + ADDRESS_ID_BYTES;
}

static uint64_t match_of(struct rp_raft *r, uint64_t id)
{
	raft_index match = 0;

	raft_match_index(&r->lib, id, &match);
	return match;
}

bool rp_raft_server_get(struct rp_raft *r, uint32_t i, struct rp_raft_server *out)
{
	const struct rp_raft_member *member;
	const struct raft_server *s;

	if (i >= r->lib.configuration.n)
		return false;
	s = &r->lib.configuration.servers[i];
	*out = (struct rp_raft_server){
		.id = s->id, .peer_urls = raft_server_urls(s), .voter = s->role == RAFT_VOTER};
	member = rp_raft_member_find(&r->machine, s->id);
	out->is_edge = member && member->is_edge;
	if (raft_leads(r) && match_of(r, s->id) < r->lib.commit_index)
		out->lag = r->lib.commit_index - match_of(r, s->id);
	return true;
}

/* Returns true if the server has responded to this leader recently, and can store entries. */
static bool is_active(struct rp_raft *r, uint64_t id)
{
	const struct raft_peer *p;

	if (id == r->id)
		return true;
	p = raft_peer_get(r, id);
	return p->follower.heard_ns != 0 && r->now_ns - p->follower.heard_ns < r->election_ns &&
	       !(p->flags & WIRE_FLAG_DISK_FULL);
}

/* ---- the transfer of leadership ---- */

/* Returns true if the voter `id` would be a better leader than `other`, which may be 0. */
static bool is_better_leader(struct rp_raft *r, uint64_t id, uint64_t other)
{
	bool is_sound = !(raft_flags_of(r, id) & WIRE_FLAG_UNSOUND);

	if (!raft_can_store(r, id))
		return false;
	if (other == 0)
		return true;
	if (is_sound != !(raft_flags_of(r, other) & WIRE_FLAG_UNSOUND))
		return is_sound;
	return match_of(r, id) > match_of(r, other);
}

bool raft_transfer_begin(struct rp_raft *r, uint64_t target)
{
	uint64_t best = 0;

	for (unsigned i = 0; i < r->lib.configuration.n; i++) {
		const struct raft_server *s = &r->lib.configuration.servers[i];

		if (s->id == r->id || s->role != RAFT_VOTER ||
			!rp_raft_member_find(&r->machine, s->id))
			continue;
		if (target != 0 ? s->id == target : is_better_leader(r, s->id, best))
			best = s->id;
	}
	if (best != 0) {
		r->transfer.target = best;
		r->transfer.deadline_ns = r->now_ns + 2 * r->election_ns;
	}
	return best != 0;
}

/* libraft would ask the target to campaign too early, so the target first gets the whole log. */
static void transfer_run(struct rp_raft *r)
{
	if (r->now_ns >= r->transfer.deadline_ns)
		r->transfer.target = 0;
	else if (raft_transferee(&r->lib) == 0 && match_of(r, r->transfer.target) == r->log.last)
		raft_step_event(r, &(struct raft_event){.type = RAFT_TRANSFER,
					   .transfer.server_id = r->transfer.target});
}

/* ---- changes of the configuration ---- */

/* Appends a configuration in which the server `id` has `urls` and `role`, or is absent for NULL. */
static bool change(struct rp_raft *r, uint64_t id, const char *urls, int role)
{
	const struct raft_configuration *old = &r->lib.configuration;
	struct rp_bytebuf b = {0};
	struct raft_configuration c;
	uint32_t active = 0;

	/* The order stays, because libraft relies on it when the number of servers is unchanged. */
	raft_configuration_init(&c);
	for (const struct raft_server *s = old->servers; s < old->servers + old->n; s++)
		if (s->id != id)
			raft_config_add(&c, s->id, raft_server_urls(s), s->role);
		else if (urls)
			raft_config_add(&c, id, urls, role);
	if (!raft_server_find(old, id))
		raft_config_add(&c, id, urls, role);
	for (unsigned i = 0; i < c.n; i++)
		active += c.servers[i].role == RAFT_VOTER && is_active(r, c.servers[i].id);
	/* A configuration without an active majority could never be committed. */
	if (active <= raft_voter_count(&c) / 2 || c.n > RP_RAFT_MEMBERS_MAX) {
		raft_configuration_close(&c);
		return false;
	}
	raft_config_encode(&c, &b);
	raft_submit(r, RAFT_CHANGE, rp_bytebuf_span(&b));
	rp_bytebuf_free(&b);
	return true;
}

/* Adds a member's server as a stand-by, or updates its URLs. Returns true after a change. */
static bool member_step(struct rp_raft *r, const struct rp_raft_member *m)
{
	const struct raft_server *s = raft_server_find(&r->lib.configuration, m->id);

	if (s && strcmp(raft_server_urls(s), m->peer_urls) == 0)
		return false;
	return change(r, m->id, m->peer_urls, s ? s->role : RAFT_STANDBY);
}

/* ---- the votes ---- */

void rp_raft_set_places(struct rp_raft *r, const struct rp_raft_place *places, uint32_t count)
{
	RP_ASSERT(count <= RP_RAFT_MEMBERS_MAX);
	memcpy(r->votes.places, places, count * sizeof(places[0]));
	r->votes.place_count = count;
}

static struct rp_raft_place place_of(const struct rp_raft *r, uint64_t id)
{
	for (uint32_t i = 0; i < r->votes.place_count; i++)
		if (r->votes.places[i].id == id)
			return r->votes.places[i];
	return (struct rp_raft_place){.id = id};
}

/* Notes since when each follower has been able, or unable, to store entries. */
static void observe_followers(struct rp_raft *r)
{
	for (unsigned i = 0; i < r->lib.configuration.n; i++) {
		uint64_t id = r->lib.configuration.servers[i].id;
		bool can_store = raft_can_store(r, id);
		struct raft_follower *f;

		if (id == r->id)
			continue;
		f = &raft_peer_get(r, id)->follower;
		if (f->changed_ns == 0 || f->can_store != can_store)
			f->changed_ns = r->now_ns;
		f->can_store = can_store;
	}
}

static enum rp_vote_health health_of(struct rp_raft *r, struct rp_raft_place place)
{
	/* Under a new leader, the stand-bys thus become steady before any voter counts as lost. */
	uint64_t steady_ns = r->votes.lost_ns * 2 / 3;
	const struct raft_follower *f;
	uint64_t lasted_ns;

	if (place.id == r->id)
		return place.is_stopping ? RP_VOTE_STOPPING : RP_VOTE_STEADY;
	f = &raft_peer_get(r, place.id)->follower;
	lasted_ns = r->now_ns - f->changed_ns;
	/* A voter that has stopped on purpose is as absent as one that has crashed. */
	if (!f->can_store)
		return lasted_ns >= r->votes.lost_ns ? RP_VOTE_LOST : RP_VOTE_FAILING;
	if (place.is_stopping)
		return RP_VOTE_STOPPING;
	return lasted_ns >= steady_ns ? RP_VOTE_STEADY : RP_VOTE_FRESH;
}

static bool may_promote(struct rp_raft *r, const struct rp_raft_member *m)
{
	uint64_t match;

	if (m->learner || m->disk == 0)
		return false;
	match = match_of(r, m->id);
	return match >= r->applied_config_index && match + CAUGHT_UP_ENTRIES >= r->lib.commit_index;
}

static struct rp_vote_change next_vote_change(struct rp_raft *r)
{
	struct rp_vote_member members[RP_RAFT_MEMBERS_MAX];
	uint32_t count = 0;

	for (uint32_t i = 0; i < r->machine.member_count; i++) {
		const struct rp_raft_member *m = &r->machine.members[i];
		const struct raft_server *s = raft_server_find(&r->lib.configuration, m->id);
		const struct rp_raft_place place = place_of(r, m->id);

		if (s && (s->role == RAFT_VOTER || may_promote(r, m)))
			members[count++] = (struct rp_vote_member){.id = m->id,
				.rack = place.rack,
				.health = health_of(r, place),
				.is_voter = s->role == RAFT_VOTER,
				.is_leader = m->id == r->id};
	}
	return rp_votes_next(members, count);
}

static bool set_role(struct rp_raft *r, uint64_t id, int role, const char *reason)
{
	if (!change(r, id, rp_raft_member_find(&r->machine, id)->peer_urls, role))
		return false;
	if (reason)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: node %s becomes a %s, because %s",
			RP_NODE_TEXT(id), role == RAFT_VOTER ? "voter" : "stand-by", reason);
	return true;
}

/*
 * Promotes a stand-by that has stored a new entry. The majority of six voters may depend on the
 * stand-by, and only a write reveals a full or hung disk.
 */
static void swap_begin(struct rp_raft *r, uint64_t id, const char *reason)
{
	if (r->now_ns >= r->votes.probe_end_ns) {
		if (!raft_submit(r, RAFT_BARRIER, (struct rp_span){0}))
			return;
		r->votes.probe_index = r->log.last;
		r->votes.probe_end_ns = r->now_ns + raft_hung_ns(r);
	}
	if (match_of(r, id) < r->votes.probe_index)
		return;
	if (set_role(r, id, RAFT_VOTER, reason))
		r->votes.probe_end_ns = 0;
}

static void votes_run(struct rp_raft *r)
{
	const struct rp_vote_change next = next_vote_change(r);

	switch (next.step) {
	case RP_VOTE_KEEP:
		break;
	case RP_VOTE_FILL:
		set_role(r, next.id, RAFT_VOTER, /* reason= */ NULL);
		break;
	case RP_VOTE_REPLACE:
		swap_begin(r, next.id, "another voter is silent or cannot write to its disk");
		break;
	case RP_VOTE_SPREAD:
		swap_begin(r, next.id, "one rack has a majority of the votes");
		break;
	case RP_VOTE_DEMOTE:
		/* A new leader cannot yet tell a silent voter from a slow voter. */
		if (r->now_ns - r->led_ns >= r->election_ns)
			set_role(r, next.id, RAFT_STANDBY, "enough other members vote");
		break;
	}
}

/* ---- the leader's run ---- */

/* Returns true if the leader stutters, or its own disk keeps the leader from storing entries. */
static bool is_unfit_to_lead(const struct rp_raft *r)
{
	if (r->status.behind == RP_RAFT_BEHIND_STUTTER)
		return true;
	return r->status.disk_full || raft_write_hangs(r);
}

void raft_config_run(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->lib.configuration;

	if (raft_leads(r))
		observe_followers(r);
	if (raft_leads(r) && r->transfer.target != 0) {
		transfer_run(r);
		return;
	}
	/* A leader may change the configuration only after a commit in the current term. */
	if (!raft_leads_fully(r) || r->lib.configuration_uncommitted_index != 0 ||
		raft_transferee(&r->lib) != 0)
		return;
	/* A leader never removes itself. The next leader makes that change. */
	if ((is_unfit_to_lead(r) || !rp_raft_member_find(&r->machine, r->id)) &&
		raft_transfer_begin(r, 0))
		return;
	for (unsigned i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;

		if (id == r->id || rp_raft_member_find(&r->machine, id))
			continue;
		if (change(r, id, NULL, 0))
			return;
	}
	for (uint32_t i = 0; i < r->machine.member_count; i++)
		if (member_step(r, &r->machine.members[i]))
			return;
	votes_run(r);
}
