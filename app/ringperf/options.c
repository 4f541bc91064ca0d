/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses and validates ringperf's command line, and prints the help and the man page from the same
 * option table.
 */

#include <arpa/inet.h>
#include <errno.h>
#include <getopt.h>
#include <sched.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mode.h"
#include "wire.h"

const char *const perf_test_names[PERF_TEST_COUNT] = {
#define X(upper, lower, text) #lower,
	PERF_TESTS(X)
#undef X
};
const char *const perf_transport_names[3] = {"tcp", "ktcp", "raw"};

/*
 * The option table, for getopt_long(), --help and the man page: X(getopt value, name, argument,
 * help).
 */
#define OPTIONS(X)                                                                                 \
	X('t', "transport", "tcp|ktcp|raw",                                                        \
		"server, client: Ringpost's TCP, kernel TCP, or raw frames (default tcp)")         \
	X('d', "device", "TEXT", "DPDK device, such as net_memif0,role=server,socket=/run/x")      \
	X('D', "driver-config", "FILE", "Driver settings to use instead of the built-in ones")     \
	X('a', "ipv4", "ADDRESS[/LENGTH]", "Local address and prefix length")                      \
	X('g', "gateway", "ADDRESS", "Default gateway of the DPDK port")                           \
	X('p', "peer", "ADDRESS", "Address of the other process or of the server under test")      \
	X('P', "port", "NUMBER", "TCP port (default 7117)")                                        \
	X('T', "test", "NAME[,NAME]",                                                              \
		"client: tests to run, from rate, rr and bulk (default all)")                      \
	X('z', "size", "BYTES", "Message size, except in the bulk test (default 64)")              \
	X('Z', "bulk-size", "BYTES",                                                               \
		"Message size in the bulk test (default 16384; raw: a full frame)")                \
	X('s', "seconds", "NUMBER", "Measured time of each test or run, such as 0.25 (default 1)") \
	X('r', "repeat", "NUMBER", "client: number of times to run the list of tests (default 1)") \
	X('w', "warmup-ms", "NUMBER", "Unmeasured time before each test or run (default 200)")     \
	X('c', "connect-s", "NUMBER", "How long to wait for the server (default 10)")              \
	X('n', "sessions", "NUMBER", "server: exit after this many clients (default 0: never)")    \
	X('i', "idle", "poll|adaptive",                                                            \
		"Whether an idle lcore keeps polling or sleeps (default poll)")                    \
	X('k', "connections", "NUMBER",                                                            \
		"Number of connections; give it to both server and client (default 1)")            \
	X('I', "idle-spin-us", "NUMBER",                                                           \
		"With --idle adaptive, time to poll before sleeping (default 50)")                 \
	X('C', "cpu", "NUMBER", "CPU of the lcore (default: server 0, client 1; adaptive: any)")   \
	X('N', "near", "CPU", "client: measure the distance to CPU before and after each test")    \
	X('H', "hugepages", "auto|on|off", "Whether to use hugepages (default auto)")              \
	X('S', "checksum", "auto|hw|sw",                                                           \
		"Compute checksums in hardware or software (default auto)")                        \
	X('O', "tso", "auto|on|off",                                                               \
		"TCP segmentation offload; on emulates it if necessary (default auto)")            \
	X('m', "mtu", "BYTES", "MTU of the DPDK port (default 1500)")                              \
	X('j', "json", NULL, "Print the results as JSON")                                          \
	X('v', "verbose", NULL, "Print debug log messages")                                        \
	X('M', "rate", "NUMBER",                                                                   \
		"run: operations per second, as an open loop (default 0: closed loop)")            \
	X('W', "window", "NUMBER",                                                                 \
		"run: operations in flight; per connection in the gRPC-based modes")               \
	X('e', "cool-ms", "NUMBER", "run: unmeasured time after the measurement (default 100)")    \
	X('F', "search", "NUMBER", "run: find the highest rate without loss, up to NUMBER")        \
	X('f', "search-steps", "NUMBER", "run: maximum number of runs in a search (default 8)")    \
	X('G', "hgrm", "FILE", "run: write the percentiles in HdrHistogram's format")              \
	X('Q', "csv", "FILE", "run: write the percentiles and the time series as CSV")             \
	X('J', "json-file", "FILE", "run: write the result as JSON")                               \
	X('R', "serve", NULL, "run: act as the mode's server until a signal arrives")              \
	X('B', "burst", "NUMBER", "Maximum frames in a receive burst (default 32)")                \
	X('K', "keys", "NUMBER", "etcd-put, etcd-range: number of keys (default 10000)")           \
	X('V', "watchers", "NUMBER", "etcd-watch: number of watchers (default 100)")               \
	X('l', "outputs", "NUMBER", "process --serve: response chunks for each job (default 3)")   \
	X('q', "queues", "NUMBER",                                                                 \
		"deliver: number of queues; give it to both processes (default 1)")                \
	X('b', "busy", "NUMBER",                                                                   \
		"deliver: queues to keep using after the first round (default all)")               \
	X('1', "tx-first", NULL, "io, echo: start by sending one burst")                           \
	X('A', "auto-start", NULL, "shell: start the mode immediately")                            \
	X('U', "stats-period", "SECONDS", "shell: show the statistics at this interval")           \
	X('x', "cmdline-file", "FILE",                                                             \
		"shell: run the commands in FILE first, and exit on an error")                     \
	X('y', "keep-going", NULL, "shell: continue after an error in a command file")             \
	X('o', "mode", "NAME", "shell: initial mode (default io)")                                 \
	X('h', "help", NULL, "Print this help")

