/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the buffers that a client in the node's process borrows, against a shard alone. */

#include "fixture.h"

#define KIB ((size_t)1024)
#define VALUE_BYTES_MAX RIG_OUTSIZE_VALUE_BYTES_MAX

static struct rig_connection *sender, *receiver;
static struct rp_client_queue *queue;
static uint8_t pattern[VALUE_BYTES_MAX];

static int setup(void **state)
{
	for (size_t i = 0; i < sizeof(pattern); i++)
		pattern[i] = (uint8_t)(i % 251);
	rig_start();
	rig.outsize_value_bytes_max = VALUE_BYTES_MAX;
	rig.lends = true;
	sender = connect_root();
	receiver = connect_root();
	rig.lends = false;
	queue = rp_client_queue_open(sender->client, "q");
	return 0;
}

/* Publishes the start of the pattern. Returns the place that the library has given to the value. */
static const void *fill(size_t bytes)
{
	void *value;

	assert_true(rp_client_reserve(queue, "k", 1, bytes, &value) > 0);
	return memcpy(value, pattern, bytes);
}

static struct rp_client_event check_value(struct rp_client_event e, size_t bytes)
{
	assert_int_equal(e.value_bytes, bytes);
	assert_int_equal(memcmp(e.value, pattern, bytes), 0);
	return e;
}

static bool is_in_ring(const struct rig_connection *c, const void *value, size_t bytes)
{
	return memmem(c->session.map.events, SHM_EVENT_RING_BYTES, value, RP_MIN(bytes, KIB));
}

static void ack(struct rig_connection *c, struct rp_client_event e)
{
	assert_int_equal(rp_client_ack(e.consumer, e.id), 0);
	expect(c, SETTLED, OK);
}

static struct rp_buffer_stats buffer_stats(void)
{
	struct rp_buffer_stats stats;

	rp_buffer_pool_stats(rig.buffers, &stats);
	return stats;
}

static void the_consumer_reads_where_the_producer_has_written(void **state)
{
	static const size_t sizes[] = {32 * KIB, 64 * KIB, 128 * KIB - 64, 128 * KIB, 1024 * KIB,
		SHM_EVENT_RING_BYTES, VALUE_BYTES_MAX};

	subscribe(receiver, "q", NULL);
	/* Both tables of loans and both rings wrap around. */
	for (size_t i = 0; i < 12 * RP_ARRAY_SIZE(sizes); i++) {
		size_t bytes = sizes[i % RP_ARRAY_SIZE(sizes)];
		const void *written = fill(bytes);
		struct rp_client_event e;

		expect(sender, CONFIRMED, OK);
		e = check_value(expect(receiver, MESSAGE, OK), bytes);
		assert_ptr_equal(e.value, written);
		assert_memory_equal(e.key, "k", 1);
		ack(receiver, e);
	}
	assert_int_equal(buffer_stats().in_use, 0);
}

static void every_size_around_the_smallest_loan_arrives(void **state)
{
	subscribe(receiver, "q", NULL);
	for (size_t bytes = 32 * KIB - 100; bytes <= 32 * KIB; bytes++) {
		fill(bytes);
		expect(sender, CONFIRMED, OK);
		ack(receiver, check_value(expect(receiver, MESSAGE, OK), bytes));
	}
}

static void a_job_and_its_chunks_are_lent_with_their_headers(void **state)
{
	const struct rp_client_header given = {"name", 4, "value", 5};

	subscribe(receiver, "q", NULL);
	for (size_t bytes = 40 * KIB; bytes <= VALUE_BYTES_MAX; bytes *= 8) {
		const struct rp_client_job job = {.queue = "q",
			.ttl_ms = 600000,
			.data = pattern,
			.data_bytes = bytes,
			.headers = &given,
			.header_count = 1};
		struct rp_client_header header;
		struct rp_client_event e;
		size_t position = 0;

		assert_true(rp_client_submit(sender->client, &job) > 0);
		settle(sender);
		e = check_value(expect(receiver, MESSAGE, OK), bytes);
		assert_true(rp_client_header_next(&e, &position, &header));
		assert_memory_equal(header.value, "value", 5);
		assert_true(rp_client_respond(e.consumer, e.id, pattern, bytes - 1, false) > 0);
		assert_true(rp_client_respond(e.consumer, e.id, pattern, bytes - 2, true) > 0);
		settle(receiver);
		check_value(expect(sender, JOB_OUTPUT, OK), bytes - 1);
		check_value(expect(sender, JOB_DONE, OK), bytes - 2);
		expect(receiver, CONFIRMED, OK);
		expect(receiver, CONFIRMED, OK);
		assert_false(is_in_ring(sender, pattern, bytes));
		assert_false(is_in_ring(receiver, pattern, bytes));
	}
}

