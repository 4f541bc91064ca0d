/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The shell's displays of ports, statistics and settings, in the format of testpmd. All functions
 * run on the main thread and write to stdout. `port` must be the index of an existing port.
 */

#include "host.h"

/** Starts the time over which the first `show port stats` measures the throughput. */
void shell_show_begin(void);

/** Prints a port's address, driver and link status. */
void shell_show_info(const struct perf_host *host, unsigned port);

/** Prints the heading of the lines of shell_show_summary(). */
void shell_show_summary_heading(const struct perf_host *host);

/** Prints one line about a port. */
void shell_show_summary(const struct perf_host *host, unsigned port);

/** Prints a port's packet and byte counts, and its throughput since the last call. */
void shell_show_stats(const struct perf_host *host, unsigned port);

/** Prints the driver's and Ringpost's detailed counters of a port. */
void shell_show_xstats(const struct perf_host *host, unsigned port);

/** Restarts the displayed counters of a port from zero, and resets those of the driver. */
void shell_clear_stats(const struct perf_host *host, unsigned port);

/**
 * Prints the statistics of a run, which may be in progress.
 *
 * @param cleared The forwarding counters of each stream at the last `clear`, which are subtracted.
 */
void shell_show_forward(const struct perf_run *run, const struct perf_forward *cleared);

/** Prints the mode, its lcores, and the streams between the ports or the settings of the load. */
void shell_show_config_fwd(const struct perf_host *host);

/** Prints the burst size and the queues of each port. */
void shell_show_config_rxtx(const struct perf_host *host);

/** Prints the segments of a generated frame. */
void shell_show_config_txpkts(const struct perf_host *host);
