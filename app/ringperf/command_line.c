/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads ringperf's command line. The EAL arguments before "--" are translated into options where
 * possible, because the port layer builds EAL's real command line.
 */

#include <getopt.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_version.h>

#include <base/util/edit_distance.h>

#include "command_line.h"
#include "help.h"
#include "ports.h"
#include "testpmd.h"

#define OPTIONS_MAX 96
#define OPTIONS_OUTSIDE_TABLE 5

/**
 * The getopt values of the options that are not in the table. The table's values are its indexes.
 */
enum {
	OPTION_HELP = 'h',
	OPTION_FORWARD_MODE = 256,
	OPTION_HELP_ALL,
	OPTION_VERSION,
	OPTION_MAN,
	OPTION_TABLE,
};

__attribute__((format(printf, 1, 2))) static int usage_error(const char *format, ...)
{
	va_list args;

	va_start(args, format);
	fputs("ringperf: ", stderr);
	vfprintf(stderr, format, args);
	fputc('\n', stderr);
	va_end(args);
	return -1;
}

static int set_option(struct perf_options *o, const char *name, const char *text)
{
	const char *expected = perf_option_set(o, name, text);

	return expected ? usage_error("--%s: invalid value %s; expected %s", name, text, expected)
			: 0;
}

static int set_mode(struct perf_options *o, const char *name)
{
	if (o->mode)
		return usage_error(
			"unexpected argument %s; the mode is already %s", name, o->mode->name);
	o->mode = perf_mode_find(name);
	if (!o->mode && perf_testpmd_mode(name))
		return usage_error(
			"testpmd's mode %s is not available; %s", name, perf_testpmd_mode(name));
	return o->mode ? 0
		       : usage_error("unknown mode %s; did you mean %s? --help lists the modes",
				 name, perf_mode_nearest(name)->name);
}

/* ---- EAL arguments ---- */

static bool read_cpu_list(const char *text, cpu_set_t *cpus)
{
	for (char *end;; text = end + 1) {
		unsigned long first = strtoul(text, &end, 10), last = first;

		if (end == text)
			return false;
		if (*end == '-')
			last = strtoul(end + 1, &end, 10);
		if (first > last || last >= CPU_SETSIZE)
			return false;
		while (first <= last)
			CPU_SET(first++, cpus);
		if (*end != ',')
			return *end == '\0';
	}
}

static bool read_cpu_mask(const char *text, cpu_set_t *cpus)
{
	char *end;
	unsigned long long mask = strtoull(text, &end, 16);

	for (; mask != 0; mask &= mask - 1)
		CPU_SET(__builtin_ctzll(mask), cpus);
	return *end == '\0' && CPU_COUNT(cpus) > 0;
}

/* As in testpmd, the first CPU runs the main thread, and the next ones forward. */
static void assign_cpus(struct perf_options *o, const cpu_set_t *cpus, int main_cpu)
{
	for (int cpu = 0; cpu < CPU_SETSIZE; cpu++) {
		if (!CPU_ISSET(cpu, cpus))
			continue;
		if (main_cpu < 0)
			main_cpu = cpu;
		if (cpu == main_cpu)
			continue;
		CPU_SET(cpu, &o->listed_cpus);
		if (o->cpu == RP_EAL_CPU_ANY)
			o->cpu = (uint32_t)cpu;
	}
	if (main_cpu < 0)
		return;
	CPU_SET(main_cpu, &o->main_cpus);
	if (o->cpu == RP_EAL_CPU_ANY)
		o->cpu = (uint32_t)main_cpu;
}

/* Matches "NAME VALUE", "--NAME=VALUE" or "-NVALUE" at words[*at]. Returns the value, or NULL. */
static const char *value_of(char **words, int count, int *at, const char *name)
{
	const char *rest = words[*at] + strlen(name);

	if (strncmp(words[*at], name, strlen(name)) != 0)
		return NULL;
	if (*rest == '\0')
		return *at + 1 < count ? words[++*at] : "";
	if (name[1] != '-')
		return rest;
	return *rest == '=' ? rest + 1 : NULL;
}

