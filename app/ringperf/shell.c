/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands and the main loop of ringperf's interactive shell. One table of commands serves
 * execution, help, completion and the suggestion after an unknown command.
 */

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "result.h"
#include "result_json.h"
#include "shell.h"
#include "shell_show.h"
#include "syntax.h"
#include "terminal.h"
#include "testpmd.h"

#define TICK_MS 20
#define LOAD_DEPTH_MAX 8

static struct {
	struct perf_host *host;
	struct perf_options *options;
	struct perf_run run; /**< The current or last run. Its mode is NULL before the first run. */
	struct perf_options run_options; /**< The options of `run`, which `set` leaves alone. */
	bool running;
	bool failed;		       /**< The last command failed. */
	bool has_failed_run;	       /**< Some run has failed, which the exit status shows. */
	uint64_t deadline_ns;	       /**< The current run counts as hung after this time. */
	uint64_t started_ns, shown_ns; /**< The start of the run, and of the --stats-period. */
	bool quit;
	unsigned load_depth;
	bool stopped[PERF_PORTS_MAX]; /**< The ports that `port stop` has stopped. */
	/** The counters at `clear fwd stats all`. */
	struct perf_forward cleared[PERF_STREAMS_MAX];
} shell;

static bool execute(const char *line);

__attribute__((format(printf, 1, 2))) static void command_error(const char *format, ...)
{
	va_list args;

	va_start(args, format);
	vprintf(format, args);
	va_end(args);
	putchar('\n');
	shell.failed = true;
}

/* ---- start and stop ---- */

/* Starts EAL and the ports, once in the process. Returns false on failure. */
static bool make_host(void)
{
	if (shell.host->made)
		return true;
	if (perf_host_make(shell.host, shell.options) != 0) {
		command_error("%s", shell.host->error);
		return false;
	}
	shell_show_begin();
	return true;
}

static void start(bool tx_first)
{
	const struct perf_mode *mode = shell.options->mode;
	const char *missing = perf_options_check(shell.options);

	if (shell.running) {
		command_error("Packet forwarding already started");
		return;
	}
	if (missing) {
		command_error("%s: %s", mode->name, missing);
		return;
	}
	if (mode->needs != PERF_NEEDS_SOCKETS && !make_host())
		return;
	for (unsigned i = 0; mode->needs != PERF_NEEDS_SOCKETS && i < PERF_PORTS_MAX; i++)
		if (shell.stopped[i] && perf_port_forwards(shell.options, i)) {
			command_error("Not all ports were started; type \"port start %u\"", i);
			return;
		}
	if (!perf_host_await_link(shell.host)) {
		command_error("Not all ports have a link");
		shell.has_failed_run = true;
		return;
	}
	shell.deadline_ns = perf_run_deadline_ns(shell.options);
	shell.started_ns = shell.shown_ns = perf_now_ns();
	memset(&shell.run, 0, sizeof(shell.run));
	memset(shell.cleared, 0, sizeof(shell.cleared));
	shell.run.mode = mode;
	shell.run.rate = shell.options->rate;
	shell.run.tx_first = tx_first;
	shell.running = perf_host_run(shell.host, &shell.run) == 0;
	if (shell.running)
		printf("%s forwarding started\n", mode->name);
	else
		command_error("cannot start a thread for the run");
}

static bool is_over(void)
{
	return atomic_load_explicit(&shell.run.ended, memory_order_acquire);
}

static void report_end(void)
{
	const struct perf_result_set result = {.host = shell.host, .run = &shell.run};
	bool good = perf_result_good_set(&result);

	shell.running = false;
	shell.run_options = *shell.options;
	shell.run.options = &shell.run_options;
	putchar('\n');
	if (shell.run.why)
		command_error("%s", shell.run.why);
	if (shell.options->json)
		good &= perf_json_write(stdout, &result);
	else
		shell_show_forward(&shell.run, shell.cleared);
	good &= perf_result_files(&result);
	shell.has_failed_run |= !good;
}

/* Reports a run that has ended by itself, and ends a run that is hung. */
static void watch_run(void)
{
	if (!is_over()) {
		if (perf_now_ns() < shell.deadline_ns)
			return;
		perf_host_stop_run(shell.host, &shell.run);
		perf_run_fail(&shell.run, PERF_RUN_HUNG);
	}
	report_end();
	terminal_redisplay();
}

