/* SPDX-License-Identifier: Apache-2.0 */

/* Tests which members of a simulated cluster step aside when their processes stutter. */

#include <string.h>

#include "harness.h"

#define SEC RP_NS_PER_S

static struct member *leader, *followers[HARNESS_NODES];

/* For each member, the length of its stalls or 0, and how often the member has stepped aside. */
static uint64_t stalls_ns[HARNESS_NODES];
static unsigned steps[HARNESS_NODES];
static bool was_aside[HARNESS_NODES];

static bool is_aside(const struct member *n)
{
	return n->raft && rp_raft_status(n->raft)->behind == RP_RAFT_BEHIND_STUTTER;
}

static void on_ran(struct member *n)
{
	ptrdiff_t i = n - harness.nodes;

	steps[i] += is_aside(n) && !was_aside[i];
	was_aside[i] = is_aside(n);
	for (struct member *other = harness.nodes; other < harness.nodes + HARNESS_NODES; other++)
		CHECK(other == n || !is_aside(n) || !is_aside(other), "two members are aside");
	if (stalls_ns[i] != 0 && harness.now_ns >= n->paused_ns + 100 * MS)
		n->paused_ns = harness.now_ns + stalls_ns[i];
}

static void set_stalls(const struct member *n, unsigned stall_ms)
{
	stalls_ns[n - harness.nodes] = stall_ms * MS;
}

static unsigned count_steps(void)
{
	unsigned count = 0;

	for (int i = 0; i < HARNESS_NODES; i++)
		count += steps[i];
	return count;
}

static uint64_t leader_known_to(const struct member *n)
{
	return rp_raft_status(n->raft)->leader;
}

static void begin(unsigned count)
{
	unsigned follower_count = 0;

	memset(stalls_ns, 0, sizeof(stalls_ns));
	memset(steps, 0, sizeof(steps));
	memset(was_aside, 0, sizeof(was_aside));
	harness_init(1, 1000);
	harness.snapshot_entries = HARNESS_LOG_MAX;
	harness.delay_ms = harness.disk_ms = 1;
	harness.hooks.ran = on_ran;
	harness_found(count, 1);
	for (unsigned i = 0; i < count; i++)
		member_start(&harness.nodes[i]);
	harness_run(10 * SEC);
	leader = member_find(leader_known_to(&harness.nodes[0]));
	CHECK(leader && has_converged(leader), "the cluster does not form");
	for (unsigned i = 0; i < count; i++)
		if (&harness.nodes[i] != leader)
			followers[follower_count++] = &harness.nodes[i];
}

static void expect_step_and_return(
	struct member *sick, const struct member *sound, unsigned stall_ms)
{
	set_stalls(sick, stall_ms);
	harness_run(18 * SEC);
	CHECK(is_aside(sick), "a member with stalls of %u ms does not step aside", stall_ms);
	CHECK(leader_known_to(sound) != sick->id, "the member that is aside leads");
	harness_run(60 * SEC);
	set_stalls(sick, 0);
	harness_run(30 * SEC);
	CHECK(!is_aside(sick) && count_steps() == 1, "the member does not step aside just once");
}

static void test_any_member(void)
{
	static const unsigned stalls_ms[] = {400, 700, 950, 1500, 4000};

	for (size_t i = 0; i < 2 * RP_ARRAY_SIZE(stalls_ms); i++) {
		harness_free();
		begin(3);
		expect_step_and_return(
			i % 2 ? leader : followers[0], followers[1], stalls_ms[i / 2]);
	}
}

static void test_one_long_pause(void)
{
	followers[0]->paused_ns = harness.now_ns + 60 * SEC;
	harness_run(90 * SEC);
	leader->paused_ns = harness.now_ns + 60 * SEC;
	harness_run(90 * SEC);
	CHECK(count_steps() == 0, "one pause makes a member step aside");
}

