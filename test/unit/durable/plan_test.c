/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the planner of the placement on models of clusters. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/rand.h>
#include <durable/placement/plan.h>
#include <durable/replica/space.h>

#define QUEUES_MAX 4096
#define MIB (1ull << 20)

static struct rp_plan_queue queues[QUEUES_MAX];
static struct rp_plan plan;
static struct rp_rand rand_state;

static void prepare(uint32_t nodes)
{
	plan = (struct rp_plan){
		.node_count = nodes, .queues = queues, .first = (uint32_t)rp_rand_u64(&rand_state)};
	for (uint32_t i = 0; i < nodes; i++)
		plan.nodes[i].is_available = true;
}

/* Adds queues with random copies among the first `nodes`, and dispatchers among `dispatchers`. */
static void add_queues(uint32_t count, int copies, uint32_t nodes, uint32_t dispatchers)
{
	while (count-- > 0) {
		struct rp_plan_queue *q = &queues[plan.queue_count++];

		*q = (struct rp_plan_queue){
			.dispatcher = (uint8_t)rp_rand_below(&rand_state, dispatchers)};
		q->members = 1u << q->dispatcher;
		while (__builtin_popcount(q->members) < copies)
			q->members |= 1u << rp_rand_below(&rand_state, nodes);
	}
}

/* Applies a whole plan, and returns the number of moves. */
static unsigned run(void)
{
	struct rp_plan_move move;
	unsigned count = 0;

	plan.pass = plan.visited = 0;
	rp_plan_start(&plan);
	while (rp_plan_next(&plan, &move)) {
		const struct rp_plan_queue *q = &queues[move.queue];
		int copies = __builtin_popcount(q->members);

		assert_true(plan.nodes[move.from].is_available && plan.nodes[move.to].is_available);
		assert_false(q->is_fixed);
		rp_plan_apply(&plan, &move);
		assert_int_equal(__builtin_popcount(q->members), copies);
		assert_true(q->members >> q->dispatcher & 1);
		assert_true(++count <= 10 * plan.queue_count);
	}
	return count;
}

static void expect_even(void)
{
	uint32_t copies = 0, n = plan.node_count;

	for (uint32_t i = 0; i < n; i++)
		copies += plan.nodes[i].copies;
	for (uint32_t i = 0; i < n; i++) {
		assert_in_range(5 * n * plan.nodes[i].dispatchers, 4 * plan.queue_count,
			6 * plan.queue_count);
		assert_in_range(5 * n * plan.nodes[i].copies, 4 * copies, 6 * copies);
	}
}

static void a_grown_cluster_becomes_even_and_then_rests(void **state)
{
	for (unsigned round = 0; round < 2000; round++) {
		uint32_t old = 3 + round % 3, nodes = old + round / 3 % 4;

		prepare(nodes);
		add_queues(6 * nodes + (uint32_t)rp_rand_below(&rand_state, 100),
			round % 5 == 0 ? 1 : 3, old, round % 2 ? 1 : old);
		run();
		expect_even();
		plan.first++;
		assert_int_equal(run(), 0);
	}
}

static void the_largest_cluster_needs_few_more_moves_than_the_minimum(void **state)
{
	prepare(RP_DURABLE_NODES_MAX);
	add_queues(QUEUES_MAX, 3, 3, 3);
	/* Nearly all three copies and the dispatcher of each queue have to move. */
	assert_true(run() < 5 * QUEUES_MAX);
	expect_even();
}

static void piled_up_dispatchers_move_without_any_copy(void **state)
{
	prepare(3);
	add_queues(60, 3, 3, 1);
	assert_in_range(run(), 38, 40);
	expect_even();
}

static void racks_take_precedence_over_the_balance(void **state)
{
	static const uint32_t racks[] = {1, 1, 1, 2, 3};

	prepare(5);
	add_queues(30, 3, 3, 3);
	for (uint32_t i = 0; i < 5; i++)
		plan.nodes[i].rack = racks[i];
	run();
	for (uint32_t i = 0; i < plan.queue_count; i++)
		assert_int_equal(rp_plan_shared_racks(&plan, &queues[i]), 0);
	for (uint32_t i = 0; i < 5; i++)
		assert_in_range(plan.nodes[i].dispatchers, 5, 7);
	assert_int_equal(run(), 0);
}

static void a_zoned_queue_stays_in_its_zone_whatever_the_racks(void **state)
{
	prepare(6);
	add_queues(40, 3, 3, 3);
	for (uint32_t i = 0; i < 6; i++)
		plan.nodes[i] = (struct rp_plan_node){i < 4 ? 1 : i, i < 4 ? 1 : 2, true};
	for (uint32_t i = 0; i < plan.queue_count; i++)
		queues[i].is_zoned = true;
	run();
	assert_in_range(plan.nodes[3].copies, 27, 33);
	assert_int_equal(plan.nodes[4].copies + plan.nodes[5].copies, 0);
}

static void no_copy_moves_while_a_queue_lacks_one(void **state)
{
	prepare(5);
	add_queues(30, 3, 3, 3);
	plan.nodes[2].is_available = false;
	run();
	assert_int_equal(plan.nodes[3].copies + plan.nodes[4].copies, 0);
	plan.nodes[2].is_available = true;
	for (uint32_t i = 0; i < plan.queue_count; i++)
		*(i % 2 ? &queues[i].lacks_copies : &queues[i].is_fixed) = true;
	run();
	assert_int_equal(plan.nodes[3].copies + plan.nodes[4].copies, 0);
}

