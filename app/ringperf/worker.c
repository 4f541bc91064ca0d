/* SPDX-License-Identifier: Apache-2.0 */

/* The timing of the lcore's loop iterations, and the idle policy. See worker.h. */

#include <poll.h>
#include <time.h>

#include "worker.h"

/** The longest sleep on a DPDK port, which cannot wake the lcore. */
#define SLEEP_NS_MAX (20 * RP_NS_PER_US)
/**
 * The longest sleep with kernel sockets. A descriptor wakes the lcore, so this limit only serves
 * the stop flag.
 */
#define SLEEP_NS_FD (10 * RP_NS_PER_MS)
/**
 * The usual minimum retransmission timeout. The timeout is raised to twice the longest iteration,
 * so that preemption causes no retransmission.
 */
#define RTO_MIN_NS (5 * RP_NS_PER_MS)

uint64_t perf_iteration_begin(struct perf_worker *w)
{
	uint64_t now_ns = rp_clock_now(), gap_ns = now_ns - w->iteration_ns;

	rp_quiesce_point(w->quiesce);
	if (w->iteration_ns > 0 && gap_ns > w->gap_ns) {
		w->gap_ns = gap_ns;
		if (w->stack && 2 * gap_ns > RTO_MIN_NS)
			rp_tcp_set_rto_floor(w->stack, 2 * gap_ns);
	}
	w->iteration_ns = now_ns;
	return now_ns;
}

bool perf_iteration_end(struct perf_worker *w, bool worked, uint64_t now_ns)
{
	if (worked)
		w->busy_ns = now_ns;
	return !worked && w->options->adaptive && now_ns - w->busy_ns >= w->options->spin_ns;
}

void perf_iteration_sleep(struct perf_worker *w, uint64_t now_ns, uint64_t next_ns)
{
	uint64_t most_ns = w->ktcp ? SLEEP_NS_FD : SLEEP_NS_MAX;
	struct timespec ts = {0};
	struct pollfd fd = {.events = POLLIN};
	/* Frames that wait for a full device always appear due. Sleep anyway, as a shard does. */
	bool full = w->queue && rp_port_tx_space(w->queue) < RP_PORT_TX_PENDING_MAX;

	if (next_ns <= now_ns && !full)
		return;
	ts.tv_nsec = (long)(full ? SLEEP_NS_MAX : RP_MIN(next_ns - now_ns, most_ns));
	rp_quiesce_rest_begin(w->quiesce);
	if (w->ktcp) {
		fd.fd = rp_ktcp_fd(w->ktcp);
		ppoll(&fd, 1, &ts, NULL);
	} else {
		nanosleep(&ts, NULL);
	}
	rp_quiesce_rest_end(w->quiesce);
}
