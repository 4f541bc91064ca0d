/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The parsed and validated command line of ringperf. `ringperf --help` describes each option. */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/transport.h>
#include <net/port/port.h>

/** The tests of the commands `server` and `client`. */
#define PERF_TESTS(X)                                                    \
	X(RATE, rate, "Send small messages one way as fast as possible") \
	X(RR, rr, "Measure the round trip with one request in flight")   \
	X(BULK, bulk, "Send large messages, which both processes checksum")

enum perf_test {
#define X(upper, lower, text) PERF_##upper,
	PERF_TESTS(X)
#undef X
		PERF_TEST_COUNT,
};

#define PERF_RUNS_MAX 256
#define PERF_CONNECTIONS_MAX 16384

enum perf_transport {
	PERF_TCP,  /**< Ringpost's TCP on a DPDK port. */
	PERF_KTCP, /**< Kernel TCP. */
	PERF_RAW,  /**< Ethernet frames on a DPDK port, without TCP. */
};

/** The command that the first argument selects. */
enum perf_command {
	PERF_BATCH, /**< `server` or `client`. */
	PERF_LINE,  /**< `line`. */
	PERF_RUN,   /**< `run`. */
	PERF_SHELL, /**< No command: the interactive shell. */
};

#define PERF_PORTS_MAX 8

struct perf_options {
	enum perf_command command;
	bool server, json;
	enum perf_transport transport;
	const char *devices[PERF_PORTS_MAX], *driver_config;
	unsigned device_count;
	uint8_t addr[4];       /**< The local IPv4 address. */
	uint8_t prefix_length; /**< Prefix length of the local subnet. */
	uint8_t gateway[4];
	uint8_t peer[4];
	bool has_addr, has_peer;
	uint16_t tcp_port;
	enum perf_test tests[PERF_RUNS_MAX]; /**< In order of execution, with repetitions. */
	unsigned test_count;
	unsigned repeat;    /**< --repeat, already applied to `tests` and `test_count`. */
	uint32_t size;	    /**< Message size in bytes, except for the bulk test. */
	uint32_t bulk_size; /**< Message size of the bulk test, in bytes. */
	uint64_t run_ns, warmup_ns, connect_ns;
	uint32_t connections; /**< Number of connections. */
	uint32_t sessions;    /**< The server exits after this many clients; 0 means never. */
	bool adaptive;
	uint64_t spin_ns;
	uint32_t cpu; /**< CPU of the polling lcore, or RP_EAL_CPU_ANY. */
	enum rp_eal_hugepages hugepages;
	enum rp_port_checksum checksum;
	enum rp_port_choice tso;
	uint16_t mtu;
	bool verbose;
	uint32_t line_cpus[2];
	bool near; /**< Measure the distance to near_cpu before and after each test. */
	uint32_t near_cpu;

	/* Options of `run` and the shell. */
	const char *mode;
	double rate;	  /**< Operations per second; 0 selects a closed loop. */
	uint32_t window;  /**< Operations in flight; 0 selects the mode's default. */
	uint64_t cool_ns; /**< Unmeasured time at the end of a run. */
	bool run_set;	  /**< --seconds was given. */
	double search;	  /**< Upper bound of the rate search; 0 disables the search. */
	uint32_t search_steps;
	const char *hgrm, *csv, *json_file;
	uint32_t burst;
	uint32_t keys, watchers; /**< For the etcd modes. */
	uint32_t outputs;	 /**< Response chunks for each job of the mode process. */
	uint32_t queues;	 /**< Queues of the mode deliver. */
	uint32_t busy;		 /**< Queues that stay in use after the first round; 0 means all. */
	bool tx_first;
	bool auto_start, keep_going;
	uint32_t stats_period_s;
	const char *cmdline_file;
};

extern const char *const perf_test_names[PERF_TEST_COUNT];
extern const char *const perf_transport_names[3];

/**
 * Parses the command line into `o`, which keeps pointers into argv.
 *
 * @return 0 to continue, 1 if help or the man page was printed, or -1 after printing a usage error.
 */
int perf_options_read(int argc, char **argv, struct perf_options *o);
