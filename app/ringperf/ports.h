/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * ringperf's DPDK ports, and their division among the lcores. All functions run on the main thread.
 *
 * As in testpmd, a stream is one receive queue, and the transmit queue with the same number on the
 * paired port. The ports of --portmask are paired in order, and a last odd port is paired with
 * itself. Each stream belongs to one lcore.
 */

#include "options.h"

#define PERF_STREAMS_MAX (PERF_PORTS_MAX * PERF_PORT_QUEUES_MAX)

struct perf_stream {
	unsigned rx_port, tx_port, queue;
	struct rp_port_queue *rx, *tx;
};

/** The main thread writes all fields before the lcores start. */
struct perf_ports {
	unsigned count; /**< The ports that have been created. */
	struct rp_port *port[PERF_PORTS_MAX];
	struct rp_port_config configs[PERF_PORTS_MAX];
	struct rp_port_info infos[PERF_PORTS_MAX]; /**< The state of each port at its creation. */
	char devices[PERF_PORTS_MAX][512];	   /**< The device strings of `configs`. */
	struct perf_stream streams[PERF_STREAMS_MAX];
	unsigned stream_count;
};

/** Checks that the devices can follow --rxd and --txd. Returns what perf_ports_configure() does. */
int perf_ports_check_rings(const struct perf_options *o, char *error);

/**
 * Fills p->configs from the options, before EAL starts.
 *
 * @param error Receives the cause and the remedy, in RP_PORT_ERROR_SIZE bytes.
 * @return 0, or a negative errno if a device string is invalid or a device cannot follow an option.
 */
int perf_ports_configure(struct perf_ports *p, const struct perf_options *o, char *error);

/**
 * Creates the configured ports and their streams.
 *
 * @param error Receives the cause and the remedy, in RP_PORT_ERROR_SIZE bytes.
 * @return 0, or a negative errno. A device that provides other numbers of queues or descriptors
 *   than the options name is an error.
 */
int perf_ports_create(struct perf_ports *p, const struct perf_options *o, char *error);

/** Closes the ports, also after a failed perf_ports_create(). The lcores must have stopped. */
void perf_ports_destroy(struct perf_ports *p);

#define PERF_MAC_TEXT_SIZE sizeof("00:00:00:00:00:00")

/** Parses a MAC address. Returns false if the text is invalid. */
bool perf_mac_parse(const char *text, uint8_t mac[6]);

/** Formats a MAC address into `text`, and returns `text`. */
const char *perf_mac_text(const uint8_t mac[6], char text[PERF_MAC_TEXT_SIZE]);

/** The counters of a port, summed over its queues. */
struct perf_queue_counters {
#define RP_PORT_QUEUE_COUNTER(name, text) uint64_t name;
#include <net/port/port_counters.def>
};

/** Returns the current counters of an existing port. */
struct perf_queue_counters perf_ports_counters(const struct perf_ports *p, unsigned port);

/** The counters that the device itself keeps. */
struct perf_device_stats {
	uint64_t rx_missed, rx_errors, rx_no_mbuf;
};

/** Returns the device's counters, which are 0 if the driver has none. */
struct perf_device_stats perf_ports_device_stats(const struct perf_ports *p, unsigned port);

/** Prints the driver's extended statistics on stdout, one in each line. */
void perf_ports_print_xstats(const struct perf_ports *p, unsigned port);

/** Resets the device's counters and the driver's extended statistics. */
void perf_ports_reset_device_stats(const struct perf_ports *p, unsigned port);

/**
 * Returns the name of the DPDK driver. rp_port_info.driver names a driver file, such as generic.
 */
const char *perf_ports_driver_name(const struct perf_ports *p, unsigned port);
