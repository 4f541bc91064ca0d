/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the placement of durable queues in the simulated cluster, whose clock is virtual. */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <durable/placement/intent.h>
#include <durable/placement/safety.h>

#include "world.h"

#define VALUE_BYTES 32000
#define MIB (1u << 20)
#define NAME(i) name_of((char[16]){0}, i)

static struct cluster *const c = &world;
static struct rp_queue_policy policy;
static unsigned queue_count;
static enum rp_qstatus status;
static bool done;

static const char *name_of(char name[16], unsigned queue)
{
	snprintf(name, 16, "q%u", queue);
	return name;
}

static void on_done(void *ctx, const struct rp_queue_result *result)
{
	status = result->status;
	done = true;
}

/* Publishes a message, which must succeed, and returns the duration. */
static uint64_t put(unsigned node, unsigned queue, size_t bytes)
{
	static const uint8_t value[VALUE_BYTES];
	uint64_t start_ns = c->now_ns;

	done = false;
	cluster_publish(c, node, NAME(queue),
		&(struct rp_message){.key = text("k"), .value = {value, bytes}}, on_done, NULL);
	for (unsigned i = 0; !done && i < 80000; i++)
		cluster_run(c, MS / 4);
	assert_true(done);
	assert_int_equal(status, RP_Q_OK);
	return c->now_ns - start_ns;
}

/* Publishes to the first queue for some seconds, and returns the mean duration of a publish. */
static uint64_t put_for(unsigned node, unsigned seconds)
{
	uint64_t end_ns = c->now_ns + seconds * SEC, sum_ns = 0, count = 0;

	for (; c->now_ns < end_ns; count++) {
		sum_ns += put(node, 0, 10);
		cluster_run(c, 20 * MS);
	}
	return sum_ns / count;
}

static void prepare(unsigned nodes, enum rp_queue_durability durability)
{
	world_init(1, nodes);
	policy = (struct rp_queue_policy){.match = "q*", .durability = durability};
	c->policies = &policy;
	c->policy_count = 1;
	queue_count = 0;
}

/* Starts each stopped node among the first `count` nodes. */
static void start(unsigned count)
{
	for (unsigned i = 0; i < count; i++) {
		if (!c->nodes[i].up)
			cluster_start(c, i);
	}
	cluster_run(c, 8 * SEC);
}

/* Creates queues with one message each, whose dispatcher is node 0. */
static void create(unsigned count)
{
	while (count-- > 0)
		put(0, queue_count++, 10);
	cluster_run(c, SEC);
}

static int finish(void **state)
{
	world_fini();
	return 0;
}

static unsigned dispatchers_on(unsigned node)
{
	unsigned count = 0;

	for (unsigned i = 0; i < queue_count; i++)
		count += persist_dispatcher(NAME(i)) == node;
	return count;
}

static unsigned copies_on(unsigned node)
{
	unsigned count = 0;

	for (unsigned i = 0; i < queue_count; i++)
		count += persist_is_member(NAME(i), node);
	return count;
}

/* Returns a node other than the dispatcher that has a copy of the first queue. */
static unsigned follower(void)
{
	return (unsigned)(persist_record("q0")->copy_set[1].node - node_id(0));
}

static void expect_even_and_at_rest(unsigned copies)
{
	uint64_t swaps = persist_totals.swaps;
	unsigned n = c->node_count;

	for (unsigned i = 0; i < n; i++) {
		assert_in_range(5 * n * dispatchers_on(i), 4 * queue_count, 6 * queue_count);
		assert_in_range(
			5 * n * copies_on(i), 4 * copies * queue_count, 6 * copies * queue_count);
	}
	for (unsigned i = 0; i < queue_count; i++) {
		assert_true(persist_is_healthy(NAME(i)));
		assert_int_equal(persist_record(NAME(i))->count, copies);
		assert_int_equal(persist_info(persist_dispatcher(NAME(i)), NAME(i)).messages, 1);
	}
	cluster_run(c, 4 * persist.rebalance_ns);
	assert_int_equal(persist_totals.swaps, swaps);
}

