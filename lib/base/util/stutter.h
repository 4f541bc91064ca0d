/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures the share of its time that a thread loses in stalls, as on a host that swaps or that a
 * hypervisor starves. See "Members that stutter" in docs/internals/raft.md.
 *
 * The thread runs a periodic timer. A *stall* is a long delay of that timer which the thread's own
 * work does not explain. The module reads no clock, and one thread uses an object.
 */

#include <base/util/units.h>

/** The time from one call of rp_stutter_tick() until the next is due. */
#define RP_STUTTER_TICK_NS (50 * RP_NS_PER_MS)

enum rp_stutter_level {
	RP_STUTTER_NONE,
	RP_STUTTER_SLIGHT, /**< more than a tenth of the time is lost, as after one long pause */
	RP_STUTTER_SEVERE, /**< more than a quarter is lost, which takes several stalls */
};

/** A zeroed struct has lost no time. */
struct rp_stutter {
	uint64_t tick_ns, cpu_ns; /**< the arguments of the last tick */
	double lost_share;	  /**< a moving average */
	uint64_t stall_ns;	  /**< the length of the last stall */
};

/**
 * Records a tick of the timer.
 *
 * @param now_ns The monotonic time.
 * @param cpu_ns The CPU time that the thread has used since any fixed moment.
 */
void rp_stutter_tick(struct rp_stutter *s, uint64_t now_ns, uint64_t cpu_ns);

/** Rates the time that the thread has recently lost. */
enum rp_stutter_level rp_stutter_level(const struct rp_stutter *s);
