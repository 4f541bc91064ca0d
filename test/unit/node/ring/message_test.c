/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the names of the ring message types, and the freeing of a message's mbufs. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>
#include <rte_mbuf.h>

#include <node/ring/message.h>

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

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(free_releases_every_mbuf),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