static void set_intent(unsigned node, enum rp_stop_kind kind)
{
	struct rp_stop_intents list;
	struct rp_kv_system_op op;

	rp_stop_intents_read(rp_raft_machine(harness.nodes[node].raft), &list);
	assert_true(rp_stop_intents_set(&list, (struct rp_stop_intent){node_id(node), 1, kind}));
	op = rp_stop_intents_swap(&list);
	rp_durable_registry_write(&persist.nodes[node].registry, &op, NULL);
	harness.nodes[node].run_ns = 0;
	cluster_run(c, 2 * SEC);
}

static void stop_on_purpose(unsigned node)
{
	set_intent(node, RP_STOP_EXIT);
	cluster_set_mode(c, node, RP_QUEUES_DRAINING);
	cluster_run(c, 2 * SEC);
	cluster_crash(c, node);
}

/* ---- Balance ---- */

static void grow(unsigned copies)
{
	prepare(5, RP_QUEUE_DISK);
	policy.copies = copies;
	start(3);
	create(30);
	persist.rebalance_ns = 5 * SEC;
	start(5);
	cluster_run(c, 30 * SEC);
	expect_even_and_at_rest(copies);
}

static void new_nodes_get_their_share(void **state)
{
	grow(3);
}

static void queues_with_one_copy_move_too(void **state)
{
	grow(1);
}

static void a_rolling_restart_moves_no_copy_and_ends_even(void **state)
{
	uint64_t copy_moves;

	prepare(5, RP_QUEUE_REPLICATED);
	persist.rebalance_ns = 15 * SEC;
	start(5);
	create(30);
	cluster_run(c, 30 * SEC);
	copy_moves = persist_totals.copy_moves;
	for (unsigned i = 0; i < 5; i++) {
		unsigned copies = copies_on(i);

		stop_on_purpose(i);
		cluster_run(c, 10 * SEC);
		start(5);
		set_intent(i, RP_STOP_NONE);
		assert_int_equal(copies_on(i), copies);
	}
	cluster_run(c, 30 * SEC);
	expect_even_and_at_rest(3);
	assert_int_equal(persist_totals.copy_moves, copy_moves);
}

static void offline_queues_do_not_hold_up_the_others(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start(3);
	create(2 * RP_PLACEMENT_MOVES_MAX);
	for (unsigned i = 0; i < 3; i++)
		cluster_crash(c, i);
	policy.durability = RP_QUEUE_DISK;
	start(3);
	create(4 * RP_PLACEMENT_MOVES_MAX);
	persist.rebalance_ns = 5 * SEC;
	cluster_run(c, 60 * SEC);
	for (unsigned i = 0; i < 3; i++)
		assert_int_equal(dispatchers_on(i), 2 * RP_PLACEMENT_MOVES_MAX);
}

/* ---- Sizes ---- */

static void start_with(unsigned node, unsigned mib)
{
	c->memory_bytes = (uint64_t)mib * MIB;
	cluster_start(c, node);
}

static void fill(unsigned queue, unsigned mib)
{
	for (unsigned i = 0; i < mib * MIB / VALUE_BYTES; i++)
		put(0, queue, VALUE_BYTES);
}

/* Returns the answer of `ringpostctl safe-to-stop` for the queues of a node. */
static struct rp_stop_reasons reasons_of(unsigned node)
{
	struct rp_stop_check check = {.cluster.self = node_id(node)};
	struct rp_stop_reasons reasons;

	for (unsigned i = 0; i < c->node_count; i++)
		check.cluster.members[check.cluster.member_count++] =
			(struct rp_stop_member){node_id(i), true, c->nodes[i].up};
	for (unsigned i = 0; i < CLUSTER_SHARDS; i++)
		rp_durable_check_stop(persist.nodes[node].disks[i].durable, c->now_ns, &check);
	rp_stop_is_safe(&check, &reasons);
	return reasons;
}

static void a_replacement_goes_to_the_node_with_space(void **state)
{
	prepare(5, RP_QUEUE_REPLICATED);
	start(3);
	create(4);
	for (unsigned i = 0; i < 4; i++)
		fill(i, 2);
	start_with(3, 2);
	start_with(4, 32);
	cluster_run(c, 10 * SEC);
	cluster_crash(c, 2);
	cluster_run(c, 10 * SEC);
	assert_int_equal(copies_on(4), 4);
	assert_in_range(c->nodes[3].budget.used_bytes, 0, MIB / 2);
}

