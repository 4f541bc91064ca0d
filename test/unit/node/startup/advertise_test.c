/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the choice of the advertised addresses, in the cases that do not depend on the host. */

#include <dlfcn.h>
#include <netdb.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <node/startup/advertise.h>

static struct rp_conf conf;

/* Replaces the resolver for one name, which is mapped as Debian's installer maps a host's name. */
int getaddrinfo(
	const char *host, const char *port, const struct addrinfo *hints, struct addrinfo **list)
{
	__typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");

	return real(strcmp(host, "own.test") == 0 ? "127.0.1.1" : host, port, hints, list);
}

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

#define MEMBER "name: a\ndata_dir: /data\ninitial_cluster: a=http://own.test:2380,b=http://"

static void loopback_name_listens_everywhere_for_remote_members(void **state)
{
	struct node_advertise a = choose(MEMBER "192.0.2.2:2380");

	assert_string_equal(a.wildcard_host, "own.test");
	assert_string_equal(a.peer_url, "http://own.test:2380");
	assert_int_equal(a.link_listen.addr[0], 0);
}

static void loopback_name_leaves_the_address_to_others(void **state)
{
#define WILDCARDS "\nlisten_client_urls: 0.0.0.0:2379\nnats: {listen: '0.0.0.0:4222'}"
	static const char *const texts[] = {MEMBER "192.0.2.2:2380" WILDCARDS,
		"cluster: 5f0c2f5e-8a53-4c0b-9d55-0e6f1f3b7a11\n"
		"initial_advertise_peer_urls: http://own.test:2379" WILDCARDS};

	for (unsigned i = 0; i < 2; i++) {
		struct node_advertise a = choose(texts[i]);

		assert_memory_equal(a.link.addr, ((uint8_t[4]){0}), 4);
		assert_string_equal(a.client_urls, "http://own.test:2379");
		assert_string_equal(a.nats, "own.test:4222");
	}
}

static void loopback_name_stays_among_local_members(void **state)
{
	struct node_advertise a = choose(MEMBER "127.0.0.2:2380");

	assert_string_equal(a.wildcard_host, "");
	assert_int_equal(a.link.addr[0], 127);
	assert_int_equal(a.link_listen.addr[0], 127);
}

static void peer_listener_replaces_a_loopback_name(void **state)
{
	struct node_advertise a = choose(MEMBER "192.0.2.2:2380\nlisten_peer_urls: 192.0.2.1:2380\n"
						"nats: {listen: '0.0.0.0:4222'}");

	assert_string_equal(a.wildcard_host, "");
	assert_memory_equal(a.link.addr, ((uint8_t[]){192, 0, 2, 1}), 4);
	assert_string_equal(a.nats, "192.0.2.1:4222");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(routable_listener_wins_over_loopback),
		cmocka_unit_test(advertised_url_replaces_a_wildcard),
		cmocka_unit_test(loopback_name_listens_everywhere_for_remote_members),
		cmocka_unit_test(loopback_name_leaves_the_address_to_others),
		cmocka_unit_test(loopback_name_stays_among_local_members),
		cmocka_unit_test(peer_listener_replaces_a_loopback_name),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