static void on_start(const struct syntax_words *w)
{
	start(w->count > 1);
}

static void on_stop(const struct syntax_words *w)
{
	if (!shell.running) {
		command_error("Packet forwarding not started");
		return;
	}
	printf("Telling cores to stop...\nWaiting for lcores to finish...\n");
	perf_host_stop_run(shell.host, &shell.run);
	shell.run.was_stopped = !shell.run.finished;
	report_end();
	printf("Done.\n");
}

static void on_quit(const struct syntax_words *w)
{
	shell.quit = true;
}

/* ---- show and clear ---- */

/* Calls `action` for the port with the number `which`, or for all ports. */
static void for_ports(const char *which, void (*action)(const struct perf_host *, unsigned))
{
	unsigned count = shell.host->ports.count;
	bool all = strcmp(which, "all") == 0;
	unsigned long port = all ? 0 : strtoul(which, NULL, 10);

	if (count == 0)
		command_error(
			"There are no ports; start ringperf with --device, or with --vdev or -a before --");
	else if (port >= count)
		command_error("Invalid port %s; the ports are 0 to %u", which, count - 1);
	else if (!all)
		action(shell.host, (unsigned)port);
	for (unsigned i = 0; all && i < count; i++)
		action(shell.host, i);
}

static void on_show_port(const struct syntax_words *w)
{
	const char *what = w->word[2];

	if (strcmp(what, "summary") == 0) {
		shell_show_summary_heading(shell.host);
		for_ports(w->word[3], shell_show_summary);
	} else if (strcmp(what, "info") == 0) {
		for_ports(w->word[3], shell_show_info);
	} else {
		for_ports(w->word[3],
			strcmp(what, "stats") == 0 ? shell_show_stats : shell_show_xstats);
	}
}

static void on_clear_port(const struct syntax_words *w)
{
	for_ports(w->word[3], shell_clear_stats);
}

static void on_show_forward(const struct syntax_words *w)
{
	if (shell.run.mode)
		shell_show_forward(&shell.run, shell.cleared);
	else
		printf("No run has been started\n");
}

static void on_clear_forward(const struct syntax_words *w)
{
	for (unsigned i = 0; i < PERF_STREAMS_MAX; i++)
		shell.cleared[i] = shell.run.streams[i].forward;
}

static void on_show_config(const struct syntax_words *w)
{
	if (strcmp(w->word[2], "fwd") == 0)
		shell_show_config_fwd(shell.host);
	else if (strcmp(w->word[2], "rxtx") == 0)
		shell_show_config_rxtx(shell.host);
	else
		shell_show_config_txpkts(shell.host);
}

/* ---- port start and port stop ---- */

static void start_port(const struct perf_host *host, unsigned port)
{
	char error[RP_PORT_ERROR_SIZE], mac[PERF_MAC_TEXT_SIZE];

	if (!shell.stopped[port]) {
		printf("Port %u is already started\n", port);
	} else if (rp_port_start(host->ports.port[port], error, sizeof(error)) < 0) {
		command_error("Cannot start port %u: %s", port, error);
	} else {
		shell.stopped[port] = false;
		printf("Port %u: %s\n", port, perf_mac_text(host->ports.infos[port].mac, mac));
	}
}

static void stop_port(const struct perf_host *host, unsigned port)
{
	if (shell.running && shell.run.mode->needs != PERF_NEEDS_SOCKETS &&
		perf_port_forwards(shell.options, port)) {
		command_error("Port %u is forwarding; please stop forwarding first", port);
		return;
	}
	rp_port_stop(host->ports.port[port]);
	shell.stopped[port] = true;
}

static void on_port(const struct syntax_words *w)
{
	bool starts = strcmp(w->word[1], "start") == 0;

	if (!starts)
		printf("Stopping ports...\n");
	for_ports(w->word[2], starts ? start_port : stop_port);
	if (!shell.failed)
		printf("Done\n");
}

/* ---- set ---- */

static bool is_idle(void)
{
	if (shell.running)
		command_error("Please stop forwarding first");
	return !shell.running;
}

