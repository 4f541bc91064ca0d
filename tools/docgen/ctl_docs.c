/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Generates the manual page, the Markdown reference and the bash completion of ringpostctl from
 * app/ringpostctl/commands.def.
 */

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include <base/util/log.h>
#include <base/util/units.h>

#include "ctl_docs.h"

/**
 * The lines of commands.def. `words` is NULL for an option, which belongs to the preceding command.
 * The options before the first command are global.
 */
static const struct entry {
	const char *words;
	const char *arguments, *short_name, *long_name, *help;
} table[] = {
#define RP_COMMAND(words, arguments, function, help) {words, arguments, "", "", help},
#define RP_OPTION(short_name, long_name, value, help) {NULL, value, short_name, long_name, help},
#include "../../app/ringpostctl/commands.def"
};

/** The groups of commands, each followed by its commands. An entry has one of the two members. */
static const struct {
	const char *title, *words;
} outline[] = {
#define RP_GROUP(title, use) {title, NULL},
#define RP_COMMAND(words, arguments, function, help) {NULL, words},
#include "../../app/ringpostctl/commands.def"
};

#define TABLE_END (table + RP_ARRAY_SIZE(table))

/* The paragraphs that the manual page and the Markdown page share. */
static const char description[] =
	"ringpostctl sends work to a cluster, shows what the cluster does, and administers it.\n"
	"When something is wrong, start with the command doctor, and then use queue show for the queue concerned.\n"
	"To try a queue without writing a program, start a worker with the command work, and send it a job with run.\n\n"
	"On a node's host, ringpostctl finds a node with the default addresses by itself.\n"
	"From elsewhere, give --endpoints, and for a secured cluster also --cacert and --user.\n"
	"Any node will do, because a command about one queue goes to the node that has the queue.\n"
	"The commands status, doctor, links, queues, copies, consumers and top cover all nodes, and show a question mark for a node that does not answer.\n"
	"Commands about one node, such as drain and reload, act on the connected node, or on the one that --node names.\n"
	"For capture, impair and port reset, connect to the node itself.\n";
static const char permissions[] =
	"To watch a cluster, the role ringpost-monitor is enough.\n"
	"That role allows doctor, safe-to-stop, config, stats, and the commands that show nodes, links, queues and consumers.\n\n"
	"To administer a cluster, log in with the role root, or use the unix socket of the option admin_socket, which needs no login.\n"
	"The commands backup and member need root even there.\n"
	"While authentication is off, local callers count as root, and others as ringpost-monitor.\n\n"
	"To use a queue, log in as a user with permissions on that queue, even on the unix socket.\n"
	"That applies to publish, consume, run, task, work and consumer remove, and to changing a definition or removing a queue.\n"
	"These commands are ordinary etcd clients, and do not take --node.\n"
	"As with the SDKs, publish, task submit, run, consume and work create the queue that they name.\n";
static const char jobs[] =
	"When their node drains, stops or freezes, run and work try all of --endpoints and resume.\n"
	"A job survives if they find a node within queues.resume_ms, so list several nodes.\n\n"
	"A signal or a closed standard output cancels the job of run.\n"
	"The response comes through a temporary queue, which is never durable and ends with the command.\n"
	"With --user NAME, the user needs write permission on /q/QUEUE/p/, and read and write permission on the prefix /q/reply.NAME. or /q/QUEUE.reply. (with the last dot).\n"
	"The default max_request_bytes allows about 1.1 MiB of binary data.\n"
	"After a failover, run may submit a job again that has already ended, which the SDKs never do.\n\n"
	"The command work starts COMMAND without a shell, and sends its output as soon as COMMAND flushes it.\n"
	"The environment has RINGPOST_QUEUE, RINGPOST_MESSAGE_KEY, RINGPOST_ATTEMPT (from 1) and RINGPOST_HEADERS (a JSON object).\n"
	"A job or task also has RINGPOST_WAITED_MS, and a job has RINGPOST_JOB_ID and RINGPOST_TIMEOUT_MS (the time that is left).\n"
	"RINGPOST_IDEMPOTENT is `true` for an idempotent job.\n"
	"Neither COMMAND nor the check of --ready inherits a login of Ringpost's programs, etcdctl or nats, such as ETCDCTL_USER or NATS_PASSWORD.\n"
	"After a cancellation or a deadline, the process group of COMMAND gets SIGTERM, and SIGKILL at most 2 s later.\n"
	"If ringpostctl itself is killed, the process group of each running COMMAND gets SIGKILL.\n\n"
	"A non-zero exit status fails the job with the code COMMAND_FAILED and about the last 1 KiB of standard error.\n"
	"The status 75 before any output rejects the job, which goes to another worker.\n"
	"The code is WORKER_ERROR if COMMAND cannot start, is killed by a signal, or exits with 69, 126 or 127, or with 75 after some output.\n"
	"Only such faults and rejections count towards the worker's ejection.\n\n"
	"The CHECK of --ready must exit with 0 within 5 s, and running jobs continue if it fails.\n"
	"After SIGTERM, SIGINT or SIGHUP, the worker finishes its running jobs and exits with 0.\n"
	"A second signal stops the jobs, and the worker exits with 1.\n";
