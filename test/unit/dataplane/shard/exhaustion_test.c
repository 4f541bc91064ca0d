/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Makes every lookup and every allocation of a shard's network stack fail. lan.h takes and checks a
 * snapshot after every frame, so a failure that leaves a half-built object aborts the test.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "lan.h"

/* The hosts that the scenarios use are numbered from here, in the family under test. */
static uint8_t first;

static void start(struct rp_tcp_config tcp)
{
	lan_start(tcp, true);
	for (unsigned i = 0; i < 10; i++)
		lan_run(100 * RP_NS_PER_MS);
}

/* Lets all timers expire and checks that the shard still serves a host and its peer. */
static void recover_and_stop(void)
{
	const uint8_t host = first + 50;
	uint32_t ack;

	armed = false;
	for (uint8_t h = first; h < first + 50; h++)
		lan_segment(h, LAN_RST, 0, 0);
	for (unsigned i = 0; i < 10; i++)
		lan_run(60 * RP_NS_PER_S);
	for (unsigned i = 0; i < 200 && (i < 20 || lan.snapshot.links_up == 0); i++)
		lan_run(250 * RP_NS_PER_MS);
	assert_int_equal(lan.snapshot.links_up, 1);
	lan_connect(host, LAN_ECHO_PORT);
	ack = lan.hosts[host].ack;
	lan_segment(host, LAN_ACK, 0, 100);
	assert_int_equal(lan.hosts[host].ack, ack + 100);
	lan_stop();
}

static void no_route(void **state)
{
	for (unsigned cookies = 0; cookies < 2; cookies++) {
		struct rp_tcp_config tcp = lan_small_tables();

		tcp.syn_cookies = cookies ? RP_SYN_COOKIES_ALWAYS : RP_SYN_COOKIES_AUTO;
		start(tcp);
		lan_syn(first | LAN_FAR, LAN_LINK_PORT);
		lan_segment(first | LAN_FAR, LAN_ACK, 0, 0);
		lan_syn(first | LAN_FAR, 1);
		lan_ping(first | LAN_FAR);
		assert_int_equal(lan_dial(first | LAN_FAR), -ENETUNREACH);
		assert_int_equal(lan_dial((first & LAN_IPV6) | LAN_SHARD), -EADDRNOTAVAIL);
		assert_int_equal(lan.snapshot.tcp.drop_no_route, 3);
		assert_int_equal(lan.snapshot.net.drop_no_route, 1);
		recover_and_stop();
	}
}

static void no_listener_and_no_connection(void **state)
{
	start(lan_small_tables());
	lan_syn(first, 1);
	lan.hosts[first].shard_port = LAN_ECHO_PORT;
	lan_segment(first, LAN_ACK, 0, 10);
	assert_int_equal(lan.snapshot.tcp.drop_no_connection, 2);
	recover_and_stop();
}

static void neighbour_cache_is_full(void **state)
{
	struct rp_tcp_config tcp = lan_small_tables();

	tcp.net.neighbours_max = 3;
	start(tcp);
	for (uint8_t h = first; h < first + 5; h++)
		lan_connect(h, LAN_ECHO_PORT);
	assert_int_equal(lan.snapshot.tcp.drop_nomem, 3);
	lan_ping(first + 5);
	assert_int_equal(lan.snapshot.net.drop_neigh_full, 1);
	assert_int_equal(lan_dial(first + 5), -ENOBUFS);
	recover_and_stop();
}

static void neighbours_do_not_respond(void **state)
{
	start(lan_small_tables());
	assert_int_equal(lan_dial(first), 0);
	for (uint8_t h = first + 1; h < first + 40; h++)
		lan_syn(h, LAN_ECHO_PORT);
	for (unsigned i = 0; i < 20; i++)
		lan_run(250 * RP_NS_PER_MS);
	assert_null(lan.hosts[first].conn);
	assert_true(lan.snapshot.tcp.cookies_sent > 0);
	assert_true(lan.snapshot.net.drop_neigh_full > 0);
	assert_true(lan.snapshot.net.drop_neigh_failed > 0);
	recover_and_stop();
}