static void on_set_mode(const struct syntax_words *w)
{
	const struct perf_mode *mode = perf_mode_find(w->word[2]);

	if (!mode && perf_testpmd_mode(w->word[2])) {
		command_error(
			"This testpmd mode is not available; %s.", perf_testpmd_mode(w->word[2]));
	} else if (!mode) {
		command_error("Unknown mode %s; did you mean \"set fwd %s\"?", w->word[2],
			perf_mode_nearest(w->word[2])->name);
	} else if (!perf_mode_suits_shell(mode)) {
		command_error("The shell cannot run this mode; use `ringperf %s`", mode->name);
	} else if (is_idle()) {
		shell.options->mode = mode;
		printf("Set %s packet forwarding mode\n", mode->name);
	}
}

static void on_set_option(const struct syntax_words *w)
{
	const char *expected =
		is_idle() ? perf_option_set(shell.options, w->word[1], w->word[2]) : NULL;

	if (expected)
		command_error(
			"Invalid value for %s: %s; expected %s", w->word[1], w->word[2], expected);
}

static void on_set_eth_peer(const struct syntax_words *w)
{
	unsigned long port = strtoul(w->word[2], NULL, 10);
	char text[SYNTAX_LINE_BYTES];

	snprintf(text, sizeof(text), "%lu,%s", port, w->word[3]);
	if (port >= shell.host->ports.count)
		command_error(
			"Invalid port %s; \"show port summary all\" lists the ports", w->word[2]);
	else if (is_idle() && perf_option_set(shell.options, "eth-peer", text))
		command_error("Invalid MAC address %s; expected XX:XX:XX:XX:XX:XX", w->word[3]);
}

static void on_set_role(const struct syntax_words *w)
{
	if (is_idle())
		shell.options->server = strcmp(w->word[2], "server") == 0;
}

/* ---- Command files ---- */

/* Executes the commands in a file. Stops at the first error, unless --keep-going was given. */
static void load(const char *path)
{
	FILE *f = shell.load_depth < LOAD_DEPTH_MAX ? fopen(path, "r") : NULL;
	char line[SYNTAX_LINE_BYTES];

	if (!f) {
		command_error("%s: %s", path,
			shell.load_depth < LOAD_DEPTH_MAX ? strerror(errno)
							  : "load commands are nested too deeply");
		return;
	}
	shell.load_depth++;
	for (unsigned n = 1; !shell.quit && !shell.failed && fgets(line, sizeof(line), f); n++) {
		line[strcspn(line, "\n")] = '\0';
		puts(line);
		execute(line);
		if (shell.failed)
			printf("%s:%u: the command failed\n", path, n);
		shell.failed &= !shell.options->keep_going;
	}
	shell.load_depth--;
	fclose(f);
}

static void on_load(const struct syntax_words *w)
{
	load(w->word[1]);
}

/* ---- The table of commands ---- */

static void on_help(const struct syntax_words *w);

static const struct command {
	const char *syntax;
	void (*handler)(const struct syntax_words *words);
	const char *text;
} commands[] = {
	{"start", on_start, "Start the mode"},
	{"start tx_first", on_start, "Start the mode by sending one burst"},
	{"stop", on_stop, "Stop the mode and show its statistics"},
	{"port start|stop PORT|all", on_port, "Start or stop a port's device"},
	{"show port info|stats|xstats|summary PORT|all", on_show_port, "Show a port"},
	{"show fwd stats all", on_show_forward, "Show the mode's statistics"},
	{"show config fwd|rxtx|txpkts", on_show_config, "Show the settings"},
	{"clear port stats|xstats PORT|all", on_clear_port, "Reset a port's counters"},
	{"clear fwd stats all", on_clear_forward, "Reset the mode's frame counters"},
	{"set fwd MODE", on_set_mode, "Select the mode"},
	{"set txpkts BYTES[,BYTES]", on_set_option, "Set the segment lengths of a generated frame"},
	{"set eth-peer PORT MAC", on_set_eth_peer,
		"Set the destination of a port's generated frames"},
	{"set burst|size|rate|window|seconds|flows NUMBER", on_set_option,
		"Set the option of this name"},
	{"set connections|queues|keys|watchers|port NUMBER", on_set_option,
		"Set the option of this name"},
	{"set peer ADDRESS", on_set_option, "Set the address of the other end"},
	{"set role server|client", on_set_role, "Select the end of the mode, as --serve does"},
	{"load FILE", on_load, "Run the commands in a file"},
	{"help", on_help, "List the commands and the modes"},
	{"quit", on_quit, "Leave the shell"},
};

