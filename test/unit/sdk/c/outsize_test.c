/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the requests that do not fit in a client's ring, against a shard without a daemon. */

#include <sys/stat.h>
#include <unistd.h>

#include "fixture.h"

#define VALUE_BYTES RIG_OUTSIZE_VALUE_BYTES_MAX

static struct rig_connection *sender, *receiver;
static uint8_t value[VALUE_BYTES + 1];

static int setup(void **state)
{
	for (size_t i = 0; i < sizeof(value); i++)
		value[i] = (uint8_t)(i % 251);
	rig_start();
	rig.outsize_value_bytes_max = VALUE_BYTES;
	sender = connect_root();
	receiver = connect_root();
	return 0;
}

static int64_t publish_bytes(struct rig_connection *c, const char *queue, size_t bytes)
{
	struct rp_client_queue *q = rp_client_queue_open(c->client, queue);
	int64_t number = rp_client_publish(q, "k", 1, value, bytes);

	rp_client_queue_close(q);
	return number;
}

static void check_value(struct rp_client_event e, size_t bytes)
{
	assert_int_equal(e.value_bytes, bytes);
	assert_int_equal(memcmp(e.value, value, bytes), 0);
}

static uint64_t resident_bytes(const struct rig_connection *c)
{
	struct stat st;

	assert_int_equal(fstat(c->session.memory, &st), 0);
	return (uint64_t)st.st_blocks * 512;
}

/* Announces slot `slot` without the library, after writing `record` to its start. */
static void announce(
	struct rig_connection *c, uint32_t slot, uint32_t bytes, struct shm_request record)
{
	off_t offset = (off_t)shm_file_bytes(c->session.map.request_bytes);

	assert_int_equal(
		pwrite(c->session.memory, &record, sizeof(record), offset), sizeof(record));
	*(struct shm_request *)rig_request_place(c) = (struct shm_request){
		.bytes = sizeof(record), .type = SHM_OUTSIZE, .target = slot, .arg = bytes};
	rig_request_commit(c, sizeof(record));
}

static void every_size_around_that_of_the_ring_arrives(void **state)
{
	const size_t ring_bytes = sender->session.map.request_bytes;
	char name[201] = {0};

	/* The record with a long name precedes each message. */
	memset(name, 'q', sizeof(name) - 1);
	subscribe(receiver, name, NULL);
	for (size_t bytes = ring_bytes - 640; bytes <= ring_bytes + 32; bytes += 48) {
		struct rp_client_event e;

		assert_true(publish_bytes(sender, name, bytes) > 0);
		expect(sender, CONFIRMED, OK);
		e = expect(receiver, MESSAGE, OK);
		check_value(e, bytes);
		assert_int_equal(rp_client_ack(e.consumer, e.id), 0);
		expect(receiver, SETTLED, OK);
	}
}

static void a_job_and_its_chunks_have_the_largest_size(void **state)
{
	struct rp_client_job job = {
		.queue = "q", .ttl_ms = 600000, .data = value, .data_bytes = VALUE_BYTES};
	struct rp_client_event e;

	subscribe(receiver, "q", NULL);
	assert_int_equal(rp_client_submit(sender->client, &job), 1);
	settle(sender);
	e = expect(receiver, MESSAGE, OK);
	check_value(e, VALUE_BYTES);
	assert_int_equal(
		rp_client_respond(e.consumer, e.id, value, VALUE_BYTES + 1, true), -EMSGSIZE);
	assert_true(rp_client_respond(e.consumer, e.id, value, VALUE_BYTES, false) > 0);
	assert_true(rp_client_respond(e.consumer, e.id, value, VALUE_BYTES - 1, true) > 0);
	settle(receiver);
	check_value(expect(sender, JOB_OUTPUT, OK), VALUE_BYTES);
	check_value(expect(sender, JOB_DONE, OK), VALUE_BYTES - 1);
	job.data_bytes++;
	assert_int_equal(rp_client_submit(sender->client, &job), -EMSGSIZE);
}

