/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface of ringperf's modes. A mode is one kind of traffic, implemented in a file mode_*.c.
 * A run is one execution of a mode.
 *
 * The host (host.h) calls begin(), then frames() and poll() in each loop iteration, and end() when
 * the run has finished or was stopped. All callbacks run on the lcore, or on the run's own thread
 * for PERF_NEEDS_SOCKETS.
 *
 * A mode that handles frames can use several lcores. Every lcore calls frames() and poll_lcore()
 * for its own streams (ports.h). Only the first lcore calls the other callbacks: begin() before
 * the other lcores join the run, and end() after they have left.
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "options.h"
#include "pace.h"
#include "shards.h"
#include "worker.h"

/** The forwarding statistics of a stream, a queue pair or a port, as in testpmd. */
struct perf_forward {
	uint64_t rx_packets, tx_packets, tx_dropped;
	uint64_t bursts, bursts_max; /**< Non-empty receive bursts, and the size of the largest. */
	uint64_t rx_bytes, tx_bytes;
};

/** The checksums of --sum, added up over all connections or frames. */
struct perf_sums {
	uint64_t sent, received;
};

/** What one stream has done in a run. Only the stream's lcore writes the fields. */
struct perf_stream_run {
	_Alignas(RP_CACHE_LINE) struct perf_forward forward;
	struct perf_sums sums;
	uint64_t generated;   /**< Frames that the stream has built. */
	unsigned flow_offset; /**< The distance of the next frame's flow from the stream's first. */
};

/** The outcomes of generated frames, besides those that struct perf_pace counts. */
struct perf_frames {
	/* These fields count only the frames of the measured window. */
	uint64_t sent;
	uint64_t unsent; /**< Scheduled frames that the lcore or the device was too slow to send. */
	uint64_t duplicated, reordered;
	/* These fields count the frames of all phases. */
	uint64_t damaged; /**< Frames of this run that returned shorter or with an invalid stamp. */
	uint64_t foreign; /**< Received frames that this run did not send. */
};

/** One lcore's share of a run that generates frames. Only that lcore writes the fields. */
struct perf_lcore_run {
	/** The time at which the lcore stopped sending, or 0. Other threads read this field. */
	_Alignas(RP_CACHE_LINE) _Atomic uint64_t stopped_ns;
	/** The last iteration without a measured frame. The first lcore reads this field. */
	_Alignas(RP_CACHE_LINE) _Atomic uint64_t quiet_ns;
	bool has_received;    /**< A measured frame has arrived in this iteration. */
	uint64_t due_ns;      /**< The scheduled time of the next frame; 0 without a schedule. */
	uint64_t until_ns;    /**< The time at which the lcore noticed `stop`, or RP_NEVER. */
	uint64_t progress_ns; /**< The last iteration that sent a frame or had none to send. */
	struct perf_frames frames;
	struct perf_pace pace;
};

/** One execution of a mode, with its results. */
struct perf_run {
	const struct perf_mode *mode;
	const struct perf_options *options;
	struct perf_worker *worker;
	/** Target operations per second: --rate, or the rate that a search or a sweep is trying. */
	double rate;
	/** For a part of a divided run (threads.h), the whole run; otherwise NULL. */
	struct perf_run *whole;
	double phase; /**< See struct perf_pace_config. */
	/**
	 * The number in the name of each of the --queues, or NULL for one queue without a number.
	 */
	const uint32_t *queue_numbers;
	/** For the mode line-rate, the numbers of the reply queues, which use the same shards. */
	const uint32_t *reply_numbers;
	bool tx_first;
	uint32_t id; /**< A random number that marks the frames of this run. */
	/* The remaining fields are written by the lcore. `state` is private to the mode. */
	void *state;
	struct perf_pace pace;
	struct perf_workload workload; /**< Only with --service-us. */
	/** For the mode fleet, the start of the measured window on CLOCK_MONOTONIC, or 0. */
	uint64_t window_begin_ns;
	struct perf_frames frames;
	struct perf_sums sums;	   /**< Of connections. The sums of frames are in `streams`. */
	struct perf_shards shards; /**< With --endpoint, the node's work in all phases. */
	/** The traffic of ringperf's ports. The time is 0 until the measured window has ended. */
	struct perf_wire wire, wire_before;
	struct perf_storage storage;
	/** The largest share of its time for which a thread of the run was denied a CPU. */
	double cpu_wait_ratio;
	/** For the mode line-rate, the share of the time in which the busiest consumer had work. */
	double consumer_busy_ratio;
	uint64_t begun_ns, ended_ns;
	uint64_t faults;  /**< Wrong or failed responses. */
	const char *why;  /**< The error that ended the run early, or NULL. */
	char reason[512]; /**< Storage for a `why` that is not a constant. */
	bool finished;	  /**< The mode has ended the run. */
	bool was_stopped; /**< The shell has stopped the run before its end. */
	/*
	 * The main thread sets `stop` to end the run. The lcore sets `ended` when it has released
	 * the run.
	 */
	_Alignas(RP_CACHE_LINE) atomic_bool stop;
	atomic_bool ended;
	/* The first lcore sets `closing`, and waits until the further lcores have left the run. */
	atomic_bool closing;
	atomic_uint further_lcores;
	/* The last part of a divided run that becomes ready sets the start of all schedules. */
	atomic_uint unready_parts;
	_Atomic uint64_t parts_begin_ns;
	struct perf_stream_run streams[PERF_STREAMS_MAX];
	struct perf_lcore_run lcores[PERF_LCORES_MAX];
};

