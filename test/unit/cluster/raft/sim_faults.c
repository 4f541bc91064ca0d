/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The faults that the simulations share, and the test for the recovery from faults; see harness.h.
 */

#include <inttypes.h>

#include "harness.h"

struct member *lost_member(void)
{
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++)
		if (n->lost)
			return n;
	return NULL;
}

bool may_lose(const struct member *n)
{
	if (harness.shrinking || lost_member() || harness.founder_count < 3)
		return false;
	for (struct member *o = harness.nodes; o < harness.nodes + HARNESS_NODES; o++) {
		const struct rp_raft_member *member;

		if (o->id == 0)
			continue;
		member = o->raft ? rp_raft_member_find(rp_raft_machine(o->raft), n->id) : NULL;
		if (!member || member->disk == 0 || o->disk_full || o->write)
			return false;
	}
	return true;
}

/* Stores the first half of a write without its state, as a disk that breaks its promises would. */
static void write_tear(struct member *n)
{
	struct rp_bytebuf *last = &n->disk.entries[n->disk.end - 1];

	if (pick(2))
		last->length /= 2;
	else
		rp_bytebuf_append(&n->disk.entries[n->disk.end++], last->data, last->length / 2);
	totals.torn_writes++;
}

bool disk_lose(struct member *n)
{
	struct member_disk *d = &n->disk;
	struct rp_bytebuf *victim = &d->state;
	uint64_t kind = pick(6);

	member_crash(n);
	n->lost = true;
	if (kind < 2) {
		disk_wipe(d);
		return true;
	}
	if (kind == 2 && d->snapshot.length > 0)
		victim = &d->snapshot;
	if (kind == 3 && d->end > d->first)
		victim = &d->entries[d->first + pick(d->end - d->first)];
	if (kind == 4 && d->end > d->first)
		write_tear(n);
	else
		victim->data[pick(victim->length)] ^= (uint8_t)(1 << pick(8));
	CHECK(!member_start(n), "node %" PRIu64 " accepts a damaged disk", n->id);
	totals.damage_found++;
	return false;
}

void partition(struct member *n)
{
	size_t at = (size_t)(n - harness.nodes);
	uint64_t kind = pick(5);

	memset(harness.cut, 0, sizeof(harness.cut));
	for (size_t a = 0; a < HARNESS_NODES; a++)
		for (size_t b = 0; b < HARNESS_NODES; b++)
			harness.cut[a][b] = kind == 0	? a == at
					    : kind == 1 ? b == at
					    : kind == 2 ? a == at || b == at
					    : kind == 3 ? (a + at) % 5 / 3 != (b + at) % 5 / 3
							: pick(3) == 0;
}

struct member *most_advanced(void)
{
	struct member *best = NULL;

	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++)
		if (n->raft && (!best || n->applied > best->applied))
			best = n;
	return best;
}

static bool is_server(struct member *n, uint64_t id)
{
	struct rp_raft_server server;

	for (uint32_t i = 0; rp_raft_server_get(n->raft, i, &server); i++)
		if (server.id == id)
			return true;
	return false;
}

bool has_converged(struct member *best)
{
	const struct rp_raft_machine *m = rp_raft_machine(best->raft);
	uint32_t voters = 0;

	for (uint32_t i = 0; i < m->member_count; i++) {
		struct member *n = member_find(m->members[i].id);

		if (!n || !n->raft || !rp_raft_status(n->raft)->ready ||
			n->applied != best->applied ||
			rp_raft_status(n->raft)->proposals_pending > 0)
			return false;
		voters += !m->members[i].learner;
	}
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++)
		if (n->id != 0 && !rp_raft_member_find(m, n->id) && is_server(best, n->id))
			return false;
	return rp_raft_status(best->raft)->ready &&
	       rp_raft_status(best->raft)->voters == RP_MIN(voters, RP_RAFT_VOTERS_MAX);
}
