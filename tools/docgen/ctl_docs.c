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

#define TABLE_END (table + RP_ARRAY_SIZE(table))

/* The paragraphs that the manual page and the Markdown page share. */
static const char description[] =
	"ringpostctl inspects and administers a Ringpost cluster through any one of its nodes, which passes\n"
	"calls on to the other nodes. The unix socket that the option admin_socket names needs no login. On a\n"
	"client URL, the caller needs the role root if authentication is on, and must be on the node's host if\n"
	"it is off. The role ringpost-monitor is enough for the commands that change nothing and show no message.\n"
	"The commands publish, consume, run, task, work and consumer remove are ordinary etcd clients: on\n"
	"any endpoint, they need a user with permissions on the queue if authentication is on. So do the queue\n"
	"commands that change or delete a definition, and backup and restore then need the role root.\n\n"
	"The commands status, doctor, links, queues, copies, consumers and top cover all nodes. A node that does\n"
	"not answer is named on standard error, or in the JSON member unanswered, and its figures are shown as a\n"
	"question mark. A command about one queue goes to the queue's dispatcher, and fails if the queue does\n"
	"not exist. The other commands act on the connected node. With --node or --local, a command asks only\n"
	"one node. The commands capture, impair, port reset and restore need a connection to the node itself.\n";
static const char jobs[] =
	"The commands run and work use jobs through etcd keys, and work with the requesters and workers of any\n"
	"other protocol. When their node drains or stops, both commands try all of --endpoints in turn and\n"
	"resume. A job survives if they find a node within queues.resume_ms, so list several nodes.\n"
	"With several endpoints, run, work and consume also leave a node that is frozen, and a node that is not\n"
	"ready while another endpoint is ready.\n\n"
	"The command run writes the chunks unchanged, without separators. A signal or a closed standard output\n"
	"cancels the job. The reply queue is named reply.UUID, or reply.NAME.UUID with --user NAME. With\n"
	"authentication on, the user needs write permission on /q/QUEUE/p/, and read and write permission on the\n"
	"prefix /q/reply.NAME. (with the last dot). A user who may not read that prefix gets the reply queue\n"
	"QUEUE.reply.UUID, which a permission for a prefix of queue names covers. Binary data travels in base64, so the default max_request_bytes\n"
	"allows a job of about 1.1 MiB. If a failover leaves the outcome of the submission unknown and no chunk\n"
	"follows, run submits the job again, so a job that has already ended can run twice. The SDKs rule that out.\n\n"
	"The command work starts COMMAND without a shell, in a process group of its own. The environment has\n"
	"RINGPOST_QUEUE, RINGPOST_MESSAGE_KEY, RINGPOST_ATTEMPT (from 1), RINGPOST_TIMEOUT_MS (the time that is\n"
	"left), RINGPOST_JOB_ID (as in job list), RINGPOST_WAITED_MS (the time since the submission) and\n"
	"RINGPOST_HEADERS (a JSON object). The two times and the id are empty for a plain message, and a task has only\n"
	"RINGPOST_WAITED_MS of the three. Output is sent as\n"
	"soon as COMMAND flushes it, and standard error is copied to that of the worker. After a cancellation or a\n"
	"deadline, the process group gets SIGTERM, and SIGKILL at most 2 s later. The slot is free only when\n"
	"COMMAND has exited, so a worker that is frozen gets no more jobs than it has slots, and none after 10 s.\n\n"
	"A non-zero exit status fails the job with the code COMMAND_FAILED and the last 1,024 bytes of standard\n"
	"error, and does not count against the worker. The status 75 (EX_TEMPFAIL) before any output rejects the\n"
	"job, which goes to another worker. The code is WORKER_ERROR if the failure is the worker's own fault:\n"
	"COMMAND cannot be started, is killed by a signal, or exits with 69 (EX_UNAVAILABLE), 126 or 127, or with\n"
	"75 after some output. Faults and rejections count towards the worker's ejection.\n\n"
	"With --ready, the worker runs CHECK with /bin/sh, and again one second after each end. The worker takes\n"
	"new jobs only while the last CHECK has exited with 0 within 5 s, and its running jobs always continue. If\n"
	"the output of CHECK begins with the line slots=N, that number replaces --slots. For example,\n"
	"--ready 'curl -fsS localhost:8000/health' waits for a model server.\n\n"
	"After SIGTERM, SIGINT or SIGHUP, the worker takes no new jobs, finishes the running ones and exits with 0.\n"
	"A second signal stops the commands, and the worker exits with 1.\n";