static int usage_error(const char *format, ...)
{
	va_list args;

	va_start(args, format);
	fputs("ringperf: ", stderr);
	vfprintf(stderr, format, args);
	fputs("; --help lists the options\n", stderr);
	va_end(args);
	return -1;
}

static void help(void)
{
	printf("usage: ringperf [OPTION]...\n"
	       "       ringperf run MODE [OPTION]...\n"
	       "       ringperf server|client [OPTION]...\n"
	       "       ringperf line [CPU CPU]\n\n"
	       "Without a command, ringperf starts a shell with testpmd's commands; type help.\n"
	       "  run             Run one mode, at a fixed rate or as fast as possible.\n"
	       "  server, client  Run the same tests over any transport. Start the server first.\n"
	       "  line            Print a cache line's round trip between two CPUs, in ns.\n\noptions:\n");
#define X(letter, name, argument, text)                                                         \
	printf("  --%s%s%-*s %s\n", name, argument ? " " : "", (int)(34 - sizeof("  --" name)), \
		argument ? argument : (const char *)"", text);
	OPTIONS(X)
#undef X
	printf("\ntests:\n");
#define X(upper, lower, text) printf("  %-6s %s\n", #lower, text);
	PERF_TESTS(X)
#undef X
	printf("\nmodes:\n");
	for (unsigned i = 0; perf_mode_at(i); i++)
		printf("  %-11s %s\n", perf_mode_at(i)->name, perf_mode_at(i)->text);
	printf("\nExit status: 0 success; 1 a test failed or missed its rate; 2 usage error;\n"
	       "15 the port or the memory could not be set up.\n");
}

/* ---- The man page, in scdoc format ---- */

/* Prints text with scdoc's markup characters escaped. */
static void man_text(const char *text)
{
	for (; *text; text++) {
		if (strchr("_*\\<>#[]|~", *text))
			putchar('\\');
		putchar(*text);
	}
}

static void man_entry(const char *name, const char *argument, const char *text)
{
	printf("\n*");
	man_text(name);
	printf("*");
	if (argument) {
		printf(" _");
		man_text(argument);
		printf("_");
	}
	printf("\n\t");
	man_text(text);
	printf("\n");
}

