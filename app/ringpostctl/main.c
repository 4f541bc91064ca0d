/* SPDX-License-Identifier: Apache-2.0 */

/*
 * ringpostctl, the administration tool for a Ringpost cluster. The program parses its command line
 * (options.c), connects to a node (client.c), and runs one of the commands in commands.def. Most
 * commands call the gRPC service ringpost.v1.Admin and print the response as a table or as JSON.
 * docs/reference/cli.md describes the commands for operators.
 */

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/journald.h>

#include "cluster.h"
#include "commands.h"
#include "definition.h"
#include "help.h"

typedef int command_fn(struct client *c, const struct options *o);

/** The function of each command, indexed by options.command. */
static command_fn *const commands[] = {
#define RP_COMMAND(words, arguments, function, help) function,
#include "commands.def"
};

static bool has_several_endpoints(const struct options *o)
{
	return o->endpoints && strchr(o->endpoints, ',');
}

/* Returns true if the chosen command is in a list that ends with NULL. */
static bool is_among(const struct options *o, command_fn *const list[])
{
	for (size_t i = 0; list[i]; i++) {
		if (list[i] == commands[o->command])
			return true;
	}
	return false;
}

/* Returns true for the commands that continue at another endpoint when they lose their node. */
static bool fails_over(const struct options *o)
{
	static command_fn *const list[] = {run, work, task_submit_command, task_status_command,
		task_result_command, task_cancel_command, task_list_command, task_input_command,
		task_retry_command, task_forget_command, NULL};

	if (commands[o->command] == consume)
		return has_several_endpoints(o);
	return is_among(o, list);
}

/* Returns true for the commands that the connected node cannot pass to another node. */
static bool needs_own_connection(const struct options *o)
{
	static command_fn *const list[] = {capture, impair, reset_port, backup, restore, publish,
		consume, consumer_remove, queue_set, queue_unset, queue_pause, queue_resume,
		member_remove, member_replace, force_new_cluster, upgrade_finish, NULL};

	return is_among(o, list) || fails_over(o);
}

/* Returns true for the commands that change one node, or whose answer holds for one node. */
static bool concerns_one_node(const struct options *o)
{
	static command_fn *const list[] = {drain, undrain, safe_to_stop, reload, NULL};

	if (commands[o->command] == log_levels)
		return o->argc > 0 || o->reset;
	return is_among(o, list);
}

/* Returns true if the command is about the connected node, even if that node is not ready. */
static bool means_connected_node(const struct options *o)
{
	static command_fn *const list[] = {capture, impair, reset_port, NULL};

	return o->local || is_among(o, list);
}

static int command_run(const struct options *o)
{
	struct client c;
	int rc;

	/* These commands work on files, and must not connect to any node. */
	if (commands[o->command] == survey || commands[o->command] == init)
		return commands[o->command](NULL, o);
	if (o->node && needs_own_connection(o))
		return bad_usage(
			"this command does not take --node; connect to the node with --endpoints");
	if (o->local && commands[o->command] == restore)
		return bad_usage("a restore concerns the whole cluster; omit --local");
	/* The command would hit whichever endpoint happens to accept the connection first. */
	if (concerns_one_node(o) && !o->node && !o->local && has_several_endpoints(o))
		return bad_usage(
			"this command is for one node, but there are several endpoints; name the node with --node");
	rc = client_open(&c, o, fails_over(o));
	c.has_chosen = means_connected_node(o);
	if (rc == 0 && o->node)
		rc = cluster_select_node(&c, o->node);
	if (rc == 0)
		rc = commands[o->command](&c, o);
	client_close(&c);
	return rc;
}

static void print_help(const struct options *o)
{
	if (o->command >= 0) {
		help_command(stdout, o->command);
		if (commands[o->command] == queue_set)
			settings_usage(stdout, o->help_all);
	} else if (o->family) {
		help_family(stdout, o->family);
	} else if (o->help_all) {
		help_all(stdout);
	} else {
		help_overview(stdout);
	}
}

int main(int argc, char **argv)
{
	struct options o;
	int rc;

	rp_journald_set_default(RP_LOG_WARNING);
	rc = options_parse(&o, argc, argv);
	/* The event loop or a socket must not take the number of a closed standard stream. */
	for (int fd = 0; fd < 3; fd++)
		if (fcntl(fd, F_GETFD) < 0 && open("/dev/null", O_RDONLY) < 0)
			return 1;
	if (rc == 0 && (o.help || o.help_all))
		print_help(&o);
	else if (rc == 0 && o.version)
		puts("ringpostctl " RP_VERSION);
	else if (rc == 0)
		rc = command_run(&o);
	if (rc == 2 && o.command >= 0)
		help_command(stderr, o.command);
	if (fflush(stdout) != 0 || ferror(stdout)) {
		fprintf(stderr, "ringpostctl: cannot write to standard output: %s\n",
			strerror(errno));
		rc = rc ? rc : 1;
	}
	free(o.argv);
	free(o.headers);
	return rc;
}
