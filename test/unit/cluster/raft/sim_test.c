/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs clusters of three to seven members, and sometimes one, through random faults. Afterwards
 * the faults end, and the cluster must recover. sim_clients.c checks safety all the time.
 *
 * Usage: raft_sim_test [COUNT]. RP_SEED gives the first seed, which is 1 by default.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "harness.h"

#define STEPS 400
#define HARNESS_ELECTION_MS 100

/* ---- membership ---- */

static void member_add(struct member *via)
{
	const struct rp_raft_machine *m = rp_raft_machine(via->raft);
	struct member *n = harness.nodes;

	while (n < harness.nodes + HARNESS_NODES && n->id != 0)
		n++;
	if (n == harness.nodes + HARNESS_NODES || m->member_count == 0)
		return;
	n->id = harness.next_id++;
	disk_wipe(&n->disk);
	clients_propose(via, (struct rp_raft_command){.type = RP_RAFT_MEMBER_ADD,
				     .member = n->id,
				     .number = pick(3) == 0,
				     .urls = urls_of(n->id)});
	member_start(n);
	totals.members_added++;
}

static void member_change(struct member *via, struct member *target)
{
	struct rp_raft_command command = {.type = RP_RAFT_MEMBER_PROMOTE, .member = target->id};

	if (pick(3) == 0) {
		member_add(via);
		return;
	}
	if (pick(2)) {
		command.type = RP_RAFT_MEMBER_REMOVE;
		command.member = lost_member() ? lost_member()->id : target->id;
		harness.shrinking = true;
		totals.members_removed++;
	}
	clients_propose(via, command);
}

/* ---- a run ---- */

static void fault(struct member *n, struct member *other, bool membership)
{
	struct member *leader = n->raft ? member_find(rp_raft_status(n->raft)->leader) : NULL;
	uint64_t kind = pick(16);

	if (leader && leader->raft && pick(2))
		n = leader;
	if (!n->raft) {
		member_start(n);
	} else if (kind < 3) {
		member_crash(n);
		totals.crashes++;
		if (pick(2))
			member_start(n);
	} else if (kind == 3 && pick(3) == 0) {
		for (n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++)
			member_crash(n);
	} else if (kind < 6) {
		partition(n);
	} else if (kind < 9) {
		memset(harness.cut, 0, sizeof(harness.cut));
		for (n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++) {
			n->disk_full = false;
			if (n->id != 0 && !n->raft)
				member_start(n);
		}
	} else if (kind == 9) {
		n->paused_ns = harness.now_ns + pick(5 * HARNESS_ELECTION_MS * MS);
	} else if (kind == 10) {
		n->disk_full = pick(2);
	} else if (kind < 13 && may_lose(n)) {
		if (disk_lose(n))
			member_start(n);
	} else if (membership) {
		member_change(n, other);
	}
}

static struct member *any_node(void)
{
	for (;;) {
		struct member *n = &harness.nodes[pick(HARNESS_NODES)];

		if (n->id != 0)
			return n;
	}
}

static void recover(void)
{
	struct member *best;

	memset(harness.cut, 0, sizeof(harness.cut));
	harness.loss_percent = 0;
	harness.delay_ms = harness.disk_ms = 1;
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++) {
		n->disk_full = false;
		if (n->id != 0 && !n->raft)
			member_start(n);
	}
	for (int round = 0;; round++) {
		harness_run(2 * HARNESS_ELECTION_MS * MS);
		best = most_advanced();
		CHECK(best && round < 150, "the cluster does not recover");
		if (has_converged(best))
			break;
		if (lost_member())
			clients_propose(
				best, (struct rp_raft_command){.type = RP_RAFT_MEMBER_REMOVE,
					      .member = lost_member()->id});
	}
	CHECK(rp_kv_revision(rp_raft_machine(best->raft)->kv) >= harness.acknowledged,
		"an acknowledged write is lost");
}

/* Destroys all members but one, which must then form a cluster with all acknowledged writes. */
static void force_new_cluster(void)
{
	struct member *survivor = most_advanced();

	/*
	 * A member applies committed entries before the entries are on its disk, and a write can
	 * be slow.
	 */
	harness_run(10 * HARNESS_ELECTION_MS * MS);
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++) {
		member_crash(n);
		n->lost = false;
		n->id = n == survivor ? n->id : 0;
	}
	/* The new cluster's history may differ after the survivor's log. */
	memset(harness.states, 0, sizeof(harness.states));
	survivor->force_new = true;
	member_start(survivor);
	recover();
	member_add(survivor);
	recover();
	/* The flag is still set, and must not act again. */
	member_crash(survivor);
	recover();
	survivor->force_new = false;
	CHECK(rp_raft_machine(survivor->raft)->member_count == 2, "the new cluster cannot grow");
}