static void man(void)
{
	printf("ringperf(1)\n\n# NAME\n\nringperf - measure TCP, queues and the etcd API over DPDK "
	       "ports and kernel sockets\n\n"
	       "# SYNOPSIS\n\n*ringperf* [_OPTION_]...++\n*ringperf run* _MODE_ [_OPTION_]...++\n"
	       "*ringperf server*|*client* [_OPTION_]...++\n*ringperf line* [_CPU_ _CPU_]\n\n"
	       "# DESCRIPTION\n\n"
	       "Without a command, ringperf starts an interactive shell with the commands of testpmd; *help* lists "
	       "them.\n\n"
	       "*run* executes one mode and reports the result. With *--rate*, the run is an open "
	       "loop: each operation has a scheduled time that does not depend on earlier "
	       "operations. The corrected latency counts from the scheduled time, and the raw "
	       "latency counts from the actual start. Warm-up and cool-down are not measured.\n\n"
	       "*server* and *client* run the same tests over any transport, and verify that "
	       "everything sent was received. *line* prints the round-trip time of a cache line "
	       "between two CPUs, in nanoseconds.\n\n# MODES\n");
	for (unsigned i = 0; perf_mode_at(i); i++)
		man_entry(perf_mode_at(i)->name, NULL, perf_mode_at(i)->text);
	printf("\n# TESTS OF SERVER AND CLIENT\n");
#define X(upper, lower, text) man_entry(#lower, NULL, text);
	PERF_TESTS(X)
#undef X
	printf("\n# OPTIONS\n");
#define X(letter, name, argument, text) man_entry("--" name, argument, text);
	OPTIONS(X)
#undef X
	printf("\n# EXIT STATUS\n\n0 on success; 1 if a test failed, lost messages or "
	       "missed its rate; 2 on a usage error; 15 if the port or the memory could not be "
	       "set up.\n\n"
	       "# SEE ALSO\n\n*ringpostd*(8), *ringpostctl*(1)\n");
}

static int find_word(const char *text, const char *const *words, int count)
{
	for (int i = 0; i < count; i++)
		if (strcmp(text, words[i]) == 0)
			return i;
	return -1;
}

/* Parses a decimal integer. Returns false if the text is malformed or outside [min, max]. */
static bool parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *value)
{
	char *end;

	errno = 0;
	*value = strtoull(text, &end, 10);
	return *text >= '0' && *text <= '9' && *end == '\0' && errno == 0 && *value >= min &&
	       *value <= max;
}

static bool parse_real(const char *text, double most, double *value)
{
	char *end;

	*value = strtod(text, &end);
	return *text >= '0' && *text <= '9' && *end == '\0' && *value <= most;
}

static bool parse_seconds(const char *text, uint64_t *ns)
{
	char *end;
	double value = strtod(text, &end);

	if (*text < '0' || *text > '9' || *end != '\0' || !(value >= 0.01 && value <= 3600))
		return false;
	*ns = (uint64_t)(value * (double)RP_NS_PER_S);
	return true;
}

static bool parse_address(const char *text, uint8_t addr[4], uint8_t *prefix_length)
{
	char host[INET_ADDRSTRLEN];
	const char *slash = strchr(text, '/');
	size_t length = slash ? (size_t)(slash - text) : strlen(text);
	uint64_t bits = 24;

	if (length >= sizeof(host) ||
		(slash && (!prefix_length || !parse_number(slash + 1, 1, 32, &bits))))
		return false;
	memcpy(host, text, length);
	host[length] = '\0';
	if (prefix_length)
		*prefix_length = (uint8_t)bits;
	return inet_pton(AF_INET, host, addr) == 1;
}

static bool tests(char *text, struct perf_options *o)
{
	char *rest = NULL;

	o->test_count = 0;
	for (char *t = strtok_r(text, ",", &rest); t; t = strtok_r(NULL, ",", &rest)) {
		int test = find_word(t, perf_test_names, PERF_TEST_COUNT);

		if (test < 0 || o->test_count >= PERF_RUNS_MAX)
			return false;
		o->tests[o->test_count++] = (enum perf_test)test;
	}
	return o->test_count > 0;
}

/* Sets an option that selects an enum value. Returns false for an unknown word. */
static bool set_choice(int letter, const char *text, struct perf_options *o)
{
	static const char *const idle[] = {"poll", "adaptive"};
	static const char *const pages[] = {"auto", "on", "off"};
	static const char *const sums[] = {"auto", "hw", "sw"};
	int i;

	switch (letter) {
	case 't':
		i = find_word(text, perf_transport_names, 3);
		o->transport = (enum perf_transport)i;
		return i >= 0;
	case 'i':
		i = find_word(text, idle, 2);
		o->adaptive = i == 1;
		return i >= 0;
	case 'H':
		i = find_word(text, pages, 3);
		o->hugepages = (enum rp_eal_hugepages)i;
		return i >= 0;
	case 'O':
		i = find_word(text, pages, 3);
		o->tso = (enum rp_port_choice)i;
		return i >= 0;
	default:
		i = find_word(text, sums, 3);
		o->checksum = (enum rp_port_checksum)i;
		return i >= 0;
	}
}