static void a_value_lasts_until_the_next_poll(void **state)
{
	struct rp_client_event e;

	subscribe(receiver, "q", NULL);
	fill(64 * KIB);
	settle(sender);
	e = expect(receiver, MESSAGE, OK);
	assert_int_equal(rp_client_ack(e.consumer, e.id), 0);
	rp_client_unsubscribe(e.consumer);
	settle(receiver);
	assert_int_equal(buffer_stats().in_use, 1);
	check_value(e, 64 * KIB);
	expect(receiver, SETTLED, OK);
	assert_int_equal(buffer_stats().in_use, 0);
}

static void the_ring_limits_what_a_producer_borrows(void **state)
{
	unsigned count = 0;
	void *value;

	rig.busy = true;
	while (rp_client_reserve(queue, "k", 1, 33 * KIB, &value) > 0) {
		memset(value, (int)count++, 33 * KIB);
		settle(sender);
	}
	assert_in_range(33 * KIB * count, 1, sender->session.map.request_bytes);
	assert_int_equal(buffer_stats().in_use, count);
	rig.busy = false;
	subscribe(receiver, "q", NULL);
	for (unsigned i = 0; i < count; i++)
		assert_int_equal(((const uint8_t *)expect(receiver, MESSAGE, OK).value)[KIB], i);
}

static void the_ring_limits_what_a_consumer_borrows(void **state)
{
	struct rp_client_event events[100];

	subscribe(receiver, "q", NULL);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(events); i++) {
		fill(33 * KIB);
		expect(sender, CONFIRMED, OK);
	}
	for (unsigned got = 0; got < RP_ARRAY_SIZE(events); rig_run(10)) {
		int count = rp_client_poll(receiver->client, events, RP_ARRAY_SIZE(events), 0);

		assert_in_range(count, 0, SHM_EVENT_RING_BYTES / (33 * KIB));
		for (int i = 0; i < count; i++, got++)
			check_value(events[i], 33 * KIB);
	}
}

static void abandoned_reservations_keep_one_buffer(void **state)
{
	for (unsigned i = 0; i < 10; i++) {
		fill(64 * KIB);
		assert_int_equal(rp_client_unreserve(queue), 0);
	}
	assert_int_equal(buffer_stats().in_use, 1);
	subscribe(receiver, "q", NULL);
	fill(100 * KIB);
	expect(sender, CONFIRMED, OK);
	check_value(expect(receiver, MESSAGE, OK), 100 * KIB);
	expect_nothing(receiver);
}

/* rig_stop() checks that no buffer remains. */
static void a_closed_client_leaves_no_loan(void **state)
{
	subscribe(receiver, "q", NULL);
	for (unsigned i = 0; i < 3; i++)
		fill(64 * KIB);
	settle(sender);
	expect(receiver, MESSAGE, OK);
	rig.busy = true;
	for (unsigned i = 0; i < 3; i++)
		fill(64 * KIB);
}

static void another_process_keeps_its_copies(void **state)
{
	struct rig_connection *stranger = connect_root();
	struct shm_request *request;

	assert_null(stranger->session.map.shared->lender);
	subscribe(stranger, "q", NULL);
	fill(64 * KIB);
	settle(sender);
	check_value(expect(stranger, MESSAGE, OK), 64 * KIB);
	assert_true(is_in_ring(stranger, pattern, 64 * KIB));
	for (uint32_t bytes = 64; bytes <= 64 * KIB; bytes *= 1024) {
		stranger = connect_root();
		request = (struct shm_request *)rig_request_place(stranger);
		request[0] = (struct shm_request){.bytes = bytes, .type = SHM_LENT_REQUEST};
		request[1] = (struct shm_request){.bytes = bytes, .type = SHM_RESPOND};
		rig_request_commit(stranger, bytes);
		rig_run(10);
		assert_non_null(stranger->failure);
	}
}

#define loans_test(function) cmocka_unit_test_setup_teardown(function, setup, rig_teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		loans_test(the_consumer_reads_where_the_producer_has_written),
		loans_test(every_size_around_the_smallest_loan_arrives),
		loans_test(a_job_and_its_chunks_are_lent_with_their_headers),
		loans_test(a_value_lasts_until_the_next_poll),
		loans_test(the_ring_limits_what_a_producer_borrows),
		loans_test(the_ring_limits_what_a_consumer_borrows),
		loans_test(abandoned_reservations_keep_one_buffer),
		loans_test(a_closed_client_leaves_no_loan),
		loans_test(another_process_keeps_its_copies),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
