/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the choice of the advertised addresses, in the cases that do not depend on the host.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <node/embed/advertise.h>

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

static struct node_advertise choose(const char *text)
{
	struct node_advertise out;

	load(text);
	node_advertise_choose(&conf, &out);
	rp_conf_free(&conf);
	return out;
}

static void routable_listener_wins_over_loopback(void **state)
{
	struct node_advertise a =
		choose("listen_client_urls: ['http://127.0.0.1:1', 'http://192.0.2.7:2']");

	assert_string_equal(a.peer_url, "http://192.0.2.7:2");
	assert_string_equal(a.client_urls, a.peer_url);
	assert_int_equal(a.link.addr[3], 7);
}

static void advertised_url_replaces_a_wildcard(void **state)
{
	struct node_advertise a = choose(
		"listen_client_urls: ['http://0.0.0.0:1']\nadvertise_client_urls: ['http://192.0.2.9:5']");

	assert_string_equal(a.peer_url, "http://192.0.2.9:5");
	assert_int_equal(a.link.addr[3], 9);
	assert_int_equal(a.link_listen.addr[3], 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(routable_listener_wins_over_loopback),
		cmocka_unit_test(advertised_url_replaces_a_wildcard),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