/* Returns true for an argument that the port layer passes to EAL anyway where it applies. */
static bool is_implied(const char *word)
{
	return strcmp(word, "--no-pci") == 0 || strcmp(word, "--in-memory") == 0 ||
	       strcmp(word, "--single-file-segments") == 0 || strcmp(word, "--no-shconf") == 0 ||
	       strcmp(word, "--no-telemetry") == 0;
}

static int pass_to_eal(struct perf_options *o, const char *word)
{
	size_t length = strlen(o->eal_args), space = sizeof(o->eal_args) - length;

	if ((size_t)snprintf(o->eal_args + length, space, " %s", word) >= space)
		return usage_error(
			"the EAL arguments are longer than %zu bytes", sizeof(o->eal_args));
	return 0;
}

static int read_eal(char **words, int count, struct perf_options *o)
{
	cpu_set_t cpus = {0};
	int main_cpu = -1, rc = 0;

	for (int i = 0; i < count && rc == 0; i++) {
		const char *word = words[i], *v;
		bool valid = true;

		if ((v = value_of(words, count, &i, "--vdev")) ||
			(v = value_of(words, count, &i, "--allow")) ||
			(v = value_of(words, count, &i, "-a"))) {
			rc = set_option(o, "device", v);
		} else if ((v = value_of(words, count, &i, "-l"))) {
			valid = read_cpu_list(v, &cpus);
		} else if ((v = value_of(words, count, &i, "-c"))) {
			valid = read_cpu_mask(v, &cpus);
		} else if ((v = value_of(words, count, &i, "--main-lcore"))) {
			valid = sscanf(v, "%4d", &main_cpu) == 1 &&
				(unsigned)main_cpu < CPU_SETSIZE;
		} else if ((v = value_of(words, count, &i, "-m")) ||
			   (v = value_of(words, count, &i, "--socket-mem"))) {
			valid = sscanf(v, "%7u", &o->memory_mib) == 1;
		} else if ((v = value_of(words, count, &i, "--file-prefix"))) {
			o->file_prefix = v;
		} else if (value_of(words, count, &i, "--lcores")) {
			rc = usage_error("--lcores is not supported; name the CPUs with -l");
		} else if (strcmp(word, "--no-huge") == 0) {
			o->hugepages = RP_EAL_HUGEPAGES_OFF;
		} else if (!is_implied(word)) {
			rc = pass_to_eal(o, word);
		}
		if (!valid)
			rc = usage_error("EAL argument %s: invalid value %s", word, v);
	}
	if (rc == 0)
		assign_cpus(o, &cpus, main_cpu);
	return rc;
}

/* ---- The mode and its options ---- */

static int unknown_option(const struct option *options, char *word)
{
	const struct option *best = options;
	const char *name = word + strspn(word, "-");

	if (optopt > 0 && optopt < OPTION_FORWARD_MODE)
		return usage_error("unknown option -%c; EAL arguments go before --", optopt);
	word[strcspn(word, "=")] = '\0';
	if (optopt > 0)
		return usage_error("%s takes no value", word);
	if (perf_testpmd_flag(name))
		return usage_error(
			"testpmd's %s is not available; %s", word, perf_testpmd_flag(name));
	for (; options->name; options++)
		if (rp_edit_distance(name, options->name) < rp_edit_distance(name, best->name))
			best = options;
	if (rp_edit_distance(name, best->name) <= 2)
		return usage_error("unknown option %s; did you mean --%s?", word, best->name);
	return usage_error(
		"unknown option %s; `ringperf MODE --help` lists the options, and EAL arguments go before --",
		word);
}

/*
 * Reads the words after the EAL arguments, and sets given[N] for option N of the table. `help`
 * receives OPTION_HELP or OPTION_HELP_ALL if one is given.
 */
