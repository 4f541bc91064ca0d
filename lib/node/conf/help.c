/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Generates the three descriptions of the options from options.def: the text of --help, the page
 * docs/reference/configuration.md and the manual page ringpostd(8).
 */

#include "conf_priv.h"

#include <string.h>

#include <base/util/assert.h>

static const struct {
	const char *flag, *help;
} request_flags[] = {
	{"--config FILE", "Read the configuration from FILE (default: ./config.yml, if it exists)"},
	{"--check-config", "Report what would stop a start on this host and exit"},
	{"--dump-config", "Print the whole configuration with the origin of each value and exit"},
	{"--dry-run", "Print the CPUs and the memory that the node would use and exit"},
	{"--version", "Print the version and exit"},
	{"--help", "Print this help and exit"},
};

static const struct {
	int status;
	const char *help, *remedy;
} statuses[] = {
	{RP_EXIT_OK, "The node stopped without losing messages, or a flag such as --help succeeded",
		""},
	{RP_EXIT_USAGE, "A flag is unknown, or its value is missing or invalid",
		"see --help for the flags"},
	{RP_EXIT_LISTEN, "A listener or a signal handler could not be set up",
		"check that the address is free and that the directory of a unix socket exists"},
	{RP_EXIT_CONF, "The configuration is invalid",
		"fix the errors, which are printed with file, line and column"},
	{RP_EXIT_SERVE, "The node failed while it was serving", "see the last line of the log"},
	{RP_EXIT_START, "The secret, a certificate, a UUID or data_dir could not be loaded",
		"check the file that the error names"},
	{RP_EXIT_HOST, "The host lacks hugepages, CPUs or memory",
		"run the command that the error gives; ringpost-check-host checks the whole host"},
	{RP_EXIT_PORT, "A DPDK port could not be opened",
		"see the error, which names the port and gives DPDK's reason"},
	{RP_EXIT_MESSAGES_LOST, "The node stopped and lost messages; the log says how many",
		"empty the queues or run ringpostctl drain --exit before a stop"},
};

/*
 * Calls `head` for each section and list, and `each` for each option. The options of a list item
 * follow their list.
 */
static void each_option(void (*head)(const struct conf_entry *e, FILE *out),
	void (*each)(struct conf_at at, FILE *out), FILE *out)
{
	for (unsigned i = 0; i < conf_entries_count; i++) {
		const struct conf_entry *e = &conf_entries[i];

		if (e->kind == CONF_OPTION) {
			each((struct conf_at){.entry = e}, out);
			continue;
		}
		head(e, out);
		if (e->kind == CONF_SECTION)
			continue;
		for (unsigned j = 0; j < conf_item_entries_count; j++) {
			if (strcmp(conf_item_entries[j].section, e->item) == 0)
				each(conf_at_item(e, 0, &conf_item_entries[j]), out);
		}
	}
}

static const char *default_text(const struct conf_entry *e)
{
	return e->text[0] ? e->text : conf_is_list(e) ? "[]" : "\"\"";
}

static const char *change_text(const struct conf_entry *e, const char *live, const char *fixed)
{
	return e->change == CONF_LIVE ? live : fixed;
}

static void help_head(const struct conf_entry *e, FILE *out)
{
	char flag[160];

	if (e->kind == CONF_SECTION) {
		fprintf(out, "\n%s: %s\n", e->name, e->help);
		return;
	}
	conf_flag_name((struct conf_at){.entry = e}, flag, sizeof(flag));
	fprintf(out, "\n%s%s%s[]: %s\n", e->section, e->section[0] ? "." : "", e->name, e->help);
	fprintf(out,
		"  Repeat a flag to set successive entries, or give the index, as in %s-0-....\n",
		flag);
}

static void help_option(struct conf_at at, FILE *out)
{
	const struct conf_entry *e = at.entry;
	char flag[160], expected[256];

	conf_flag_name(at, flag, sizeof(flag));
	conf_expected(e, expected, sizeof(expected));
	fprintf(out, "  %s\n        %s\n        %s; default %s%s\n", flag, e->help, expected,
		default_text(e), change_text(e, "; reloadable", ""));
}

