/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The resources of a ringperf process: EAL, ports, mbuf pools, a transport and the polling lcores.
 * EAL starts only once, so all runs of a process share one host.
 *
 * After perf_host_make(), the caller calls perf_host_run() for each run and finally
 * perf_host_end(). All functions run on the main thread.
 */

#include "mode.h"

struct perf_host {
	const struct perf_options *options;
	struct perf_worker worker; /**< The first lcore. */
	struct perf_worker further[PERF_LCORES_MAX - 1];
	struct rp_eal_info eal;
	bool made, launched;
	struct perf_ports ports;
	struct rte_mempool *header_pool, *control_pool, *ktcp_pool;
	char error[RP_PORT_ERROR_SIZE];
};

/**
 * Starts EAL and creates the ports, pools and transport.
 *
 * @param options Must outlive the host. Options other than the devices may change between runs.
 * @return 0, or a negative errno with a message in h->error.
 */
int perf_host_make(struct perf_host *h, const struct perf_options *options);

/**
 * Frees the resources and stops EAL, also after a failed perf_host_make(). The lcore must have
 * stopped.
 */
void perf_host_destroy(struct perf_host *h);

/** Returns true if the host uses a DPDK port, and false if it uses kernel sockets. */
bool perf_host_has_port(const struct perf_host *h);

/**
 * Waits for up to --connect-s until the ports have a link, unless the mode can start without one.
 *
 * @return False after printing the ports that have no link.
 */
bool perf_host_await_link(struct perf_host *h);

/**
 * Waits until done(ctx) is true, and calls perf_host_tick() meanwhile.
 *
 * @param deadline_ns A time of perf_now_ns(), or RP_NEVER.
 * @return False if the deadline passed or a signal arrived first.
 */
bool perf_host_watch(struct perf_host *h, uint64_t deadline_ns, bool (*done)(void *ctx), void *ctx);

/**
 * Supervises the ports when due. Call this function every few
 * milliseconds.
 */
void perf_host_tick(struct perf_host *h);

/** Set by the handler of SIGINT and SIGTERM. */
extern atomic_bool perf_stop_requested;

/** Starts the lcores' main loops. perf_host_run() calls this function when necessary. */
void perf_host_launch(struct perf_host *h);

/**
 * Starts a run on the lcore, or on a new thread if the mode needs only sockets. That thread owns
 * the run until run->ended is set.
 *
 * @return 0, or a negative errno if the thread cannot be started.
 */
int perf_host_run(struct perf_host *h, struct perf_run *run);

/** Stops a run and waits for its end. The mode udp first waits for its frames in flight. */
void perf_host_stop_run(struct perf_host *h, struct perf_run *run);

/** Stops the lcores' loops and waits for the lcores. No run may be in progress. */
void perf_host_end(struct perf_host *h);
