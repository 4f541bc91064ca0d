/* SPDX-License-Identifier: Apache-2.0 */

/* Tests a shard that has more busy queues than one loop iteration can serve. */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <base/util/rand.h>
#include <queue/base/directory.h>
#include <queue/base/frame.h>
#include <queue/queue.h>

#define QUEUES 2100
#define ROUNDS 840

static struct rp_queue_budget budget = {.limit_bytes = 2048u << 20};
static struct rp_queues *qs;
static const uint64_t now_ns = RP_NS_PER_S;
static uint32_t received[QUEUES], batches;

static uint8_t *on_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	return NULL;
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
	assert_int_equal(result->status, RP_Q_OK);
}

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	received[handle] += d->count;
	batches++;
	return 0;
}

static bool on_records_congested(void *ctx)
{
	return false;
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static struct rp_span name_of(unsigned queue)
{
	static char name[16];

	return (struct rp_span){
		(uint8_t *)name, (size_t)snprintf(name, sizeof(name), "queue-%u", queue)};
}

static void publish(unsigned queue)
{
	const struct rp_message m = {.key = {(const uint8_t *)"k", 1}};
	const struct rp_queue_publish head = {.count = 1};
	struct rp_queue_request request = {.type = RP_QUEUE_PUBLISH,
		.name = name_of(queue),
		.body_bytes = (uint32_t)(sizeof(head) + rp_message_size(&m))};
	uint8_t body[256];

	request.hash = rp_queue_hash(request.name.data, request.name.length);
	rp_queues_prefetch(qs, (struct rp_span[]){request.name, m.key}, 2);
	rp_message_write(mempcpy(body, &head, sizeof(head)), &m);
	rp_queue_submit(qs, &request, (struct rp_span){body, request.body_bytes},
		(struct rp_span){0}, now_ns);
}

static void settle(void)
{
	for (unsigned i = 0; rp_queues_poll(qs, now_ns); i++)
		assert_in_range(i, 0, 100 * QUEUES);
}

static int start(void **state)
{
	static const struct rp_queue_ops ops = {.send = on_send,
		.result = on_result,
		.deliver = on_deliver,
		.claimed = on_claimed,
		.records_congested = on_records_congested};
	const struct rp_queues_config config = {.node = 1,
		.shards = 1,
		.queues_max = QUEUES,
		.consumers_max = QUEUES,
		.dead_after_ns = RP_NS_PER_S,
		.accept_ns = RP_NS_PER_S,
		.limits = {.value_bytes_max = 1024, .depth_max = 1024, .bytes_max = 1u << 20},
		.budget = &budget};

	qs = rp_queues_create(&config, &ops, NULL, now_ns);
	rp_queues_set_node(qs, 1, RP_NODE_ONLINE, now_ns);
	for (unsigned i = 0; i < QUEUES; i++) {
		rp_queue_subscribe(qs,
			&(struct rp_queue_subscription){.handle = i,
				.name = name_of(i),
				.settings = {.prefetch = 1000},
				.unrecorded = true},
			now_ns);
		received[i] = 0;
	}
	settle();
	batches = 0;
	return 0;
}

static int stop(void **state)
{
	rp_queues_destroy(qs);
	return 0;
}

static void test_no_queue_starves_and_deliveries_form_batches(void **state)
{
	for (unsigned round = 0; round < ROUNDS; round++) {
		for (unsigned i = 0; i < QUEUES; i++)
			publish(i);
		rp_queues_poll(qs, now_ns);
	}
	for (unsigned i = 0; i < QUEUES; i++)
		assert_in_range(received[i], ROUNDS / 2, ROUNDS);
	settle();
	for (unsigned i = 0; i < QUEUES; i++)
		assert_int_equal(received[i], ROUNDS);
	assert_in_range(batches, QUEUES, QUEUES * ROUNDS / 4);
}

/* Counts the queues that have had a step since the round `first`, or that wait for one. */
static unsigned count_woken(uint64_t first)
{
	unsigned count = 0;

	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		const struct roles *r = directory_at(qs, i)->roles;

		count += r->scheduled || r->round >= first;
	}
	return count;
}

static void test_a_new_peer_wakes_the_queues_gradually(void **state)
{
	uint64_t first = qs->round + 1;

	rp_queues_set_node(qs, 2, RP_NODE_ONLINE, now_ns);
	for (unsigned before = 0; before < QUEUES; before = count_woken(first)) {
		assert_int_equal(rp_queues_next_deadline(qs), 0);
		rp_queues_poll(qs, now_ns);
		assert_in_range(count_woken(first) - before, 0, 64);
	}
}

/* The engine looks ahead in its input, at frames that nobody has checked yet. */
static void test_malformed_frames_behind_a_valid_frame_are_refused(void **state)
{
	struct RP_PACKED {
		struct frame_header header;
		struct frame_result result;
	} frames[3];
	struct rp_rand rand = {1};

	for (unsigned i = 0; i < 10000; i++) {
		memset(frames, 0, sizeof(frames));
		for (unsigned k = 0; k < RP_ARRAY_SIZE(frames); k++)
			frames[k].header = frame_header_of(FRAME_RESULT,
				rp_rand_below(&rand, 2 * QUEUES), 0, sizeof(frames[k]));
		frames[1].header.bytes = i % 2 ? (uint32_t)rp_rand_below(&rand, sizeof(frames[1]))
					       : UINT32_MAX - (uint32_t)rp_rand_below(&rand, 100);
		assert_int_equal(
			rp_queues_receive(
				qs, 2, (struct rp_span){(uint8_t *)frames, sizeof(frames)}, now_ns),
			-EPROTO);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(
			test_a_new_peer_wakes_the_queues_gradually, start, stop),
		cmocka_unit_test_setup_teardown(
			test_no_queue_starves_and_deliveries_form_batches, start, stop),
		cmocka_unit_test_setup_teardown(
			test_malformed_frames_behind_a_valid_frame_are_refused, start, stop),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