void rp_conf_help(FILE *out)
{
	fputs("usage: ringpostd [--config FILE] [--flag=value ...]\n\n", out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(request_flags); i++)
		fprintf(out, "  %-18s %s\n", request_flags[i].flag, request_flags[i].help);
	fputs("\nEvery option of the configuration file is also a flag. Flags override the file.\n\n",
		out);
	each_option(help_head, help_option, out);
	fputs("\nExit status:\n", out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		fprintf(out, "  %2d  %s\n", statuses[i].status, statuses[i].help);
}

static void markdown_table_head(FILE *out)
{
	fputs("\n| option | default | values | reloadable | description |\n|---|---|---|---|---|\n",
		out);
}

static void markdown_head(const struct conf_entry *e, FILE *out)
{
	if (e->kind == CONF_SECTION)
		fprintf(out, "\n## `%s`: %s\n", e->name, e->help);
	else
		fprintf(out, "\n## `%s%s%s[]`: %s\n\nAt most %u entries.\n", e->section,
			e->section[0] ? "." : "", e->name, e->help, e->bound);
	markdown_table_head(out);
}

/* Prints a Markdown table cell, escaping the bar that would end the cell. */
static void markdown_cell(const char *text, FILE *out)
{
	for (; *text; text++)
		fprintf(out, *text == '|' ? "\\%c" : "%c", *text);
}

static void markdown_option(struct conf_at at, FILE *out)
{
	const struct conf_entry *e = at.entry;
	char expected[256];

	conf_expected(e, expected, sizeof(expected));
	fprintf(out, "| `%s` | `%s` | ", e->name, default_text(e));
	markdown_cell(expected, out);
	fprintf(out, " | %s | ", change_text(e, "yes", "no"));
	markdown_cell(e->help, out);
	fputs(" |\n", out);
}

void rp_conf_help_markdown(FILE *out)
{
	fputs("# Configuration\n\n"
	      "This page lists every configuration option of `ringpostd`. It is generated from `lib/node/conf/options.def` by `conf_docs markdown`.\n\n"
	      "`ringpostd` reads the file that `--config` names, or `config.yml` in its working directory. Without a file it uses the defaults.\n"
	      "Every option is also a flag: `links.per_peer` is `--links-per-peer`. Flags override the file. To set the entries of a list, repeat\n"
	      "the flag (`--ports-device a --ports-device b`) or give the index (`--ports-1-device b`). In the file, a hyphen in a name is the same as\n"
	      "an underscore. Options of etcd that have no effect in Ringpost are accepted and listed in one warning. `--dump-config` prints every\n"
	      "value with its origin.\n\n"
	      "On SIGHUP or `ringpostctl reload`, the node reads the file and the flags again and applies the changes to *reloadable* options.\n"
	      "The node reports changes to other options and keeps their old values until it restarts. If the new configuration has an error,\n"
	      "nothing changes. `ringpostctl config` prints the configuration in use.\n\n"
	      "The node refuses to start with a durable queue policy or with `initial_cluster`, unless `data_dir` is set.\n\n"
	      "## Top level\n",
		out);
	markdown_table_head(out);
	each_option(markdown_head, markdown_option, out);
	fputs("\n## Exit status\n\n| status | meaning | remedy |\n|---|---|---|\n", out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		fprintf(out, "| %d | %s | %s |\n", statuses[i].status, statuses[i].help,
			statuses[i].remedy);
}

/* Prints text for scdoc, escaping the characters that scdoc treats as markup. */
static void man_text(const char *text, FILE *out)
{
	for (; *text; text++) {
		if (strchr("_*\\<>#[]|~", *text))
			fputc('\\', out);
		fputc(*text, out);
	}
}

static void man_head(const struct conf_entry *e, FILE *out)
{
	fputs("\n## ", out);
	man_text(e->name, out);
	fputs("\n\n", out);
	man_text(e->help, out);
	fputs("\n", out);
}

static void man_option(struct conf_at at, FILE *out)
{
	const struct conf_entry *e = at.entry;
	char flag[160], expected[256];

	conf_flag_name(at, flag, sizeof(flag));
	conf_expected(e, expected, sizeof(expected));
	fputs("\n*", out);
	man_text(flag, out);
	fputs("* (", out);
	man_text(e->name, out);
	fputs(")\n\t", out);
	man_text(e->help, out);
	fputs(". Values: ", out);
	man_text(expected, out);
	fputs(". Default: ", out);
	man_text(default_text(e), out);
	fputs(change_text(e, ". A reload applies changes.\n", ".\n"), out);
}

static void man_status(int status, const char *help, const char *remedy, FILE *out)
{
	fprintf(out, "\n*%d*\n\t", status);
	man_text(help, out);
	fputs(remedy[0] ? ". Remedy: " : "", out);
	man_text(remedy, out);
	fputs(".\n", out);
}

void rp_conf_help_man(FILE *out)
{
	fputs("ringpostd(8)\n\n# NAME\n\nringpostd - work-queue and job dispatcher with the etcd v3 API\n\n"
	      "# SYNOPSIS\n\n*ringpostd* [*--config* _FILE_] [*--flag*=_value_]...\n\n"
	      "# DESCRIPTION\n\n"
	      "*ringpostd* accepts messages and jobs through the etcd v3 API and delivers each of them at least once\n"
	      "to one consumer, on this host or on another node. Without a configuration it runs as a standalone\n"
	      "node on localhost:2379, and serves NATS clients on localhost:4222.\n\n"
	      "# OPTIONS\n",
		out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(request_flags); i++) {
		fputs("\n*", out);
		man_text(request_flags[i].flag, out);
		fputs("*\n\t", out);
		man_text(request_flags[i].help, out);
		fputs("\n", out);
	}
	fputs("\n# CONFIGURATION\n\nEvery option of the configuration file is also a flag. Flags override the file.\n",
		out);
	each_option(man_head, man_option, out);
	fputs("\n# EXIT STATUS\n", out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		man_status(statuses[i].status, statuses[i].help, statuses[i].remedy, out);
	fputs("\n# SIGNALS\n\n*SIGTERM*, *SIGINT*\n"
	      "\tWait until the stop is safe, and then transfer the queues to other nodes. Each step takes at most\n"
	      "\t*stop.grace\\_ms*. A further signal ends the current step.\n\n"
	      "*SIGHUP*\n\tRead the configuration file, the flags and the certificates again, and apply the changes to\n"
	      "\treloadable options. Changes that require a restart are logged. If there is an error, nothing\n"
	      "\tchanges. *ringpostctl reload* does the same and prints the result.\n\n"
	      "# FILES\n\n_config.yml_\n\tThe default configuration file, in the working directory.\n\n"
	      "_/run/dpdk/ringpost-<uuid>_\n\tDPDK's runtime files. The node removes them when it starts and when it stops.\n",
		out);
	fputs("\n# SEE ALSO\n\n*ringpostctl*(1), *etcdctl*(1)\n", out);
}
