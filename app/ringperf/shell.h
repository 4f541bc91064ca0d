/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interactive shell of ringperf. The shell offers testpmd's commands, and uses librte_cmdline
 * for history and completion. All functions run on the main thread.
 */

#include <cmdline.h>

#include "host.h"

struct perf_shell {
	struct perf_host *host;
	struct perf_options *options;
	const struct perf_mode *mode;
	struct perf_run *run; /**< The current or last run, or NULL. */
	bool running;	      /**< The run is in progress. */
	bool failed;	      /**< The last command failed. */
	bool quit;
	/** Counter values at the last `clear`, which `show` subtracts. */
	struct perf_forward cleared[PERF_PORTS_MAX];
	uint64_t cleared_port[PERF_PORTS_MAX][64];
};

/** Runs the shell until `quit`, the end of the input or a signal. Returns the exit status. */
int perf_shell(struct perf_host *host, struct perf_options *options);

/** Implements `show port info all`: prints each port's address, driver and link status. */
void shell_show_info(struct perf_shell *s, struct cmdline *cl);

/** Implements `show port stats all`: prints each port's packet and byte counts. */
void shell_show_stats(struct perf_shell *s, struct cmdline *cl);

/** Implements `show port xstats all`: prints the driver's and Ringpost's detailed counters. */
void shell_show_xstats(struct perf_shell *s, struct cmdline *cl);

/** Implements `show fwd stats all`: prints the statistics of the current or last run. */
void shell_show_forward(struct perf_shell *s, struct cmdline *cl);

/** Implements `show config`: prints the settings for the next run. */
void shell_show_config(struct perf_shell *s, struct cmdline *cl);

/** Implements `clear port stats all`: restarts the displayed port counters from zero. */
void shell_clear_stats(struct perf_shell *s);

/** Implements `clear port xstats all`: also resets the driver's counters. */
void shell_clear_xstats(struct perf_shell *s);

/** Implements `clear fwd stats all`: restarts the displayed forwarding counters from zero. */
void shell_clear_forward(struct perf_shell *s);
