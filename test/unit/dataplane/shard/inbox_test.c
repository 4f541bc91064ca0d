/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that ring messages reach the right layer, and that the responses have the right fields. */

#include "harness.h"

#include <queue/service.h>

#define CONSUMER 7

static void message_is_delivered(void **state)
{
	const struct rp_ring_delivery *d;
	struct rp_ring_msg subscribe;

	rp_ring_msg_subscribe(
		&subscribe, &(struct rp_queue_subscription){
				    .handle = CONSUMER, .name = harness_span("q"), .uuid = {3}});
	harness_send(subscribe);
	assert_int_equal(harness_last(RP_RING_MSG_CLAIMED)->name_length, 1);
	assert_int_equal(
		harness_last(RP_RING_MSG_CONSUMER_PRESENCE)->consumer_presence.consumer_uuid[0], 3);
	assert_int_equal(harness_put("q", "value"), RP_Q_OK);
	d = &harness_last(RP_RING_MSG_DELIVERY)->delivery;
	assert_int_equal(d->handle, CONSUMER);
	assert_int_equal(d->delivery.deliveries, 1);
	assert_int_equal(
		d->delivery.first_id, harness_last(RP_RING_MSG_RESULT)->result.result.first_id);
}

static unsigned result_count;

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	result_count++;
}

/* An operation gets its result, whether its queue is on this shard or on another. */
static void service_reaches_every_shard(void **state)
{
	struct rp_service *service = rp_datapath_service(h.datapath);
	struct rp_operation op = {.done = on_result};
	uint64_t shards = 0;
	uint8_t body[64];

	for (char name[2] = "a"; name[0] <= 'p'; name[0]++) {
		struct rp_queue_request request = harness_publish(name, "v", body);
		const struct rp_span head = {body, 3}, rest = {body + 3, request.body_bytes - 3};
		unsigned shard = rp_hash_pick(request.hash, 3);

		shards |= 1u << shard;
		result_count = 0;
		assert_int_equal(rp_service_submit(service, &op, &request, head, rest), 0);
		harness_poll();
		if (shard != 0) {
			assert_int_equal(h.to[h.count - 1], shard);
			rp_datapath_on_message(h.datapath, shard,
				&(struct rp_ring_msg){.type = RP_RING_MSG_RESULT,
					.result.token =
						harness_last(RP_RING_MSG_PUBLISH)->command.token},
				NOW_NS);
			h.full_shards = 1u << shard;
			assert_int_equal(
				rp_service_submit(service, &op, &request, head, rest), -EAGAIN);
			h.full_shards = 0;
		}
		assert_int_equal(result_count, 1);
	}
	assert_int_equal(shards, 7);
}

static void limits_and_purge_apply(void **state)
{
	const struct rp_queue_limits limits = {.value_bytes_max = 4,
		.depth_max = 2,
		.bytes_max = 1 << 20,
		.resume_ns = RP_NS_PER_S,
		.idle_ns = 600 * RP_NS_PER_S};

	harness_send(
		(struct rp_ring_msg){.type = RP_RING_MSG_SET_LIMITS, .set_limits.queue = limits});
	assert_int_equal(harness_put("q", "12345"), RP_Q_TOO_LARGE);
	assert_int_equal(harness_put("q", "1"), RP_Q_OK);
	assert_int_equal(harness_put("q", "2"), RP_Q_OK);
	assert_int_equal(harness_put("q", "3"), RP_Q_QUEUE_DEPTH);
	harness_send_named(
		(struct rp_ring_msg){.type = RP_RING_MSG_CLEAR,
			.clear = {.token = 9, .outcome = RP_QUEUE_PURGED, .messages_max = 1}},
		"q", "");
	assert_int_equal(harness_last(RP_RING_MSG_RESULT)->result.result.count, 1);
	assert_int_equal(harness_put("q", "3"), RP_Q_OK);
}

static void each_stop_phase_gets_a_response(void **state)
{
	harness_send(
		(struct rp_ring_msg){.type = RP_RING_MSG_STOP, .stop.phase = RP_RING_STOP_QUEUES});
	assert_int_equal(harness_last(RP_RING_MSG_STOPPED)->stopped.phase, RP_RING_STOP_QUEUES);
	assert_int_equal(harness_put("q", "v"), RP_Q_STOPPING);
	harness_send(
		(struct rp_ring_msg){.type = RP_RING_MSG_STOP, .stop.phase = RP_RING_STOP_LINKS});
	assert_int_equal(harness_last(RP_RING_MSG_STOPPED)->stopped.phase, RP_RING_STOP_LINKS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		HARNESS_TEST(message_is_delivered),
		HARNESS_TEST(service_reaches_every_shard),
		HARNESS_TEST(limits_and_purge_apply),
		HARNESS_TEST(each_stop_phase_gets_a_response),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
