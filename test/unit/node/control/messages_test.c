/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the components' messages between a real queue proxy host and a real shard, on rings that
 * hold two such messages. The shard returns each message to the control thread.
 */

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <rte_mbuf.h>

#include <dataplane/shard/shard.h>
#include <node/control/core/queue_proxy_host.h>

#include "../../../eal.h"
#include "../../dataplane/shard/fixture.h"

#define MESSAGES 200
#define POOL_SIZE 255
#define DEADLINE_NS (60 * RP_NS_PER_S)
/* Any type would do. The test numbers the messages in the field `fd`. */
#define TYPE RP_RING_MSG_NATS_SOCKET

static struct rte_mempool *pool;
static struct rp_clock shard_clock;
static struct rp_shard *shard;
static struct control_env env;
static struct control_queue_proxy_host *host;
static int returned;

static struct rp_ring_msg numbered(int number)
{
	return (struct rp_ring_msg){.type = TYPE, .nats_socket.fd = number};
}

static void shard_echo(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_datapath_send(rp_shard_datapath(shard), RP_DATAPATH_CONTROL, m);
}

static void on_returned(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	assert_int_equal(from, 0);
	assert_int_equal(m->nats_socket.fd, returned);
	returned++;
}

static void send_range(int first, int end)
{
	for (int i = first; i < end; i++) {
		const struct rp_ring_msg m = numbered(i);

		rp_queue_proxy_send(control_queue_proxy(host), 0, &m);
	}
}

static void *shard_main(void *ctx)
{
	rp_shard_main(shard);
	return NULL;
}

static void *helper_main(void *ctx)
{
	for (int i = 0; i < MESSAGES; i++) {
		const struct rp_ring_msg m = numbered(i);

		rp_ring_helper_send(env.config.rings, 0, &m);
	}
	return NULL;
}

/* Runs the shard and the control thread's loop until `count` messages have returned. */
static void run_until_returned(int count)
{
	uint64_t deadline_ns = rp_loop_clock_ns() + DEADLINE_NS;
	pthread_t thread;

	assert_int_equal(pthread_create(&thread, NULL, shard_main, NULL), 0);
	while (returned < count && rp_loop_clock_ns() < deadline_ns) {
		control_queue_proxy_host_receive(host);
		rp_ring_flush(env.end);
		rp_loop_run_once(env.loop, RP_NS_PER_MS);
		rp_ring_flush(env.end);
	}
	rp_shard_request_stop(shard);
	pthread_join(thread, NULL);
}

static void frozen_shard_later_gets_every_message_in_order(void **state)
{
	send_range(0, MESSAGES);
	run_until_returned(MESSAGES);
	assert_int_equal(returned, MESSAGES);
}

static void helper_thread_waits_for_space(void **state)
{
	pthread_t helper;

	_Static_assert(MESSAGES > RP_RING_HELPER_SLOTS, "the helper must be able to fill the ring");
	assert_int_equal(pthread_create(&helper, NULL, helper_main, NULL), 0);
	run_until_returned(MESSAGES);
	assert_int_equal(returned, MESSAGES);
	pthread_join(helper, NULL);
}

static void stop_delivers_the_messages_in_flight(void **state)
{
	send_range(0, MESSAGES);
	run_until_returned(MESSAGES / 4);
	control_queue_proxy_host_settle(host);
	assert_int_equal(returned, MESSAGES);
}

/* The shard never responds to the STOP requests, so some of them can never enter the ring. */
static void failed_start_delivers_the_messages_behind_requests(void **state)
{
	for (int i = 0; i < MESSAGES; i++) {
		rp_queue_proxy_stop(control_queue_proxy(host), RP_RING_STOP_QUEUES);
		send_range(i, i + 1);
	}
	control_queue_proxy_host_settle(host);
	assert_int_equal(returned, MESSAGES);
}

/* ---- The fixture ---- */

static uint32_t on_tokens(void *ctx, unsigned to, enum rp_ring_msg_type type)
{
	return control_queue_proxy_host_ring_space(host, to, type);
}

static int on_post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	return control_queue_proxy_host_ring_post(host, to, m);
}

static uint64_t run_no_services(void *ctx)
{
	return RP_NEVER;
}

static int setup(void **state)
{
	static const struct rp_queue_proxy_ops ops = {.tokens = on_tokens, .post = on_post};
	static const struct rp_conf conf = {.kv.initial_revision = 1};
	struct rp_ring_set *rings = rp_ring_set_create(&(struct rp_ring_config){.shard_count = 1,
		.control_socket = -1,
		.shard_socket = {-1},
		.control_slots = 4,
		.control_reserve_slots = 1,
		.control_response_slots = 2,
		.control_backlog_slots = 1});

	assert_non_null(rings);
	shard = rp_shard_create(
		&(struct rp_shard_config){.datapath = small_datapath_config(pool, 64),
			.rings = rings,
			.clock = &shard_clock});
	assert_non_null(shard);
	env = (struct control_env){.conf = &conf,
		.config = {.self = {.node = 1, .shards = 1},
			.cluster_uuid = "a cluster's uuid",
			.pool = pool,
			.rings = rings,
			.shards = &shard},
		.loop = rp_loop_new(),
		.end = rp_ring_endpoint(rings, RP_RING_CONTROL)};
	host = control_queue_proxy_host_create(&env, &ops, run_no_services, NULL);
	assert_int_equal(control_queue_proxy_host_component.init(host, NULL), 0);
	rp_datapath_set_handler(rp_shard_datapath(shard), TYPE, shard_echo, NULL);
	rp_queue_proxy_set_handler(control_queue_proxy(host), TYPE, on_returned, NULL);
	returned = 0;
	return 0;
}

static int teardown(void **state)
{
	control_queue_proxy_host_settle(host);
	control_queue_proxy_host_component.fini(host);
	free(host);
	rp_loop_destroy(env.loop);
	rp_shard_destroy(shard);
	rp_ring_set_destroy(env.config.rings);
	return 0;
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(frozen_shard_later_gets_every_message_in_order),
		T(helper_thread_waits_for_space),
		T(stop_delivers_the_messages_in_flight),
		T(failed_start_delivers_the_messages_behind_requests),
	};

	if (test_eal_init(64) < 0)
		return 1;
	rp_clock_publish(&shard_clock);
	pool = rte_pktmbuf_pool_create_by_ops(
		"pool", POOL_SIZE, 0, 0, RTE_PKTMBUF_HEADROOM + 2048, SOCKET_ID_ANY, "ring_mp_mc");
	if (!pool)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