/* The members become slow, and recover, at slightly different times. */
static void test_slow_everywhere(void)
{
	for (unsigned i = 0; i < 6; i++) {
		set_stalls(&harness.nodes[i % 3], i < 3 ? 300 + 100 * i : 0);
		harness_run(i == 2 ? 60 * SEC : 2 * SEC);
	}
	harness_run(60 * SEC);
	CHECK(count_steps() == 0 && leader_known_to(leader) == leader->id, "something has moved");
}

static void test_no_sound_majority(void)
{
	member_crash(followers[1]);
	set_stalls(followers[0], 700);
	harness_run(60 * SEC);
	CHECK(count_steps() == 0, "a member steps aside although the others are a minority");
}

static void test_majority_is_lost_later(void)
{
	set_stalls(followers[0], 700);
	harness_run(20 * SEC);
	member_crash(followers[1]);
	harness_run(8 * SEC);
	CHECK(count_steps() == 1 && !is_aside(followers[0]), "the member does not return");
}

static void test_cut_off_while_aside(void)
{
	set_stalls(followers[0], 700);
	harness_run(20 * SEC);
	memset(harness.cut, true, sizeof(harness.cut));
	harness_run(15 * SEC);
	CHECK(count_steps() == 1 && !is_aside(followers[0]), "the member does not return");
}

static void test_one_at_a_time(void)
{
	struct member *first, *second;

	set_stalls(followers[0], 700);
	set_stalls(followers[1], 700);
	harness_run(30 * SEC);
	first = followers[is_aside(followers[1])];
	second = followers[!is_aside(followers[1])];
	member_crash(leader);
	member_start(leader);
	harness_run(30 * SEC);
	CHECK(is_aside(first) && count_steps() == 1, "a new leader does not keep the choice");
	set_stalls(first, 0);
	harness_run(40 * SEC);
	CHECK(is_aside(second), "the second member does not get its turn");
}

/* Whichever member has the load stutters. */
static void test_load_is_not_passed_around(void)
{
	ptrdiff_t loaded = 0;

	for (int i = 0; i < 500; i++) {
		if (is_aside(&harness.nodes[loaded])) {
			set_stalls(&harness.nodes[loaded], 0);
			loaded = (loaded + 1) % 3;
		}
		set_stalls(&harness.nodes[loaded], 700);
		harness_run(SEC);
	}
	CHECK(count_steps() == 1, "the load has moved %u times", count_steps());
}

static void test_edge_node(void)
{
	struct member *edge = &harness.nodes[3];

	edge->id = harness.next_id++;
	edge->is_edge = true;
	disk_wipe(&edge->disk);
	clients_propose(leader, (struct rp_raft_command){RP_RAFT_MEMBER_ADD, .member = edge->id,
					.number = RP_RAFT_ADD_EDGE, .urls = urls_of(edge->id)});
	harness_run(SEC);
	member_start(edge);
	harness_run(5 * SEC);
	set_stalls(edge, 700);
	harness_run(60 * SEC);
	CHECK(rp_raft_status(edge->raft)->ready && count_steps() == 0, "an edge node steps aside");
}

static void test_small_cluster(void)
{
	set_stalls(leader, 700);
	harness_run(60 * SEC);
	CHECK(count_steps() == 0, "a member steps aside for nobody");
}

int main(void)
{
	static const struct {
		void (*run)(void);
		unsigned members;
	} tests[] = {{test_any_member, 3}, {test_one_long_pause, 3}, {test_slow_everywhere, 3},
		{test_no_sound_majority, 3}, {test_majority_is_lost_later, 3},
		{test_cut_off_while_aside, 3}, {test_one_at_a_time, 5},
		{test_load_is_not_passed_around, 3}, {test_edge_node, 3}, {test_small_cluster, 1},
		{test_small_cluster, 2}};

	for (size_t i = 0; i < RP_ARRAY_SIZE(tests); i++) {
		begin(tests[i].members);
		tests[i].run();
		harness_free();
	}
	return 0;
}
