/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the planner of the placement on models of clusters. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/rand.h>
#include <durable/placement/plan.h>

#define QUEUES_MAX 4096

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

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_grown_cluster_becomes_even_and_then_rests),
		cmocka_unit_test(the_largest_cluster_needs_few_more_moves_than_the_minimum),
		cmocka_unit_test(piled_up_dispatchers_move_without_any_copy),
		cmocka_unit_test(racks_take_precedence_over_the_balance),
		cmocka_unit_test(a_zoned_queue_stays_in_its_zone_whatever_the_racks),
		cmocka_unit_test(no_copy_moves_while_a_queue_lacks_one),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
