/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The options of ringperf. One table gives each option's syntax, range, modes and help text. The
 * command line and the shell both set options through that table.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/transport.h>
#include <net/port/port.h>

#include "workload.h"

struct perf_mode;

/** The exit statuses, besides 0. */
enum perf_exit {
	PERF_EXIT_FAILED = 1,
	PERF_EXIT_USAGE = 2,
	PERF_EXIT_NO_PORT = 15,
};

#define PERF_MESSAGE_MIN 16
/** The upper bound of a node's limits.message_bytes. */
#define PERF_MESSAGE_MAX (64u << 20)
#define PERF_WINDOW_MAX 16384u
#define PERF_CONNECTIONS_MAX 16384
#define PERF_QUEUES_MAX 16384
#define PERF_QUEUE_NAME_BYTES 300
/** The most parts of a run (threads.h). Both ends together fit the default shm.user_connections. */
#define PERF_PARTS_MAX 64
#define PERF_PORTS_MAX 8
#define PERF_PORT_QUEUES_MAX RP_SHARDS_MAX
#define PERF_LCORES_MAX RP_SHARDS_MAX
#define PERF_SEGMENTS_MAX 16
#define PERF_FLOWS_MAX 65536
#define PERF_LOADS_MAX 32
#define PERF_ETHER_BYTES 14
#define PERF_VLAN_TAG_BYTES 4
/** The bytes of the IPv4 and UDP headers of a generated frame. */
#define PERF_UDP_HEADERS_BYTES 28
/** The shortest and the longest generated frame, without the frame check sequence. */
#define PERF_FRAME_BYTES_MIN 60
#define PERF_FRAME_BYTES_MAX 9018
/** The data room of an mbuf for messages and generated frames. */
#define PERF_MBUF_BYTES 2048
/** The data room of an mbuf for large messages on a port with TSO. */
#define PERF_LARGE_MBUF_BYTES 32768

/** How the clients of the mode fleet run jobs, in the order of the choices of --protocol. */
enum perf_protocol { PERF_PROTOCOL_SESSION, PERF_PROTOCOL_REQUEST, PERF_PROTOCOL_CORE };

/** The durability of the queues of the mode line-rate, in the order of its option's choices. */
enum perf_durability { PERF_MEMORY, PERF_REPLICATED, PERF_DISK };

struct perf_options {
	const struct perf_mode *mode;
	bool interactive, server, json, verbose;

	/* The load. */
	uint32_t size;	 /**< Message size in bytes. */
	double rate;	 /**< Operations per second; 0 selects a closed loop. */
	uint32_t window; /**< Operations in flight; 0 selects the mode's default. */
	uint32_t connections;
	bool fill; /**< Write every byte of a stream. */
	bool sum;  /**< Read every byte into a checksum (sum.h). */
	uint64_t warmup_ns, run_ns, cool_ns, connect_ns;
	bool run_set;  /**< --seconds was given. */
	double search; /**< Upper bound of the rate search; 0 disables the search. */
	uint32_t search_steps;
	double loss_percent; /**< The share of the operations that a paced run may lose. */
	const char *hgrm, *csv, *json_file;
	uint32_t keys, watchers; /**< For the etcd modes. */

	/* The modes that use libringpost. */
	const char *socket, *consumer_socket, *user, *node_config, *endpoint;
	const char *queue;
	uint32_t queues; /**< In the mode line-rate, 0 selects enough for all shards and links. */
	bool no_read;	 /**< A consumer leaves the bytes of its messages unread. */
	enum perf_durability durability;
	uint32_t copies; /**< 0 selects the node's default. */
	uint32_t chunks; /**< Response chunks for each job, including the last. */
	bool interleave; /**< The worker alternates between its jobs. */
	uint64_t count;	 /**< The number of operations, or 0 for a run that --seconds limits. */

	/* The modes that speak NATS. */
	const char *cacert, *server_name;
	uint32_t requesters;
	uint32_t response_size; /**< In bytes; 0 selects `size`. */
	enum perf_protocol protocol;

	/* The simulated workers of the modes job and fleet, and the loads of a sweep. */
	struct perf_workload_config workload;
	double load_percents[PERF_LOADS_MAX];
	unsigned load_count;

	/* Addresses. */
	uint8_t addr[4];       /**< The local IPv4 address. */
	uint8_t prefix_length; /**< Prefix length of the local subnet. */
	uint8_t gateway[4];
	uint8_t peer[4], worker_peer[4];
	bool has_addr, has_peer, has_worker_peer;
	uint16_t tcp_port;

