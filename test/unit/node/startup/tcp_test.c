/* SPDX-License-Identifier: Apache-2.0 */
/* Tests how the configuration is translated into the settings of the node's TCP stack. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <cmocka.h>

#include <node/conf/conf.h>
#include <node/startup/node_priv.h>

static struct rp_conf conf;

static void read_text(const char *text)
{
	static char *argv[] = {"test"};
	struct rp_conf_report report;
	int rc = rp_conf_load_text("test", text, strlen(text), 1, argv, &conf, &report);

	if (rc != 0)
		rp_conf_report_print(&report, stderr);
	assert_int_equal(rc, 0);
	rp_conf_report_free(&report);
}

static void defaults_come_from_links(void **state)
{
	struct rp_tcp_config t = {0};

	read_text("ports:\n  - {device: net_ring0, ipv4: 10.0.0.1/24}\n");
	node_tcp_config(&conf, 0, &t);
	assert_int_equal(t.syn_cookies, RP_SYN_COOKIES_AUTO);
	assert_true(t.pmtu_blackhole);
	/* The only route is the default route, which has the options of the links. */
	assert_int_equal(t.route_count, 1);
	assert_int_equal(t.routes[0].prefix_length, 0);
	assert_int_equal(t.routes[0].options.congestion, RP_CONGESTION_DCTCP);
	assert_int_equal(t.routes[0].options.ecn, RP_ECN_OFF);
	assert_int_equal(t.routes[0].options.rto_min_ns, 5 * RP_NS_PER_MS);
	assert_int_equal(t.routes[0].options.ack_delay_max_ns, RP_NS_PER_MS);
	assert_int_equal(t.net.iface.addresses[0].prefix_length, 24);
	assert_int_equal(t.net.iface.ttl, 64);
	assert_int_equal(t.net.iface.dscp, 0);
	rp_conf_free(&conf);
}

static void explicit_settings_turn_ecn_on(void **state)
{
	static const struct {
		const char *links, *route;
		enum rp_ecn of_links, of_route;
	} cases[] = {
		{"ecn: true", "auto", RP_ECN_INSIST, RP_ECN_INSIST},
		{"congestion: dctcp", "auto", RP_ECN_INSIST, RP_ECN_INSIST},
		{"congestion: cubic", "dctcp", RP_ECN_OFF, RP_ECN_INSIST},
		{"congestion: dctcp, ecn: false", "dctcp", RP_ECN_OFF, RP_ECN_OFF},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		struct rp_tcp_config t = {0};
		char text[256];

		snprintf(text, sizeof(text),
			"ports: [{device: net_ring0, ipv4: 10.0.0.1/24}]\nlinks: {%s}\n"
			"tcp: {routes: [{peers: 10.1.0.0/16, congestion: %s}]}\n",
			cases[i].links, cases[i].route);
		read_text(text);
		node_tcp_config(&conf, 0, &t);
		assert_int_equal(t.routes[0].options.ecn, cases[i].of_links);
		assert_int_equal(t.routes[1].options.ecn, cases[i].of_route);
		rp_conf_free(&conf);
	}
}

static void routes_override_links(void **state)
{
	struct rp_tcp_config t = {0};
	const struct rp_conn_options *o;
	static const union rp_ip four = RP_IP4(10, 1, 0, 0);

	read_text("ports:\n"
		  "  - {device: net_ring0, ipv4: 10.0.0.1/24, dscp: 46}\n"
		  "links: {congestion: reno, mtu: 8000}\n"
		  "tcp:\n"
		  "  syn_cookies: always\n"
		  "  routes:\n"
		  "    - {peers: 10.1.0.0/16, congestion: cubic, ecn: accept, rto_min_ms: 200,\n"
		  "       ack_delay_us: 40000, mtu: 1400}\n"
		  "    - {peers: 'fd00:1::/32', ecn: off}\n");
	node_tcp_config(&conf, 0, &t);
	assert_int_equal(t.syn_cookies, RP_SYN_COOKIES_ALWAYS);
	assert_int_equal(t.net.iface.dscp, 46);
	assert_int_equal(t.route_count, 3);
	o = &t.routes[1].options;
	assert_true(rp_ip_equal(&t.routes[1].prefix, &four));
	assert_int_equal(t.routes[1].prefix_length, 96 + 16);
	assert_int_equal(o->congestion, RP_CONGESTION_CUBIC);
	assert_int_equal(o->ecn, RP_ECN_ACCEPT);
	assert_int_equal(o->rto_min_ns, 200 * RP_NS_PER_MS);
	assert_int_equal(o->ack_delay_max_ns, 40 * RP_NS_PER_MS);
	assert_int_equal(o->mtu, 1400);
	/* Options that a route omits come from the section `links`. */
	o = &t.routes[2].options;
	assert_int_equal(t.routes[2].prefix_length, 32);
	assert_int_equal(o->congestion, RP_CONGESTION_RENO);
	assert_int_equal(o->ecn, RP_ECN_OFF);
	assert_int_equal(o->mtu, 8000);
	assert_int_equal(o->ack_profile, RP_ACK_DEFAULT);
	rp_conf_free(&conf);
}

static void tables_follow_the_limits(void **state)
{
	struct rp_tcp_config nats = {0}, links = {0};

	read_text("ports:\n"
		  "  - {device: net_ring0, ipv4: 10.0.0.1/8}\n"
		  "  - {device: net_ring1, ipv4: 11.0.0.1/8}\n"
		  "nats: {listen: '10.0.0.1:4222', connections: 60000}\n"
		  "links: {per_peer: 1}\n"
		  "limits: {handshakes: 20000}\n");
	node_tcp_config(&conf, 0, &nats);
	node_tcp_config(&conf, 1, &links);
	assert_true(links.connections_max >= links.backlog + 20000 + conf.limits.peers);
	assert_true(nats.connections_max >= links.connections_max + 60000);
	assert_true(
		node_guest_mbufs(&conf, 0, 1).all > node_guest_mbufs(&conf, 0, 1).shared + 60000);
	assert_int_equal(node_guest_mbufs(&conf, 1, 1).all, 0);
	rp_conf_free(&conf);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(defaults_come_from_links),
		cmocka_unit_test(explicit_settings_turn_ecn_on),
		cmocka_unit_test(routes_override_links),
		cmocka_unit_test(tables_follow_the_limits),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
