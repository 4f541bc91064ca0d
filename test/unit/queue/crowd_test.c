/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that each poll does only a part of the work for an event that concerns a crowd. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <base/util/log.h>
#include <queue/consumer/consumer.h>
#include <queue/state.h>

#include "cluster.h"

#define CROWD 3000
#define QUEUES 1500
#define LEAVERS 200
/* No poll may do the work for more than this part of the crowd. */
#define SHARE_MAX (CROWD / 2)

static struct cluster cluster, *const c = &cluster;
static struct rp_queues *home, *away; /* The engines of the queue "q" on the nodes 0 and 1. */
static unsigned delivered, ended;

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	if (id == 0)
		return;
	assert_int_equal(deliveries, 1);
	delivered++;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	assert_int_equal(reason, RP_QUEUE_END_DRAINING);
	ended++;
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static int start(void **state)
{
	cluster_init(c, 1, 2);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	delivered = ended = 0;
	cluster_start(c, 0);
	cluster_start(c, 1);
	cluster_run(c, SEC);
	home = cluster_engine(c, 0, "q");
	away = cluster_engine(c, 1, "q");
	return 0;
}

static int stop(void **state)
{
	cluster_fini(c);
	return 0;
}

/* Opens CROWD subscriptions on node 1. A consumer that takes nothing keeps the queue on node 0. */
static void subscribe_crowd(const char *settings)
{
	cluster_subscribe(c, 0, "q", CROWD, CROWD, 0, ";match=none");
	cluster_run(c, SEC);
	for (unsigned i = 0; i < CROWD; i++)
		cluster_subscribe(c, 1, "q", (uint16_t)i, i, 0, settings);
	cluster_run(c, SEC);
}

static void put(unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		cluster_publish(c, 0, "q", &(struct rp_message){.key = text("k")}, NULL, NULL);
}

static struct state *state_at_home(void)
{
	const struct rp_span name = text("q");

	return directory_find(home, name, rp_queue_hash(name.data, name.length))->roles->state;
}

/* Polls an engine until `count_done()` has reached `all`, in parts of at most `part_max`. */
static void check_is_gradual(
	struct rp_queues *qs, unsigned (*count_done)(void), unsigned all, unsigned part_max)
{
	unsigned done = count_done();

	assert_in_range(done, 0, part_max);
	for (unsigned polls = 0; done < all; polls++) {
		unsigned before = done;

		assert_in_range(polls, 0, all);
		assert_true(rp_queues_next_deadline(qs) <= c->now_ns);
		rp_queues_poll(qs, c->now_ns);
		done = count_done();
		assert_in_range(done - before, 0, part_max);
	}
}

static unsigned count_suspects(void)
{
	const struct consumers *consumers = &state_at_home()->consumers;

	return consumers->by_uuid.count - consumers->active;
}

static void test_a_reset_suspects_the_consumers_gradually(void **state)
{
	subscribe_crowd(";prefetch=1");
	cluster_reset(c, 0, 1);
	check_is_gradual(home, count_suspects, CROWD, SHARE_MAX);
	cluster_run(c, SEC);
	assert_int_equal(count_suspects(), 0);
}

static unsigned count_attaching(void)
{
	return away->pending_count;
}

static void test_a_reset_attaches_the_subscriptions_again_gradually(void **state)
{
	subscribe_crowd(";prefetch=1");
	cluster_reset(c, 1, 0);
	check_is_gradual(away, count_attaching, CROWD, SHARE_MAX);
	cluster_run(c, SEC);
	assert_int_equal(count_suspects(), 0);
}

static void test_resets_during_a_walk_lose_and_repeat_no_delivery(void **state)
{
	subscribe_crowd(";prefetch=1");
	for (unsigned i = 0; i < 20; i++) {
		put(CROWD / 20);
		cluster_run(c, cluster_random(c, MS));
		cluster_reset(c, i % 2, 1 - i % 2);
	}
	cluster_run(c, SEC);
	assert_int_equal(count_suspects(), 0);
	assert_int_equal(delivered, CROWD);
}

static unsigned count_without_credit(void)
{
	const struct rp_list *n;
	unsigned count = 0;

	rp_list_foreach (n, &state_at_home()->consumers.all)
		count += rp_list_entry(n, struct consumer, link)->credit == CREDIT_NONE;
	return count;
}

static void test_a_policy_reaches_the_consumers_gradually_and_before_a_delivery(void **state)
{
	static const struct rp_queue_policy two = {.match = "q", .prefetch = 2};
	static const struct rp_queue_policy one = {.match = "q", .prefetch = 1};

	cluster_set_policies(c, 0, &one, 1);
	subscribe_crowd("");
	put(CROWD);
	cluster_run(c, SEC);
	cluster_set_policies(c, 0, &two, 1);
	cluster_run(c, SEC);
	assert_int_equal(count_without_credit(), 0);

	cluster_set_policies(c, 0, &one, 1);
	put(100);
	check_is_gradual(home, count_without_credit, CROWD, SHARE_MAX);
	cluster_run(c, SEC);
	assert_int_equal(delivered, CROWD);
}