	/* EAL, the lcores and the ports. */
	const char *devices[PERF_PORTS_MAX], *driver_config;
	unsigned device_count;
	bool adaptive;
	uint64_t spin_ns;
	uint32_t cpu; /**< CPU of the first polling lcore, or RP_EAL_CPU_ANY. */
	uint32_t lcores;
	uint32_t lcore_cpus[PERF_LCORES_MAX]; /**< The CPU of each lcore, beginning with `cpu`. */
	/** The CPUs of -l or -c that the main thread leaves to the lcores. */
	cpu_set_t listed_cpus;
	cpu_set_t main_cpus; /**< CPUs of the main thread; empty means any. */
	enum rp_eal_hugepages hugepages;
	uint32_t memory_mib; /**< The least memory for EAL. */
	const char *file_prefix;
	char eal_args[512]; /**< Further EAL arguments, separated by spaces. */
	enum rp_port_checksum checksum;
	enum rp_port_choice tso, lro;
	uint16_t mtu, vlan;
	uint32_t port_mask;			 /**< The forwarding ports; 0 means all. */
	uint16_t rx_queues, tx_queues;		 /**< For each port. */
	uint16_t rx_descriptors, tx_descriptors; /**< 0 selects the driver file's value. */
	struct rp_impair_spec impair;		 /**< For received frames. */

	/* The modes that handle frames. */
	uint32_t burst;
	bool tx_first;
	uint16_t segment_bytes[PERF_SEGMENTS_MAX]; /**< The segments of a generated frame. */
	unsigned segment_count;
	uint8_t eth_peers[PERF_PORTS_MAX][6]; /**< The destination of each port's frames. */
	uint32_t eth_peer_mask;		      /**< The ports that --eth-peer has named. */
	uint32_t tx_ip[2];		      /**< Source and destination, in network byte order. */
	uint16_t tx_udp[2];		      /**< Source and destination port. */
	uint32_t flows;			      /**< For each port. */
	uint64_t loss_timeout_ns;

	uint32_t near_cpu; /**< The other CPU of the mode cache-line. */

	/* The shell. */
	bool auto_start, keep_going;
	bool is_unattended; /**< The shell has no prompt, and reads no input. */
	uint32_t stats_period_s;
	const char *cmdline_file;
};

/** One row of the option table. */
struct perf_option {
	const char *name;
	const char *argument; /**< The argument's name or its choices; NULL for a flag. */
	/** The modes that use the option, each between spaces. PERF_SHELL stands for the shell. */
	const char *modes;
	const char *text;
	/** Stores a value. Returns false, and changes nothing, if the value is invalid. */
	bool (*parse)(const struct perf_option *option, const char *text, struct perf_options *o);
	size_t offset, size; /**< The field in struct perf_options. */
	double min, max;     /**< The range of a number; both are 0 for other values. */
	uint64_t unit;	     /**< The factor between the argument and the field. */
};

#define PERF_SHELL "shell"
/** Among an option's modes, marks the options that describe a generated frame. */
#define PERF_GENERATED "generated"
/** Among an option's modes, marks the options that need a DPDK port. */
#define PERF_PORT_ONLY "port-only"

extern const struct perf_options perf_defaults;

/** Returns option number `n`, counted from 0, or NULL after the last option. */
const struct perf_option *perf_option_at(unsigned n);

/** Returns true if the option has an effect in the named mode, or in PERF_SHELL. */
bool perf_option_applies(const struct perf_option *option, const char *mode);

/**
 * Sets an option.
 *
 * @param name The name of an existing option, without the dashes.
 * @param text The argument, or NULL for a flag. `o` borrows the names of files and devices.
 * @return NULL, or a description of the valid values, which lasts until the next call.
 */
const char *perf_option_set(struct perf_options *o, const char *name, const char *text);

/** Returns true if --portmask includes a port. */
static inline bool perf_port_forwards(const struct perf_options *o, unsigned port)
{
	return o->port_mask == 0 || (o->port_mask >> port & 1) != 0;
}

/** Returns true if the options describe a sweep over the load (sweep.h). */
static inline bool perf_is_sweep(const struct perf_options *o)
{
	return o->load_count > 0;
}

/** Returns the number of workers of the mode fleet. */
static inline uint32_t perf_fleet_workers(const struct perf_options *o)
{
	return o->workload.workers > 0 ? o->workload.workers : o->requesters;
}

/** Returns the static name of a protocol, as the option --protocol takes the name. */
const char *perf_protocol_name(enum perf_protocol protocol);

/** Returns the number of clients in the mode fleet, and otherwise --connections. */
uint32_t perf_connection_total(const struct perf_options *o);

/** Returns the number of streams (ports.h) that the options describe. */
unsigned perf_stream_total(const struct perf_options *o);

/** Returns the length of a generated frame in bytes. */
uint32_t perf_frame_bytes(const struct perf_options *o);

/**
 * Checks the options that are fixed when the ports are created, whatever the mode.
 *
 * @return NULL, or a constant text that says what is wrong.
 */
const char *perf_options_check_ports(const struct perf_options *o);

/**
 * Checks that the options suffice for o->mode.
 *
 * @return NULL, or a constant text that says what is missing.
 */
const char *perf_options_check(const struct perf_options *o);
