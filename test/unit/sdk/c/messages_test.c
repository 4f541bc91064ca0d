/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests how libringpost publishes, receives and settles messages, against a shard without a daemon.
 */

#include "fixture.h"

#define HEADER(name, value)                                      \
	{                                                        \
		name, sizeof(name) - 1, value, sizeof(value) - 1 \
	}

static const char zeros[RIG_VALUE_BYTES_MAX + 1];

static void put(struct rig_connection *c, const char *key, const char *value)
{
	publish(c, "q", key, value);
	expect(c, CONFIRMED, OK);
}

static void invalid_arguments_are_refused(void **state)
{
	struct rp_client *client = connect_root()->client;
	struct rp_client_queue *q = rp_client_queue_open(client, "q");
	char long_key[256];

	memset(long_key, 'k', sizeof(long_key));
	assert_null(rp_client_queue_open(client, "a/b"));
	assert_null(rp_client_subscribe(client, "", NULL));
	assert_int_equal(rp_client_publish(q, "", 0, "v", 1), -EINVAL);
	assert_int_equal(rp_client_publish(q, "a/b", 3, "v", 1), -EINVAL);
	assert_int_equal(rp_client_publish(q, long_key, sizeof(long_key), "v", 1), -EINVAL);
	assert_int_equal(rp_client_publish(q, "k", 1, zeros, sizeof(zeros)), -EMSGSIZE);
	assert_int_equal(rp_client_pending(client), 0);
}

static void a_value_can_be_written_in_place(void **state)
{
	struct rig_connection *c = connect_root();
	void *place;

	assert_int_equal(
		rp_client_reserve(rp_client_queue_open(c->client, "q"), "k", 1, 5, &place), 1);
	memcpy(place, "there", 5);
	expect(c, CONFIRMED, OK);
	subscribe(c, "q", NULL);
	expect_message(c, "there");
}

static void a_second_ack_finds_nothing(void **state)
{
	struct rig_connection *c = connect_root();
	struct rp_client_event m;

	put(c, "k", "v");
	subscribe(c, "q", NULL);
	m = expect_message(c, "v");
	assert_int_equal(rp_client_ack(m.consumer, m.id), 0);
	assert_int_equal(expect(c, SETTLED, OK).count, 1);
	assert_int_equal(rp_client_ack(m.consumer, m.id), 0);
	assert_int_equal(expect(c, SETTLED, NOT_FOUND).count, 1);
}

static void a_retried_message_returns_after_its_delay(void **state)
{
	struct rig_connection *c = connect_root();
	struct rp_client_event m, again;

	put(c, "k", "v");
	subscribe(c, "q", NULL);
	m = expect_message(c, "v");
	assert_int_equal(rp_client_retry(m.consumer, m.id, 100, "later"), 0);
	expect(c, SETTLED, OK);
	expect_nothing(c);
	again = expect_message(c, "v");
	assert_int_equal(again.id, m.id);
	assert_int_equal(again.count, 2);
}

static void a_rejected_message_goes_to_another_consumer(void **state)
{
	struct rig_connection *a = connect_root(), *b = connect_root();
	struct rp_client_event m, again;

	put(a, "k", "v");
	subscribe(a, "q", NULL);
	m = expect_message(a, "v");
	subscribe(b, "q", NULL);
	assert_int_equal(rp_client_reject(m.consumer, m.id, "not me"), 0);
	expect(a, SETTLED, OK);
	again = expect_message(b, "v");
	assert_int_equal(again.id, m.id);
	assert_int_equal(again.count, 2);
}

