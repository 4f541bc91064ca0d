/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the modules of the queue engine that send no commands: the directory, ownership, the
 * backlog, the deduplication window and sessions. behaviour_test.c tests the other modules, which
 * need a cluster.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <queue/backlog/backlog.h>
#include <queue/log/dedup.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/relay/ownership.h>
#include <queue/dispatch/session.h>

#include "cluster.h"

static struct cluster cluster;
static struct rp_queues *qs;
static struct queue *q;
static struct state *s;

static struct queue *open_queue(const char *name)
{
	return directory_open(qs, text(name), rp_queue_hash(name, strlen(name)));
}

static int set_up(void **state)
{
	cluster_init(&cluster, 1, 1);
	cluster_start(&cluster, 0);
	qs = cluster_engine(&cluster, 0, "q");
	q = open_queue("q");
	s = dispatcher_state(qs, q);
	return 0;
}

/* Destroying the engine asserts that no memory has leaked. */
static int tear_down(void **state)
{
	cluster_fini(&cluster);
	return 0;
}

static void test_a_queue_id_is_stale_after_its_slot_is_reused(void **state)
{
	struct queue *other = open_queue("other");
	uint64_t id = other->id;

	assert_ptr_equal(open_queue("other"), directory_by_id(qs, id));
	qs->config.queues_max = 2;
	assert_null(open_queue("third"));
	directory_deactivate(qs, other);
	directory_remove(qs, other);
	assert_int_equal((uint32_t)open_queue("third")->id, (uint32_t)id);
	assert_null(directory_by_id(qs, id));
}

static void test_the_view_keeps_the_highest_epoch_and_node(void **state)
{
	ownership_learn(qs, q, 5, 7);
	ownership_learn(qs, q, 4, 9);
	ownership_learn(qs, q, 5, 6);
	assert_int_equal(queue_dispatcher(qs, q), 7);
	ownership_learn(qs, q, 5, 8);
	ownership_vacate(qs, q, 4, 8);
	assert_int_equal(queue_dispatcher(qs, q), 8);
	ownership_vacate(qs, q, 5, 8);
	assert_int_equal(queue_dispatcher(qs, q), 0);
}

static void test_the_oldest_waiting_message_is_dropped_first(void **state)
{
	uint8_t bytes[16], *end = rp_message_write(bytes, &(struct rp_message){.key = text("k")});
	struct log_ref r;

	for (uint64_t id = 1; id <= 4; id++)
		backlog_append(
			s, id, (struct rp_span){bytes, (size_t)(end - bytes)}, 1, qs->now_ns);
	assert_true(log_find(&s->backlog.log, 1, &r));
	entry_ready_at(backlog_entry(s, &r), qs->now_ns + SEC);
	assert_true(log_find(&s->backlog.log, 2, &r));
	entry_ready_at(backlog_entry(s, &r), 0);
	assert_true(log_find(&s->backlog.log, 3, &r));
	backlog_delay(s, &r, qs->now_ns + SEC);
	for (uint64_t id = 1; id <= 4; id++) {
		assert_true(backlog_drop_oldest(s, true) > 0);
		assert_false(log_find(&s->backlog.log, id, &r));
	}
	assert_int_equal(backlog_drop_oldest(s, true), 0);
	assert_int_equal(backlog_depth(s), 0);
}

static void test_dropped_delays_leave_the_heap(void **state)
{
	uint8_t bytes[16], *end = rp_message_write(bytes, &(struct rp_message){.key = text("k")});
	struct log_ref r;

	for (uint64_t id = 1; id <= 20000; id++) {
		backlog_append(
			s, id, (struct rp_span){bytes, (size_t)(end - bytes)}, 1, qs->now_ns);
		assert_true(log_find(&s->backlog.log, id, &r));
		backlog_delay(s, &r, qs->now_ns + SEC + id * 7919 % 1000);
		assert_true(id <= 100 || backlog_drop_oldest(s, true) > 0);
	}
	assert_true(s->backlog.delays.length < 300 * 2 * sizeof(uint64_t));
	qs->now_ns += 2 * SEC;
	qs->work_left = INT32_MAX;
	backlog_end_delays(s);
	assert_int_equal(backlog_ready(s), 100);
}