/* Sets a numeric option. Returns false if the value is invalid. */
static bool set_quantity(int letter, const char *text, struct perf_options *o)
{
	uint64_t value = 0;
	bool ok;

	switch (letter) {
	case 'P':
		ok = parse_number(text, 1, 65535, &value);
		o->tcp_port = (uint16_t)value;
		return ok;
	case 'z':
		ok = parse_number(text, PERF_MESSAGE_MIN, PERF_MESSAGE_MAX, &value);
		o->size = (uint32_t)value;
		return ok;
	case 'Z':
		ok = parse_number(text, PERF_MESSAGE_MIN, PERF_MESSAGE_MAX, &value);
		o->bulk_size = (uint32_t)value;
		return ok;
	case 'r':
		ok = parse_number(text, 1, PERF_RUNS_MAX, &value);
		o->repeat = (unsigned)value;
		return ok;
	case 'N':
		ok = parse_number(text, 0, CPU_SETSIZE - 1, &value);
		o->near_cpu = (uint32_t)value;
		o->near = true;
		return ok;
	case 'w':
		ok = parse_number(text, 0, 60000, &value);
		o->warmup_ns = value * RP_NS_PER_MS;
		return ok;
	case 'c':
		ok = parse_number(text, 1, 3600, &value);
		o->connect_ns = value * RP_NS_PER_S;
		return ok;
	case 'n':
		ok = parse_number(text, 0, UINT32_MAX, &value);
		o->sessions = (uint32_t)value;
		return ok;
	case 'k':
		ok = parse_number(text, 1, PERF_CONNECTIONS_MAX, &value);
		o->connections = (uint32_t)value;
		return ok;
	case 'I':
		ok = parse_number(text, 0, 1000000, &value);
		o->spin_ns = value * RP_NS_PER_US;
		return ok;
	case 'C':
		ok = parse_number(text, 0, CPU_SETSIZE - 1, &value);
		o->cpu = (uint32_t)value;
		return ok;
	default:
		ok = parse_number(text, 576, 9000, &value);
		o->mtu = (uint16_t)value;
		return ok;
	}
}

/*
 * Sets an option of `run` or the shell. Returns false for any other option. *ok reports whether the
 * value is valid.
 */
static bool set_run(int letter, char *text, struct perf_options *o, bool *ok)
{
	uint64_t value = 0;

	*ok = true;
	switch (letter) {
	case 'M':
		*ok = parse_real(text, 1e9, &o->rate);
		return true;
	case 'F':
		*ok = parse_real(text, 1e9, &o->search) && o->search > 0;
		return true;
	case 'f':
		*ok = parse_number(text, 1, 64, &value);
		o->search_steps = (uint32_t)value;
		return true;
	case 'W':
		*ok = parse_number(text, 1, 16384, &value);
		o->window = (uint32_t)value;
		return true;
	case 'e':
		*ok = parse_number(text, 0, 60000, &value);
		o->cool_ns = value * RP_NS_PER_MS;
		return true;
	case 'B':
		*ok = parse_number(text, 1, RP_PORT_BURST_MAX, &value);
		o->burst = (uint32_t)value;
		return true;
	case 'K':
		*ok = parse_number(text, 1, 10000000, &value);
		o->keys = (uint32_t)value;
		return true;
	case 'V':
		*ok = parse_number(text, 1, 100000, &value);
		o->watchers = (uint32_t)value;
		return true;
	case 'b':
		*ok = parse_number(text, 1, 16384, &value);
		o->busy = (uint32_t)value;
		return true;
	case 'q':
		*ok = parse_number(text, 1, 16384, &value);
		o->queues = (uint32_t)value;
		return true;
	case 'l':
		*ok = parse_number(text, 0, 1000, &value);
		o->outputs = (uint32_t)value;
		return true;
	case 'U':
		*ok = parse_number(text, 1, 3600, &value);
		o->stats_period_s = (uint32_t)value;
		return true;
	case 'o':
		o->mode = text;
		*ok = perf_mode_find(text) != NULL;
		return true;
	default:
		return false;
	}
}