static void simultaneous_refills_do_not_count_on_the_same_space(void **state)
{
	struct rp_stop_reasons reasons;

	prepare(5, RP_QUEUE_REPLICATED);
	persist.refill_bytes_per_s = 2 * MIB;
	start(3);
	create(4);
	for (unsigned i = 0; i < 4; i++)
		fill(i, 3);
	start_with(3, 1);
	start_with(4, 6);
	cluster_run(c, 10 * SEC);
	cluster_crash(c, 2);
	for (unsigned i = 0; i < 200; i++) {
		cluster_run(c, 100 * MS);
		assert_in_range(c->nodes[4].budget.used_bytes, 0, 4 * MIB);
	}
	assert_int_equal(copies_on(4), 1);
	/* A follower knows of the shortage too. */
	reasons = reasons_of(1);
	assert_true(reasons.is_only_space);
	assert_non_null(strstr(reasons.obstacle, "(the first of 3 such queues)"));
	assert_non_null(strstr(reasons.obstacle, "raise limits.queue_memory_bytes"));
}

/* The controller's figures are late, so it can choose a target that then refuses the copy. */
static void a_move_to_a_node_without_space_is_given_up(void **state)
{
	struct rp_durable_record record;
	struct rp_durable_mail *swap;
	uint64_t moves;

	prepare(4, RP_QUEUE_REPLICATED);
	start(3);
	create(1);
	fill(0, 3);
	start_with(3, 1);
	cluster_run(c, 10 * SEC);
	moves = persist_totals.copy_moves;
	record = *persist_record("q0");
	record.version++;
	record.move = (struct rp_durable_move){node_id(follower()), node_id(3)};
	swap = rp_durable_swap_mail(text("q0"), persist_record("q0")->version, &record);
	rp_durable_registry_propose(&persist.nodes[0].registry, swap, NULL);
	free(swap);
	harness.nodes[0].run_ns = 0;
	cluster_run(c, 2 * SEC);
	assert_int_equal(persist_totals.copy_moves, moves + 1);
	assert_true(persist_is_healthy("q0"));
	assert_int_equal(copies_on(3), 0);
}

static void large_queues_are_spread_and_then_rest(void **state)
{
	unsigned large_nodes = 0;
	uint64_t swaps;

	prepare(3, RP_QUEUE_DISK);
	policy.copies = 1;
	persist.capacity_bytes = 32 * MIB;
	start(3);
	/* The counts are even, but node 0 has all three large queues. */
	for (; queue_count < 9; queue_count++)
		put(queue_count / 3, queue_count, 10);
	for (unsigned i = 0; i < 3; i++)
		fill(i, 3);
	persist.rebalance_ns = 10 * SEC;
	cluster_run(c, 40 * SEC);
	for (unsigned i = 0; i < 3; i++)
		large_nodes |= 1u << persist_dispatcher(NAME(i));
	assert_int_equal(large_nodes, 0x7);
	swaps = persist_totals.swaps;
	cluster_run(c, 90 * SEC);
	assert_int_equal(persist_totals.swaps, swaps);
}

static void a_drain_spreads_the_dispatchers_and_spares_a_full_node(void **state)
{
	prepare(4, RP_QUEUE_REPLICATED);
	policy.copies = 4;
	start_with(3, 16);
	c->memory_bytes = 64 * MIB;
	start(4);
	create(16);
	fill(0, 10);
	cluster_run(c, 3 * SEC);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 5 * SEC);
	assert_in_range(dispatchers_on(1), 3, 13);
	assert_int_equal(dispatchers_on(1) + dispatchers_on(2), 16);
}

static void a_failover_spares_a_full_node(void **state)
{
	prepare(3, RP_QUEUE_REPLICATED);
	start_with(2, 16);
	c->memory_bytes = 64 * MIB;
	start(3);
	create(8);
	fill(0, 10);
	cluster_run(c, 3 * SEC);
	cluster_crash(c, 0);
	cluster_run(c, 10 * SEC);
	assert_int_equal(dispatchers_on(1), 8);
}

/* ---- Racks ---- */

