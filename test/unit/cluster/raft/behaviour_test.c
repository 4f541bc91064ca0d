/* SPDX-License-Identifier: Apache-2.0 */

/* Puts a simulated cluster of three members into situations that random faults do not produce. */

#include <stdlib.h>

#include <cluster/raft/raft_priv.h>

#include "harness.h"

#define ELECTION_MS 100
#define SETTLE_NS (10 * ELECTION_MS * MS)

static struct member *leader, *follower;

/* The number of blocks that have been allocated through libraft, and not freed. */
static int64_t library_blocks;

static void *counted(void *block)
{
	library_blocks += block != NULL;
	return block;
}

static void *on_malloc(void *data, size_t size)
{
	return counted(malloc(size));
}

static void *on_calloc(void *data, size_t count, size_t size)
{
	return counted(calloc(count, size));
}

static void *on_realloc(void *data, void *block, size_t size)
{
	library_blocks -= block != NULL;
	return counted(realloc(block, size));
}

static void on_free(void *data, void *block)
{
	library_blocks -= block != NULL;
	free(block);
}

static const struct rp_raft_status *status_of(const struct member *n)
{
	return rp_raft_status(n->raft);
}

static void begin(void)
{
	harness_init(1, ELECTION_MS);
	harness.snapshot_entries = HARNESS_LOG_MAX;
	harness.delay_ms = harness.disk_ms = 1;
	harness_found(3, 1);
	for (int i = 0; i < 3; i++)
		member_start(&harness.nodes[i]);
	harness_run(SETTLE_NS);
	leader = member_find(status_of(&harness.nodes[0])->leader);
	follower = &harness.nodes[leader == &harness.nodes[0]];
	CHECK(leader && has_converged(leader), "the cluster does not form");
}

static bool put_succeeds(struct member *n)
{
	uint32_t write = clients_put(n, 0);

	harness_run(SETTLE_NS);
	return harness.writes[write].revision != 0;
}

/* Another version of libraft can have other rules for who frees the entries of an append. */
static void test_appends_do_not_leak(void)
{
	int64_t before = library_blocks;
	uint64_t first_index = status_of(leader)->last_index;

	CHECK(before > 0, "libraft does not use the counting allocator");
	/* Lost messages make the followers also reject entries, and receive entries twice. */
	for (harness.loss_percent = 0; harness.loss_percent <= 10; harness.loss_percent += 10) {
		for (int i = 0; i < 200; i++) {
			clients_put(i % 2 ? leader : follower, 0);
			harness_run(5 * MS);
		}
	}
	harness.loss_percent = 0;
	CHECK(put_succeeds(leader) && status_of(follower)->last_index > first_index + 200,
		"the entries have not been appended");
	CHECK(library_blocks <= before,
		"the appends have leaked %jd blocks; use the version of libraft that tools/common.sh names",
		(intmax_t)(library_blocks - before));
}

static void test_old_copy(void)
{
	struct member_disk *d = &follower->disk;
	struct rp_bytebuf state = {0};
	uint64_t end = d->end;

	rp_bytebuf_append(&state, d->state.data, d->state.length);
	CHECK(put_succeeds(leader), "a write fails");
	member_crash(follower);
	rp_bytebuf_free(&d->state);
	d->state = state;
	while (d->end > end)
		rp_bytebuf_free(&d->entries[--d->end]);
	follower->lost = true;
	CHECK(member_start(follower), "the copy is not intact");
	harness_run(SETTLE_NS);
	CHECK(!follower->raft, "a member continues with an old copy of its disk");
	CHECK(put_succeeds(leader), "the others do not continue");
}

/* Such a command could come from a newer version. */
static void test_unusable_command(void)
{
	const struct rp_raft_command commands[] = {{.type = UINT8_MAX}, {.type = RP_RAFT_IMPORT},
		{.type = RP_RAFT_ALARM_ON, .number = 9}};

	for (size_t i = 0; i < RP_ARRAY_SIZE(commands); i++) {
		clients_propose(follower, commands[i]);
		harness_run(SETTLE_NS);
		CHECK(status_of(leader)->messages_refused == i + 1, "the leader takes a command");
	}
	CHECK(put_succeeds(follower), "the cluster does not continue");
}

static void hang_disk(struct member *n)
{
	if (n == leader && n->write)
		n->write_ns = RP_NEVER;
}

static void test_hung_disk(void)
{
	harness.hooks.ran = hang_disk;
	for (int i = 0; i < 3 * RAFT_UNWRITTEN_MAX; i++) {
		clients_put(follower, 0);
		harness_run(2 * MS);
		CHECK(leader->raft->log.last - leader->raft->written <= 2 * RAFT_UNWRITTEN_MAX,
			"the log grows without a bound");
	}
	harness_run(2000 * MS);
	CHECK(put_succeeds(follower) && status_of(follower)->leader != leader->id,
		"the leader with the hung disk keeps its role");
}