static unsigned count_evicted(void)
{
	return CROWD - away->handles.count;
}

static void test_a_drain_evicts_the_subscriptions_gradually(void **state)
{
	subscribe_crowd("");
	cluster_set_mode(c, 1, RP_QUEUES_DRAINING);
	/* The drain begins with the next tick of the timers. */
	c->now_ns += MS;
	check_is_gradual(away, count_evicted, CROWD, SHARE_MAX);
	cluster_run(c, SEC);
	assert_int_equal(ended, CROWD);
}

static unsigned count_reset_queues(void)
{
	const struct rp_list *n;
	unsigned count = 0;

	rp_list_foreach (n, &home->active)
		count += rp_list_entry(n, struct queue, link)->roles->reset_stamp ==
			 home->last_reset;
	return count;
}

static void test_a_reset_reaches_the_queues_gradually(void **state)
{
	for (unsigned i = 0; i < QUEUES; i++) {
		char name[16];

		snprintf(name, sizeof(name), "q%u", i);
		if (cluster_engine(c, 0, name) == home)
			cluster_subscribe(c, 0, name, 1, i, 0, "");
	}
	cluster_run(c, SEC);
	assert_true(home->handles.count > QUEUES / 4);
	cluster_reset(c, 0, 1);
	check_is_gradual(home, count_reset_queues, home->handles.count, 128);
}

static void test_a_stop_examines_the_clients_that_cannot_fail_over_gradually(void **state)
{
	unsigned calls = 0;

	cluster_crash(c, 1);
	cluster_run(c, 2 * DEAD_AFTER_NS);
	for (unsigned i = 0; i < CROWD; i++) {
		const struct rp_queue_subscription request = {.handle = i,
			.name = text("q"),
			.uuid = {(uint8_t)i, (uint8_t)(i >> 8)},
			.cannot_fail_over = true};

		rp_queue_subscribe(home, &request, c->now_ns);
	}
	cluster_run(c, SEC);
	cluster_set_mode(c, 0, RP_QUEUES_STOPPING);
	cluster_run(c, MS);
	while (rp_queues_is_handing_over(home)) {
		calls++;
		assert_in_range(calls, 0, CROWD);
		assert_int_equal(rp_queues_next_deadline(home), 0);
		rp_queues_poll(home, c->now_ns);
	}
	assert_true(calls >= CROWD / SHARE_MAX);
	/* The result stays, because the caller still has to wait for its peers. */
	assert_false(rp_queues_is_handing_over(home));
}

static void test_a_stop_waits_for_a_job_while_the_examined_clients_leave(void **state)
{
	cluster_crash(c, 1);
	cluster_run(c, 2 * DEAD_AFTER_NS);
	/* Only the last client can take the job. */
	for (unsigned i = 0; i <= CROWD; i++) {
		const struct rp_queue_subscription request = {.handle = i,
			.name = text("q"),
			.uuid = {(uint8_t)i, (uint8_t)(i >> 8)},
			.settings.pull = i < CROWD,
			.cannot_fail_over = true};

		rp_queue_subscribe(home, &request, c->now_ns);
	}
	cluster_subscribe(c, 0, "replies", 1, CROWD + 1, 0, "");
	cluster_run(c, SEC);
	cluster_submit_job(c, 0, "q", "replies", 1, "k", 100 * SEC, NULL, NULL);
	cluster_run(c, SEC);
	assert_int_equal(delivered, 1);

	cluster_set_mode(c, 0, RP_QUEUES_STOPPING);
	for (unsigned first = 0; first < CROWD; first += LEAVERS) {
		assert_true(rp_queues_is_handing_over(home));
		for (unsigned i = first; i < first + LEAVERS; i++)
			rp_queue_unsubscribe(
				home, i, RP_QUEUE_CLOSE_LEFT, /* begun_task_event= */ 0, c->now_ns);
		cluster_run(c, MS);
	}
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, start, stop)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_a_reset_suspects_the_consumers_gradually),
		TEST(test_a_reset_attaches_the_subscriptions_again_gradually),
		TEST(test_resets_during_a_walk_lose_and_repeat_no_delivery),
		TEST(test_a_policy_reaches_the_consumers_gradually_and_before_a_delivery),
		TEST(test_a_drain_evicts_the_subscriptions_gradually),
		TEST(test_a_reset_reaches_the_queues_gradually),
		TEST(test_a_stop_examines_the_clients_that_cannot_fail_over_gradually),
		TEST(test_a_stop_waits_for_a_job_while_the_examined_clients_leave),
	};

	rp_log_set_level(RP_LOG_ERROR);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