static int read_options(int argc, char **argv, struct perf_options *o, bool *given, int *help)
{
	struct option options[OPTIONS_OUTSIDE_TABLE + OPTIONS_MAX + 1] = {
		{"help", no_argument, NULL, OPTION_HELP},
		{"help-all", no_argument, NULL, OPTION_HELP_ALL},
		{"forward-mode", required_argument, NULL, OPTION_FORWARD_MODE},
		{"version", no_argument, NULL, OPTION_VERSION},
		{"man", no_argument, NULL, OPTION_MAN},
	};
	const struct perf_option *option;
	int value, rc = 0;

	for (int i = 0; i < OPTIONS_MAX && (option = perf_option_at(i)) != NULL; i++)
		options[OPTIONS_OUTSIDE_TABLE + i] = (struct option){
			option->name, option->argument != NULL, NULL, OPTION_TABLE + i};
	while (rc == 0 && (value = getopt_long(argc, argv, "-:hia", options, NULL)) != -1) {
		if (value >= OPTION_TABLE) {
			given[value - OPTION_TABLE] = true;
			rc = set_option(o, perf_option_at(value - OPTION_TABLE)->name, optarg);
		} else if (value == 1 || value == OPTION_FORWARD_MODE) {
			rc = set_mode(o, optarg);
		} else if (value == OPTION_VERSION) {
			printf("ringperf %s (%s)\n", RP_VERSION, rte_version());
			rc = 1;
		} else if (value == OPTION_MAN) {
			perf_help_man();
			rc = 1;
		} else if (value == ':') {
			rc = usage_error("%s requires a value", argv[optind - 1]);
		} else if (value == '?') {
			rc = unknown_option(options, argv[optind - 1]);
		}
		if (value == OPTION_HELP || value == OPTION_HELP_ALL)
			*help = value;
		o->interactive |= value == 'i';
		o->auto_start |= value == 'a';
	}
	return rc;
}

/* Refuses the options that would have no effect. The shell accepts the options of all its modes. */
static int check_given(const struct perf_options *o, const bool *given)
{
	for (unsigned i = 0; i < OPTIONS_MAX; i++) {
		const struct perf_option *option = perf_option_at(i);

		if (!given[i])
			continue;
		if (!o->interactive && !perf_option_applies(option, o->mode->name))
			return usage_error(
				"--%s has no effect in the mode %s; `ringperf %s --help` lists the options",
				option->name, o->mode->name, o->mode->name);
		if (!o->interactive && perf_option_applies(option, PERF_GENERATED) &&
			!o->mode->generates && !o->tx_first)
			return usage_error("--%s has no effect in the mode %s without --tx-first",
				option->name, o->mode->name);
		if (o->device_count == 0 && perf_option_applies(option, PERF_PORT_ONLY))
			return usage_error(
				"--%s requires a DPDK port; give --device, or --vdev or -a before --",
				option->name);
	}
	return 0;
}

/*
 * Gives each further lcore the next CPU of -l or -c, or else the next CPU that the process may use.
 * If the first lcore is not pinned, no lcore is.
 */
static int place_lcores(struct perf_options *o)
{
	bool is_listed = CPU_COUNT(&o->main_cpus) > 0;
	cpu_set_t cpus = o->listed_cpus;
	unsigned placed = 1;

	for (unsigned i = 0; i < o->lcores; i++)
		o->lcore_cpus[i] = o->cpu;
	if (o->cpu == RP_EAL_CPU_ANY || (!is_listed && rp_cpus_permitted(&cpus) != 0))
		return 0;
	for (uint32_t step = 1; step < CPU_SETSIZE && placed < o->lcores; step++)
		if (CPU_ISSET((o->cpu + step) % CPU_SETSIZE, &cpus))
			o->lcore_cpus[placed++] = (o->cpu + step) % CPU_SETSIZE;
	if (placed == o->lcores)
		return 0;
	return usage_error("--nb-cores is %u, but the lcores have only %u CPU%s; %s", o->lcores,
		placed, placed == 1 ? "" : "s",
		is_listed
			? "list more CPUs with -l, where the first one runs the main thread"
			: "lower --nb-cores, or share the CPUs with --idle adaptive and without --cpu");
}