static const char tasks[] =
	"A task command that loses its node tries all of --endpoints until its --timeout.\n"
	"A repeated submission has the same id, so the task is created only once.\n"
	"A signal does not cancel the task.\n"
	"All commands need the rights to the task's key, and list, --all, --code and --function those to all tasks of the queue.\n\n"
	"When work runs a task, RINGPOST_MESSAGE_KEY is the id, and any output restarts the queue's ack timeout.\n"
	"A result that exceeds its limit or max_request_bytes fails the task with TOO_LARGE.\n"
	"For a plain message, COMMAND writes to the standard output of the worker.\n\n"
	"The exit status 0 completes the task or acknowledges the message.\n"
	"The status 65 fails the task for good, and dead-letters or parks the message.\n"
	"Any other status asks for another attempt, after a backoff that doubles from 1 s.\n"
	"The task's reason has the end of standard error, and if that is long, its traceback has the last 4 KiB.\n"
	"To choose the delay, COMMAND ends its standard error with the line retry_after=SECONDS, and exits with 75.\n";
static const char environment[] =
	"The options from --endpoints to --command-timeout can also come from the variable RINGPOSTCTL_NAME or else ETCDCTL_NAME, as in ETCDCTL_DIAL_TIMEOUT.\n";
static const char json_rules[] =
	"With --json, a command prints an object with the members kind, version and, except for consume, node.\n"
	"The version changes when a member is removed or changes its meaning.\n"
	"Node ids are hexadecimal strings, and message and job ids are decimal strings.\n";
static const char *const statuses[] = {
	"Success.",
	"The command, its job or its task has failed, or doctor has found a problem.",
	"The command line is invalid.",
	"The command backup has saved a partial backup; standard error names what is missing.",
	"The --timeout of task result has passed without an outcome.",
};

/* Returns the title of the group that begins with a command, or NULL. */
static const char *group_begun_by(const struct entry *command)
{
	for (unsigned i = 1; i < RP_ARRAY_SIZE(outline); i++) {
		if (outline[i].words && strcmp(outline[i].words, command->words) == 0)
			return outline[i - 1].title;
	}
	return NULL;
}

/* Prints text for scdoc, escaping the characters that scdoc treats as markup. */
static void man_text(const char *text)
{
	for (const char *p = text; *p; p++) {
		/* A hyphen at the start of a line would begin a list. */
		bool begins_list = *p == '-' && p > text && p[-1] == '\n';

		if (begins_list || strchr("_*\\<>#[]|~", *p))
			putchar('\\');
		putchar(*p);
	}
}

static void man_bold(const char *text)
{
	putchar('*');
	man_text(text);
	putchar('*');
}

static void man_option(const struct entry *o)
{
	fputs("\n\t", stdout);
	if (o->short_name[0])
		man_bold(o->short_name);
	if (o->short_name[0] && o->long_name[0])
		fputs(", ", stdout);
	if (o->long_name[0])
		man_bold(o->long_name);
	if (o->arguments[0]) {
		fputs(" _", stdout);
		man_text(o->arguments);
		fputs("_", stdout);
	}
	fputs("++\n\t", stdout);
	man_text(o->help);
	fputs("\n", stdout);
}

void ctl_man(void)
{
	const struct entry *e = table;

	fputs("ringpostctl(1)\n\n# NAME\n\nringpostctl - inspect and administer a Ringpost cluster\n\n"
	      "# SYNOPSIS\n\n*ringpostctl* [_OPTION_...] _COMMAND_ [_ARGUMENT_...]\n\n# DESCRIPTION\n\n",
		stdout);
	man_text(description);
	fputs("\n# PERMISSIONS\n\n", stdout);
	man_text(permissions);
	fputs("\n# OPTIONS\n", stdout);
	for (; !e->words; e++)
		man_option(e);
	fputs("\n# COMMANDS\n", stdout);
	for (; e < TABLE_END; e++) {
		if (!e->words) {
			man_option(e);
			continue;
		}
		if (group_begun_by(e))
			printf("\n## %s\n", group_begun_by(e));
		fputs("\n", stdout);
		man_bold(e->words);
		if (e->arguments[0]) {
			fputs(" ", stdout);
			man_text(e->arguments);
		}
		fputs("\n\t", stdout);
		man_text(e->help);
		fputs("\n", stdout);
	}
	fputs("\n# JOBS\n\n", stdout);
	man_text(jobs);
	fputs("\n# TASKS\n\n", stdout);
	man_text(tasks);
	fputs("\n# ENVIRONMENT\n\n", stdout);
	man_text(environment);
	fputs("\n# JSON\n\n", stdout);
	man_text(json_rules);
	fputs("\n# EXIT STATUS\n", stdout);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		printf("\n*%u*\n\t%s\n", i, statuses[i]);
	fputs("\n# SEE ALSO\n\n*ringpostd*(8), *etcdctl*(1)\n", stdout);
}