static void test_a_duplicate_does_not_extend_the_window(void **state)
{
	assert_true(dedup_add(s, text("a"), 2 * SEC, 1));
	qs->now_ns += SEC;
	assert_false(dedup_add(s, text("a"), 2 * SEC, 1));
	assert_true(dedup_add(s, text("ab"), 2 * SEC, 1));
	qs->now_ns += SEC;
	assert_null(dedup_find(s, text("a")));
	dedup_expire(s, qs->now_ns);
	assert_non_null(dedup_find(s, text("ab")));
}

static void test_the_bookmark_outlasts_the_keys_and_does_not_hold_them_up(void **state)
{
	dedup_set_bookmark(s, 1);
	assert_true(dedup_add(s, text("a"), SEC, 1));
	dedup_set_bookmark(s, 2);
	qs->now_ns += 365 * 86400 * SEC;
	dedup_expire(s, qs->now_ns);
	assert_int_equal(dedup_bookmark(s), 2);
	assert_int_equal(s->dedup.by_key.count, 1);

	dedup_set_bookmark(s, 0);
	assert_int_equal(dedup_bookmark(s), 0);
	dedup_expire(s, qs->now_ns);
	assert_null(s->dedup.oldest);

	/* The removal of a queue takes the bookmark too. */
	dedup_set_bookmark(s, 3);
	dedup_expire(s, RP_NEVER);
	assert_null(s->dedup.oldest);
}

static void test_a_session_repeats_message_ids_in_any_order(void **state)
{
	static const uint64_t order[] = {1, 2, 4, 3, 3};
	struct session *session = session_new(s, 7, 1, 1);

	for (uint64_t i = 1; i <= 4; i++)
		session_keep(s, session,
			&(struct frame_result){
				.sequence = i, .first_id = 10 * i, .flags = FRAME_RESULT_IDS},
			text(""));
	for (size_t i = 0; i < RP_ARRAY_SIZE(order); i++)
		assert_int_equal(session_kept(session, order[i])->result.first_id, 10 * order[i]);
	session_trim(s, session, 4);
	assert_null(session_kept(session, 3));
	assert_int_equal(session_kept(session, 4)->result.first_id, 40);
}

static void test_a_session_keeps_a_refusal_until_it_is_seen(void **state)
{
	struct session *session = session_new(s, 7, 1, 1);

	session_keep(s, session, &(struct frame_result){.sequence = 2, .status = RP_Q_QUEUE_DEPTH},
		text(""));
	assert_null(session_kept(session, 1));
	session_trim(s, session, 2);
	assert_int_equal(session_kept(session, 2)->result.status, RP_Q_QUEUE_DEPTH);
	session_trim(s, session, 3);
	assert_null(session_kept(session, 2));
	session_new(s, 7, 2, 1);
	assert_int_equal(session_find(s, 7)->id, 2);
	qs->now_ns += 100 * DEAD_AFTER_NS;
	sessions_expire(s);
	assert_null(session_find(s, 7));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_a_queue_id_is_stale_after_its_slot_is_reused),
		TEST(test_the_view_keeps_the_highest_epoch_and_node),
		TEST(test_the_oldest_waiting_message_is_dropped_first),
		TEST(test_dropped_delays_leave_the_heap),
		TEST(test_a_duplicate_does_not_extend_the_window),
		TEST(test_the_bookmark_outlasts_the_keys_and_does_not_hold_them_up),
		TEST(test_a_session_repeats_message_ids_in_any_order),
		TEST(test_a_session_keeps_a_refusal_until_it_is_seen),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