/* Sets a file name or a flag of `run` or the shell. Returns false for any other option. */
static bool set_file(int letter, char *text, struct perf_options *o)
{
	switch (letter) {
	case 'G':
		o->hgrm = text;
		return true;
	case 'Q':
		o->csv = text;
		return true;
	case 'J':
		o->json_file = text;
		return true;
	case 'x':
		o->cmdline_file = text;
		return true;
	case 'R':
		o->server = true;
		return true;
	case '1':
		o->tx_first = true;
		return true;
	case 'A':
		o->auto_start = true;
		return true;
	case 'y':
		o->keep_going = true;
		return true;
	default:
		return false;
	}
}

static bool set(int letter, char *text, struct perf_options *o)
{
	bool ok;

	if (set_run(letter, text, o, &ok))
		return ok;
	if (set_file(letter, text, o))
		return true;
	switch (letter) {
	case 'd':
		if (o->device_count == PERF_PORTS_MAX)
			return false;
		o->devices[o->device_count++] = text;
		return true;
	case 'D':
		o->driver_config = text;
		return true;
	case 'a':
		o->has_addr = parse_address(text, o->addr, &o->prefix_length);
		return o->has_addr;
	case 'g':
		return parse_address(text, o->gateway, NULL);
	case 'p':
		o->has_peer = parse_address(text, o->peer, NULL);
		return o->has_peer;
	case 'T':
		return tests(text, o);
	case 'j':
		o->json = true;
		return true;
	case 'v':
		o->verbose = true;
		return true;
	case 's':
		o->run_set = true;
		return parse_seconds(text, &o->run_ns);
	case 't':
	case 'i':
	case 'H':
	case 'O':
	case 'S':
		return set_choice(letter, text, o);
	default:
		return set_quantity(letter, text, o);
	}
}

static bool cpu_usable(uint32_t cpu)
{
	cpu_set_t set;

	return rp_cpus_permitted(&set) == 0 && CPU_ISSET(cpu, &set);
}

/*
 * Validates the options of `run` and the shell. The transport follows from the presence of
 * --device.
 */
static int check_run(struct perf_options *o)
{
	const struct perf_mode *m = o->mode ? perf_mode_find(o->mode) : NULL;
	uint32_t default_cpu = o->server ? 0 : 1;

	o->transport = o->device_count > 0 ? PERF_TCP : PERF_KTCP;
	if (o->cpu == RP_EAL_CPU_ANY && !o->adaptive && cpu_usable(default_cpu))
		o->cpu = default_cpu;
	if (o->command == PERF_SHELL)
		return 0;
	if (m->needs == PERF_NEEDS_FRAMES && o->device_count == 0)
		return usage_error("mode %s requires --device", m->name);
	if (m->needs != PERF_NEEDS_FRAMES && m->needs != PERF_NEEDS_SOCKETS &&
		o->device_count > 0 && !o->has_addr)
		return usage_error("--ipv4 is required");
	if (m->needs == PERF_NEEDS_TRANSPORT && !o->server && !o->has_peer)
		return usage_error("--peer is required");
	if (m->needs == PERF_NEEDS_ENGINE && !o->has_peer)
		return usage_error("both processes need --peer");
	if (o->search > 0 && (o->server || !m->measures))
		return usage_error("--search requires the client of a mode that measures latency");
	return 0;
}

/* Validates the options of `server` and `client`, and derives the remaining defaults. */
static int check_batch(struct perf_options *o)
{
	bool raw = o->transport == PERF_RAW;
	uint32_t frame_max = o->mtu + PERF_ETHER_BYTES;
	uint32_t default_cpu = o->server ? 0 : 1;

	if (o->transport == PERF_KTCP && o->device_count > 0)
		return usage_error("--device cannot be used with --transport ktcp");
	if (o->transport != PERF_KTCP && o->device_count != 1)
		return usage_error("--transport %s requires exactly one --device",
			perf_transport_names[o->transport]);
	if (!o->has_addr && (o->transport == PERF_TCP || (o->server && !raw)))
		return usage_error("--ipv4 is required");
	if (!o->server && !raw && !o->has_peer)
		return usage_error("--peer is required");
	if (raw && o->bulk_size == 0)
		o->bulk_size = frame_max;
	if (o->bulk_size == 0)
		o->bulk_size = 16384;
	if (raw && (o->size > frame_max || o->bulk_size > frame_max ||
			   o->size < PERF_MESSAGE_MIN + PERF_ETHER_BYTES ||
			   o->bulk_size < PERF_MESSAGE_MIN + PERF_ETHER_BYTES))
		return usage_error("with --transport raw, sizes must be from %d to %u bytes",
			PERF_MESSAGE_MIN + PERF_ETHER_BYTES, frame_max);
	if (o->connections > 1 && o->transport != PERF_TCP)
		return usage_error("--connections requires --transport tcp");
	if (o->test_count * o->repeat > PERF_RUNS_MAX)
		return usage_error("--test and --repeat allow at most %d runs", PERF_RUNS_MAX);
	for (unsigned i = o->test_count; i < o->test_count * o->repeat; i++)
		o->tests[i] = o->tests[i - o->test_count];
	o->test_count *= o->repeat;
	if (o->cpu == RP_EAL_CPU_ANY && !o->adaptive && cpu_usable(default_cpu))
		o->cpu = default_cpu;
	return 0;
}

