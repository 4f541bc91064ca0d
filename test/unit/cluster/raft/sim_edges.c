/* SPDX-License-Identifier: Apache-2.0 */

/* Lets edge nodes come and go in the free slots, and checks their membership; see harness.h. */

#include <stdio.h>

#include <cluster/raft/raft_priv.h>

#include "harness.h"

/* The members at the highest index that any node has applied. */
static struct {
	uint64_t seed, index, ids[RP_RAFT_MEMBERS_MAX];
	uint32_t count;
} latest;

void edges_check(struct member *n)
{
	const struct rp_raft_machine *m = rp_raft_machine(n->raft);
	const struct raft_server *self = raft_server_find(&n->raft->lib.configuration, n->id);

	if (latest.seed != harness.seed || n->applied > latest.index) {
		latest.seed = harness.seed;
		latest.index = n->applied;
		latest.count = m->member_count;
		for (uint32_t i = 0; i < m->member_count; i++)
			latest.ids[i] = m->members[i].id;
	}
	if (!n->is_edge)
		return;
	CHECK(!self || self->role != RAFT_VOTER, "an edge node votes");
	if (rp_raft_status(n->raft)->end != RP_RAFT_END_REMOVED)
		return;
	/* A node that has never caught up may give up by itself. */
	if (!n->raft->current && harness.now_ns - n->raft->started_ns >= 60 * n->raft->election_ns)
		return;
	for (uint32_t i = 0; i < latest.count; i++)
		CHECK(latest.ids[i] != n->id, "an edge node is refused although it is a member");
	totals.edges_ended++;
}

static void edge_vanish(struct member *n)
{
	member_crash(n);
	n->id = 0;
	n->is_edge = n->lost = n->disk_full = false;
}

void edges_step(struct member *via)
{
	unsigned slot = HARNESS_NODES - 1 - (unsigned)pick(2);
	struct member *n = &harness.nodes[slot];
	char name[RP_RAFT_NAME_BYTES];

	if (n->is_edge && n->raft && pick(2)) {
		rp_raft_leave(n->raft);
	} else if (n->is_edge) {
		edge_vanish(n);
	} else if (n->id == 0 && via->raft) {
		/*
		 * The node has its predecessor's name, and so displaces that member or is refused.
		 */
		snprintf(name, sizeof(name), HARNESS_NAME, slot);
		n->id = harness.next_id++;
		n->is_edge = true;
		disk_wipe(&n->disk);
		clients_propose(via,
			(struct rp_raft_command){RP_RAFT_MEMBER_ADD, .member = n->id,
				.number = RP_RAFT_ADD_EDGE, .name = name, .urls = urls_of(n->id)});
		member_start(n);
	}
}

void edges_vanish(void)
{
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++)
		if (n->is_edge)
			edge_vanish(n);
}
