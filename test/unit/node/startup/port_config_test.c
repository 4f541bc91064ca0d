/* SPDX-License-Identifier: Apache-2.0 */

/* Tests which shards run a TCP stack, and how a port is configured for them. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <node/startup/port_config.h>

static struct rp_conf conf;

static void load(const char *text)
{
	static char *argv[] = {"test"};
	struct rp_conf_report report;

	rp_conf_load_text("test", text, strlen(text), 1, argv, &conf, &report);
	if (report.errors > 0)
		rp_conf_report_print(&report, stderr);
	assert_int_equal(report.errors, 0);
	rp_conf_report_free(&report);
}

static void one_link_on_a_virtual_device_uses_one_shard(void **state)
{
	load("ports: [{device: net_memif0, ipv4: 10.0.0.1/24}]\nlinks: {per_peer: 1, skip_shard_zero: true}");
	assert_int_equal(node_stack_shards(&conf, 4), 1u << 1);
	assert_int_equal(node_stack_shards(&conf, 1), 1u << 0);
	rp_conf_free(&conf);
}

static void port_has_at_most_one_queue_for_each_stack(void **state)
{
	struct rp_port_config c;

	load("ports: [{device: net_memif0, ipv4: 10.0.0.1/24, ipv6: 'fd00::1/64', rings: 8}]\nlinks: {per_peer: 4, skip_shard_zero: false}");
	assert_int_equal(node_stack_shards(&conf, 4), 0xf);
	c = node_port_config(&conf, &conf.ports[0], 4);
	assert_int_equal(c.queues, 4);
	assert_int_equal(c.address_count, 2);
	rp_conf_free(&conf);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(one_link_on_a_virtual_device_uses_one_shard),
		cmocka_unit_test(port_has_at_most_one_queue_for_each_stack),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
