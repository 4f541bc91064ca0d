/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the defence of a queue against a returning node, the time that a drain leaves a worker, and
 * the waiting jobs of a silent node.
 *
 * Node 0 of three nodes begins as the dispatcher of the queue "q", and has its worker.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <queue/inspect.h>

#include "cluster.h"

#define NODES 3
#define WORKER 1
#define MINUTE (60 * SEC)
/* A time in 2027. Epochs follow the clock only from 2026 on. */
#define WALL_NS (1800000000 * SEC)
#define EVICTED_NS (DEAD_AFTER_NS + RESUME_NS)

static struct cluster cluster, *const c = &cluster;

/* The first letters of the keys that the worker has received. */
static char delivered[16];

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	size_t count = strlen(delivered);

	if (handle == WORKER && deliveries > 0 && count + 1 < sizeof(delivered))
		delivered[count] = (char)m->key.data[0];
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static struct rp_queue_info info_at(unsigned node)
{
	struct rp_queue_info info = {0};

	rp_queue_info(cluster_engine(c, node, "q"), text("q"), &info);
	return info;
}

static struct rp_queue_info info_at_successor(void)
{
	const struct rp_queue_info info = info_at(1).local ? info_at(1) : info_at(2);

	assert_true(info.local);
	return info;
}

static void put(unsigned node)
{
	cluster_publish(c, node, "q", &(struct rp_message){.key = text("k")}, NULL, NULL);
	cluster_run(c, SEC);
}

static void set_leader(unsigned node, bool has_leader)
{
	rp_queues_set_leader(cluster_engine(c, node, "q"), has_leader);
}

static void set_cut_off(unsigned node, bool is_cut)
{
	for (unsigned other = 0; other < NODES; other++) {
		if (other != node)
			c->cut[node][other] = c->cut[other][node] = is_cut;
	}
	cluster_run(c, 2 * DEAD_AFTER_NS);
}

/* Leaves the worker with one unacked message. */
static void start(const char *settings)
{
	memset(delivered, 0, sizeof(delivered));
	cluster_init(c, 1, NODES);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	for (unsigned node = 0; node < NODES; node++) {
		cluster_start(c, node);
		rp_queues_set_wall_offset(cluster_engine(c, node, "q"), WALL_NS);
	}
	cluster_run(c, SEC);
	cluster_subscribe(c, 0, "q", WORKER, WORKER, 0, settings);
	put(0);
	assert_true(info_at(0).local);
	assert_int_equal(info_at(0).unacked, 1);
}

static int stop(void **state)
{
	cluster_fini(c);
	return 0;
}

/* Lets node 2 claim the queue after `delay_ns` without its peers, and return. */
static void expect_defence(uint64_t delay_ns)
{
	start("");
	set_leader(0, true);
	set_cut_off(2, true);
	cluster_run(c, delay_ns);
	put(2);
	assert_true(info_at(2).local);
	set_cut_off(2, false);

	assert_int_equal(cluster_totals(c, 0).counters.ownership_lost, 0);
	assert_int_equal(info_at(2).dispatcher, node_id(0));
	assert_int_equal(info_at(0).ready + info_at(0).unacked, 2);
}

static void a_returning_node_merges_into_the_majority(void **state)
{
	expect_defence(0);
}

static void the_defence_outlasts_a_long_partition(void **state)
{
	expect_defence(15 * MINUTE);
}

static void the_defence_precedes_the_first_claim(void **state)
{
	start("");
	set_leader(0, true);
	set_leader(2, false);
	cluster_subscribe(c, 2, "q", WORKER + 1, WORKER + 1, 0, "");
	cluster_run(c, SEC);
	for (unsigned other = 0; other < 2; other++)
		c->cut[2][other] = c->cut[other][2] = true;
	for (unsigned step = 0; step < 1000 && !info_at(2).local; step++)
		cluster_run(c, SEC / 100);
	assert_true(info_at(2).local);
	assert_true(info_at(0).epoch > info_at(2).epoch);
}

static void a_node_outbids_only_while_it_has_a_leader(void **state)
{
	uint32_t epoch;

	start("");
	epoch = info_at(0).epoch;
	set_cut_off(2, true);
	assert_int_equal(info_at(0).epoch, epoch);
	set_leader(0, true);
	cluster_run(c, SEC);
	assert_true(info_at(0).epoch > epoch);
}

static void a_minority_that_still_knows_a_leader_does_not_outbid(void **state)
{
	uint32_t epoch;

	start("");
	epoch = info_at(0).epoch;
	set_leader(0, true);
	set_cut_off(0, true);
	assert_int_equal(info_at(0).epoch, epoch);
}

