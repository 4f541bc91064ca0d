/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that ring messages reach the right layer, and that the responses have the right fields. */

#include "harness.h"

#define CONSUMER 7

static void message_is_delivered_read_and_acked(void **state)
{
	struct rp_ring_message_op op = {.token = 50, .consumer_uuid = {3}};
	const struct rp_ring_delivery *d;
	const struct rp_ring_response *r;

	harness_send_named((struct rp_ring_msg){.type = RP_RING_MSG_CONSUMER_OPEN,
				   .consumer_open = {.consumer = CONSUMER, .consumer_uuid = {3}}},
		"q", "");
	assert_int_equal(harness_last(RP_RING_MSG_RESPONSE)->response.token, CONSUMER);
	assert_int_equal(harness_last(RP_RING_MSG_CLAIMED)->name_length, 1);
	assert_int_equal(harness_put("q", "value"), RP_Q_OK);
	d = &harness_last(RP_RING_MSG_DELIVERY)->delivery;
	assert_int_equal(d->consumer, CONSUMER);
	assert_int_equal(d->attempt, 1);
	assert_int_equal(d->key_length, 1);
	op.message_id = d->message_id;
	harness_send((struct rp_ring_msg){.type = RP_RING_MSG_WRITTEN,
		.written = {.consumer = CONSUMER, .first_id = d->message_id, .count = 1}});

	harness_send_named((struct rp_ring_msg){.type = RP_RING_MSG_GET, .get = op}, "q", "");
	r = &harness_last(RP_RING_MSG_RESPONSE)->response;
	assert_int_equal(r->token, 50);
	assert_int_equal(r->status, RP_Q_OK);
	assert_int_equal(r->revision, d->revision);

	op.token = 51;
	harness_send_named((struct rp_ring_msg){.type = RP_RING_MSG_ACK, .ack = op}, "q", "");
	r = &harness_last(RP_RING_MSG_RESPONSE)->response;
	assert_int_equal(r->token, 51);
	assert_int_equal(r->deleted, 1);
	assert_false(r->ack_batch);
}

static void limits_and_purge_apply(void **state)
{
	const struct rp_queue_limits limits = {.message_bytes_max = 4,
		.queue_depth_max = 2,
		.queue_bytes_max = 1 << 20,
		.resume_ns = RP_NS_PER_S,
		.idle_ns = 600 * RP_NS_PER_S};

	harness_send(
		(struct rp_ring_msg){.type = RP_RING_MSG_SET_LIMITS, .set_limits.queue = limits});
	assert_int_equal(harness_put("q", "12345"), RP_Q_TOO_LARGE);
	assert_int_equal(harness_put("q", "1"), RP_Q_OK);
	assert_int_equal(harness_put("q", "2"), RP_Q_OK);
	assert_int_equal(harness_put("q", "3"), RP_Q_QUEUE_DEPTH);
	harness_send_named(
		(struct rp_ring_msg){.type = RP_RING_MSG_PURGE,
			.purge = {.token = 9, .action = RP_QUEUE_PURGE, .messages_max = 1}},
		"q", "");
	assert_int_equal(harness_last(RP_RING_MSG_RESPONSE)->response.deleted, 1);
	assert_int_equal(harness_put("q", "3"), RP_Q_OK);
}

static void malformed_fallback_frame_fails(void **state)
{
	const struct rp_ring_fallback_result *r;

	harness_send_named((struct rp_ring_msg){.type = RP_RING_MSG_FALLBACK_IN,
				   .fallback_in = {.token = 5, .node = 2}},
		"x", "");
	r = &harness_last(RP_RING_MSG_FALLBACK_IN_DONE)->fallback_in_done;
	assert_int_equal(r->token, 5);
	assert_true(r->failed);
}

static void frame_of_a_closed_bundle_is_dropped(void **state)
{
	harness_send_named((struct rp_ring_msg){.type = RP_RING_MSG_FRAME_IN,
				   .frame_in = {.node = 2, .bundle = 4}},
		"x", "");
	assert_int_equal(h.engine->counters.frames_broken, 1);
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
		HARNESS_TEST(message_is_delivered_read_and_acked),
		HARNESS_TEST(limits_and_purge_apply),
		HARNESS_TEST(malformed_fallback_frame_fails),
		HARNESS_TEST(frame_of_a_closed_bundle_is_dropped),
		HARNESS_TEST(each_stop_phase_gets_a_response),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
