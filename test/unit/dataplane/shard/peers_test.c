/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the choice of a peer's path, and the reuse of the entries of nodes that have left. */

#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <cmocka.h>

#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <dataplane/shard/datapath_priv.h>

#include "fixture.h"
#include "../../../eal.h"

#define POOL_ROOM 2048

static int post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	rp_ring_msg_free(m);
	return 0;
}

static void no_random(void *ctx, void *out, size_t length)
{
}

static const struct rp_datapath_ops ops = {.post = post, .random = no_random};

static void set_fallback(struct rp_datapath *dp, uint64_t node, bool up)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_FALLBACK, .set_fallback = {.node = node, .up = up}};

	rp_datapath_on_message(dp, RP_DATAPATH_CONTROL, &m, 1000);
}

static void set_node(struct rp_datapath *dp, uint64_t node, enum rp_node_state state)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_NODE, .set_node = {.node = node, .state = state}};

	rp_datapath_on_message(dp, RP_DATAPATH_CONTROL, &m, 1000);
}

static void entries_of_removed_peers_are_reused(void **state)
{
	struct rte_mempool *pool = rte_pktmbuf_pool_create_by_ops(
		"pool", 1023, 0, 0, RTE_PKTMBUF_HEADROOM + POOL_ROOM, SOCKET_ID_ANY, "ring_mp_mc");
	struct rp_datapath_config c = small_datapath_config(pool, 16);
	struct rp_datapath *dp;

	assert_non_null(pool);
	dp = rp_datapath_create(&c, &ops, NULL, 0);
	assert_non_null(dp);
	/* Add and remove twice as many nodes as the tables can contain. */
	for (uint64_t node = 2; node < 2 * RP_PEERS_MAX; node++) {
		set_fallback(dp, node, true);
		assert_true(datapath_peer_get(dp, node)->unary);
		assert_non_null(datapath_stream_send(dp, node, 0, 16));
		set_node(dp, node, RP_NODE_ONLINE);
		set_node(dp, node, RP_NODE_GONE);
		set_fallback(dp, node, false);
		assert_null(datapath_stream_send(dp, node, 0, 16));
	}
	/* Reachable peers keep their slots, so a further peer gets no slot. */
	for (uint64_t node = 10000; node < 10000 + RP_PEERS_MAX; node++)
		datapath_peer_get(dp, node)->unary = true;
	assert_null(datapath_peer_get(dp, 9999));
	assert_non_null(datapath_peer_get(dp, 10000));
	rp_datapath_destroy(dp);
	assert_int_equal(rte_mempool_avail_count(pool), 1023);
	rte_mempool_free(pool);
}

/* The option deliver.grpc_fallback decides whether a gRPC connection is a path. */
static void the_fallback_can_be_turned_off(void **state)
{
	struct rte_mempool *pool = rte_pktmbuf_pool_create_by_ops(
		"pool", 1023, 0, 0, RTE_PKTMBUF_HEADROOM + POOL_ROOM, SOCKET_ID_ANY, "ring_mp_mc");
	struct rp_datapath_config c = small_datapath_config(pool, 16);
	struct rp_datapath *dp;

	c.fallback_disabled = true;
	dp = rp_datapath_create(&c, &ops, NULL, 0);
	set_fallback(dp, 2, true);
	assert_null(datapath_stream_send(dp, 2, 0, 16));
	datapath_streams_set_limits(dp, true, 4096, 1000);
	assert_non_null(datapath_stream_send(dp, 2, 0, 16));
	datapath_streams_set_limits(dp, false, 4096, 1000);
	assert_null(datapath_stream_send(dp, 2, 0, 16));
	rp_datapath_destroy(dp);
	rte_mempool_free(pool);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(entries_of_removed_peers_are_reused),
		cmocka_unit_test(the_fallback_can_be_turned_off),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