static void on_help(const struct syntax_words *w)
{
	const struct perf_mode *mode;

	printf("commands:\n");
	for (unsigned i = 0; i < RP_ARRAY_SIZE(commands); i++)
		printf("  %-48s %s\n", commands[i].syntax, commands[i].text);
	printf("modes:\n");
	for (unsigned i = 0; (mode = perf_mode_at(i)) != NULL; i++)
		if (perf_mode_suits_shell(mode))
			printf("  %-11s %s\n", mode->name, mode->text);
}

/* The first words of testpmd's commands that the shell lacks. The first match counts. */
static const struct {
	const char *syntax, *equivalent;
} testpmd_commands[] = {
	{"port config PORT|all rxq|txq|rxd|txd",
		"start ringperf with --rxq, --txq, --rxd or --txd"},
	{"port config PORT|all burst", "use \"set burst NUMBER\""},
	{"port config PORT|all max-pkt-len", "start ringperf with --mtu"},
	{"port config mtu", "start ringperf with --mtu"},
	{"port config PORT|all rss", "start ringperf with --rxq and --txq above 1 to use RSS"},
	{"port config",
		"ports are configured at the start, with the options of ringperf --help-all"},
	{"port attach|detach", "start ringperf with -a, --vdev or --device for each port"},
	{"port reset|close", "use \"port stop PORT\" and \"port start PORT\""},
	{"set link-up|link-down", "use \"port start PORT\" or \"port stop PORT\""},
	{"set nbcore|corelist|coremask", "start ringperf with -l and --nb-cores"},
	{"set nbport|portlist|portmask", "start ringperf with --portmask"},
	{"set promisc|allmulti",
		"give the sender this port's address with \"set eth-peer PORT MAC\""},
	{"mac_addr", "give the sender this port's address with \"set eth-peer PORT MAC\""},
	{"set verbose|log", "start ringperf with --verbose for debug messages"},
	{"set txtimes", "use \"set rate NUMBER\""},
	{"set txsplit", "use \"set txpkts BYTES,BYTES\""},
	{"csum|tso", "run the mode tcp-stream with --checksum, --tso or --lro"},
	{"vlan|rx_vlan|tx_vlan", "start ringperf with --vlan"},
	{"flow", "ringperf has no flow rules; --rxq and --txq spread the frames with RSS"},
	{"show rxq|txq", "use \"show config rxtx\""},
	{"show config cores", "use \"show config fwd\""},
	{"show port PORT rss|rss-hash|rx_offload|tx_offload|macs", "use \"show port info PORT\""},
	{"show device", "use \"show port info all\""},
};

/* Reports the equivalent of a command that only testpmd has. Returns false for any other line. */
static bool refuse_testpmd_command(const struct syntax_words *typed)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(testpmd_commands); i++) {
		if (syntax_begins(testpmd_commands[i].syntax, typed)) {
			command_error("This testpmd command is not available; %s.",
				testpmd_commands[i].equivalent);
			return true;
		}
	}
	return false;
}

static void suggest(const struct syntax_words *typed)
{
	char best[SYNTAX_LINE_BYTES] = "help", candidate[SYNTAX_LINE_BYTES];
	unsigned best_distance = UINT_MAX;
	size_t length = strlen(typed->word[0]);
	const char *syntax = best;
	bool best_begins = false;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(commands); i++) {
		unsigned distance = syntax_nearest(commands[i].syntax, typed, candidate);
		bool begins = strncmp(candidate, typed->word[0], length) == 0;

		/* The first word counts most, because "load FILE" is near to any two words. */
		if (begins != best_begins ? begins : distance < best_distance) {
			best_begins = begins;
			best_distance = distance;
			strcpy(best, candidate);
			syntax = commands[i].syntax;
		}
	}
	/* The arguments of a very different command would make no sense in the suggestion. */
	if (best_distance > 2 + strlen(best) / 5)
		command_error("Unknown command; the nearest is \"%s\". Type help for all commands.",
			syntax);
	else
		command_error(
			"Unknown command; did you mean \"%s\"? Type help for all commands.", best);
}

