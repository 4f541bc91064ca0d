/* SPDX-License-Identifier: Apache-2.0 */

/* Prints ringperf's help texts and its man page from the tables of modes and options. */

#include <stdio.h>
#include <string.h>

#include <base/util/help_text.h>
#include <base/util/units.h>

#include "help.h"

/** The column in which the description of an option begins. */
#define OPTION_COLUMN 30

#define OVERVIEW                                                                                       \
	"ringperf runs one mode and reports the result. Without a mode, ringperf starts a shell with " \
	"the commands of DPDK's testpmd, which the command help lists."
#define EAL                                                                                             \
	"Before --, ringperf accepts EAL arguments as testpmd does. --vdev and -a name the ports. Of "  \
	"the CPUs of -l or -c, the first runs the main thread and the next ones run the lcores of "     \
	"--nb-cores. --forward-mode is another way to name the mode. Only the modes udp, io, macswap, " \
	"txonly and rxonly use several queues and lcores."
#define LATENCY                                                                                             \
	"With --rate, operations follow a fixed schedule. The corrected latency counts from the scheduled " \
	"time, and the raw latency from the actual start. A reported percentile has a sample above it."
#define EXIT_STATUS                                                                                   \
	"The exit status is 0 on success, 1 if a run failed, lost messages or missed its rate, 2 "    \
	"after a usage error, and 15 if the port or the memory could not be set up. The shell exits " \
	"with 1 if any of its runs failed."

/* The groups of options, in the order of the table. A group ends where the next one begins. */
static const struct group {
	const char *first_option, *title;
	bool is_rare; /* --help only names the options. */
} groups[] = {
	{"serve", "Connection"},
	{"queue", "Load"},
	{"txpkts", "Frames"},
	{"seconds", "Duration"},
	{"device", "Network and CPUs"},
	{"vlan", "Tuning", true},
	{"json", "Output"},
	{"interactive", "Options of the shell, which also accepts those of the modes"},
};

/* Prints an empty line and a paragraph. */
static void paragraph(const char *text)
{
	putchar('\n');
	rp_help_paragraph(stdout, 0, text);
}

/* Returns the group of option number `n`. */
static const struct group *group_of(unsigned n)
{
	const struct group *g = groups;

	for (unsigned i = 1; i <= n && g + 1 < groups + RP_ARRAY_SIZE(groups); i++) {
		if (strcmp(perf_option_at(i)->name, g[1].first_option) == 0)
			g++;
	}
	return g;
}

static void print_option(const struct perf_option *o)
{
	char term[96];

	snprintf(term, sizeof(term), "--%s%s%s", o->name, o->argument ? " " : "",
		o->argument ? o->argument : "");
	rp_help_item(stdout, term, OPTION_COLUMN, o->text);
}

static void print_options(const char *mode, bool describes_all)
{
	const struct group *printed = NULL;
	char rare[512] = "";

	for (unsigned i = 0; perf_option_at(i); i++) {
		const struct perf_option *o = perf_option_at(i);
		const struct group *g = group_of(i);
		size_t length = strlen(rare);

		if (!perf_option_applies(o, mode))
			continue;
		if (g->is_rare && !describes_all) {
			snprintf(rare + length, sizeof(rare) - length, " --%s", o->name);
			continue;
		}
		if (g != printed)
			printf("\n%s:\n", g->title);
		printed = g;
		print_option(o);
	}
	if (rare[0] == '\0')
		return;
	printf("\nOther options, which `ringperf %s --help-all` describes:\n", mode);
	rp_help_paragraph(stdout, 2, rare + 1);
}

void perf_help(const struct perf_mode *mode, bool describes_all)
{
	if (mode) {
		printf("usage: ringperf %s%s [OPTION]...\n\n%s.\n",
			mode->needs == PERF_NEEDS_SOCKETS ? "" : "[EAL ARGUMENT... --] ",
			mode->name, mode->text);
		if (mode->details)
			paragraph(mode->details);
		if (mode->measures && mode != &perf_mode_line_rate) {
			printf("\nLatency: %s.\n", mode->measures);
			paragraph(LATENCY);
		}
		print_options(mode->name, describes_all);
		return;
	}
	printf("usage: ringperf [EAL ARGUMENT... --] [MODE] [OPTION]...\n"
	       "       ringperf MODE --help | --help-all\n"
	       "       ringperf --version\n");
	paragraph(OVERVIEW);
	printf("\nModes:\n");
	for (unsigned i = 0; (mode = perf_mode_at(i)) != NULL; i++)
		printf("  %-11s %s\n", mode->name, mode->text);
	print_options(PERF_SHELL, describes_all);
	paragraph(EAL);
	paragraph(EXIT_STATUS);
}

/* ---- The man page ---- */

/* Prints text between two pieces of markup, and escapes scdoc's markup characters in the text. */
static void man_text(const char *before, const char *text, const char *after)
{
	fputs(before, stdout);
	for (; *text; text++) {
		if (strchr("_*\\<>#[]|~", *text))
			putchar('\\');
		putchar(*text);
	}
	fputs(after, stdout);
}

static void man_option(const struct perf_option *o)
{
	const char *separator = " Modes: ";
	const struct perf_mode *mode;

	man_text("\n*--", o->name, "*");
	if (o->argument)
		man_text(" _", o->argument, "_");
	man_text("\n\t", o->text, ".");
	for (unsigned i = 0; (mode = perf_mode_at(i)) != NULL; i++)
		if (perf_option_applies(o, mode->name)) {
			man_text(separator, mode->name, "");
			separator = ", ";
		}
	puts(perf_option_applies(o, PERF_SHELL) ? " Only for the shell." : ".");
}

void perf_help_man(void)
{
	const struct perf_mode *mode;

	printf("ringperf(1)\n\n# NAME\n\nringperf - measure queues, TCP and DPDK ports\n\n"
	       "# SYNOPSIS\n\n*ringperf* [_EAL-ARGUMENT_... *--*] [_MODE_] [_OPTION_]...++\n"
	       "*ringperf* [_MODE_] *--help* | *--help-all*++\n*ringperf --version*\n\n# DESCRIPTION\n\n" OVERVIEW
	       "\n\n" EAL "\n\n" LATENCY "\n\n# MODES\n");
	for (unsigned i = 0; (mode = perf_mode_at(i)) != NULL; i++) {
		man_text("\n*", mode->name, "*\n");
		man_text("\t", mode->text, ". ");
		man_text("", mode->details ? mode->details : "", "\n");
	}
	printf("\n# OPTIONS\n");
	for (unsigned i = 0; perf_option_at(i); i++)
		man_option(perf_option_at(i));
	printf("\n# EXIT STATUS\n\n" EXIT_STATUS
	       "\n\n# SEE ALSO\n\n*ringperf-plot*(1), *ringpostd*(8), *ringpostctl*(1)\n");
}
