/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* EAL for a test: one lcore, and no hugepages, devices or files. */

#include <sched.h>
#include <stdio.h>

#include <rte_eal.h>

/** 0 or -1. The thread stays free to run where it could: tests side by side do not share a CPU. */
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
