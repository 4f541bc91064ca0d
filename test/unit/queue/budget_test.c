/* SPDX-License-Identifier: Apache-2.0 */

/* Checks the results of operations that a tiny work budget interrupts many times. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/log.h>
#include <queue/base/directory.h>

#include "cluster.h"

#define MESSAGES 2000

static struct cluster cluster, *const c = &cluster;
static struct rp_queue_result last;
static uint64_t ids[MESSAGES], events[MESSAGES];
static unsigned delivered, revoked;

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	revoked += id && !deliveries;
	if (id && deliveries) {
		ids[delivered % MESSAGES] = id;
		events[delivered++ % MESSAGES] = event;
	}
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	fail();
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void on_done(void *ctx, const struct rp_queue_result *result)
{
	last = *result;
}

static void put(size_t bytes)
{
	static const uint8_t value[16000];

	cluster_publish(c, 0, "q", &(struct rp_message){.key = text("k"), .value = {value, bytes}},
		on_done, NULL);
	cluster_run(c, RP_NS_PER_MS / 10);
}

/*
 * Starts a node with MESSAGES messages. With settings, a consumer gets each message in its own run.
 */
static void start(const struct rp_queue_policy *policy, const char *settings)
{
	cluster_init(c, 1, 1);
	c->work_max = 16;
	c->policies = policy;
	c->policy_count = policy != NULL;
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	delivered = revoked = 0;
	cluster_start(c, 0);
	if (settings)
		cluster_subscribe(c, 0, "q", 1, 1, 0, settings);
	cluster_run(c, SEC);
	for (unsigned i = 0; i < MESSAGES; i++)
		put(0);
	cluster_run(c, SEC);
	assert_int_equal(delivered, settings ? MESSAGES : 0);
}

static int stop(void **state)
{
	cluster_fini(c);
	return 0;
}

static void test_an_interrupted_ack_counts_each_id_once(void **state)
{
	const struct rp_queue_ack ack = {.consumer = {1}, .flags = RP_QUEUE_ACK_EACH};
	struct rp_queue_range ranges[2];

	start(NULL, ";prefetch=5000");
	ranges[0] = (struct rp_queue_range){ids[0], MESSAGES - 500};
	ranges[1] = (struct rp_queue_range){ids[1000], MESSAGES - 1001};
	cluster_submit(c, 0, "q", RP_QUEUE_ACK,
		(struct rp_span){(const uint8_t *)&ack, sizeof(ack)},
		(struct rp_span){(const uint8_t *)ranges, sizeof(ranges)}, on_done, NULL);
	cluster_run(c, SEC);
	assert_int_equal(last.status, RP_Q_OK);
	assert_int_equal(last.count, 500);
	assert_int_equal(cluster_totals(c, 0).messages, 1);
}

static void test_an_interrupted_publish_displaces_only_what_it_needs(void **state)
{
	const size_t empty_bytes = rp_message_size(&(struct rp_message){.key = text("k")});
	static struct rp_queue_policy policy = {.match = "q", .drop_oldest = true};

	policy.bytes_max = MESSAGES * empty_bytes;
	start(&policy, NULL);
	put(999 * empty_bytes);
	put(0);
	cluster_run(c, SEC);
	assert_int_equal(last.status, RP_Q_OK);
	assert_int_equal(cluster_totals(c, 0).messages, MESSAGES - 999);
}

static void put_in_group(uint32_t group)
{
	const struct rp_fields f = {.attributes.group = {(const uint8_t *)&group, sizeof(group)}};
	uint8_t fields[64];

	cluster_publish(c, 0, "q",
		&(struct rp_message){.key = text("k"),
			.flags = rp_fields_write(fields, &f),
			.fields = {fields, rp_fields_size(&f)}},
		on_done, NULL);
	cluster_run(c, RP_NS_PER_MS / 10);
}

static void test_the_lists_of_a_purged_queue_are_freed_within_the_budget(void **state)
{
	struct rp_queues *qs;
	uint32_t freed_max = 0;

	start(NULL, NULL);
	for (uint32_t i = 0; i < MESSAGES; i++)
		put_in_group(i);
	cluster_run(c, SEC);
	qs = cluster_engine(c, 0, "q");
	assert_int_equal(qs->keyed.count, MESSAGES);
	cluster_clear(c, 0, "q", RP_QUEUE_PURGED, on_done, NULL);
	for (unsigned i = 0; i < 20000 && qs->keyed.count > 0; i++) {
		uint32_t count = qs->keyed.count;

		c->now_ns += 10 * RP_NS_PER_MS;
		rp_queues_poll(qs, c->now_ns);
		freed_max = RP_MAX(freed_max, count - qs->keyed.count);
	}
	assert_int_equal(qs->keyed.count, 0);
	assert_in_range(freed_max, 1, 4 * c->work_max);
}

