/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The shards' clock, which is the kernel's CLOCK_MONOTONIC, and its distance from the wall clock.
 *
 * The CPU's cycle counter would be a little cheaper to read, but can jump when the machine sleeps
 * or migrates, and only the kernel learns of that.
 */

#include <stdatomic.h>
#include <stdint.h>

#include <base/util/units.h>

/** What the control thread publishes, so that all shards convert times alike. */
struct rp_clock {
	_Atomic int64_t wall_offset_ns; /**< CLOCK_REALTIME minus CLOCK_MONOTONIC. */
} __attribute__((aligned(RP_CACHE_LINE)));

/**
 * Measures the offset of the wall clock. The control thread calls this function before the shards
 * start, and then once a second.
 */
void rp_clock_publish(struct rp_clock *c);

/**
 * Reads CLOCK_MONOTONIC, which needs no system call if the kernel's clock source supports the vDSO.
 * Any thread may call this function.
 *
 * @return The time in nanoseconds, which is never less than an earlier result.
 */
uint64_t rp_clock_now(void);