/* Prints a help text with one sentence on a line. `indent` precedes each further line. */
static void markdown_sentences(const char *text, const char *indent)
{
	for (const char *end = strstr(text, ". "); end; end = strstr(text, ". ")) {
		printf("%.*s.\n%s", (int)(end - text), text, indent);
		text = end + strlen(". ");
	}
	printf("%s.\n", text);
}

/* Prints a list of the options from `o` up to the next command, and links to their schemas. */
static void markdown_options(const struct entry *o)
{
	static const char marker[] = "(schema: ";

	if (o < TABLE_END && !o->words)
		putchar('\n');
	for (; o < TABLE_END && !o->words; o++) {
		const char *schema = strstr(o->help, marker);

		printf("* `%s%s%s%s%s`: ", o->short_name,
			o->short_name[0] && o->long_name[0] ? ", " : "", o->long_name,
			o->arguments[0] ? " " : "", o->arguments);
		if (schema) {
			const char *file = schema + strlen(marker);

			printf("[%.*s](schema/%.*s).\n", (int)(schema - o->help) - 1, o->help,
				(int)strcspn(file, ")"), file);
		} else {
			markdown_sentences(o->help, "  ");
		}
	}
}

void ctl_markdown(void)
{
	printf("# ringpostctl\n\n<!-- Generated from app/ringpostctl/commands.def by `conf_docs ctl-markdown`. -->\n\n"
	       "```\nringpostctl [OPTION...] COMMAND [ARGUMENT...]\n```\n\n%s\n"
	       "## Permissions\n\n%s\n## Options of all commands\n",
		description, permissions);
	markdown_options(table);
	printf("\n%s", environment);
	for (const struct entry *e = table; e < TABLE_END; e++) {
		if (!e->words)
			continue;
		if (group_begun_by(e))
			printf("\n## %s\n", group_begun_by(e));
		printf("\n### `%s%s%s`\n\n", e->words, e->arguments[0] ? " " : "", e->arguments);
		markdown_sentences(e->help, "");
		markdown_options(e + 1);
	}
	printf("\n## Jobs\n\n%s", jobs);
	printf("\n## Tasks\n\n%s", tasks);
	printf("\n## JSON\n\n%s\n## Exit status\n\n| status | meaning |\n|---|---|\n", json_rules);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(statuses); i++)
		printf("| %u | %s |\n", i, statuses[i]);
}

/* Returns how the script completes a value: as a file, as a log level, or not at all. */
static const char *kind_of(const char *value)
{
	return strstr(value, "FILE") ? "file" : strstr(value, "LEVEL") ? "level" : "none";
}

static void bash_commands(void)
{
	fputs("\tlocal commands=(", stdout);
	for (const struct entry *e = table; e < TABLE_END; e++)
		if (e->words)
			printf(" '%s'", e->words);
	fputs(")\n", stdout);
}

/* Prints the shell assignments that describe the options and the argument of one command. */
static void bash_options(const struct entry *e)
{
	fputs("\t\toptions='", stdout);
	for (const struct entry *o = e + 1; o < TABLE_END && !o->words; o++)
		printf("%s%s%s%s", o->short_name[0] ? " " : "", o->short_name,
			o->long_name[0] ? " " : "", o->long_name);
	fputs("'\n", stdout);
	printf("\t\targument=%s\n", kind_of(e->arguments));
	fputs("\t\tvalues='", stdout);
	for (const struct entry *o = e + 1; o < TABLE_END && !o->words; o++) {
		const char *names[] = {o->short_name, o->long_name};

		for (unsigned i = 0; i < 2 && o->arguments[0]; i++)
			if (names[i][0])
				printf(" %s:%s", names[i], kind_of(o->arguments));
	}
	fputs(" '\n", stdout);
}

static void bash_levels(void)
{
	static const enum rp_log_level levels[] = {
		RP_LOG_ERROR, RP_LOG_WARNING, RP_LOG_INFO, RP_LOG_DEBUG, RP_LOG_TRACE};

	fputs("\tlocal levels='", stdout);
	for (unsigned l = 0; l < RP_ARRAY_SIZE(levels); l++)
		printf("%s%s", l ? " " : "", rp_log_level_name(levels[l]));
	fputs("' components='", stdout);
	for (unsigned s = 0; s < RP_LOG_COMPONENT_COUNT; s++)
		printf("%s%s=", s ? " " : "", rp_log_component_name((enum rp_log_component)s));
	fputs("'\n", stdout);
}

