/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses ringpostd's command line and configuration without examining the host or starting a node.
 * Like ringpostd, the tool prints the report to stderr and --dump-config to stdout. test_golden.py
 * runs the tool.
 */

#include <stdio.h>

#include <node/conf/conf.h>

int main(int argc, char *argv[])
{
	static struct rp_conf conf;
	struct rp_conf_report report;
	int status;

	rp_conf_load(argc, argv, &conf, &report);
	rp_conf_report_print(&report, stderr);
	if (report.errors == 0 && report.request == RP_CONF_DUMP)
		rp_conf_dump(&conf, stdout, false);
	if (report.errors == 0 && report.request == RP_CONF_HELP)
		rp_conf_help(stdout);
	status = report.exit_code;
	rp_conf_free(&conf);
	rp_conf_report_free(&report);
	return status;
}
