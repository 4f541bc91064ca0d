/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures the round-trip time of a cache line between two CPUs. That time dominates benchmarks
 * over shared memory, and changes in a virtual machine when the hypervisor moves a virtual CPU. See
 * "Near and far CPUs" in docs/how-to/benchmarking.md.
 */

#include <stdint.h>

/**
 * Measures the round trip between `cpu` and the CPU to which the caller is pinned. Blocks for about
 * 60 ms at most.
 *
 * @return The best time in nanoseconds, or 0 if the measurement failed.
 */
double perf_line_ns(uint32_t cpu);
