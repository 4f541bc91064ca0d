/* SPDX-License-Identifier: Apache-2.0 */

/* Tests how a shard handles full rings to other shards and to the control thread. */

#include "harness.h"

static void send_link(unsigned to, uint32_t number)
{
	datapath_send(h.datapath, to,
		&(struct rp_ring_msg){.type = RP_RING_MSG_LINK, .link.token = number});
}

static void link_messages_wait_in_order(void **state)
{
	const struct rp_ring_msg frame = {.type = RP_RING_MSG_FRAME_OUT};

	h.full_shards = 1 << 1 | 1 << 2;
	send_link(1, 10);
	send_link(2, 20);
	send_link(1, 11);
	assert_int_equal(rp_datapath_next_deadline(h.datapath), 0);

	/* A full ring does not delay the messages for another shard. */
	h.full_shards = 1 << 1;
	rp_datapath_poll(h.datapath, NOW_NS);
	assert_int_equal(h.count, 1);
	assert_int_equal(h.to[0], 2);
	assert_int_equal(h.sent[0].link.token, 20);

	/* Neither a frame nor a newer message overtakes the outbox. */
	h.full_shards = 0;
	assert_int_equal(datapath_try_send(h.datapath, 1, &frame), -ENOBUFS);
	send_link(1, 12);
	rp_datapath_poll(h.datapath, NOW_NS);
	assert_int_equal(h.count, 4);
	for (unsigned i = 0; i < 3; i++)
		assert_int_equal(h.sent[1 + i].link.token, 10 + i);
	assert_int_equal(datapath_try_send(h.datapath, 1, &frame), 0);
}

/* The control thread loses no message, and the datapath frees the messages that still wait. */
static void control_messages_wait(void **state)
{
	h.control_full = true;
	for (unsigned i = 0; i < SENT_MAX; i++)
		datapath_send(h.datapath, DATAPATH_THREAD_CONTROL,
			&(struct rp_ring_msg){.type = RP_RING_MSG_CLAIMED, .claimed.epoch = i});
	assert_true(datapath_queue_ops.records_congested(h.datapath));
	h.control_full = false;
	datapath_outbox_flush(h.datapath);
	assert_int_equal(h.sent[SENT_MAX - 1].claimed.epoch, SENT_MAX - 1);
	h.control_full = true;
	datapath_send(h.datapath, DATAPATH_THREAD_CONTROL,
		&(struct rp_ring_msg){
			.type = RP_RING_MSG_FALLBACK_OUT, .mbuf = rte_pktmbuf_alloc(h.pool)});
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		HARNESS_TEST(link_messages_wait_in_order),
		HARNESS_TEST(control_messages_wait),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