/** What the host must provide to a mode. */
enum perf_needs {
	PERF_NEEDS_FRAMES,    /**< Raw frames on DPDK ports. */
	PERF_NEEDS_TRANSPORT, /**< A byte stream: Ringpost's TCP on a port, or kernel sockets. */
	PERF_NEEDS_SOCKETS,   /**< Nothing; the mode opens its own kernel sockets. */
};

struct perf_mode {
	const char *name;
	const char *text;    /**< One line for the list of modes. */
	const char *details; /**< Further sentences for the mode's own help, or NULL. */
	enum perf_needs needs;
	/** What the latency measures, such as "round trip"; NULL if none is measured. */
	const char *measures;
	/** What perf_pace.units counts, such as "bytes"; NULL if not reported. */
	const char *unit;
	uint32_t window; /**< The default --window of a closed loop, or 0 without that option. */
	bool uses_libringpost;
	bool is_divisible; /**< Several --queues get several threads (threads.h). */
	bool fan_out;	   /**< Each operation completes once for each of the --watchers. */
	bool generates;	   /**< The mode sends generated frames, with or without --tx-first. */
	/**
	 * After `stop`, the mode waits for its frames in flight, and then sets `finished` itself.
	 */
	bool drains;
	/** Starts a run. Returns 0, or a negative value and usually sets run->why. */
	int (*begin)(struct perf_run *run, uint64_t now_ns);
	/** Takes ownership of received frames. Only for PERF_NEEDS_FRAMES. */
	void (*frames)(struct perf_run *run, struct perf_worker *lcore, unsigned stream,
		struct rte_mbuf **burst, unsigned n, uint64_t now_ns);
	/** Does the same as poll() for one lcore's streams. Only for PERF_NEEDS_FRAMES. */
	bool (*poll_lcore)(struct perf_run *run, struct perf_worker *lcore, uint64_t now_ns);
	/** Does the work of one loop iteration. Returns true if there was work. */
	bool (*poll)(struct perf_run *run, uint64_t now_ns);
	/** Frees run->state. Also called after begin() has failed. */
	void (*end)(struct perf_run *run, uint64_t now_ns);
	/**
	 * Replaces all callbacks above in a mode that sends no traffic. The shell cannot
	 * start such a mode. Runs on the main thread, and returns the exit status.
	 */
	int (*main)(const struct perf_options *options);
};

/** The modes in the order of the help text. The mode NAME is the object perf_mode_NAME. */
/* clang-format off */
#define PERF_MODES(X)                                                     \
	X(line_rate)                                                      \
	X(deliver) X(publish) X(consume) X(rr) X(redeliver) X(job)        \
	X(jetstream) X(nats) X(fleet)                                     \
	X(etcd_put) X(etcd_range) X(etcd_watch) X(grpc)                   \
	X(udp) X(io) X(macswap) X(txonly) X(rxonly)                       \
	X(tcp_stream) X(tcp_rr) X(tcp_crr) X(cache_line)
/* clang-format on */

#define X(name) extern const struct perf_mode perf_mode_##name;
PERF_MODES(X)
#undef X

/** Returns CLOCK_MONOTONIC in nanoseconds. */
uint64_t perf_now_ns(void);

/** Returns a zeroed run, which the caller frees, or NULL if memory is short. */
struct perf_run *perf_run_new(void);

/** Calls the mode's begin(), and finishes the run if that callback fails. */
void perf_run_begin(struct perf_run *run, uint64_t now_ns);

/** Ends the schedule, and calls the mode's end(). The caller then sets run->ended. */
void perf_run_end(struct perf_run *run, uint64_t now_ns);

/** Returns the schedule that the run's options describe. */
struct perf_pace_config perf_run_schedule(const struct perf_run *run);

/**
 * Starts the run's schedule from its options. A mode calls this function once it is connected. A
 * part of a divided run first waits for the other parts, so its schedule starts after `now_ns`.
 */
void perf_run_pace(struct perf_run *run, uint64_t now_ns);

/**
 * Starts the schedule of a run that only receives, as soon as any of its parts `has_received`.
 * Call this function until the schedule has started.
 */
void perf_run_pace_on_receipt(struct perf_run *run, bool has_received, uint64_t now_ns);

/**
 * Returns the most operations that a run keeps in flight on each connection. The default of an open
 * loop is large, because the window must not delay the schedule.
 *
 * @return 0 if the mode has no window.
 */
uint32_t perf_run_window(const struct perf_run *run);

/** Returns the time after which a run that starts now counts as hung, or RP_NEVER. */
uint64_t perf_run_deadline_ns(const struct perf_options *o);

/** The error of a run that has passed that time. */
#define PERF_RUN_HUNG \
	"the run has not ended in time, because the other end is stalled or overloaded; check that end, or lower the rate or the load"

/** Returns the checksums of everything that a run has sent and received. */
struct perf_sums perf_run_sums(const struct perf_run *run);

/** Ends the run with an error. The first error is kept, and later ones are ignored. */
__attribute__((format(printf, 2, 3))) void perf_run_fail(
	struct perf_run *run, const char *format, ...);

/** Returns the mode with this name, or NULL. */
const struct perf_mode *perf_mode_find(const char *name);

/** Returns the first mode whose name begins with `name`, or else the most similar one. */
const struct perf_mode *perf_mode_nearest(const char *name);

/** Returns true if the shell can start a mode. */
static inline bool perf_mode_suits_shell(const struct perf_mode *mode)
{
	return !mode->main && mode != &perf_mode_line_rate;
}

/** Returns mode number `n`, counted from 0, or NULL after the last mode. */
const struct perf_mode *perf_mode_at(unsigned n);