static void test_hung_disk_with_one_write(void)
{
	harness.hooks.ran = hang_disk;
	clients_put(follower, 0);
	harness_run(7000 * MS);
	CHECK(status_of(follower)->leader != leader->id, "the idle leader keeps its role");
	CHECK(status_of(leader)->behind == RP_RAFT_BEHIND_DISK_HUNG, "the member is not behind");
	CHECK(!status_of(follower)->behind, "a healthy member is behind");
}

static void slow_down_disk(struct member *n)
{
	static uint64_t done_ns;

	if (n != follower || !n->write || n->write_ns == done_ns)
		return;
	done_ns = harness.now_ns + 1500 * MS;
	n->write_ns = done_ns;
}

static void put_steadily(int count, uint64_t pause_ns)
{
	for (int i = 0; i < count; i++) {
		clients_put(leader, 0);
		harness_run(pause_ns);
	}
}

static void test_lag(void)
{
	harness.hooks.ran = slow_down_disk;
	put_steadily(100, 100 * MS);
	CHECK(!status_of(follower)->behind, "a member that trails by a moment is behind");
	put_steadily(2400, 4 * MS);
	CHECK(status_of(follower)->behind == RP_RAFT_BEHIND_LAG, "the member is not behind");
	harness.hooks.ran = NULL;
	harness_run(10000 * MS);
	CHECK(!status_of(follower)->behind, "the member does not return");
}

/* The end of a stall, which begins with a write of the follower. 0 before the stall. */
static uint64_t stall_end_ns;

static void expect_follower_serving(struct member *n)
{
	CHECK(!status_of(follower)->behind, "a short stall makes a member step aside");
}

static void stall_process(struct member *n)
{
	expect_follower_serving(n);
	if (n != follower || !n->write || stall_end_ns != 0)
		return;
	stall_end_ns = harness.now_ns + 4500 * MS;
	n->paused_ns = stall_end_ns;
	/* The write ends after the member has heard from the leader again. */
	n->write_ns = stall_end_ns + 20 * MS;
}

static void stall_disk(struct member *n)
{
	expect_follower_serving(n);
	if (n != follower || !n->write || stall_end_ns != 0)
		return;
	stall_end_ns = harness.now_ns + 4500 * MS;
	n->write_ns = stall_end_ns;
}

static void test_stalled_process(void)
{
	stall_end_ns = 0;
	harness.hooks.ran = stall_process;
	put_steadily(10, 1000 * MS);
}

static void test_stalled_disk_under_load(void)
{
	stall_end_ns = 0;
	harness.hooks.ran = stall_disk;
	put_steadily(400, 2 * MS);
	harness_run(7000 * MS);
}

static void test_behind_without_leader(void)
{
	follower->disk_full = true;
	put_steadily(5, 1000 * MS);
	member_crash(leader);
	harness_run(10000 * MS);
	CHECK(status_of(follower)->leader == 0, "a member with a full disk has voted");
	CHECK(status_of(follower)->behind, "a member serves although it lacks committed entries");
}

static void test_full_disks(void)
{
	follower->disk_full = true;
	CHECK(put_succeeds(leader), "one full disk stops the cluster");
	harness_run(4000 * MS);
	CHECK(status_of(follower)->behind == RP_RAFT_BEHIND_DISK_FULL, "the member is not behind");
	follower->disk_full = false;
	harness_run(5000 * MS);
	CHECK(!status_of(follower)->behind, "the member does not return");

	for (int i = 0; i < 3; i++)
		harness.nodes[i].disk_full = true;
	clients_put(leader, 0);
	harness_run(10000 * MS);
	for (int i = 0; i < 3; i++)
		CHECK(!status_of(&harness.nodes[i])->behind, "a member steps aside for nobody");
}

static void test_full_leader(void)
{
	leader->disk_full = true;
	clients_put(follower, 0);
	for (int i = 0; i < 100; i++) {
		harness_run(MS);
		clients_put(follower, 0);
	}
	harness_run(SETTLE_NS);
	CHECK(status_of(follower)->proposals_failed == 0, "a healthy member refuses a write");
}

/* The old leader cannot store the term of its successor. */
static void check_removed_leader_ends(void)
{
	clients_put(follower, 0);
	harness_run(7000 * MS);
	CHECK(leader->raft->durable_term < status_of(leader)->term,
		"the member has stored its term");
	clients_propose(
		follower, (struct rp_raft_command){RP_RAFT_MEMBER_REMOVE, .member = leader->id});
	harness_run(SETTLE_NS);
	CHECK(!leader->raft, "the member does not learn of its removal");
}

static void test_removal_with_full_disk(void)
{
	leader->disk_full = true;
	check_removed_leader_ends();
}

static void test_removal_with_hung_disk(void)
{
	harness.hooks.ran = hang_disk;
	check_removed_leader_ends();
}