static void copies_go_to_different_racks(void **state)
{
	static const char *const racks[] = {"a", "a", "a", "b", "c"};
	struct rp_span example;

	prepare(5, RP_QUEUE_DISK);
	for (unsigned i = 0; i < 5; i++)
		persist.nodes[i].rack = racks[i];
	start(4);
	create(4);
	assert_int_equal(copies_on(3), 4);
	assert_int_equal(
		rp_placement_count_shared_racks(&persist.nodes[0].raft_adapter.placement, &example),
		4);
	start(5);
	assert_int_equal(
		rp_placement_count_shared_racks(&persist.nodes[0].raft_adapter.placement, &example),
		0);
	create(4);
	assert_int_equal(copies_on(4), 4);
	persist.rebalance_ns = SEC;
	cluster_run(c, 15 * SEC);
	assert_int_equal(copies_on(3), 8);
	assert_int_equal(copies_on(4), 8);
}

/* ---- Refills ---- */

static void a_planned_stop_is_awaited_for_five_minutes(void **state)
{
	prepare(5, RP_QUEUE_DISK);
	start(5);
	create(1);
	stop_on_purpose(0);
	cluster_run(c, 290 * SEC);
	assert_int_equal(persist_record("q0")->count, 2);
	cluster_run(c, 20 * SEC);
	assert_true(persist_is_healthy("q0"));
}

static void the_stop_that_ends_the_majority_changes_no_copy_set(void **state)
{
	unsigned leader, third;

	prepare(5, RP_QUEUE_DISK);
	start(3);
	create(1);
	start(5);
	stop_on_purpose(4);
	stop_on_purpose(3);
	/* The Raft leader outlives the third node, and so could still append a swap. */
	leader = (unsigned)(harness.last_leader - node_id(0));
	third = leader == 2 ? 1 : 2;
	rp_raft_adapter_stop(&persist.nodes[third].raft_adapter);
	persist_wake_member(third);
	stop_on_purpose(third);
	/* An exit closes the links, so the peers notice it before the Raft leader steps down. */
	for (unsigned i = 0; i < 3; i++)
		c->nodes[i].heard_ns[third] = 0;
	cluster_run(c, 8 * SEC);
	for (unsigned i = 0; i < 3; i++) {
		if (i != third)
			cluster_crash(c, i);
	}

	/* Only the third node has a stop position, and one of the last two nodes stays away. */
	cluster_start(c, leader);
	cluster_start(c, third);
	cluster_start(c, 3);
	cluster_run(c, 15 * SEC);
	put(third, 0, 10);
}

static void a_crash_is_not_awaited(void **state)
{
	prepare(5, RP_QUEUE_DISK);
	start(5);
	create(1);
	cluster_crash(c, follower());
	cluster_run(c, 10 * SEC);
	assert_true(persist_is_healthy("q0"));
}

static void a_queue_below_min_copies_does_not_wait(void **state)
{
	prepare(5, RP_QUEUE_DISK);
	policy.min_copies = 3;
	start(5);
	create(1);
	stop_on_purpose(follower());
	cluster_run(c, 10 * SEC);
	assert_true(persist_is_healthy("q0"));
	put(0, 0, 10);
}

/* Returns the seconds that the replacement of a copy of 16 MB takes at 1 MB/s. */
static unsigned refill_seconds(unsigned min_copies)
{
	unsigned seconds = 0, lost;

	prepare(4, RP_QUEUE_REPLICATED);
	policy.min_copies = min_copies;
	persist.refill_bytes_per_s = 1000000;
	start(4);
	create(1);
	for (unsigned i = 0; i < 500; i++)
		put(0, 0, VALUE_BYTES);
	cluster_crash(c, lost = follower());
	for (; seconds < 60 && (persist_is_member("q0", lost) || !persist_is_healthy("q0"));
		seconds++)
		cluster_run(c, SEC);
	return seconds;
}

static void a_refill_keeps_to_the_rate_limit(void **state)
{
	assert_in_range(refill_seconds(2), 13, 22);
}

static void a_refill_below_min_copies_has_no_limit(void **state)
{
	assert_in_range(refill_seconds(3), 1, 8);
}

/* ---- Slow and full disks ---- */