static void connection_table_is_full(void **state)
{
	for (unsigned cookies = 0; cookies < 2; cookies++) {
		struct rp_tcp_config tcp = lan_small_tables();

		tcp.syn_cookies = cookies ? RP_SYN_COOKIES_ALWAYS : RP_SYN_COOKIES_OFF;
		start(tcp);
		for (uint8_t h = first; h < first + 10; h++)
			lan_connect(h, LAN_ECHO_PORT);
		assert_int_equal(lan.snapshot.tcp_usage.connections, tcp.connections_max);
		assert_true(lan.snapshot.tcp.drop_nomem > 0);
		assert_int_equal(lan_dial(first + 10), -ENOBUFS);
		recover_and_stop();
	}
}

static void no_local_port_is_free(void **state)
{
	start(lan_small_tables());
	assert_int_equal(lan_dial(first), 0);
	assert_int_equal(lan_dial(first), 0);
	assert_int_equal(lan_dial(first), -EADDRNOTAVAIL);
	recover_and_stop();
}

static void time_wait_table_is_full(void **state)
{
	start(lan_small_tables());
	for (uint8_t h = first; h < first + 5; h++) {
		lan_connect(h, LAN_ECHO_PORT);
		lan_close(h);
		lan_segment(h, LAN_ACK | LAN_FIN, 0, 0);
	}
	assert_true(lan.snapshot.tcp.time_wait_early >= 3);
	recover_and_stop();
}

static void segment_records_and_ranges_run_out(void **state)
{
	uint32_t ack;

	start(lan_small_tables());
	lan_connect(first, LAN_ECHO_PORT);
	ack = lan.hosts[first].ack;
	for (unsigned i = 0; i < 20; i++) {
		/* The host never acknowledges the echo. */
		lan.hosts[first].ack = ack;
		lan_segment(first, LAN_ACK, 0, 1400);
	}
	assert_true(lan.snapshot.tcp.send_refused > 0);
	for (int32_t gap = 100; gap <= 500; gap += 100)
		lan_segment(first, LAN_ACK, gap, 10);
	assert_true(lan.snapshot.tcp.drop_ooo_limit > 0);
	recover_and_stop();
}

/* Runs every kind of exchange. Returns true if the allocation number `at` was reached. */
static bool exchange(uint64_t at, uint64_t count)
{
	bool reached;

	fail_at = at;
	fail_count = count;
	allocations = 0;
	armed = true;
	start(lan_small_tables());
	lan_ping(first);
	lan_connect(first, LAN_ECHO_PORT);
	lan_segment(first, LAN_ACK, 1400, 1400);
	lan_segment(first, LAN_ACK, 0, 1400);
	lan_run(2 * RP_NS_PER_S);
	lan_close(first);
	lan_segment(first, LAN_ACK | LAN_FIN, 0, 0);
	lan_segment(first, LAN_ACK | LAN_FIN, -1, 0);
	lan_connect(first + 1, LAN_LINK_PORT);
	lan_segment(first + 1, LAN_ACK, 0, 500);
	lan_dial(first + 2);
	lan_resolve(first + 2);
	lan_segment(first + 2, LAN_SYN | LAN_ACK, 0, 0);
	for (uint8_t h = first + 3; h < first + 7; h++)
		lan_syn(h, LAN_ECHO_PORT);
	lan_syn(first + 7, 1);
	reached = allocations >= at;
	recover_and_stop();
	return reached;
}

static void each_allocation_fails(void **state)
{
	static const uint64_t counts[] = {1, 3, 100000};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(counts); i++) {
		uint64_t at = 1;

		while (exchange(at, counts[i]))
			assert_true(at++ < 1000);
		assert_true(at > 30);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_route),
		cmocka_unit_test(no_listener_and_no_connection),
		cmocka_unit_test(neighbour_cache_is_full),
		cmocka_unit_test(neighbours_do_not_respond),
		cmocka_unit_test(connection_table_is_full),
		cmocka_unit_test(no_local_port_is_free),
		cmocka_unit_test(time_wait_table_is_full),
		cmocka_unit_test(segment_records_and_ranges_run_out),
		cmocka_unit_test(each_allocation_fails),
	};
	int failed;

	first = LAN_ROUTER + 1;
	failed = cmocka_run_group_tests_name("IPv4", tests, NULL, NULL);
	first |= LAN_IPV6;
	return failed + cmocka_run_group_tests_name("IPv6", tests, NULL, NULL);
}
