/* SPDX-License-Identifier: Apache-2.0 */

/*
 * ringpostd, the Ringpost daemon. The program loads the configuration, sets up logging, and runs
 * one node (node/startup/node.h) until a signal stops the node. Flags such as --check,
 * --dump-config and --dry-run print a result instead.
 */

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include <base/util/crash.h>
#include <base/util/journald.h>
#include <base/util/log.h>
#include <base/util/log_queue.h>
#include <node/conf/conf.h>
#include <node/startup/node.h>

#include "systemd.h"

/**
 * The main thread writes the format at startup and on a reload. Every thread that logs reads the
 * format.
 */
static _Atomic enum rp_conf_log_format log_format;

/* Writes one log line to standard error, as text or as a JSON object. */
static void log_sink(enum rp_log_component component, enum rp_log_level level, const char *text)
{
	const char *priority = rp_journald_prefix(stderr, level);
	struct timespec ts;
	struct tm tm;
	char when[40];

	clock_gettime(CLOCK_REALTIME, &ts);
	gmtime_r(&ts.tv_sec, &tm);
	strftime(when, sizeof(when), "%Y-%m-%dT%H:%M:%S", &tm);
	if (log_format == RP_CONF_LOG_FORMAT_TEXT) {
		fprintf(stderr, "%s%s.%06ldZ [%s] %s: %s\n", priority, when, ts.tv_nsec / 1000,
			rp_log_component_name(component), rp_log_level_name(level), text);
		return;
	}
	flockfile(stderr);
	fputs(priority, stderr);
	fprintf(stderr, "{\"ts\":\"%s.%06ldZ\",\"component\":\"%s\",\"level\":\"%s\",\"msg\":\"",
		when, ts.tv_nsec / 1000, rp_log_component_name(component),
		rp_log_level_name(level));
	for (const unsigned char *p = (const unsigned char *)text; *p; p++) {
		if (*p == '"' || *p == '\\')
			fprintf(stderr, "\\%c", *p);
		else if (*p < 0x20)
			fprintf(stderr, "\\u%04x", *p);
		else
			fputc(*p, stderr);
	}
	fputs("\"}\n", stderr);
	funlockfile(stderr);
}

/* Applies the log format and the log levels of a configuration. */
static void configure_log(const struct rp_conf *conf)
{
	log_format = conf->log_format;
	rp_log_set_sink(log_sink);
	rp_conf_levels_use(conf);
}

/*
 * Passes everything that the process prints through the log's queue, also the lines of libraries
 * and drivers. Returns false after printing an error.
 */
static bool queue_output(void)
{
	FILE *stream = rp_log_queue_open(/* reader= */ NULL);

	if (!stream) {
		fprintf(stderr,
			"ringpostd: cannot start the log's thread: %s; raise the limit on threads or memory\n",
			strerror(errno));
		return false;
	}
	stderr = stream;
	stdout = stream;
	rp_crash_report_install();
	return true;
}

/* Raises the soft limit on open files to the hard limit. Every client needs a descriptor. */
static void raise_file_limit(void)
{
	struct rlimit files;

	if (getrlimit(RLIMIT_NOFILE, &files) != 0)
		return;
	files.rlim_cur = files.rlim_max;
	(void)setrlimit(RLIMIT_NOFILE, &files);
}

/* Runs the node until the node stops, and returns the exit status. */
static int serve(
	struct rp_conf *conf, const struct rp_conf_plan *plan, struct rp_conf_source source)
{
	struct systemd systemd = {0};
	const struct rp_node_process process = {
		.source = source,
		.reconfigured = configure_log,
		.exits = true,
		.drop_privileges = true,
		.events = systemd_events(&systemd),
	};
	char error[RP_NODE_ERROR_SIZE];
	struct rp_node *node;
	int exit_code;

