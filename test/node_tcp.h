/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The TCP configuration of a real node, for tests that run a stack without the daemon. */

#include <stdio.h>
#include <stdlib.h>

#include <node/conf/conf.h>
#include <node/startup/node_tcp.h>

/**
 * Returns what a node gives its TCP stack when its configuration file has one port and the YAML
 * text `options`, which may be empty. The caller adds pools and may replace the interface's
 * address. An invalid text ends the program with status 2.
 */
static inline struct rp_tcp_config test_node_tcp_config(const char *options)
{
	static char *argv[] = {"test"};
	static struct rp_conf conf;
	struct rp_tcp_config config = {0};
	struct rp_conf_report report;
	char text[1024];
	int length = snprintf(text, sizeof(text),
		"ports:\n  - {device: net_ring0, ipv4: 192.0.2.1/24}\n%s\n", options);

	if ((size_t)length >= sizeof(text)) {
		fprintf(stderr, "the node's options are longer than %zu bytes\n", sizeof(text));
		exit(2);
	}
	if (rp_conf_load_text("options", text, (size_t)length, 1, argv, &conf, &report) != 0) {
		rp_conf_report_print(&report, stderr);
		exit(2);
	}
	node_tcp_config(&conf, 0, &config);
	rp_conf_report_free(&report);
	rp_conf_free(&conf);
	return config;
}