/* Drains and stops node 0, and checks how long the successor keeps the worker's message. */
static void expect_kept_for(uint64_t kept_ns)
{
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, SEC);
	cluster_crash(c, 0);
	cluster_run(c, kept_ns - 2 * SEC);
	assert_int_equal(info_at_successor().unacked, 1);
	cluster_run(c, 2 * SEC);
	assert_int_equal(info_at_successor().unacked, 0);
}

static void a_drain_leaves_a_session_a_minute(void **state)
{
	start(";names_deliveries");
	expect_kept_for(MINUTE);
}

static void a_session_that_its_listener_has_ended_keeps_that_minute(void **state)
{
	start(";names_deliveries");
	cluster_unsubscribe(c, 0, "q", WORKER, RP_QUEUE_CLOSE_DRAINED);
	expect_kept_for(MINUTE);
}

static void a_drain_leaves_other_consumers_the_usual_time(void **state)
{
	start("");
	expect_kept_for(EVICTED_NS);
}

static void another_eviction_leaves_a_session_the_usual_time(void **state)
{
	start(";names_deliveries");
	cluster_unsubscribe(c, 0, "q", WORKER, RP_QUEUE_CLOSE_EVICTED);
	expect_kept_for(EVICTED_NS);
}

/* Lets the jobs "a" to "f" wait. The nodes 0, 1 and 2 have their reply queues in turn. */
static void start_backlog(void)
{
	static const char *const replies[NODES] = {"r0", "r1", "r2"};

	start(";prefetch=1");
	for (unsigned i = 0; i < 2 * NODES; i++) {
		const char key[] = {(char)('a' + i), 0};

		cluster_submit_job(
			c, i % NODES, "q", replies[i % NODES], 1 + i, key, 10 * MINUTE, NULL, NULL);
		cluster_run(c, SEC / 10);
	}
	assert_int_equal(info_at(0).ready, 2 * NODES);
}

/* Gives the pool the slots for the whole backlog, and checks what it gets. */
static void expect_backlog(const char *keys)
{
	memset(delivered, 0, sizeof(delivered));
	cluster_unsubscribe(c, 0, "q", WORKER, RP_QUEUE_CLOSE_LEFT);
	cluster_subscribe(c, 0, "q", WORKER + 1, WORKER, 0, ";prefetch=10");
	cluster_run(c, SEC);
	assert_string_equal(delivered, keys);
}

static void the_jobs_of_a_lost_node_take_no_slot(void **state)
{
	start_backlog();
	cluster_crash(c, 1);
	cluster_run(c, DEAD_AFTER_NS + SEC);
	expect_backlog("kacdf");
}

static void the_jobs_of_a_lost_node_leave_a_full_queue(void **state)
{
	start_backlog();
	cluster_crash(c, 1);
	cluster_run(c, DEAD_AFTER_NS + EVICTED_NS + 4 * SEC);
	assert_int_equal(cluster_totals(c, 0).messages, 5);
}

static void the_jobs_of_a_node_that_was_only_frozen_keep_their_places(void **state)
{
	start_backlog();
	c->nodes[1].frozen = true;
	cluster_run(c, EVICTED_NS);
	c->nodes[1].frozen = false;
	cluster_run(c, DEAD_AFTER_NS);
	expect_backlog("kabcdef");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(a_returning_node_merges_into_the_majority, stop),
		cmocka_unit_test_teardown(the_defence_outlasts_a_long_partition, stop),
		cmocka_unit_test_teardown(the_defence_precedes_the_first_claim, stop),
		cmocka_unit_test_teardown(a_node_outbids_only_while_it_has_a_leader, stop),
		cmocka_unit_test_teardown(
			a_minority_that_still_knows_a_leader_does_not_outbid, stop),
		cmocka_unit_test_teardown(a_drain_leaves_a_session_a_minute, stop),
		cmocka_unit_test_teardown(
			a_session_that_its_listener_has_ended_keeps_that_minute, stop),
		cmocka_unit_test_teardown(a_drain_leaves_other_consumers_the_usual_time, stop),
		cmocka_unit_test_teardown(another_eviction_leaves_a_session_the_usual_time, stop),
		cmocka_unit_test_teardown(the_jobs_of_a_lost_node_take_no_slot, stop),
		cmocka_unit_test_teardown(the_jobs_of_a_lost_node_leave_a_full_queue, stop),
		cmocka_unit_test_teardown(
			the_jobs_of_a_node_that_was_only_frozen_keep_their_places, stop),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