	signal(SIGPIPE, SIG_IGN);
	raise_file_limit();
	node = rp_node_create(conf, plan, &process, &exit_code, error, sizeof(error));
	if (!node) {
		fprintf(stderr, "ringpostd: %s\n", error);
		systemd_failed(error);
		return exit_code;
	}
	systemd_start(&systemd, node);
	exit_code = rp_node_run(node);
	systemd_stop(&systemd);
	rp_node_destroy(node);
	return exit_code;
}

/* Prints the messages of a report, starting with the one at `first`. */
static void print_messages(const struct rp_conf_report *report, unsigned first)
{
	for (unsigned i = first; i < report->count; i++) {
		const struct rp_conf_message *m = &report->messages[i];

		if (m->severity == RP_CONF_WARNING)
			fputs(rp_journald_prefix(stderr, RP_LOG_WARNING), stderr);
		fprintf(stderr, "ringpostd: %s%s%s%s\n",
			m->severity == RP_CONF_WARNING ? "warning: " : "", m->path,
			m->path[0] ? ": " : "", m->text);
	}
}

/* Carries out --check-config for a configuration that has loaded without an error. */
static int check(struct rp_conf *conf, struct rp_conf_report *report)
{
	unsigned printed = report->count;

	rp_node_check(conf, report);
	print_messages(report, printed);
	if (report->exit_code != RP_EXIT_OK)
		return report->exit_code;
	/*
	 * The service's file in /etc is not the default, and a user may believe that it has passed.
	 */
	printf(rp_conf_file(conf) ? "ok\n" : "ok, but no file was read; name one with --config\n");
	return RP_EXIT_OK;
}

/* Carries out what the command line requests, and returns the exit status. */
static int run_request(struct rp_conf *conf, struct rp_conf_report *report, int argc, char **argv)
{
	const struct rp_conf_source source = {.argc = argc, .argv = argv};
	struct rp_conf_plan plan;
	unsigned printed = report->count;

	switch (report->request) {
	case RP_CONF_VERSION:
		printf("ringpostd " RP_VERSION "\n");
		return RP_EXIT_OK;
	case RP_CONF_HELP:
		rp_conf_help(stdout);
		return RP_EXIT_OK;
	case RP_CONF_HELP_ALL:
		rp_conf_help_all(stdout);
		return RP_EXIT_OK;
	case RP_CONF_CHECK:
		return report->exit_code == RP_EXIT_OK ? check(conf, report) : report->exit_code;
	case RP_CONF_DUMP:
	case RP_CONF_DRY_RUN:
	case RP_CONF_RUN:
		break;
	}
	if (report->exit_code == RP_EXIT_OK)
		rp_control_check_options(conf, report);
	if (report->exit_code != RP_EXIT_OK) {
		print_messages(report, printed);
		return report->exit_code;
	}
	rp_node_plan(conf, &plan, report);
	if (report->request == RP_CONF_DUMP) {
		rp_conf_dump(conf, stdout, true);
		return RP_EXIT_OK;
	}
	print_messages(report, printed);
	/* The plan is printed after an error too, because it shows what the host must provide. */
	if (report->request == RP_CONF_DRY_RUN)
		rp_node_plan_print(conf, &plan, stdout);
	if (report->request == RP_CONF_DRY_RUN || report->exit_code != RP_EXIT_OK)
		return report->exit_code;
	return serve(conf, &plan, source);
}

int main(int argc, char **argv)
{
	struct rp_conf_report report;
	struct rp_conf conf;
	int exit_code;

	rp_conf_load(argc, argv, &conf, &report);
	if (report.request == RP_CONF_RUN && !queue_output())
		return RP_EXIT_HOST;
	rp_journald_set_default(RP_LOG_ERROR);
	rp_conf_check_environment(environ, &report);
	rp_conf_report_print(&report, stderr);
	configure_log(&conf);
	exit_code = run_request(&conf, &report, argc, argv);
	rp_conf_report_free(&report);
	rp_conf_free(&conf);
	return exit_code;
}
