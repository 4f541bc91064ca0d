/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the building and the freeing of ring messages, and the reuse of their blocks. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>
#include <rte_mbuf.h>

#include <dataplane/ring/message.h>

#include "../../../eal.h"

static void free_releases_every_mbuf(void **state)
{
	struct rte_mempool *pool = rte_pktmbuf_pool_create_by_ops(
		"pool", 63, 0, 0, RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY, "ring_mp_mc");
	struct rp_ring_msg batch = {
		.type = RP_RING_MSG_PACKETS_IN, .packets.count = RP_RING_PACKETS_MAX};

	assert_non_null(pool);
	assert_int_equal(rte_pktmbuf_alloc_bulk(pool, batch.packets.mbufs, RP_RING_PACKETS_MAX), 0);
	rp_ring_msg_free(&batch);
	rp_ring_msg_free(&(struct rp_ring_msg){
		.type = RP_RING_MSG_CAPTURE, .mbuf = rte_pktmbuf_alloc(pool)});
	rp_ring_msg_free(&(struct rp_ring_msg){.type = RP_RING_MSG_STOP});
	assert_int_equal(rte_mempool_in_use_count(pool), 0);
	rte_mempool_free(pool);
}

static const uint8_t zeros[32];

static void a_received_block_serves_a_longer_message(void **state)
{
	struct rp_ring_spares sender = {0}, receiver = {0};
	struct rp_ring_bytes *received = rp_ring_spares_take(&sender, 1), *reused;

	rp_ring_spares_put(&receiver, received);
	reused = rp_ring_spares_take(&receiver, RP_RING_SPARE_BYTES);
	assert_ptr_equal(reused, received);
	assert_int_equal(reused->length, RP_RING_SPARE_BYTES);
	assert_int_equal(receiver.count, 0);
	rp_ring_bytes_free(reused);
}

static void blocks_of_other_sizes_are_not_kept(void **state)
{
	struct rp_ring_spares spares = {0};

	rp_ring_spares_put(&spares, NULL);
	rp_ring_spares_put(&spares, rp_ring_spares_take(NULL, 1));
	rp_ring_spares_put(&spares, rp_ring_spares_take(&spares, RP_RING_SPARE_BYTES + 1));
	assert_int_equal(spares.count, 0);
}

static void a_thread_that_only_receives_keeps_few_blocks(void **state)
{
	struct rp_ring_spares sender = {0}, receiver = {0};

	for (unsigned i = 0; i < 2 * RP_RING_SPARES_MAX; i++)
		rp_ring_spares_put(&receiver, rp_ring_spares_take(&sender, 1));
	assert_int_equal(receiver.count, RP_RING_SPARES_MAX);
	rp_ring_spares_free(&receiver);
	assert_int_equal(receiver.count, 0);
}

static void a_thread_gives_away_only_its_surplus(void **state)
{
	struct rp_ring_spares sender = {0}, receiver = {0};
	struct rp_ring_bytes *surplus;

	for (unsigned i = 0; i < RP_RING_SPARES_MAX / 2 + 1; i++)
		rp_ring_spares_put(&receiver, rp_ring_spares_take(&sender, 1));
	surplus = rp_ring_spares_take_surplus(&receiver);
	assert_non_null(surplus);
	assert_int_equal(surplus->length, 0);
	assert_null(rp_ring_spares_take_surplus(&receiver));
	rp_ring_spares_put(&sender, surplus);
	assert_int_equal(sender.count, 1);
	rp_ring_spares_free(&sender);
	rp_ring_spares_free(&receiver);
}

static void a_command_keeps_the_division_of_its_body(void **state)
{
	const struct rp_queue_request request = {
		.type = RP_QUEUE_RESPOND, .name = {zeros, 5}, .body_bytes = 50};
	struct rp_ring_msg m;

	rp_ring_msg_command(
		&m, NULL, &request, (struct rp_span){zeros, 20}, (struct rp_span){zeros, 30});
	assert_int_equal(rp_ring_msg_body(&m).length, 50);
	assert_int_equal(m.command.rest_bytes, 30);
	rp_ring_msg_free(&m);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(free_releases_every_mbuf),
		cmocka_unit_test(a_received_block_serves_a_longer_message),
		cmocka_unit_test(blocks_of_other_sizes_are_not_kept),
		cmocka_unit_test(a_thread_that_only_receives_keeps_few_blocks),
		cmocka_unit_test(a_thread_gives_away_only_its_surplus),
		cmocka_unit_test(a_command_keeps_the_division_of_its_body),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