/* Makes a disk slow, expects the old speed after ten seconds, and then repairs the disk. */
static void slow_down(unsigned node)
{
	uint64_t before_ns, swaps;

	prepare(3, RP_QUEUE_DISK);
	start(3);
	create(1);
	before_ns = put_for(1, 3);
	persist.nodes[node].disk_latency_ns = 200 * MS;
	put_for(1, 10);
	swaps = persist_totals.swaps;
	assert_true(put_for(1, 40) < before_ns * 3 / 2);
	assert_false(persist_is_member("q0", node));
	/* The copy has caught up whenever the queue is idle. */
	cluster_run(c, 60 * SEC);
	persist.nodes[node].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
	cluster_run(c, 25 * SEC);
	assert_int_equal(persist_totals.swaps, swaps);
	cluster_run(c, 25 * SEC);
	assert_true(persist_is_healthy("q0"));
}

static void a_slow_follower_leaves_until_it_has_recovered(void **state)
{
	slow_down(2);
}

static void a_slow_dispatcher_hands_over(void **state)
{
	slow_down(0);
}

static void equally_slow_disks_change_nothing(void **state)
{
	uint64_t swaps;

	prepare(3, RP_QUEUE_DISK);
	start(3);
	create(1);
	put_for(0, 3);
	swaps = persist_totals.swaps;
	for (unsigned i = 0; i < 3; i++)
		persist.nodes[i].disk_latency_ns = 100 * MS;
	put_for(0, 20);
	assert_int_equal(persist_totals.swaps, swaps);
}

static void a_slow_copy_returns_when_the_queue_needs_it(void **state)
{
	prepare(3, RP_QUEUE_DISK);
	start(3);
	create(1);
	persist.nodes[2].disk_latency_ns = 200 * MS;
	put_for(0, 10);
	assert_false(persist_is_member("q0", 2));
	cluster_crash(c, 1);
	cluster_run(c, 8 * SEC);
	put_for(0, 2);
	assert_true(persist_is_member("q0", 2));
}

static void fill_disk(unsigned node)
{
	prepare(3, RP_QUEUE_DISK);
	start(3);
	create(1);
	harness.nodes[node].disk_full = true;
	cluster_run(c, 8 * SEC);
	put_for(1, 10);
	assert_false(persist_is_member("q0", node));
	harness.nodes[node].disk_full = false;
	cluster_run(c, 25 * SEC);
	assert_true(persist_is_healthy("q0"));
}

static void a_full_follower_leaves_until_it_has_space(void **state)
{
	fill_disk(2);
}

static void a_full_dispatcher_hands_over(void **state)
{
	fill_disk(0);
}

int main(int argc, char **argv)
{
#define TEST(name) cmocka_unit_test_teardown(name, finish)
	const struct CMUnitTest tests[] = {
		TEST(new_nodes_get_their_share),
		TEST(queues_with_one_copy_move_too),
		TEST(a_rolling_restart_moves_no_copy_and_ends_even),
		TEST(offline_queues_do_not_hold_up_the_others),
		TEST(a_replacement_goes_to_the_node_with_space),
		TEST(simultaneous_refills_do_not_count_on_the_same_space),
		TEST(a_move_to_a_node_without_space_is_given_up),
		TEST(large_queues_are_spread_and_then_rest),
		TEST(a_drain_spreads_the_dispatchers_and_spares_a_full_node),
		TEST(a_failover_spares_a_full_node),
		TEST(copies_go_to_different_racks),
		TEST(a_planned_stop_is_awaited_for_five_minutes),
		TEST(the_stop_that_ends_the_majority_changes_no_copy_set),
		TEST(a_crash_is_not_awaited),
		TEST(a_queue_below_min_copies_does_not_wait),
		TEST(a_refill_keeps_to_the_rate_limit),
		TEST(a_refill_below_min_copies_has_no_limit),
		TEST(a_slow_follower_leaves_until_it_has_recovered),
		TEST(a_slow_dispatcher_hands_over),
		TEST(equally_slow_disks_change_nothing),
		TEST(a_slow_copy_returns_when_the_queue_needs_it),
		TEST(a_full_follower_leaves_until_it_has_space),
		TEST(a_full_dispatcher_hands_over),
	};

	/* An argument selects tests by a pattern, and shows the logs of those tests. */
	cmocka_set_test_filter(argv[1]);
	rp_log_set_level(argc > 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
