/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the snapshots and views through which the control thread inspects a shard. */

#include <stdio.h>

#include "harness.h"

static struct rp_datapath_view view;

static void request_snapshot(struct rp_datapath_snapshot *s)
{
	harness_send((struct rp_ring_msg){
		.type = RP_RING_MSG_SNAPSHOT, .snapshot = {.token = 77, .out = s}});
	assert_int_equal(harness_last(RP_RING_MSG_COMMAND_DONE)->command_done.token, 77);
}

static void request_view(enum rp_datapath_view_kind kind, const char *name, bool exact)
{
	view = (struct rp_datapath_view){.kind = kind, .exact = exact};
	snprintf(view.name, sizeof(view.name), "%s", name);
	request_snapshot(&(struct rp_datapath_snapshot){.view = &view});
	assert_true(view.filled);
	assert_int_equal(view.next, 0);
}

static void snapshot_respects_the_capacity(void **state)
{
	struct rp_datapath_queue_view queues[2] = {0};
	struct rp_datapath_snapshot s = {.queues = queues, .queues_max = 1};

	assert_int_equal(harness_put("a", "1"), RP_Q_OK);
	assert_int_equal(harness_put("b", "2"), RP_Q_OK);
	request_snapshot(&s);
	assert_int_equal(s.queue.queues, 2);
	assert_int_equal(s.queue_count, 1);
	assert_int_equal(queues[0].info.depth, 1);
	assert_int_equal(strlen(queues[0].name), 1);
	assert_string_equal(queues[1].name, "");
}

static void many_queues_take_several_loop_iterations(void **state)
{
	enum { COUNT = 300, DETAILED = 200 };
	static struct rp_datapath_queue_view queues[COUNT];
	static struct rp_queue_details details[DETAILED];
	struct rp_datapath_snapshot s = {
		.queues = queues, .queues_max = COUNT, .details = details, .details_max = DETAILED};
	struct rp_datapath_snapshot totals = {0};
	const struct rp_ring_msg request = {
		.type = RP_RING_MSG_SNAPSHOT, .snapshot = {.token = 1, .out = &s}};
	const struct rp_ring_msg other = {
		.type = RP_RING_MSG_SNAPSHOT, .snapshot = {.token = 2, .out = &totals}};
	char name[16];

	for (unsigned i = 0; i < COUNT; i++) {
		snprintf(name, sizeof(name), "q%u", i);
		assert_int_equal(harness_put(name, "1"), RP_Q_OK);
	}
	rp_datapath_on_message(h.datapath, RP_DATAPATH_CONTROL, &request, NOW_NS);
	assert_in_range(s.queue_count, 1, COUNT / 2);
	assert_int_equal(rp_datapath_next_deadline(h.datapath), 0);

	/* A snapshot without queues does not wait. */
	rp_datapath_on_message(h.datapath, RP_DATAPATH_CONTROL, &other, NOW_NS);
	assert_int_equal(harness_last(RP_RING_MSG_COMMAND_DONE)->command_done.token, 2);
	assert_int_equal(totals.queue.queues, COUNT);

	harness_poll();
	assert_int_equal(harness_last(RP_RING_MSG_COMMAND_DONE)->command_done.token, 1);
	assert_int_equal(s.queue_count, COUNT);
	assert_int_equal(s.details_omitted, COUNT - DETAILED);
	for (unsigned i = 0; i < COUNT; i++) {
		snprintf(name, sizeof(name), "q%u", COUNT - 1 - i);
		assert_string_equal(queues[i].name, name);
	}
}

static void view_selects_queues_by_prefix_or_name(void **state)
{
	assert_int_equal(harness_put("jobs", "1"), RP_Q_OK);
	assert_int_equal(harness_put("jobs-2", "2"), RP_Q_OK);
	assert_int_equal(harness_put("other", "3"), RP_Q_OK);
	request_view(RP_DATAPATH_VIEW_QUEUES, "jobs", false);
	assert_int_equal(view.row_count, 2);
	request_view(RP_DATAPATH_VIEW_QUEUES, "jobs", true);
	assert_int_equal(view.row_count, 1);
	assert_string_equal(view.rows[0].name, "jobs");
	request_view(RP_DATAPATH_VIEW_QUEUES, "job", true);
	assert_int_equal(view.row_count, 0);
}

static void view_copies_keys_and_values(void **state)
{
	assert_int_equal(harness_put("q", "first"), RP_Q_OK);
	assert_int_equal(harness_put("q", "second"), RP_Q_OK);
	request_view(RP_DATAPATH_VIEW_MESSAGES, "q", true);
	assert_int_equal(view.message_count, 2);
	assert_int_equal(view.messages[1].key[0], 'k');
	assert_int_equal(view.messages[1].info.message.value.length, 6);
	assert_memory_equal(view.messages[1].value, "second", 6);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		HARNESS_TEST(snapshot_respects_the_capacity),
		HARNESS_TEST(many_queues_take_several_loop_iterations),
		HARNESS_TEST(view_selects_queues_by_prefix_or_name),
		HARNESS_TEST(view_copies_keys_and_values),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
