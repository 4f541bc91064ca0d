/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of a polling lcore, and the timing and idle policy of its loop. Only the
 * first lcore has a transport and the mbuf pool. Further lcores serve the modes that handle frames.
 * The main thread creates the resources (host.h), starts a loop on the lcore, and reads the results
 * afterwards. The functions below run on the lcore.
 */

#include <stdatomic.h>

#include <net/ktcp/ktcp.h>
#include <net/port/quiesce.h>
#include <net/port/port.h>
#include <net/tcp/tcp.h>
#include <dataplane/ring/clock.h>

#include "ports.h"

/** The delay before a refused connection is dialed again while the client waits for the server. */
#define PERF_DIAL_AGAIN_NS (100 * RP_NS_PER_MS)

struct conns;
struct perf_run;

struct perf_worker {
	/* Written by the main thread before the lcore starts. */
	_Alignas(RP_CACHE_LINE) const struct perf_options *options;
	const struct perf_ports *ports;
	unsigned index;			   /**< The lcore's number, counted from 0. */
	unsigned first_stream, end_stream; /**< The lcore's range in ports->streams. */
	/** The stack's queue, or else one on which the lcore sends. */
	struct rp_port_queue *queue;
	struct rp_tcp_config tcp_config;
	struct rp_tcp_stack *stack; /**< The stack on the first port, if --ipv4 was given. */
	struct rp_ktcp *ktcp;	    /**< Kernel sockets, if there is no port. */
	struct rp_transport *transport;
	struct rte_mempool *pool; /**< Mbufs for messages. */
	/** Mbufs for large messages, or NULL unless the stack has TSO. */
	struct rte_mempool *large_pool;

	/* The main thread sets `stop` to end the loop. */
	atomic_bool stop;
	/* The next run. Another thread stores the pointer, and the lcore takes the pointer. */
	_Atomic(struct perf_run *) next;

	/* Written by the lcore. The main thread reads these fields after the loop has ended. */
	struct rp_quiesce_lcore *quiesce;
	uint64_t busy_ns;      /**< Time of the last iteration that had work. */
	uint64_t gap_ns;       /**< Duration of the longest iteration. */
	uint64_t iteration_ns; /**< Start of the current iteration. */
	struct conns *conns;   /**< The connections of the run that accepts clients, or NULL. */
	bool listening;
};

/** Starts a loop iteration, tracks the longest iteration, and returns the current time. */
uint64_t perf_iteration_begin(struct perf_worker *w);

/**
 * Ends a loop iteration. Returns true if the idle policy says to call perf_iteration_sleep().
 *
 * @param worked Whether the iteration had work.
 */
bool perf_iteration_end(struct perf_worker *w, bool worked, uint64_t now_ns);

/** Sleeps briefly, and normally not beyond the absolute time `next_ns`. */
void perf_iteration_sleep(struct perf_worker *w, uint64_t now_ns, uint64_t next_ns);