/* Makes requests under partitions, so that the logs of the members differ. */
static void let_logs_diverge(void)
{
	harness.delay_ms = harness.disk_ms = 1 + (uint32_t)pick(15);
	for (int step = 0; step < 40; step++) {
		struct member *n = any_node();

		if (step % 15 == 0)
			partition(n);
		if (n->raft)
			clients_request(n);
		harness_run(pick(30 * MS));
	}
}

/*
 * Loses some members, and forces a cluster of the survivors, which crash and lose messages. No
 * survivor may lose a write that the survivor has applied.
 */
static void force_survivors(void)
{
	const struct rp_raft_machine *m = rp_raft_machine(most_advanced()->raft);
	uint64_t ids[HARNESS_NODES], applied = 0;
	struct member *first;
	int64_t revision = 0;
	uint32_t count = 0;

	for (uint32_t i = 0; i < m->member_count; i++)
		if (pick(2) || (count == 0 && i + 1 == m->member_count))
			ids[count++] = m->members[i].id;
	let_logs_diverge();
	memset(harness.cut, 1, sizeof(harness.cut));
	harness_run(10 * HARNESS_ELECTION_MS * MS);
	first = member_find(ids[pick(count)]);
	if (rp_raft_force(first->raft, ids, count, harness.now_ns) != 0)
		return; /* The only voter is still the leader. */
	/* The writes that reached no survivor are lost. */
	for (uint32_t i = 0; i < count; i++) {
		struct member *n = member_find(ids[i]);

		applied = RP_MAX(applied, n->applied);
		revision = RP_MAX(revision, rp_kv_revision(rp_raft_machine(n->raft)->kv));
	}
	memset(&harness.states[applied + 1], 0, (HARNESS_LOG_MAX - applied - 1) * sizeof(uint64_t));
	clients_forget_writes_after(revision);
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++) {
		bool survives = false;

		for (uint32_t i = 0; i < count; i++)
			survives |= n->id == ids[i];
		if (survives)
			continue;
		member_crash(n);
		n->lost = false;
		n->id = 0;
	}
	/* The forced entry must reach the disk before the first crash. */
	harness_run(10 * HARNESS_ELECTION_MS * MS);
	memset(harness.cut, 0, sizeof(harness.cut));
	harness.loss_percent = (uint32_t)pick(20);
	for (int step = 0; step < 20; step++) {
		struct member *n = member_find(ids[pick(count)]);

		harness_run(pick(HARNESS_ELECTION_MS * MS));
		if (pick(3) == 0)
			member_crash(n);
		if (!n->raft)
			member_start(n);
	}
	recover();
	CHECK(rp_raft_machine(first->raft)->member_count == count, "a lost member remains");
}

static void run(uint64_t seed)
{
	static const uint32_t sizes[] = {5, 3, 6, 3, 5, 3, 7, 6};
	bool membership = seed % 3 != 0;
	uint64_t fault_period;

	harness_init(seed, HARNESS_ELECTION_MS);
	harness.snapshot_entries = 4 + (uint32_t)pick(60);
	harness.chunk_bytes = 200 + (uint32_t)pick(4000);
	harness.quota_bytes = pick(3) ? 0 : 6000;
	harness.history_ns = pick(2) * 500 * MS;
	harness.compaction_min_bytes = seed / 2 % 2 * 4000;
	harness.loss_percent = (uint32_t)(pick(2) * pick(15));
	harness.delay_ms = 1 + (uint32_t)pick(15);
	harness.disk_ms = 1 + (uint32_t)pick(15);
	fault_period = 4 + pick(20);
	votes_init();
	harness.hooks.ran = votes_check;
	harness_found(seed % 20 == 19 ? 1 : sizes[seed % RP_ARRAY_SIZE(sizes)], 1);
	for (uint32_t i = 0; i < harness.founder_count; i++)
		member_start(&harness.nodes[i]);
	for (int step = 0; step < STEPS; step++) {
		struct member *n = any_node();

		if (pick(fault_period) == 0)
			fault(n, any_node(), membership);
		if (seed % 5 < 2 && pick(12) == 0)
			edges_step(any_node());
		for (uint64_t i = pick(4); i > 0; i--)
			if ((n = any_node())->raft && n->paused_ns <= harness.now_ns)
				clients_request(n);
		harness_run(pick(30 * MS));
	}
	edges_vanish();
	recover();
	votes_exercise(recover);
	if (seed % 7 == 0)
		force_new_cluster();
	else if (seed % 2 == 0 || seed % 7 == 1)
		force_survivors();
	harness_free();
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
	HARNESS_TOTALS(X)
#undef X
	return 0;
}
