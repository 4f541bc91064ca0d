/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Starts a minimal EAL for a test: one lcore, without hugepages, devices or runtime files. */

#include <sched.h>
#include <stdio.h>

#include <rte_eal.h>

/**
 * Initializes EAL with `megabytes` of memory. The calling thread keeps its CPU affinity, so that
 * parallel tests are not pinned to the same CPU.
 *
 * @return 0 on success, or -1.
 */
static inline int test_eal_init(unsigned megabytes)
{
	static char memory[16], lcore[16];
	static char *argv[] = {"test", "--no-huge", "-m", memory, "--no-pci", "--no-telemetry",
		"--no-shconf", "--lcores", lcore, "--log-level", "error", NULL};
	cpu_set_t cpus;

	snprintf(memory, sizeof(memory), "%u", megabytes);
	snprintf(lcore, sizeof(lcore), "0@%d", sched_getcpu());
	if (sched_getaffinity(0, sizeof(cpus), &cpus) < 0 ||
		rte_eal_init(sizeof(argv) / sizeof(argv[0]) - 1, argv) < 0)
		return -1;
	return sched_setaffinity(0, sizeof(cpus), &cpus);
}