static void a_slot_is_used_again_only_after_the_node_has_read_it(void **state)
{
	struct rp_client_event e;

	rig.busy = true;
	assert_int_equal(publish_bytes(sender, "q", VALUE_BYTES), 1);
	assert_int_equal(publish_bytes(sender, "q", 5), 2);
	assert_int_equal(publish_bytes(sender, "q", VALUE_BYTES - 1), 3);
	assert_int_equal(publish_bytes(sender, "q", VALUE_BYTES), -EAGAIN);
	rig_run(100);
	assert_int_equal(publish_bytes(sender, "q", VALUE_BYTES), -EAGAIN);
	rig.busy = false;
	rig_run(200);
	subscribe(receiver, "q", NULL);
	check_value(expect(receiver, MESSAGE, OK), VALUE_BYTES);
	check_value(expect(receiver, MESSAGE, OK), 5);
	check_value(expect(receiver, MESSAGE, OK), VALUE_BYTES - 1);
	do
		assert_int_equal(rp_client_poll(sender->client, &e, 1, 0), 1);
	while (e.type != RP_CLIENT_WRITABLE);
	assert_int_equal(publish_bytes(sender, "q", VALUE_BYTES), 4);
}

static void a_full_queue_refuses(void **state)
{
	for (unsigned i = 0; i < 2; i++) {
		assert_true(publish_bytes(sender, "q", VALUE_BYTES) > 0);
		expect(sender, CONFIRMED, OK);
	}
	assert_true(publish_bytes(sender, "q", VALUE_BYTES) > 0);
	expect(sender, CONFIRMED, FULL);
}

static void a_shard_copies_one_record_at_a_time(void **state)
{
	struct rp_buffer_stats stats;

	assert_true(publish_bytes(sender, "a", VALUE_BYTES) > 0);
	assert_true(publish_bytes(receiver, "b", VALUE_BYTES) > 0);
	settle(sender);
	settle(receiver);
	rp_buffer_pool_stats(rig.buffers, &stats);
	assert_int_equal(stats.in_use, 1);
	expect(sender, CONFIRMED, OK);
	expect(receiver, CONFIRMED, OK);
}

static void a_retracted_record_holds_nobody_up(void **state)
{
	assert_true(publish_bytes(sender, "a", VALUE_BYTES) > 0);
	settle(sender);
	assert_ptr_equal(rig.poller->copier, &sender->session);
	sender->session.map.shared->request_head = sender->session.request_tail;
	assert_true(publish_bytes(receiver, "b", VALUE_BYTES) > 0);
	expect(receiver, CONFIRMED, OK);
}

static void unwritten_slots_take_no_memory(void **state)
{
	const struct shm_request record = {.bytes = VALUE_BYTES, .type = SHM_PUBLISH};

	publish(sender, "q", "k", "small");
	expect(sender, CONFIRMED, OK);
	announce(sender, 0, VALUE_BYTES, record);
	rig_run(100);
	assert_non_null(sender->failure);
	assert_in_range(resident_bytes(sender), 1, 64u << 10);
}

static void a_malformed_announcement_closes_the_session(void **state)
{
	const uint32_t slot_bytes = (uint32_t)sender->session.slot_bytes;
	const struct {
		uint32_t slot, bytes;
		struct shm_request record;
	} cases[] = {
		{SHM_OUTSIZE_SLOTS, VALUE_BYTES, {VALUE_BYTES, SHM_RESPOND}},
		{0, slot_bytes + 1, {slot_bytes + 1, SHM_RESPOND}},
		{0, 8, {8, SHM_RESPOND}},
		{0, VALUE_BYTES, {VALUE_BYTES + 1, SHM_RESPOND}},
		{0, VALUE_BYTES, {VALUE_BYTES, SHM_OUTSIZE, .arg = VALUE_BYTES}},
		{0, VALUE_BYTES, {VALUE_BYTES, SHM_ACK}},
	};

	/* A response for an unknown consumer is well-formed. */
	announce(sender, 0, VALUE_BYTES, (struct shm_request){VALUE_BYTES, SHM_RESPOND});
	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		struct rig_connection *c = connect_root();

		announce(c, cases[i].slot, cases[i].bytes, cases[i].record);
		rig_run(100);
		assert_non_null(c->failure);
	}
	assert_null(sender->failure);
}

#define outsize_test(function) cmocka_unit_test_setup_teardown(function, setup, rig_teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		outsize_test(every_size_around_that_of_the_ring_arrives),
		outsize_test(a_job_and_its_chunks_have_the_largest_size),
		outsize_test(a_slot_is_used_again_only_after_the_node_has_read_it),
		outsize_test(a_full_queue_refuses),
		outsize_test(a_shard_copies_one_record_at_a_time),
		outsize_test(a_retracted_record_holds_nobody_up),
		outsize_test(unwritten_slots_take_no_memory),
		outsize_test(a_malformed_announcement_closes_the_session),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