static void an_ack_with_a_foreign_message_settles_only_the_own_one(void **state)
{
	struct rig_connection *a = connect_root(), *b = connect_root();
	struct rp_client_event foreign, own;

	put(a, "other", "foreign");
	put(a, "own-1", "own");
	subscribe(a, "q", &(struct rp_client_subscription){.match = "own-"});
	own = expect_message(a, "own");
	subscribe(b, "q", &(struct rp_client_subscription){.prefetch = 2});
	foreign = expect_message(b, "foreign");

	assert_int_equal(rp_client_ack(own.consumer, foreign.id), 0);
	assert_int_equal(rp_client_ack(own.consumer, own.id), 0);
	assert_int_equal(expect(a, SETTLED, NOT_FOUND).count, 2);
	rp_client_unsubscribe(own.consumer);
	settle(a);
	expect_nothing(b);
	assert_int_equal(rp_client_ack(foreign.consumer, foreign.id), 0);
	expect(b, SETTLED, OK);
}

static void the_messages_of_a_consumer_that_leaves_go_to_the_next(void **state)
{
	struct rig_connection *c = connect_root();
	struct rp_client_consumer *next;

	put(c, "k", "v");
	subscribe(c, "q", NULL);
	rp_client_unsubscribe(expect_message(c, "v").consumer);
	next = subscribe(c, "q", NULL);
	assert_ptr_equal(expect_message(c, "v").consumer, next);
}

static void a_consumer_with_the_same_uuid_replaces_the_first(void **state)
{
	const struct rp_client_subscription same = {.uuid = (const uint8_t *)"0123456789abcdef"};
	struct rig_connection *a = connect_root(), *b = connect_root();
	struct rp_client_consumer *replaced = subscribe(a, "q", &same);

	subscribe(b, "q", &same);
	assert_ptr_equal(expect(a, ENDED, CANCELLED).consumer, replaced);
	assert_int_equal(rp_client_ack(replaced, 1), -ENOTCONN);
}

static int64_t publish_headers(
	struct rig_connection *c, const struct rp_client_header *headers, size_t count)
{
	const struct rp_client_message m = {
		.key = "k", .key_bytes = 1, .headers = headers, .header_count = count};

	return rp_client_publish_message(rp_client_queue_open(c->client, "q"), &m);
}

static void the_headers_of_a_message_are_bounded(void **state)
{
	struct rp_client_header h = {"a", 1, zeros, SHM_HEADERS_BYTES_MAX - 5};
	struct rig_connection *c = connect_root();

	assert_int_equal(publish_headers(c, (struct rp_client_header[]){h, h}, 2), -EMSGSIZE);
	assert_int_equal(publish_headers(c, &h, 1), 1);
	expect(c, CONFIRMED, OK);
	h.value_bytes++;
	assert_int_equal(publish_headers(c, &h, 1), -EMSGSIZE);
}

static void an_invalid_header_fails_its_message_or_job(void **state)
{
	const struct rp_client_header invalid[] = {
		HEADER("", "v"), HEADER("a:b", "v"), HEADER("a", "two\r\nlines")};
	struct rig_connection *c = connect_root();

	for (size_t i = 0; i < RP_ARRAY_SIZE(invalid); i++) {
		assert_true(publish_headers(c, &invalid[i], 1) > 0);
		assert_non_null(strstr(expect(c, CONFIRMED, INVALID).reason, "header"));
		submit(c, "v", (struct rp_client_job){.headers = &invalid[i], .header_count = 1});
		assert_string_equal(expect(c, JOB_DONE, INVALID).code, "INVALID");
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		rig_test(invalid_arguments_are_refused),
		rig_test(a_value_can_be_written_in_place),
		rig_test(a_second_ack_finds_nothing),
		rig_test(a_retried_message_returns_after_its_delay),
		rig_test(a_rejected_message_goes_to_another_consumer),
		rig_test(an_ack_with_a_foreign_message_settles_only_the_own_one),
		rig_test(the_messages_of_a_consumer_that_leaves_go_to_the_next),
		rig_test(a_consumer_with_the_same_uuid_replaces_the_first),
		rig_test(the_headers_of_a_message_are_bounded),
		rig_test(an_invalid_header_fails_its_message_or_job),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
