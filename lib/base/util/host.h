/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The host's CPUs and hugepages, as the kernel reports them. Any thread may call these functions.
 * A `root` parameter is the folder that contains sys/ and proc/: "" except in tests.
 */

#include <sched.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** DPDK's default limit (RTE_MAX_NUMA_NODES). */
#define RP_NUMA_NODES_MAX 32
/** Stands for an unknown NUMA node, or for all nodes together. */
#define RP_NUMA_ANY (-1)
#define RP_HUGEPAGE_SIZES_MAX 4

/** The hugepages of one size, in pages for each NUMA node. */
struct rp_hugepage_pool {
	uint64_t page_bytes;
	uint64_t total[RP_NUMA_NODES_MAX];
	uint64_t free[RP_NUMA_NODES_MAX];
};

struct rp_hugepages {
	/** Sorted by page size, largest first. */
	struct rp_hugepage_pool pools[RP_HUGEPAGE_SIZES_MAX];
	unsigned pools_count;
	uint64_t default_page_bytes;
	bool numa; /**< The host has more than one NUMA node. */
};

/**
 * Reads the first line of a file, without its newline, into `text`. The remaining arguments format
 * the path.
 *
 * @return false, with `text` empty, if the file cannot be read.
 */
__attribute__((format(printf, 3, 4))) bool rp_host_read_line(
	char *text, size_t text_size, const char *path_format, ...);

/** Returns a field of /proc/meminfo, such as "MemAvailable", in bytes, or 0 if it is missing. */
uint64_t rp_host_meminfo_bytes(const char *root, const char *field);

/**
 * Returns the lowest memory limit of the process's cgroup and the cgroup's ancestors, in bytes.
 * With cgroup v2, memory.high counts as a limit too, because the kernel stalls a process beyond
 * that value.
 *
 * @return At most the size of the host's memory, or 0 if there is no limit.
 */
uint64_t rp_host_cgroup_memory_bytes(const char *root);

/**
 * Reads the hugepage pools from sysfs. The function cannot fail: a kernel without hugepages yields
 * no pool.
 *
 * @param pages Receives at most RP_HUGEPAGE_SIZES_MAX pools, with the largest page size first.
 */
void rp_hugepages_read(struct rp_hugepages *pages, const char *root);

/** Returns the bytes of free hugepages of all sizes on `node`, which may be RP_NUMA_ANY. */
uint64_t rp_hugepages_free_bytes(const struct rp_hugepages *pages, int node);

/**
 * Computes how many pages of each pool DPDK takes for `bytes` on `node`. DPDK takes whole large
 * pages first, and starts one more large page only if the smaller pages cannot supply the rest.
 *
 * @param counts Receives one count for each entry of `pages->pools`.
 * @return false if the free pages are not enough.
 */
bool rp_hugepages_choose(const struct rp_hugepages *pages, int node, uint64_t bytes,
	uint64_t counts[RP_HUGEPAGE_SIZES_MAX]);

/**
 * Describes a shortage of hugepages on `node`, and the command that reserves the missing pages.
 * The command uses the page size that the host already has most of, or else the default size.
 */
void rp_hugepages_shortage(
	const struct rp_hugepages *pages, int node, uint64_t bytes, char *text, size_t text_size);

/**
 * Finds the CPUs that the cpuset of the calling thread permits. They include the isolated CPUs
 * (isolcpus), which the default affinity mask lacks. The thread's affinity is restored afterwards.
 *
 * @return 0 or -errno.
 */
int rp_cpus_permitted(cpu_set_t *cpus);

/** Writes `cpus` as a list such as "0,2-3". The text is truncated if it does not fit. */
void rp_cpus_format(const cpu_set_t *cpus, char *text, size_t text_size);