static bool execute(const char *line)
{
	struct syntax_words typed;

	shell.failed = false;
	syntax_split(&typed, line, " \t\r");
	if (typed.count == 0 || typed.word[0][0] == '#')
		return true;
	if (refuse_testpmd_command(&typed))
		return true;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(commands); i++)
		if (syntax_matches(commands[i].syntax, &typed)) {
			commands[i].handler(&typed);
			return !shell.quit;
		}
	suggest(&typed);
	return true;
}

/* Adds a word to the list if the word begins with `prefix` and is not in the list yet. */
static void offer(char *list, size_t size, const char *prefix, const char *word)
{
	size_t length = strlen(word);
	char *end = list;

	if (strncmp(word, prefix, strlen(prefix)) != 0)
		return;
	for (; *end; end += strcspn(end, " ") + 1)
		if (strncmp(end, word, length) == 0 && end[length] == ' ')
			return;
	if ((size_t)(end - list) + length + 4 <= size)
		sprintf(end, syntax_is_parameter(word) ? "<%s> " : "%s ", word);
}

static void complete(const char *line, char *list, size_t size)
{
	const char *space = strrchr(line, ' '), *prefix = space ? space + 1 : line;
	struct syntax_words typed, next;

	list[0] = '\0';
	syntax_split(&typed, line, " ");
	for (unsigned i = 0; i < RP_ARRAY_SIZE(commands); i++) {
		syntax_next(commands[i].syntax, &typed, typed.count - (*prefix != '\0'), &next);
		if (next.count == 1 && strcmp(next.word[0], "MODE") == 0) {
			for (unsigned m = 0; perf_mode_at(m); m++)
				if (perf_mode_suits_shell(perf_mode_at(m)))
					offer(list, size, prefix, perf_mode_at(m)->name);
			continue;
		}
		for (unsigned k = 0; k < next.count; k++)
			offer(list, size, prefix, next.word[k]);
	}
}

/* ---- Main loop ---- */

static void show_period(void)
{
	const struct perf_options *o = shell.options;
	uint64_t now_ns = perf_now_ns();
	/* The final report follows at once, or has been printed. */
	bool is_ending = !shell.running ||
			 (shell.deadline_ns != RP_NEVER && now_ns - shell.started_ns >= o->run_ns);

	if (o->stats_period_s == 0 || now_ns - shell.shown_ns < o->stats_period_s * RP_NS_PER_S)
		return;
	shell.shown_ns = now_ns;
	for (unsigned i = 0; i < shell.host->ports.count; i++)
		shell_show_stats(shell.host, i);
	if (!is_ending)
		shell_show_forward(&shell.run, shell.cleared);
	terminal_redisplay();
}

/*
 * Runs the shell. After the end of the input, a run that has started automatically continues to its
 * end, and --stats-period otherwise continues until a signal arrives.
 */
static void interact(void)
{
	bool input = !shell.options->is_unattended;

	while (!shell.quit && !atomic_load(&perf_stop_requested)) {
		if (input)
			input = terminal_read(TICK_MS);
		else
			poll(NULL, 0, TICK_MS);
		perf_host_tick(shell.host);
		show_period();
		if (shell.running)
			watch_run();
		if (!input && shell.options->auto_start)
			shell.quit |= !shell.running;
		else if (!input)
			shell.quit |= shell.options->stats_period_s == 0;
	}
}

int perf_shell(struct perf_host *host, struct perf_options *options)
{
	static const struct terminal_ops ops = {.execute = execute, .complete = complete};
	int status = 0;

	setvbuf(stdout, NULL, _IOLBF, 0);
	shell.host = host;
	shell.options = options;
	host->options = options;
	host->worker.options = options;
	host->worker.ports = &host->ports;
	if (options->device_count > 0 && !make_host())
		return PERF_EXIT_NO_PORT;
	if (options->cmdline_file)
		load(options->cmdline_file);
	if (!shell.failed && !shell.quit && options->auto_start && !shell.running)
		start(options->tx_first);
	if (shell.failed || (!options->is_unattended && !terminal_open(&ops)))
		status = PERF_EXIT_FAILED;
	else
		interact();
	terminal_close();
	if (shell.running)
		on_stop(NULL);
	perf_host_end(host);
	if (host->made)
		perf_host_destroy(host);
	return shell.has_failed_run ? PERF_EXIT_FAILED : status;
}
