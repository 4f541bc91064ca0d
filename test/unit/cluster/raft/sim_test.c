/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs clusters of three and five members, and sometimes one, through random faults. Afterwards
 * the faults end, and the cluster must recover. sim_clients.c checks safety all the time.
 *
 * Usage: raft_sim_test [COUNT]. RP_SEED gives the first seed, which is 1 by default.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "sim.h"

#define STEPS 400

struct sim sim;
struct sim_totals totals;

static const char *urls_of(uint64_t id)
{
	static char urls[32];

	snprintf(urls, sizeof(urls), "http://%" PRIu64, id);
	return urls;
}

/* Returns the running node that has applied the most, or NULL. */
static struct node *most_advanced(void)
{
	struct node *best = NULL;

	for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++)
		if (n->raft && (!best || n->applied > best->applied))
			best = n;
	return best;
}

static bool is_server(struct node *n, uint64_t id)
{
	struct rp_raft_server server;

	for (uint32_t i = 0; rp_raft_server_get(n->raft, i, &server); i++)
		if (server.id == id)
			return true;
	return false;
}

/* ---- membership ---- */

/* Set once the operator has asked for a removal. A disk is lost only in a stable cluster. */
static bool shrinking;

static void member_add(struct node *via)
{
	const struct rp_raft_machine *m = rp_raft_machine(via->raft);
	struct node *n = sim.nodes;

	while (n < sim.nodes + SIM_NODES && n->id != 0)
		n++;
	if (n == sim.nodes + SIM_NODES || m->member_count == 0)
		return;
	n->id = sim.next_id++;
	disk_wipe(&n->disk);
	clients_propose(via, (struct rp_raft_command){.type = RP_RAFT_MEMBER_ADD,
				     .member = n->id,
				     .number = pick(3) == 0,
				     .urls = urls_of(n->id)});
	node_start(n);
	totals.members_added++;
}

static struct node *lost_node(void)
{
	for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++)
		if (n->lost)
			return n;
	return NULL;
}

static void member_change(struct node *via, struct node *target)
{
	struct rp_raft_command command = {.type = RP_RAFT_MEMBER_PROMOTE, .member = target->id};

	if (pick(3) == 0) {
		member_add(via);
		return;
	}
	if (pick(2)) {
		command.type = RP_RAFT_MEMBER_REMOVE;
		command.member = lost_node() ? lost_node()->id : target->id;
		shrinking = true;
		totals.members_removed++;
	}
	clients_propose(via, command);
}

/* ---- disks ---- */

/* Returns true if the cluster survives the loss of `n`, and all others know the disk of `n`. */
static bool may_lose(const struct node *n)
{
	if (shrinking || lost_node() || sim.founder_count < 3)
		return false;
	for (struct node *o = sim.nodes; o < sim.nodes + SIM_NODES; o++) {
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
static void write_tear(struct node *n)
{
	struct rp_raft_buffer *last = &n->disk.entries[n->disk.end - 1];

	if (pick(2))
		last->length /= 2;
	else
		rp_raft_put(&n->disk.entries[n->disk.end++], last->data, last->length / 2);
	totals.torn_writes++;
}

static void disk_lose(struct node *n)
{
	struct disk *d = &n->disk;
	struct rp_raft_buffer *victim = &d->state;
	uint64_t kind = pick(6);

	node_crash(n);
	n->lost = true;
	if (kind < 2) {
		disk_wipe(d);
		node_start(n);
		return;
	}
	if (kind == 2 && d->snapshot.length > 0)
		victim = &d->snapshot;
	if (kind == 3 && d->end > d->first)
		victim = &d->entries[d->first + pick(d->end - d->first)];
	if (kind == 4 && d->end > d->first)
		write_tear(n);
	else
		victim->data[pick(victim->length)] ^= (uint8_t)(1 << pick(8));
	CHECK(!node_start(n), "node %" PRIu64 " accepts a damaged disk", n->id);
	totals.damage_found++;
}

/* ---- a run ---- */

static void partition(struct node *n)
{
	size_t at = (size_t)(n - sim.nodes);
	uint64_t kind = pick(5);

	memset(sim.cut, 0, sizeof(sim.cut));
	for (size_t a = 0; a < SIM_NODES; a++)
		for (size_t b = 0; b < SIM_NODES; b++)
			sim.cut[a][b] = kind == 0   ? a == at
					: kind == 1 ? b == at
					: kind == 2 ? a == at || b == at
					: kind == 3 ? (a + at) % 5 / 3 != (b + at) % 5 / 3
						    : pick(3) == 0;
}

static void fault(struct node *n, struct node *other, bool membership)
{
	struct node *leader = n->raft ? node_find(rp_raft_status(n->raft)->leader) : NULL;
	uint64_t kind = pick(16);

	if (leader && leader->raft && pick(2))
		n = leader;
	if (!n->raft) {
		node_start(n);
	} else if (kind < 3) {
		node_crash(n);
		totals.crashes++;
		if (pick(2))
			node_start(n);
	} else if (kind == 3 && pick(3) == 0) {
		for (n = sim.nodes; n < sim.nodes + SIM_NODES; n++)
			node_crash(n);
	} else if (kind < 6) {
		partition(n);
	} else if (kind < 9) {
		memset(sim.cut, 0, sizeof(sim.cut));
		for (n = sim.nodes; n < sim.nodes + SIM_NODES; n++) {
			n->disk_full = false;
			if (n->id != 0 && !n->raft)
				node_start(n);
		}
	} else if (kind == 9) {
		n->paused_ns = sim.now_ns + pick(5 * SIM_ELECTION_MS * MS);
	} else if (kind == 10) {
		n->disk_full = pick(2);
	} else if (kind < 13 && may_lose(n)) {
		disk_lose(n);
	} else if (membership) {
		member_change(n, other);
	}
}

static struct node *any_node(void)
{
	for (;;) {
		struct node *n = &sim.nodes[pick(SIM_NODES)];

		if (n->id != 0)
			return n;
	}
}

/* Returns true if all members are ready, agree, and have the roles that they should have. */
static bool has_converged(struct node *best)
{
	const struct rp_raft_machine *m = rp_raft_machine(best->raft);
	uint32_t voters = 0;

	for (uint32_t i = 0; i < m->member_count; i++) {
		struct node *n = node_find(m->members[i].id);

		if (!n->raft || !rp_raft_status(n->raft)->ready || n->applied != best->applied ||
			rp_raft_status(n->raft)->proposals_pending > 0)
			return false;
		voters += !m->members[i].learner;
	}
	for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++)
		if (n->id != 0 && !rp_raft_member_find(m, n->id) && is_server(best, n->id))
			return false;
	return rp_raft_status(best->raft)->ready &&
	       rp_raft_status(best->raft)->voters == RP_MIN(voters, RP_RAFT_VOTERS_MAX);
}

static void recover(void)
{
	struct node *best;

	memset(sim.cut, 0, sizeof(sim.cut));
	sim.loss_percent = 0;
	sim.delay_ms = sim.disk_ms = 1;
	for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++) {
		n->disk_full = false;
		if (n->id != 0 && !n->raft)
			node_start(n);
	}
	for (int round = 0;; round++) {
		world_run(2 * SIM_ELECTION_MS * MS);
		best = most_advanced();
		CHECK(best && round < 150, "the cluster does not recover");
		if (has_converged(best))
			break;
		if (lost_node())
			clients_propose(
				best, (struct rp_raft_command){.type = RP_RAFT_MEMBER_REMOVE,
					      .member = lost_node()->id});
	}
	CHECK(rp_kv_revision(rp_raft_machine(best->raft)->kv) >= sim.acknowledged,
		"an acknowledged write is lost");
}

