/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface of ringperf's modes. A mode is one kind of traffic, implemented in a file mode_*.c.
 * A run is one execution of a mode.
 *
 * The host (host.h) calls begin(), then frames() and poll() in each loop iteration, and end() when
 * the run has finished or was stopped. All callbacks run on the lcore, or on the run's own thread
 * for PERF_NEEDS_SOCKETS.
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "options.h"
#include "pace.h"
#include "worker.h"

/** The forwarding statistics of one port, as in testpmd. */
struct perf_forward {
	uint64_t rx_packets, tx_packets, tx_dropped;
	uint64_t bursts, bursts_max; /**< Non-empty receive bursts, and the size of the largest. */
	uint64_t rx_bytes, tx_bytes;
};

/** The load statistics of a process that runs an engine. The names are keys of the JSON result. */
#define PERF_LOADS(X)                                           \
	X(messages, "Messages put or consumed by this process") \
	X(turns, "Loop iterations")                             \
	X(busy_turns, "Loop iterations that had work")          \
	X(busy_ns, "Time in iterations that had work")          \
	X(idle_ns, "Time in idle iterations")                   \
	X(frames_out, "Stream frames sent")                     \
	X(frames_in, "Stream frames received")                  \
	X(sends, "Batches of frames passed to the transport")   \
	X(segments_out, "TCP segments sent")                    \
	X(segments_in, "TCP segments received")                 \
	X(acks_out, "TCP segments sent without payload")

struct perf_load {
#define X(name, text) uint64_t name;
	PERF_LOADS(X)
#undef X
};

#define PERF_PERCENTS 9
extern const double perf_percents[PERF_PERCENTS];

/** The summary of a latency histogram, small enough to send to the peer. */
struct perf_times {
	uint64_t count, mean_ns;
	uint64_t ns[PERF_PERCENTS]; /**< The latency at each of perf_percents. */
};

/** What the server measured in a one-way mode. */
struct perf_remote {
	bool known;	/**< The server's report has arrived. */
	bool same_host; /**< Both processes read the same clock, so the latencies are valid. */
	struct perf_times corrected, raw;
	struct perf_load load;
};

/** One execution of a mode, with its results. */
struct perf_run {
	const struct perf_mode *mode;
	const struct perf_options *options;
	struct perf_worker *worker;
	/** Target operations per second: --rate, or the rate that a search is trying. */
	double rate;
	bool tx_first;
	/* The remaining fields are written by the lcore. `state` is private to the mode. */
	void *state;
	struct perf_pace pace;
	struct perf_forward forward[PERF_PORTS_MAX];
	struct perf_load load; /**< Only for modes that run an engine. */
	struct perf_remote remote;
	uint64_t begun_ns, ended_ns;
	uint64_t faults;  /**< Wrong or failed responses. */
	const char *why;  /**< The error that ended the run early, or NULL. */
	char reason[160]; /**< Storage for a `why` that is not a constant. */
	bool finished;	  /**< The mode has ended the run. */
	/*
	 * The main thread sets `stop` to end the run. The lcore sets `ended` when it has released
	 * the run.
	 */
	atomic_bool stop, ended;
};

/** What the host must provide to a mode. */
enum perf_needs {
	PERF_NEEDS_FRAMES,    /**< Raw frames on DPDK ports. */
	PERF_NEEDS_TRANSPORT, /**< A byte stream: Ringpost's TCP on a port, or kernel sockets. */
	PERF_NEEDS_ENGINE,    /**< A port or kernel sockets, and pools for an engine. */
	PERF_NEEDS_SOCKETS,   /**< Nothing; the mode opens its own kernel sockets. */
};

struct perf_mode {
	const char *name, *text;
	enum perf_needs needs;
	/** What the latency measures, such as "round trip"; NULL if none is measured. */
	const char *measures;
	const char *one_way; /**< What the server's one-way latency measures, or NULL. */
	/** What perf_pace.units counts, such as "bytes"; NULL if not reported. */
	const char *unit;
	bool fan_out; /**< Each operation completes once for each of the --watchers. */
	/** Starts a run. Returns 0, or a negative value and usually sets run->why. */
	int (*begin)(struct perf_run *run, uint64_t now_ns);
	/** Takes ownership of received frames. Only for PERF_NEEDS_FRAMES and PERF_NEEDS_ENGINE. */
	void (*frames)(struct perf_run *run, unsigned port, struct rte_mbuf **burst, unsigned n,
		uint64_t now_ns);
	/** Does the work of one loop iteration. Returns true if there was work. */
	bool (*poll)(struct perf_run *run, uint64_t now_ns);
	/** Frees run->state. Also called after begin() has failed. */
	void (*end)(struct perf_run *run, uint64_t now_ns);
};

extern const struct perf_mode perf_mode_io, perf_mode_echo, perf_mode_tcp_stream, perf_mode_tcp_rr,
	perf_mode_tcp_crr, perf_mode_deliver, perf_mode_rr, perf_mode_etcd_put,
	perf_mode_etcd_range, perf_mode_etcd_watch, perf_mode_grpc, perf_mode_nats_rr,
	perf_mode_nats, perf_mode_process;

/** Starts the run's schedule from its options. A mode calls this function once it is connected. */
void perf_run_pace(struct perf_run *run, uint64_t now_ns);

/** Returns the mode with this name, or NULL. */
const struct perf_mode *perf_mode_find(const char *name);

/** Returns mode number `n`, counted from 0, or NULL after the last mode. */
const struct perf_mode *perf_mode_at(unsigned n);