static void change_auth(struct member *n)
{
	static const uint8_t key[] = RP_KV_HIDDEN_PREFIX "auth/enabled";
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_PUT, .key = {key, sizeof(key) - 1}};

	clients_propose(n, (struct rp_raft_command){.type = RP_RAFT_TXN,
				   .txn = &(struct rp_kv_txn){.system = &op, .system_count = 1}});
	harness_run(SETTLE_NS);
}

static void restart_alone(struct member *alone)
{
	for (int i = 0; i < 3; i++)
		member_crash(&harness.nodes[i]);
	member_start(alone);
	harness_run(SETTLE_NS);
	CHECK(!status_of(alone)->ready, "a member is current without a majority");
}

static void test_restart_alone(void)
{
	change_auth(leader);
	restart_alone(follower);
	CHECK(status_of(follower)->restored && rp_raft_machine(follower->raft)->auth_version == 2,
		"the member has not restored its users");
}

static void test_restart_during_auth_change(void)
{
	memset(harness.cut, true, sizeof(harness.cut));
	change_auth(leader);
	restart_alone(leader);
	CHECK(!status_of(leader)->restored, "the member cannot know whether auth is on");
}

static void test_new_member_alone(void)
{
	member_crash(follower);
	disk_wipe(&follower->disk);
	restart_alone(follower);
	CHECK(!status_of(follower)->restored, "a member with an empty disk serves clients");
}

static bool is_member(uint64_t id)
{
	return rp_raft_member_find(rp_raft_machine(follower->raft), id) != NULL;
}

static void add(uint64_t id, enum rp_raft_add kind)
{
	clients_propose(follower, (struct rp_raft_command){RP_RAFT_MEMBER_ADD, .member = id,
					  .number = kind, .urls = urls_of(id)});
	harness_run(ELECTION_MS * MS / 5);
}

static struct member *start_edge(void)
{
	struct member *edge = &harness.nodes[harness.next_id - 1];

	edge->id = harness.next_id++;
	edge->is_edge = true;
	disk_wipe(&edge->disk);
	add(edge->id, RP_RAFT_ADD_EDGE);
	member_start(edge);
	harness_run(SETTLE_NS);
	return edge;
}

static void test_edges_at_the_limit(void)
{
	struct member *running = start_edge(), *second = start_edge(), *first = start_edge();

	while (harness.next_id <= RP_RAFT_MEMBERS_MAX)
		add(harness.next_id++, RP_RAFT_ADD_LEARNER);
	member_crash(running);
	harness_run(SETTLE_NS);
	member_start(running);
	member_crash(first);
	harness_run(SETTLE_NS);
	member_crash(second);
	harness_run(SETTLE_NS);
	add(100, RP_RAFT_ADD_JOINING);
	CHECK(is_member(100) && !is_member(first->id), "the longest absent node is not displaced");
	add(101, RP_RAFT_ADD_EDGE);
	CHECK(is_member(101) && !is_member(second->id), "an edge node displaces nobody");
	add(102, RP_RAFT_ADD_EDGE);
	CHECK(!is_member(102), "a running or starting node is displaced");
	harness_run(10 * SETTLE_NS);
	CHECK(!is_member(101) && is_member(100), "silence does not remove just the edge nodes");
	CHECK(rp_raft_machine(leader->raft)->removed_count == 0, "edge nodes leave a trace");
}

static void test_edge_and_outages(void)
{
	struct member *edge = start_edge();

	for (int i = 0; i < 3; i++)
		harness.nodes[i].paused_ns = harness.now_ns + 10 * SETTLE_NS;
	harness_run(12 * SETTLE_NS);
	CHECK(edge->raft && is_member(edge->id), "an outage of the voters removes an edge node");
	for (int i = 0; i < 3; i++)
		harness.cut[i][3] = harness.cut[3][i] = true;
	harness_run(10 * SETTLE_NS);
	memset(harness.cut, 0, sizeof(harness.cut));
	harness_run(SETTLE_NS);
	CHECK(!edge->raft, "an edge node does not learn of its removal");
}

int main(void)
{
	static void (*const tests[])(void) = {test_appends_do_not_leak, test_old_copy,
		test_unusable_command, test_hung_disk, test_hung_disk_with_one_write, test_lag,
		test_stalled_process, test_stalled_disk_under_load, test_behind_without_leader,
		test_full_disks, test_full_leader, test_removal_with_full_disk,
		test_removal_with_hung_disk, test_restart_alone, test_restart_during_auth_change,
		test_new_member_alone, test_edges_at_the_limit, test_edge_and_outages};
	static struct raft_heap heap;

	heap = *raft_heap_get();
	heap.malloc = on_malloc;
	heap.calloc = on_calloc;
	heap.realloc = on_realloc;
	heap.free = on_free;
	raft_heap_set(&heap);
	for (size_t i = 0; i < RP_ARRAY_SIZE(tests); i++) {
		begin();
		tests[i]();
		harness_free();
		CHECK(library_blocks == 0, "the members have not freed all of libraft's memory");
	}
	return 0;
}