/* Destroys all members but one, which must then form a cluster with all acknowledged writes. */
static void force_new_cluster(void)
{
	struct node *survivor = most_advanced();

	/* A member applies committed entries before its own disk has them, and a write can be slow.
	 */
	world_run(10 * SIM_ELECTION_MS * MS);
	for (struct node *n = sim.nodes; n < sim.nodes + SIM_NODES; n++) {
		node_crash(n);
		n->lost = false;
		n->id = n == survivor ? n->id : 0;
	}
	/* The new cluster's history may differ after the survivor's log. */
	memset(sim.states, 0, sizeof(sim.states));
	memset(sim.leaders, 0, sizeof(sim.leaders));
	survivor->force_new = true;
	node_start(survivor);
	survivor->force_new = false;
	recover();
	member_add(survivor);
	recover();
	CHECK(rp_raft_machine(survivor->raft)->member_count == 2, "the new cluster cannot grow");
}

static void run(uint64_t seed)
{
	bool membership = seed % 3 != 0;
	uint64_t fault_period;

	memset(&sim, 0, sizeof(sim));
	sim.seed = sim.rand.state = seed;
	sim.now_ns = RP_NS_PER_S;
	rp_list_init(&sim.requests);
	shrinking = false;
	sim.founder_count = seed % 20 == 19 ? 1 : seed % 2 ? 3 : 5;
	sim.snapshot_entries = 4 + (uint32_t)pick(60);
	sim.chunk_bytes = 200 + (uint32_t)pick(4000);
	sim.quota_bytes = pick(3) ? 0 : 6000;
	sim.history_ns = pick(2) * 500 * MS;
	sim.loss_percent = (uint32_t)(pick(2) * pick(15));
	sim.delay_ms = 1 + (uint32_t)pick(15);
	sim.disk_ms = 1 + (uint32_t)pick(15);
	fault_period = 4 + pick(20);
	for (sim.next_id = 1; sim.next_id <= sim.founder_count; sim.next_id++) {
		struct node *n = &sim.nodes[sim.next_id - 1];

		n->id = sim.founders[sim.next_id - 1].id = sim.next_id;
		n->founder = true;
		strcpy(sim.founders[sim.next_id - 1].peer_urls, urls_of(n->id));
		disk_wipe(&n->disk);
	}
	for (uint32_t i = 0; i < sim.founder_count; i++)
		node_start(&sim.nodes[i]);
	for (int step = 0; step < STEPS; step++) {
		struct node *n = any_node();

		if (pick(fault_period) == 0)
			fault(n, any_node(), membership);
		for (uint64_t i = pick(4); i > 0; i--)
			if ((n = any_node())->raft && n->paused_ns <= sim.now_ns)
				clients_request(n);
		world_run(pick(30 * MS));
	}
	recover();
	if (seed % 7 == 0)
		force_new_cluster();
	world_free();
}

int main(int argc, char **argv)
{
	uint64_t first = getenv("RP_SEED") ? strtoull(getenv("RP_SEED"), NULL, 10) : 1;
	uint64_t count = argc > 1 ? strtoull(argv[1], NULL, 10) : 1;

	for (uint64_t seed = first; seed < first + count; seed++)
		run(seed);
#define X(name)                                      \
	printf(#name " %" PRIu64 "\n", totals.name); \
	CHECK(count<300 || totals.name> 0, "no seed has exercised " #name);
	SIM_TOTALS(X)
#undef X
	return 0;
}
