/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Helpers for the modes io and echo, which forward raw Ethernet frames. All functions run on the
 * lcore.
 */

#include "mode.h"

/** Starts a run and sends the initial burst if requested. Returns 0, or -1 if there is no port. */
int frames_begin(struct perf_run *r, uint64_t now_ns);

/** Finishes the run after --seconds, if that option was given. Always returns false. */
bool frames_poll(struct perf_run *r, uint64_t now_ns);

/** Does nothing, because these modes have no state. Implements perf_mode.end. */
void frames_end(struct perf_run *r, uint64_t now_ns);

/** Adds a received burst to the port's statistics. */
void frames_count(struct perf_run *r, unsigned port, struct rte_mbuf *const *burst, unsigned n);

/**
 * Transmits a burst and takes ownership of the mbufs. Frames that do not fit are dropped and
 * counted.
 */
void frames_send(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns);

/**
 * Returns the port to forward to. As in testpmd, ports are paired 0-1, 2-3 and so on. An unpaired
 * port forwards to itself.
 */
unsigned frames_pair(const struct perf_run *r, unsigned port);