/* Returns true if the process only answers or receives what another process sends. */
static bool is_passive(const struct perf_options *o)
{
	if (o->server)
		return true;
	if (o->interactive || o->tx_first)
		return false;
	return o->mode->needs == PERF_NEEDS_FRAMES && !o->mode->generates;
}

static bool is_given(const bool *given, const char *name)
{
	unsigned i = 0;

	while (strcmp(perf_option_at(i)->name, name) != 0)
		i++;
	return given[i];
}

/* The mode line-rate has defaults that answer its question without further options. */
static void default_line_rate(struct perf_options *o, const bool *given)
{
	if (!is_given(given, "size"))
		o->size = 64 << 10;
	if (!is_given(given, "seconds"))
		o->run_ns = 5 * RP_NS_PER_S;
	if (!is_given(given, "warmup-ms"))
		o->warmup_ns = 500 * RP_NS_PER_MS;
	if (!is_given(given, "queues"))
		o->queues = 0;
	if (!is_given(given, "idle"))
		o->adaptive = true;
}

/* Sets the defaults that depend on other options. */
static void complete(struct perf_options *o)
{
	/* The two ends of a test on one machine must not poll on the same CPU. */
	uint32_t default_cpu = is_passive(o) ? 0 : 1;
	cpu_set_t permitted;

	if (o->cpu == RP_EAL_CPU_ANY && !o->adaptive && rp_cpus_permitted(&permitted) == 0 &&
		CPU_ISSET(default_cpu, &permitted))
		o->cpu = default_cpu;
	if (o->count > 0)
		o->warmup_ns = o->cool_ns = 0;
	if (o->count > 0 && !o->run_set)
		o->run_ns = 3600 * RP_NS_PER_S;
}

int perf_command_line_read(int argc, char **argv, struct perf_options *o)
{
	char error[RP_PORT_ERROR_SIZE];
	const char *missing;
	bool given[OPTIONS_MAX] = {0};
	int eal = argc - 1, help = 0, rc;

	*o = perf_defaults;
	while (eal > 0 && strcmp(argv[eal], "--") != 0)
		eal--;
	rc = read_eal(argv + 1, eal - 1, o);
	if (rc == 0)
		rc = read_options(argc - eal, argv + eal, o, given, &help);
	if (rc != 0)
		return rc;
	if (help != 0) {
		perf_help(o->mode, help == OPTION_HELP_ALL);
		return 1;
	}
	/* As in testpmd, only -i makes a run with periodic statistics wait for `start`. */
	o->is_unattended = o->stats_period_s > 0 && !o->interactive;
	o->auto_start |= o->is_unattended;
	o->interactive |= !o->mode || o->auto_start || o->cmdline_file;
	if (!o->mode)
		o->mode = &perf_mode_io;
	if (o->interactive && !perf_mode_suits_shell(o->mode))
		return usage_error("the shell cannot run the mode %s", o->mode->name);
	if (o->interactive && o->node_config)
		return usage_error("the shell cannot embed a node; use --socket");
	if (o->interactive && perf_is_sweep(o))
		return usage_error("the shell cannot sweep over --load");
	if (o->interactive && o->search > 0)
		return usage_error(
			"the shell cannot --search; omit -i, -a, --cmdline-file and --stats-period");
	if (o->mode == &perf_mode_line_rate)
		default_line_rate(o, given);
	if (eal > 1 && !o->interactive && o->mode->needs == PERF_NEEDS_SOCKETS)
		return usage_error("the mode %s takes no EAL arguments", o->mode->name);
	if (check_given(o, given) != 0)
		return -1;
	missing = perf_options_check_ports(o);
	if (!missing && !o->interactive)
		missing = perf_options_check(o);
	if (missing)
		return usage_error("%s: %s", o->mode->name, missing);
	if (perf_ports_check_rings(o, error) != 0)
		return usage_error("%s", error);
	complete(o);
	return place_lcores(o);
}