/* Gives a node a budget and a disk, of which its copies use what they need. */
static void set_space(uint32_t node, uint64_t memory_mib, uint64_t disk_mib)
{
	struct rp_durable_space *space = &plan.nodes[node].space;

	space->total = (struct rp_durable_size){memory_mib * MIB, disk_mib * MIB};
	space->free = space->total;
	for (uint32_t i = 0; i < plan.queue_count; i++) {
		if (queues[i].members >> node & 1)
			space_take(space, queues[i].size);
	}
}

static void add_queue(uint8_t dispatcher, uint32_t members, uint64_t memory_mib, uint64_t disk_mib)
{
	queues[plan.queue_count++] = (struct rp_plan_queue){.members = members,
		.dispatcher = dispatcher,
		.size = {memory_mib * MIB, disk_mib * MIB}};
}

static void large_queues_are_spread_although_the_counts_are_even(void **state)
{
	prepare(3);
	for (uint8_t i = 0; i < 18; i++)
		add_queue(i / 6, 1u << i / 6, 0, i < 6 ? 1000 : 0);
	for (uint32_t i = 0; i < 3; i++)
		set_space(i, 512, 100000);
	run();
	expect_even();
	for (uint32_t i = 0; i < 3; i++)
		assert_int_equal(plan.nodes[i].size.disk_bytes, 2000 * MIB);
}

static void a_dispatcher_makes_way_for_the_move_of_its_copy(void **state)
{
	prepare(4);
	add_queue(0, 0x3, 100, 0);
	add_queue(0, 0x5, 100, 0);
	for (uint32_t i = 0; i < 4; i++)
		set_space(i, 512, 100000);
	assert_int_equal(run(), 2);
	for (uint32_t i = 0; i < 4; i++)
		assert_int_equal(plan.nodes[i].size.memory_bytes, 100 * MIB);
}

static void small_queues_even_out_the_counts(void **state)
{
	for (unsigned round = 0; round < 50; round++) {
		prepare(2);
		add_queue(0, 0x1, 200, 0);
		for (unsigned i = 0; i < 11; i++)
			add_queue(0, 0x1, 0, 0);
		set_space(0, 512, 100000);
		set_space(1, 512, 100000);
		run();
		expect_even();
		assert_int_equal(queues[0].members, 0x1);
	}
}

static void the_moves_do_not_count_on_the_same_free_space(void **state)
{
	prepare(2);
	for (unsigned i = 0; i < 10; i++)
		add_queue(0, 0x1, 40, 0);
	set_space(0, 512, 100000);
	set_space(1, 512, 100000);
	/* Memory queues use most of the second node. */
	plan.nodes[1].space.free.memory_bytes = 160 * MIB;
	assert_int_equal(run(), 2);
}

static void unequal_nodes_are_not_overfilled_and_then_rest(void **state)
{
	for (unsigned round = 0; round < 1000; round++) {
		uint32_t nodes = 4 + round % 4;
		uint64_t memory_mib[RP_DURABLE_NODES_MAX], disk_mib[RP_DURABLE_NODES_MAX];
		unsigned plans = 0, moves;

		prepare(nodes);
		add_queues(10 + round % 40, 1 + round / 4 % 3, 3, 3);
		for (uint32_t i = 0; i < plan.queue_count; i++) {
			uint64_t bytes = MIB / 8 << rp_rand_below(&rand_state, 9);

			queues[i].size = (struct rp_durable_size){bytes, i % 2 ? 0 : 64 * bytes};
		}
		for (uint32_t i = 0; i < nodes; i++) {
			memory_mib[i] = (i < 3 ? 1024 : 16) << rp_rand_below(&rand_state, 5);
			disk_mib[i] = (i < 3 ? 65536 : 1024) << rp_rand_below(&rand_state, 5);
		}
		/* A plan can use the space of the copies that the previous plan has moved away. */
		do {
			for (uint32_t i = 0; i < nodes; i++)
				set_space(i, memory_mib[i], disk_mib[i]);
			plan.first++;
			moves = run();
			plans++;
			assert_in_range(plans, 1, 5);
		} while (moves > 0);
		for (uint32_t i = 3; i < nodes; i++) {
			assert_in_range(plan.nodes[i].size.memory_bytes, 0, memory_mib[i] * MIB);
			assert_in_range(plan.nodes[i].size.disk_bytes, 0, disk_mib[i] * MIB);
		}
	}
}

static void a_record_overstates_a_size_by_at_most_an_eighth(void **state)
{
	for (uint64_t bytes = 20000; bytes < 1ull << 45; bytes += bytes / 50) {
		struct rp_durable_size size =
			space_decode(space_encode((struct rp_durable_size){bytes, 0}));

		assert_in_range(size.memory_bytes, bytes, bytes + bytes / 8);
		assert_int_equal(size.disk_bytes, 0);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_grown_cluster_becomes_even_and_then_rests),
		cmocka_unit_test(the_largest_cluster_needs_few_more_moves_than_the_minimum),
		cmocka_unit_test(piled_up_dispatchers_move_without_any_copy),
		cmocka_unit_test(racks_take_precedence_over_the_balance),
		cmocka_unit_test(a_zoned_queue_stays_in_its_zone_whatever_the_racks),
		cmocka_unit_test(no_copy_moves_while_a_queue_lacks_one),
		cmocka_unit_test(large_queues_are_spread_although_the_counts_are_even),
		cmocka_unit_test(a_dispatcher_makes_way_for_the_move_of_its_copy),
		cmocka_unit_test(small_queues_even_out_the_counts),
		cmocka_unit_test(the_moves_do_not_count_on_the_same_free_space),
		cmocka_unit_test(unequal_nodes_are_not_overfilled_and_then_rest),
		cmocka_unit_test(a_record_overstates_a_size_by_at_most_an_eighth),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