static const char tasks[] =
	"The task commands use etcd keys. When a task command loses its node, the command tries all of --endpoints\n"
	"in turn until its --timeout. A submission is repeated with the same id, so the task is created only once.\n"
	"If no node has confirmed the submission in time, the error names the id. A signal does not cancel the task.\n"
	"With authentication on, the submitter needs write permission on /q/QUEUE/p/. Any other user needs read\n"
	"permission on /q/QUEUE/t/ to read or cancel the task.\n\n"
	"The command work also runs COMMAND for tasks and plain messages. For a task, RINGPOST_MESSAGE_KEY is the\n"
	"id, the standard output is the result, and any output restarts the queue's ack timeout. A result that\n"
	"exceeds its limit or max_request_bytes fails the task with TOO_LARGE. A cancellation stops COMMAND as for\n"
	"a job. On a durable queue, COMMAND runs on through a failover. For a plain message, COMMAND writes to the\n"
	"standard output of the worker.\n\n"
	"The exit status 0 completes the task or acknowledges the message. The status 65 (EX_DATAERR) fails the\n"
	"task for good with the code COMMAND_FAILED, and dead-letters or parks the message. Any other status asks\n"
	"for another attempt, after a random delay whose limit doubles from 1 s to 60 s. To choose the delay,\n"
	"COMMAND ends its standard error with the line retry_after=SECONDS, and exits with 75 (EX_TEMPFAIL). The\n"
	"reason of a failure has the status and the end of standard error.\n";
static const char environment[] =
	"The options from --endpoints to --command-timeout have the names that etcdctl uses. If the command\n"
	"line lacks one of these options, ringpostctl reads the variable RINGPOSTCTL_NAME or else ETCDCTL_NAME.\n"
	"NAME is the option in upper case with underscores, as in ETCDCTL_ENDPOINTS and ETCDCTL_DIAL_TIMEOUT.\n";
static const char json_rules[] =
	"With --json, a command prints an object with the members kind, version and, except for consume, node. The version\n"
	"changes when a member is removed or changes its meaning, but not when a member is added. Node ids\n"
	"are hexadecimal strings, as etcdctl member list prints them. Message and job ids are decimal strings.\n";
static const char *const statuses[] = {
	"Success.",
	"The node is unreachable or the command failed; the reason is on standard error. Or doctor has found a problem, or the job of run or the task of task result has failed.",
	"The command line is invalid.",
	"The command backup has saved a partial backup; standard error names what is missing.",
	"The --timeout of task result has passed without an outcome.",
};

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
	fputs("\n# OPTIONS\n", stdout);
	for (; !e->words; e++)
		man_option(e);
	fputs("\n# COMMANDS\n", stdout);
	for (; e < TABLE_END; e++) {
		if (!e->words) {
			man_option(e);
			continue;
		}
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

/* Prints a table of the options from `o` up to the next command, and links to their schemas. */
static void markdown_options(const struct entry *o)
{
	static const char marker[] = "(schema: ";

	if (o < TABLE_END && !o->words)
		fputs("\n| option | description |\n|---|---|\n", stdout);
	for (; o < TABLE_END && !o->words; o++) {
		const char *schema = strstr(o->help, marker);

		printf("| `%s%s%s%s%s` | ", o->short_name,
			o->short_name[0] && o->long_name[0] ? ", " : "", o->long_name,
			o->arguments[0] ? " " : "", o->arguments);
		if (schema) {
			const char *file = schema + strlen(marker);

			printf("%.*s([schema](schema/%.*s)) |\n", (int)(schema - o->help), o->help,
				(int)strcspn(file, ")"), file);
		} else {
			printf("%s |\n", o->help);
		}
	}
}

void ctl_markdown(void)
{
	printf("# ringpostctl\n\nThis page is generated from `app/ringpostctl/commands.def` by `conf_docs ctl-markdown`.\n\n"
	       "```\nringpostctl [OPTION...] COMMAND [ARGUMENT...]\n```\n\n%s\n"
	       "Tables show a node by its name. A node whose name is unknown or not unique is shown by its id.\n"
	       "The [glossary](glossary.md) defines the terms in the output.\n\n## Options of all commands\n",
		description);
	markdown_options(table);
	printf("\n%s\n## Commands\n", environment);
	for (const struct entry *e = table; e < TABLE_END; e++) {
		if (!e->words)
			continue;
		printf("\n### %s\n\n`ringpostctl %s%s%s`\n\n%s.\n", e->words, e->words,
			e->arguments[0] ? " " : "", e->arguments, e->help);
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

/* Prints the shell variables that list the global options, and those of them that take a value. */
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
