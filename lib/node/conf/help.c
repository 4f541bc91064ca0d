/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Generates the descriptions of the options from options.def: --help, --help-all, the page
 * docs/reference/configuration.md and the manual page ringpostd(8).
 */

#include "conf_priv.h"

#include <string.h>

#include <base/util/assert.h>
#include <base/util/help_text.h>

/* The column of the descriptions in --help, and their indentation in --help-all. */
#define HELP_COLUMN 34
#define HELP_ALL_INDENT 6

static const struct {
	const char *flag, *help;
} request_flags[] = {
	{"--config FILE", "Read the configuration from FILE (default: ./config.yml)"},
	{"--default-FLAG VALUE", "Change the default of --FLAG, which the file overrides"},
	{"--check-config", "Report what would stop a start on this host and exit"},
	{"--dump-config", "Print every value with its origin and exit"},
	{"--dry-run", "Print the CPUs and the memory that the node would use and exit"},
	{"--version", "Print the version and exit"},
	{"--help", "Print the most common options and exit"},
	{"--help-all", "Print all options and exit"},
};

/* The options in --help, which also begin the reference. An entry without a flag is a heading. */
static const struct {
	const char *flag, *help;
} common_flags[] = {
	{NULL, "Node"},
	{"--name NAME", "The name of this node (default: default)"},
	{"--data-dir DIR", "Keep keys and durable queues in DIR, and replicate them by Raft"},
	{"--admin-socket PATH", "The unix socket on which ringpostctl needs no login"},
	{"--log-level LEVEL", "error, warning, info (the default), debug or trace"},
	{NULL, "Clients"},
	{"--listen-client-urls URL,...",
		"The addresses for etcd clients (default: localhost:2379)"},
	{"--nats-listen HOST:PORT,...",
		"The addresses for NATS and the SDKs (default: localhost:4222)"},
	{"--shm-socket PATH", "The unix socket for programs that use libringpost"},
	{"--metrics-listen HOST:PORT", "An additional address for /metrics and the health checks"},
	{NULL, "Cluster (`ringpostctl init` writes the files of a secured cluster)"},
	{"--initial-cluster NAME=URL,...", "The names and peer URLs of all members"},
	{"--listen-peer-urls URL,...", "The addresses for the other members"},
	{"--links-secret-file FILE", "The secret with which the nodes authenticate each other"},
	{NULL, "Security"},
	{"--tls-cert-file FILE", "The certificate for https client URLs"},
	{"--tls-key-file FILE", "The private key of that certificate"},
	{"--auth-required", "Make every client log in"},
	{"--auth-root-password-file FILE", "The password of the user root"},
	{NULL, "Resources"},
	{"--limits-queue-memory-bytes N", "The memory for all queued messages, such as 4GiB"},
	{"--shards-cpus LIST", "The CPU of each shard, such as 1-3,5"},
	{"--ports-device DEVICE", "A NIC for DPDK, such as 0000:03:00.0 (default: kernel sockets)"},
	{"--ports-ipv4 ADDRESS/LENGTH", "The address of that NIC"},
};

static const struct {
	const char *title, *man_title, *text;
} uses[] = {
	[CONF_OPERATOR] = {"Options for operators", "OPTIONS FOR OPERATORS",
		"These options describe a deployment."},
	[CONF_TUNING] = {"Options for tuning", "OPTIONS FOR TUNING",
		"Change these options only if a measurement, a test or a guide gives a reason."},
};

static const struct {
	int status;
	const char *help, *remedy;
} statuses[] = {
	{RP_EXIT_OK, "The node stopped without losing messages, or a flag such as --help succeeded",
		""},
	{RP_EXIT_USAGE, "A flag is unknown, or its value is missing or invalid",
		"see --help-all for the flags"},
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
	{RP_EXIT_VERSION, "The release is too old or too new for the cluster version",
		"install the release that the error names"},
};

/* Prints the heading of a section or a list. */
typedef void head_fn(const struct conf_entry *e, FILE *out);
typedef void option_fn(struct conf_at at, FILE *out);