/* Prints the shell variables that list all global options, and the options with a value. */
static void bash_global_options(void)
{
	fputs("\tlocal global='", stdout);
	for (const struct entry *o = table; !o->words; o++)
		printf(" %s", o->long_name);
	fputs("'\n\tlocal global_values='", stdout);
	for (const struct entry *o = table; !o->words; o++)
		if (o->arguments[0])
			printf(" %s:%s", o->long_name, kind_of(o->arguments));
	fputs(" --endpoint:none '\n", stdout);
}

void ctl_bash(void)
{
	fputs("# SPDX-License-Identifier: Apache-2.0\n"
	      "# Bash completion for ringpostctl, generated from its table of commands.\n\n"
	      "_ringpostctl()\n{\n"
	      "\tlocal cur=${COMP_WORDS[COMP_CWORD]} prev=${COMP_WORDS[COMP_CWORD-1]}\n"
	      "\tlocal typed='' command='' options='' argument=none values=' '\n"
	      "\tlocal i word kind offer=''\n",
		stdout);
	bash_commands();
	bash_global_options();
	bash_levels();
	fputs("\tCOMPREPLY=()\n"
	      "\tfor ((i = 1; i < COMP_CWORD; i++)); do\n"
	      "\t\tword=${COMP_WORDS[i]}\n"
	      "\t\tif [[ $word == -- && $command == work ]]; then\n"
	      "\t\t\t((i + 1 == COMP_CWORD)) && kind=-c || kind=-f\n"
	      "\t\t\tCOMPREPLY=($(compgen $kind -- \"$cur\"))\n"
	      "\t\t\tcompopt -o filenames 2>/dev/null\n"
	      "\t\t\treturn\n"
	      "\t\telif [[ $global_values == *\" $word:\"* ]]; then\n"
	      "\t\t\t((i++))\n"
	      "\t\t\t# Bash splits words at colons, so skip the remaining pieces of an address.\n"
	      "\t\t\twhile [[ ${COMP_WORDS[i+1]} == : ]]; do ((i += 2)); done\n"
	      "\t\telif [[ $word != -* && -z $command ]]; then\n"
	      "\t\t\ttyped+=\"${typed:+ }$word\"\n"
	      "\t\t\tfor word in \"${commands[@]}\"; do\n"
	      "\t\t\t\t[[ $word == \"$typed\" ]] && command=$typed\n"
	      "\t\t\tdone\n"
	      "\t\tfi\n"
	      "\tdone\n"
	      "\tcase $command in\n",
		stdout);
	for (const struct entry *e = table; e < TABLE_END; e++) {
		if (!e->words)
			continue;
		printf("\t'%s')\n", e->words);
		bash_options(e);
		fputs("\t\t;;\n", stdout);
	}
	fputs("\tesac\n"
	      "\tkind=$argument options+=$global values+=$global_values\n"
	      "\t[[ $values == *\" $prev:\"* ]] && kind=${values#*\" $prev:\"} && kind=${kind%% *} && options=''\n"
	      "\tif [[ -z $command && $cur != -* && -n $options ]]; then\n"
	      "\t\tfor word in \"${commands[@]}\"; do\n"
	      "\t\t\tif [[ -z $typed ]]; then\n"
	      "\t\t\t\toffer+=\" ${word%% *}\"\n"
	      "\t\t\telif [[ $word == \"$typed \"* ]]; then\n"
	      "\t\t\t\tword=${word#\"$typed \"}\n"
	      "\t\t\t\toffer+=\" ${word%% *}\"\n"
	      "\t\t\tfi\n"
	      "\t\tdone\n"
	      "\telif [[ $cur == -* ]]; then\n"
	      "\t\toffer=$options\n"
	      "\telif [[ $kind == level ]]; then\n"
	      "\t\toffer=\"$levels $components\"\n"
	      "\t\t# Bash also splits words at the equals sign.\n"
	      "\t\t[[ $cur == '=' || $prev == '=' ]] && offer=$levels && cur=${cur#=}\n"
	      "\t\tcompopt -o nospace 2>/dev/null\n"
	      "\telif [[ $kind == file ]]; then\n"
	      "\t\tCOMPREPLY=($(compgen -f -- \"$cur\"))\n"
	      "\t\tcompopt -o filenames 2>/dev/null\n"
	      "\t\treturn\n"
	      "\tfi\n"
	      "\tCOMPREPLY=($(compgen -W \"$offer\" -- \"$cur\"))\n"
	      "}\n"
	      "complete -F _ringpostctl ringpostctl\n",
		stdout);
}
