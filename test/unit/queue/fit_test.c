/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests where a drain puts memory queues on nodes with unequal budgets, and the forecast of that.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include <queue/fit.h>
#include <queue/inspect.h>

#include "cluster.h"

#define MIB (1u << 20)
#define VALUE_BYTES (MIB / 64 - 256)
#define NAME(i) name_of((char[16]){0}, i)

static struct cluster cluster;
static struct cluster *const c = &cluster;

static const char *name_of(char name[16], unsigned queue)
{
	snprintf(name, 16, "q%u", queue);
	return name;
}

/* Starts a node for each budget, up to the first budget of 0. */
static void start(const unsigned mib[CLUSTER_NODES_MAX])
{
	unsigned count = 0;

	while (count < CLUSTER_NODES_MAX && mib[count] > 0)
		count++;
	cluster_init(c, 1, count);
	c->skips_checks = true;
	for (unsigned i = 0; i < count; i++) {
		c->memory_bytes = (uint64_t)mib[i] * MIB;
		cluster_start(c, i);
	}
	cluster_run(c, 8 * SEC);
}

static int finish(void **state)
{
	cluster_fini(c);
	return 0;
}

static void expect_ok(void *ctx, const struct rp_queue_result *result)
{
	assert_int_equal(result->status, RP_Q_OK);
}

static void put(unsigned node, const char *queue, size_t bytes)
{
	static const uint8_t value[VALUE_BYTES];

	cluster_publish(c, node, queue,
		&(struct rp_message){.key = text("k"), .value = {value, bytes}}, expect_ok, NULL);
	cluster_run(c, 10 * MS);
}

static void fill(unsigned node, const char *queue, unsigned mib)
{
	for (unsigned i = 0; i < 64 * mib; i++)
		put(node, queue, VALUE_BYTES);
}

static void drain(unsigned node)
{
	cluster_set_mode(c, node, RP_QUEUES_DRAINING);
	cluster_run(c, 3 * SEC);
}

static unsigned mib_on(unsigned node)
{
	return (unsigned)(cluster_totals(c, node).messages / 64);
}

/* Returns the queues of node 0 that the peers have refused. */
static struct rp_queue_misfit refused(void)
{
	struct rp_queue_misfit sum = {0};

	for (unsigned i = 0; i < CLUSTER_SHARDS; i++)
		rp_queue_misfit_add(&sum, rp_queues_misfit(c->nodes[0].shards[i].qs));
	return sum;
}

/* Returns the queues of node 0 that would fit nowhere. */
static struct rp_queue_misfit forecast(void)
{
	struct rp_queue_forecast result = {0};

	cluster_run(c, 3 * SEC);
	for (unsigned i = 0; i < CLUSTER_SHARDS; i++) {
		struct rp_queues *qs = c->nodes[0].shards[i].qs;

		rp_queues_set_time(qs, c->now_ns);
		for (unsigned step = 0; rp_queues_forecast(qs, &result) != RP_QUEUE_FORECAST_DONE;
			step++) {
			assert_in_range(step, 0, 100);
			cluster_run(c, 5 * MS);
		}
	}
	return result.misfit;
}

static void a_drain_prefers_the_emptier_node(void **state)
{
	start((unsigned[CLUSTER_NODES_MAX]){32, 32, 32});
	fill(1, "resident", 12);
	for (unsigned i = 0; i < 8; i++)
		fill(0, NAME(i), 1);
	assert_int_equal(forecast().count, 0);
	drain(0);
	assert_int_equal(mib_on(1), 12);
	assert_int_equal(mib_on(2), 8);
}

static void a_drain_fills_the_nodes_in_proportion_to_their_budgets(void **state)
{
	start((unsigned[CLUSTER_NODES_MAX]){64, 16, 48});
	for (unsigned i = 0; i < 16; i++)
		fill(0, NAME(i), 1);
	drain(0);
	assert_in_range(mib_on(1), 2, 6);
	assert_int_equal(mib_on(1) + mib_on(2), 16);
}

static void a_queue_that_fits_nowhere_stays_alone(void **state)
{
	char message[RP_QUEUE_MISFIT_TEXT_BYTES];
	struct rp_queue_misfit misfit;

	start((unsigned[CLUSTER_NODES_MAX]){64, 4, 8});
	fill(0, "large", 10);
	for (unsigned i = 0; i < 40; i++)
		put(0, NAME(i), 10);
	misfit = forecast();
	assert_int_equal(misfit.count, 1);
	assert_string_equal(misfit.name, "large");

	drain(0);
	assert_int_equal(cluster_totals(c, 0).messages, 640);
	assert_in_range(cluster_totals(c, 1).messages, 5, 35);
	misfit = refused();
	assert_int_equal(misfit.count, 1);
	assert_int_equal(misfit.node, node_id(2));
	rp_queue_misfit_text(&misfit, message);
	assert_non_null(strstr(message, "\"large\" fits on no other node"));

	c->nodes[1].budget.limit_bytes = 64 * MIB;
	cluster_run(c, 3 * SEC);
	assert_int_equal(cluster_totals(c, 0).messages, 0);
	assert_int_equal(refused().count, 0);
}

static void two_queues_do_not_count_on_the_same_memory(void **state)
{
	start((unsigned[CLUSTER_NODES_MAX]){64, 64, 12});
	fill(0, "a", 7);
	fill(1, "b", 7);
	cluster_set_mode(c, 1, RP_QUEUES_DRAINING);
	drain(0);
	assert_int_equal(mib_on(2), 7);
	assert_int_equal(mib_on(0) + mib_on(1), 7);
}

static void a_forecast_adds_up_the_queues(void **state)
{
	start((unsigned[CLUSTER_NODES_MAX]){64, 12});
	fill(0, "a", 7);
	assert_int_equal(forecast().count, 0);
	fill(0, "b", 7);
	assert_int_equal(forecast().count, 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_teardown(name, finish)
	const struct CMUnitTest tests[] = {
		TEST(a_drain_prefers_the_emptier_node),
		TEST(a_drain_fills_the_nodes_in_proportion_to_their_budgets),
		TEST(a_queue_that_fits_nowhere_stays_alone),
		TEST(two_queues_do_not_count_on_the_same_memory),
		TEST(a_forecast_adds_up_the_queues),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
