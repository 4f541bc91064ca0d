/* SPDX-License-Identifier: Apache-2.0 */

/* Tests which calls publish a reserved message, and that rp_client_unreserve() does not. */

#include "fixture.h"

static struct rig_connection *sender, *receiver;
static struct rp_client_queue *queue;

static int setup(void **state)
{
	rig_start();
	rig.outsize_value_bytes_max = RIG_OUTSIZE_VALUE_BYTES_MAX;
	sender = connect_root();
	receiver = connect_root();
	subscribe(receiver, "q", NULL);
	queue = rp_client_queue_open(sender->client, "q");
	return 0;
}

static int64_t reserve(const char *text, size_t bytes)
{
	void *value;
	int64_t number = rp_client_reserve(queue, "k", 1, bytes, &value);

	if (number > 0)
		memcpy(value, text, strlen(text));
	return number;
}

static void an_abandoned_message_leaves_no_trace(void **state)
{
	const size_t sizes[] = {4, 100000, RIG_OUTSIZE_VALUE_BYTES_MAX};

	/* More messages than there are tags or slots. */
	for (unsigned i = 0; i < 2 * SHM_TAGS_MAX; i++) {
		assert_int_equal(reserve("half", sizes[i % RP_ARRAY_SIZE(sizes)]), 1);
		assert_int_equal(rp_client_unreserve(queue), 0);
	}
	assert_int_equal(rp_client_pending(sender->client), 0);
	expect_nothing(sender);
	expect_nothing(receiver);
	assert_int_equal(reserve("whole", 5), 1);
	assert_int_equal(expect(sender, CONFIRMED, OK).id, 1);
	expect_message(receiver, "whole");
}

static void the_other_messages_of_the_batch_remain(void **state)
{
	struct rp_client_event e;

	assert_int_equal(reserve("one", 3), 1);
	assert_int_equal(reserve("half", 40), 2);
	assert_int_equal(rp_client_unreserve(queue), 0);
	assert_int_equal(rp_client_unreserve(queue), -ENOENT);
	assert_int_equal(reserve("two", 3), 2);
	e = expect(sender, CONFIRMED, OK);
	assert_int_equal(e.id, 1);
	assert_int_equal(e.count, 2);
	expect_message(receiver, "one");
	expect_message(receiver, "two");
	expect_nothing(receiver);
}

static void any_other_call_publishes(void **state)
{
	struct rp_client_queue *other = rp_client_queue_open(sender->client, "other");
	struct rp_client_consumer *consumer = subscribe(sender, "other", NULL);

	assert_int_equal(rp_client_unreserve(queue), -ENOENT);
	reserve("a", 1);
	assert_int_equal(rp_client_unreserve(other), -ENOENT);
	assert_true(rp_client_publish(queue, "k", 1, "b", 1) > 0);
	assert_int_equal(rp_client_unreserve(queue), -ENOENT);
	reserve("c", 1);
	assert_int_equal(reserve("", RIG_OUTSIZE_VALUE_BYTES_MAX + 1), -EMSGSIZE);
	assert_int_equal(rp_client_unreserve(queue), -ENOENT);
	reserve("d", 1);
	assert_int_equal(rp_client_ack(consumer, 1), 0);
	assert_int_equal(rp_client_unreserve(queue), -ENOENT);
	reserve("e", 1);
	assert_int_equal(rp_client_flush(sender->client), 0);
	assert_int_equal(rp_client_unreserve(queue), -ENOENT);
	reserve("f", 1);
	rig_hang_up(sender);
	for (const char *c = "abcdef"; *c; c++)
		expect_message(receiver, (char[]){*c, '\0'});
}

#define reserve_test(function) cmocka_unit_test_setup_teardown(function, setup, rig_teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		reserve_test(an_abandoned_message_leaves_no_trace),
		reserve_test(the_other_messages_of_the_batch_remain),
		reserve_test(any_other_call_publishes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