static void test_a_higher_group_limit_releases_the_groups_within_the_budget(void **state)
{
	static struct rp_queue_policy one = {.match = "q", .group_limit = 1}, two;
	struct rp_queues *qs;
	int64_t work_left;

	start(&one, ";prefetch=10000");
	for (uint32_t i = 0; i < 2 * MESSAGES; i++)
		put_in_group(i / 2);
	cluster_run(c, SEC);
	assert_int_equal(delivered, 2 * MESSAGES);
	two = (struct rp_queue_policy){.match = "q", .group_limit = 2};
	qs = cluster_engine(c, 0, "q");
	work_left = qs->work_left;
	cluster_set_policies(c, 0, &two, 1);
	assert_true(work_left - qs->work_left < 100 * RP_COST_STEP);
	rp_queues_poll(qs, c->now_ns);
	assert_true(qs->work_left > -100 * RP_COST_STEP);
	cluster_run(c, SEC);
	assert_int_equal(delivered, 3 * MESSAGES);
}

static void test_a_purge_includes_the_messages_of_a_consumer_that_has_just_left(void **state)
{
	struct rp_queues_totals totals;

	start(NULL, ";prefetch=5000");
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LEFT);
	do {
		rp_queues_poll(cluster_engine(c, 0, "q"), c->now_ns);
		rp_queues_totals(cluster_engine(c, 0, "q"), &totals);
	} while (totals.consumers > 0);
	assert_true(totals.unacked > 0);
	cluster_clear(c, 0, "q", RP_QUEUE_PURGED, on_done, NULL);
	cluster_run(c, SEC);
	assert_int_equal(last.count, MESSAGES);
}

static void test_a_resume_far_from_the_end_repeats_only_the_later_events(void **state)
{
	uint64_t id;

	start(NULL, ";prefetch=5000");
	id = ids[700];
	delivered = 0;
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LOST);
	cluster_subscribe(c, 0, "q", 1, 2, events[700], ";prefetch=5000");
	cluster_run(c, SEC);
	assert_int_equal(delivered, MESSAGES - 700);
	assert_int_equal(ids[0], id);
}

static void test_ack_timeouts_are_found_behind_many_extended_deliveries(void **state)
{
	static const struct rp_queue_policy policy = {
		.match = "q", .ack_timeout_ns = 10 * SEC, .deliveries_max = 1};

	start(&policy, ";prefetch=5000");
	cluster_run(c, 4 * SEC);
	for (unsigned i = 0; i < MESSAGES - 1; i++) {
		const struct rp_queue_extend ref = {{.consumer = {1}, .id = ids[i]}};

		cluster_submit(c, 0, "q", RP_QUEUE_EXTEND,
			(struct rp_span){(const uint8_t *)&ref, sizeof(ref)}, (struct rp_span){0},
			NULL, NULL);
	}
	cluster_run(c, 7 * SEC);
	assert_int_equal(revoked, 1);
	cluster_run(c, 5 * SEC);
	assert_int_equal(revoked, MESSAGES);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(
			test_a_higher_group_limit_releases_the_groups_within_the_budget, stop),
		cmocka_unit_test_teardown(
			test_the_lists_of_a_purged_queue_are_freed_within_the_budget, stop),
		cmocka_unit_test_teardown(test_an_interrupted_ack_counts_each_id_once, stop),
		cmocka_unit_test_teardown(
			test_an_interrupted_publish_displaces_only_what_it_needs, stop),
		cmocka_unit_test_teardown(
			test_a_purge_includes_the_messages_of_a_consumer_that_has_just_left, stop),
		cmocka_unit_test_teardown(
			test_a_resume_far_from_the_end_repeats_only_the_later_events, stop),
		cmocka_unit_test_teardown(
			test_ack_timeouts_are_found_behind_many_extended_deliveries, stop),
	};

	rp_log_set_level(RP_LOG_ERROR);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