static void each_item_option(
	const struct conf_entry *list, enum conf_use use, head_fn *head, option_fn *each, FILE *out)
{
	bool has_heading = false;

	for (unsigned i = 0; i < conf_item_entries_count; i++) {
		const struct conf_entry *e = &conf_item_entries[i];

		if (e->use != use || strcmp(e->section, list->item) != 0)
			continue;
		if (!has_heading)
			head(list, out);
		has_heading = true;
		each(conf_at_item(list, 0, e), out);
	}
}

/* Calls `each` for each option of one use, and `head` before the first of a section or list. */
static void each_option(enum conf_use use, head_fn *head, option_fn *each, FILE *out)
{
	const struct conf_entry *pending_section = NULL;

	for (unsigned i = 0; i < conf_entries_count; i++) {
		const struct conf_entry *e = &conf_entries[i];

		if (e->kind == CONF_SECTION) {
			pending_section = e;
		} else if (e->kind == CONF_LIST) {
			each_item_option(e, use, head, each, out);
		} else if (e->use == use) {
			if (pending_section)
				head(pending_section, out);
			pending_section = NULL;
			each((struct conf_at){.entry = e}, out);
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
	char path[128], text[512];

	conf_path((struct conf_at){.entry = e}, path, sizeof(path));
	snprintf(text, sizeof(text), "%s%s: %s", path, e->kind == CONF_LIST ? "[]" : "", e->help);
	fputc('\n', out);
	rp_help_paragraph(out, 0, text);
}

static void help_option(struct conf_at at, FILE *out)
{
	const struct conf_entry *e = at.entry;
	char flag[160], expected[256], values[512];

	conf_flag_name(at, flag, sizeof(flag));
	conf_expected(e, expected, sizeof(expected));
	snprintf(values, sizeof(values), "(%s; default %s%s)", expected, default_text(e),
		change_text(e, "; reloadable", ""));
	rp_help_item(out, flag, HELP_ALL_INDENT, e->help);
	rp_help_paragraph(out, HELP_ALL_INDENT, values);
}

static void help_usage(FILE *out)
{
	fputs("usage: ringpostd [--config FILE] [--flag=value ...]\n\n"
	      "Runs a Ringpost node. Without options, the node runs alone and serves only this host.\n"
	      "Every option of the configuration file is also a flag: nats.listen is --nats-listen.\n"
	      "Flags override the file.\n\nGeneral:\n",
		out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(request_flags); i++)
		rp_help_item(out, request_flags[i].flag, HELP_COLUMN, request_flags[i].help);
}

void rp_conf_help(FILE *out)
{
	help_usage(out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(common_flags); i++) {
		if (common_flags[i].flag)
			rp_help_item(out, common_flags[i].flag, HELP_COLUMN, common_flags[i].help);
		else
			fprintf(out, "\n%s:\n", common_flags[i].help);
	}
	fputs("\n`ringpostd --help-all` lists all options for operators, and then those for tuning.\n",
		out);
}

void rp_conf_help_all(FILE *out)
{
	help_usage(out);
	fputs("\nTo set the entries of a list, repeat a flag or give the index, as in --ports-1-device.\n",
		out);
	for (unsigned use = 0; use < RP_ARRAY_SIZE(uses); use++) {
		fprintf(out, "\n==== %s ====\n\n%s\n\n", uses[use].title, uses[use].text);
		each_option(use, help_head, help_option, out);
	}
	fputs("\nExit status:\n", out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		fprintf(out, "  %2d  %s\n", statuses[i].status, statuses[i].help);
}

static const char markdown_introduction[] =
	"# Configuration\n\n"
	"<!-- Generated from lib/node/conf/options.def by `conf_docs markdown`. -->\n\n"
	"A node needs no configuration to serve its own host, and `ringpostctl init` writes the files of a [secured cluster](../paths/operator.md).\n"
	"For anything else, write a YAML file, and name it with `--config` or call it `config.yml` in the working directory.\n"
	"This file gives a node 8 GiB for messages, and keeps the queues whose names start with `previews` in memory:\n\n"
	"```yaml\n"
	"name: node1\n"
	"data_dir: /var/lib/ringpost\n"
	"limits:\n"
	"  queue_memory_bytes: 8 GiB\n"
	"queues:\n"
	"  policies:\n"
	"    - {match: \"previews*\", durability: memory}\n"
	"```\n\n"
	"A dot in an option's name stands for such nesting, and `[]` for the entries of a list.\n"
	"Every option is also a [flag](#flags): `limits.queue_memory_bytes` is `--limits-queue-memory-bytes`.\n"
	"Named values take any letter case, a time can have a unit as in `10s`, and `128M` is 128 MiB.\n"
	"The node expands neither `~` nor `${NAME}`, and refuses both.\n"
	"A file may have 1 MiB with its aliases expanded, 64 levels of nesting, and 1,024 anchors and aliases.\n"
	"`ringpostd --help` lists the options that operators set most often.\n"
	"`ringpostd --check-config` finds mistakes before a start, and `ringpostctl config` prints the values in use.\n\n"
	"To change a *reloadable* option, or a file that it names, run `ringpostctl reload` or send SIGHUP.\n"
	"If the new configuration has an error, nothing changes.\n"
	"The other options require a restart.\n";

static const char markdown_queue_settings[] =
	"\n"
	"## Queue settings\n\n"
	"Each queue has its own values of these settings, and [Definitions of queues](definitions.md#queue-policies) shows how to choose them.\n"
	"Set them for the whole cluster with `ringpostctl queue set`, or in an entry of `queues.policies`, as above.\n"
	"A queue can move between nodes, so give all nodes the same entries.\n"
	"Neither way needs a restart.\n\n"
	"| setting | default | values | description |\n"
	"|---|---|---|---|\n";

static const char markdown_flags[] =
	"\n"
	"## Flags\n\n"
	"A flag overrides the file.\n"
	"To set the entries of a list, repeat the flag or give the index, as in `--ports-1-device`.\n"
	"etcd's options that have no effect here cause a warning.\n\n"
	"An image or a service can supply values that the file still overrides, with the prefix `default-`, as in `--default-nats-listen`.\n"
	"Entries of `queues.policies` with that prefix follow all other entries, and apply only with `data_dir`.\n";

static bool is_policy_list(const struct conf_entry *e)
{
	return e == conf_find("queues", "policies");
}

/* Returns true if the option is also a field of a queue's definition. */
static bool is_queue_setting(struct conf_at at)
{
	return is_policy_list(at.list) && strcmp(at.entry->name, "match") != 0;
}

static void markdown_table_head(FILE *out)
{
	fputs("\n| option | default | values | description |\n|---|---|---|---|\n", out);
}

static void markdown_head(const struct conf_entry *e, FILE *out)
{
	char path[128];

	conf_path((struct conf_at){.entry = e}, path, sizeof(path));
	if (e->kind == CONF_SECTION)
		fprintf(out, "\n### `%s`: %s\n", path, e->help);
	else
		fprintf(out, "\n### `%s[]`\n\n%s.\nThe list has at most %u entries.\n", path,
			e->help, e->bound);
	if (is_policy_list(e))
		fputs("Besides `match`, an entry takes any of the [queue settings](#queue-settings).\n",
			out);
	markdown_table_head(out);
}

/* Prints nothing, for the options of several sections that share one table. */
static void markdown_no_head(const struct conf_entry *e, FILE *out)
{
}

/* Prints a Markdown table cell, escaping the bar that would end the cell. */
static void markdown_cell(const char *text, FILE *out)
{
	for (; *text; text++)
		fprintf(out, *text == '|' ? "\\%c" : "%c", *text);
}

/* Prints the valid values of an option. A number has only its range and its unit. */
static void markdown_values(const struct conf_entry *e, FILE *out)
{
	bool may_be_auto = e->type == CONF_T_U32_AUTO || e->type == CONF_T_U64_AUTO;
	const char *unit = e->type == CONF_T_BYTES ? "bytes" : e->unit;
	char expected[256];

	if (e->max > 0 && e->type != CONF_T_DURATION) {
		fprintf(out, "%s%llu–%llu%s%s", may_be_auto ? "auto, " : "",
			(unsigned long long)e->min, (unsigned long long)e->max, unit[0] ? " " : "",
			unit);
		return;
	}
	conf_expected(e, expected, sizeof(expected));
	markdown_cell(e->type == CONF_T_STR    ? "string"
		      : e->type == CONF_T_PATH ? "path"
					       : expected,
		out);
}

/* Prints the name of an option with the section and the list that contain the option. */
static void markdown_path(struct conf_at at, FILE *out)
{
	char path[128];

	conf_path((struct conf_at){.entry = at.list ? at.list : at.entry}, path, sizeof(path));
	fputs(path, out);
	if (at.list)
		fprintf(out, "[].%s", at.entry->name);
}

/* Prints the cells that follow an option's name, and ends the description with `note`. */
static void markdown_details(const struct conf_entry *e, const char *note, FILE *out)
{
	fprintf(out, " | `%s` | ", default_text(e));
	markdown_values(e, out);
	fputs(" | ", out);
	markdown_cell(e->help, out);
	fprintf(out, ".%s |\n", note);
}

static void markdown_option(struct conf_at at, FILE *out)
{
	/* The queue settings have their own table. */
	if (is_queue_setting(at))
		return;
	fputs("| `", out);
	markdown_path(at, out);
	fputc('`', out);
	markdown_details(at.entry, change_text(at.entry, " *Reloadable.*", ""), out);
}

static void markdown_queue_setting(struct conf_at at, FILE *out)
{
	if (!is_queue_setting(at))
		return;
	fprintf(out, "| `%s`", at.entry->name);
	markdown_details(at.entry, "", out);
}

void rp_conf_help_markdown(FILE *out)
{
	fputs(markdown_introduction, out);
	fputs(markdown_queue_settings, out);
	each_option(CONF_OPERATOR, markdown_no_head, markdown_queue_setting, out);
	for (unsigned use = 0; use < RP_ARRAY_SIZE(uses); use++) {
		fprintf(out, "\n## %s\n\n%s\n", uses[use].title, uses[use].text);
		markdown_table_head(out);
		each_option(use, use == CONF_TUNING ? markdown_no_head : markdown_head,
			markdown_option, out);
	}
	fputs(markdown_flags, out);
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
	for (unsigned use = 0; use < RP_ARRAY_SIZE(uses); use++) {
		fprintf(out, "\n# %s\n\n%s\n", uses[use].man_title, uses[use].text);
		each_option(use, man_head, man_option, out);
	}
	fputs("\n# EXIT STATUS\n", out);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		man_status(statuses[i].status, statuses[i].help, statuses[i].remedy, out);
	fputs("\n# SIGNALS\n\n*SIGTERM*, *SIGINT*\n"
	      "\tWait until the stop is safe, and then transfer the queues to other nodes. Each step takes at most\n"
	      "\t*stop.grace\\_ms*, but a transfer that progresses continues for up to 60 s. A further signal ends\n"
	      "\tthe current step.\n\n"
	      "*SIGHUP*\n\tRead the configuration file, the flags and the certificates again, and apply the changes to\n"
	      "\treloadable options. Changes that require a restart are logged. If there is an error, nothing\n"
	      "\tchanges. *ringpostctl reload* does the same and prints the result.\n\n"
	      "# FILES\n\n_config.yml_\n\tThe default configuration file, in the working directory.\n\n"
	      "_/run/dpdk/ringpost-<uuid>_\n\tDPDK's runtime files. The node removes them when it starts and when it stops.\n",
		out);
	fputs("\n# SEE ALSO\n\n*ringpostctl*(1), *etcdctl*(1)\n", out);
}