static int parse_line_command(int argc, char **argv, struct perf_options *o)
{
	uint64_t cpus[2] = {0, 1};

	if (argc != 2 && argc != 4)
		return usage_error("line takes two CPU numbers, or none for CPUs 0 and 1");
	for (int i = 0; i < argc - 2; i++)
		if (!parse_number(argv[2 + i], 0, CPU_SETSIZE - 1, &cpus[i]))
			return usage_error("line: %s is not a CPU number", argv[2 + i]);
	o->command = PERF_LINE;
	o->line_cpus[0] = (uint32_t)cpus[0];
	o->line_cpus[1] = (uint32_t)cpus[1];
	return 0;
}

static const struct perf_options defaults = {
	.prefix_length = 24,
	.tcp_port = 7117,
	.tests = {PERF_RATE, PERF_RR, PERF_BULK},
	.test_count = PERF_TEST_COUNT,
	.size = 64,
	.repeat = 1,
	.connections = 1,
	.run_ns = RP_NS_PER_S,
	.warmup_ns = 200 * RP_NS_PER_MS,
	.connect_ns = 10 * RP_NS_PER_S,
	.spin_ns = 50 * RP_NS_PER_US,
	.cpu = RP_EAL_CPU_ANY,
	.mtu = 1500,
	.cool_ns = 100 * RP_NS_PER_MS,
	.search_steps = 8,
	.burst = 32,
	.keys = 10000,
	.watchers = 100,
	.queues = 1,
	.outputs = 3,
};

static int parse_command(int argc, char **argv, struct perf_options *o)
{
	o->server = strcmp(argv[1], "server") == 0;
	optind = 2;
	if (argv[1][0] == '-') {
		o->command = PERF_SHELL;
		optind = 1;
	} else if (strcmp(argv[1], "run") == 0) {
		o->command = PERF_RUN;
		o->mode = argc > 2 ? argv[2] : "";
		optind = 3;
		if (!perf_mode_find(o->mode))
			return usage_error("run: unknown mode \"%s\"", o->mode);
	} else if (!o->server && strcmp(argv[1], "client") != 0) {
		return usage_error(
			"the command must be run, server, client or line, not %s", argv[1]);
	}
	return 0;
}

int perf_options_read(int argc, char **argv, struct perf_options *o)
{
	static const struct option options[] = {
#define X(letter, name, argument, text) {name, (argument) != NULL, NULL, letter},
		OPTIONS(X)
#undef X
			{NULL, 0, NULL, 0},
	};
	int letter, index = 0;

	*o = defaults;
	if (argc < 2) {
		o->command = PERF_SHELL;
		return check_run(o);
	}
	if (strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "-h") == 0) {
		help();
		return 1;
	}
	if (strcmp(argv[1], "man") == 0) {
		man();
		return 1;
	}
	if (strcmp(argv[1], "line") == 0)
		return parse_line_command(argc, argv, o);
	if (parse_command(argc, argv, o) < 0)
		return -1;
	while ((letter = getopt_long(argc, argv, "h", options, &index)) != -1) {
		if (letter == '?')
			return -1;
		if (letter == 'h') {
			help();
			return 1;
		}
		if (!set(letter, optarg, o))
			return usage_error("--%s: invalid value %s", options[index].name, optarg);
	}
	if (optind < argc)
		return usage_error("unexpected argument %s", argv[optind]);
	return o->command == PERF_BATCH ? check_batch(o) : check_run(o);
}
