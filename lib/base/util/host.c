/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads the host's hugepage pools from sysfs and procfs, and its usable CPUs from the scheduler.
 * Startup uses this information to plan memory and to explain a shortage.
 */

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/host.h>
#include <base/util/units.h>

#define CGROUP_MOUNT "/sys/fs/cgroup"
/* Version 1 shows a number above this one for a cgroup without a limit. */
#define CGROUP_UNLIMITED_BYTES (UINT64_C(1) << 62)
#define GLOBAL_POOLS "/sys/kernel/mm/hugepages"
#define NODE_POOLS "/sys/devices/system/node/node%d/hugepages"

bool rp_host_read_line(char *text, size_t text_size, const char *path_format, ...)
{
	char path[PATH_MAX];
	va_list args;
	bool read;
	FILE *f;

	va_start(args, path_format);
	vsnprintf(path, sizeof(path), path_format, args);
	va_end(args);
	f = fopen(path, "re");
	read = f && fgets(text, (int)text_size, f);
	text[read ? strcspn(text, "\n") : 0] = '\0';
	if (f)
		fclose(f);
	return read;
}

uint64_t rp_host_meminfo_bytes(const char *root, const char *field)
{
	size_t length = strlen(field);
	char text[PATH_MAX];
	uint64_t kib = 0;
	FILE *f;

	snprintf(text, sizeof(text), "%s/proc/meminfo", root);
	f = fopen(text, "re");
	if (!f)
		return 0;
	while (fgets(text, sizeof(text), f))
		if (strncmp(text, field, length) == 0 && text[length] == ':')
			kib = strtoull(text + length + 1, NULL, 10);
	fclose(f);
	return kib << 10;
}

/*
 * Returns the lowest number in the files named `file` of a cgroup and of its ancestors, or
 * UINT64_MAX. Some containers see their own cgroup at the top of the mount, which is read last.
 */
static uint64_t lowest_limit(
	const char *root, const char *mount, const char *cgroup, const char *file)
{
	uint64_t lowest = UINT64_MAX;
	char path[PATH_MAX], text[32];

	snprintf(path, sizeof(path), "%s/", cgroup);
	for (char *slash = strrchr(path, '/'); slash; slash = strrchr(path, '/')) {
		uint64_t limit;

		*slash = '\0';
		rp_host_read_line(text, sizeof(text), "%s%s%s/%s", root, mount, path, file);
		/* A missing file and the word "max" yield 0. */
		limit = strtoull(text, NULL, 10);
		if (limit > 0)
			lowest = RP_MIN(lowest, limit);
	}
	return lowest;
}

/* Returns the limit for one line of /proc/self/cgroup, "id:controllers:path", or UINT64_MAX. */
static uint64_t hierarchy_limit(const char *root, const char *line)
{
	static const char unified[] = "0::", memory[] = ":memory:";
	const char *version_1 = strstr(line, memory);
	const char *cgroup;
	uint64_t max, high;

	if (version_1)
		return lowest_limit(root, CGROUP_MOUNT "/memory", version_1 + strlen(memory),
			"memory.limit_in_bytes");
	if (strncmp(line, unified, strlen(unified)) != 0)
		return UINT64_MAX;
	cgroup = line + strlen(unified);
	max = lowest_limit(root, CGROUP_MOUNT, cgroup, "memory.max");
	high = lowest_limit(root, CGROUP_MOUNT, cgroup, "memory.high");
	return RP_MIN(max, high);
}

uint64_t rp_host_cgroup_memory_bytes(const char *root)
{
	uint64_t lowest = UINT64_MAX;
	char line[PATH_MAX];
	FILE *f;

	snprintf(line, sizeof(line), "%s/proc/self/cgroup", root);
	f = fopen(line, "re");
	if (!f)
		return 0;
	while (fgets(line, sizeof(line), f)) {
		uint64_t limit;

		line[strcspn(line, "\n")] = '\0';
		limit = hierarchy_limit(root, line);
		lowest = RP_MIN(lowest, limit);
	}
	fclose(f);
	if (lowest >= CGROUP_UNLIMITED_BYTES)
		return 0;
	/* In some containers, /proc/meminfo shows the limit as the size of the host's memory. */
	return RP_MIN(lowest, rp_host_meminfo_bytes(root, "MemTotal") ?: lowest);
}

/* Reads the counts of `node` from a folder of pools. Returns false if the folder is missing. */
static bool read_counts(struct rp_hugepage_pool *pool, int node, const char *folder)
{
	uint64_t kib = pool->page_bytes >> 10;
	char text[32];

	if (!rp_host_read_line(
		    text, sizeof(text), "%s/hugepages-%" PRIu64 "kB/nr_hugepages", folder, kib))
		return false;
	pool->total[node] = strtoull(text, NULL, 10);
	rp_host_read_line(
		text, sizeof(text), "%s/hugepages-%" PRIu64 "kB/free_hugepages", folder, kib);
	pool->free[node] = strtoull(text, NULL, 10);
	return true;
}

/* Returns the number of NUMA nodes that have the pool. */
static unsigned read_pool(struct rp_hugepage_pool *pool, const char *root)
{
	char folder[PATH_MAX];
	unsigned nodes = 0;

	for (int node = 0; node < RP_NUMA_NODES_MAX; node++) {
		snprintf(folder, sizeof(folder), "%s" NODE_POOLS, root, node);
		nodes += read_counts(pool, node, folder);
	}
	/* A kernel without NUMA support has the global counts only. */
	snprintf(folder, sizeof(folder), "%s" GLOBAL_POOLS, root);
	if (nodes == 0)
		read_counts(pool, 0, folder);
	return nodes;
}

static int larger_first(const void *left, const void *right)
{
	const struct rp_hugepage_pool *a = left, *b = right;

	return (a->page_bytes < b->page_bytes) - (a->page_bytes > b->page_bytes);
}

void rp_hugepages_read(struct rp_hugepages *pages, const char *root)
{
	const struct dirent *entry;
	char folder[PATH_MAX];
	uint64_t kib;
	DIR *dir;

	memset(pages, 0, sizeof(*pages));
	pages->default_page_bytes = rp_host_meminfo_bytes(root, "Hugepagesize");
	snprintf(folder, sizeof(folder), "%s" GLOBAL_POOLS, root);
	dir = opendir(folder);
	if (!dir)
		return;
	while (pages->pools_count < RP_HUGEPAGE_SIZES_MAX && (entry = readdir(dir)) != NULL) {
		struct rp_hugepage_pool *pool = &pages->pools[pages->pools_count];

		if (sscanf(entry->d_name, "hugepages-%" SCNu64 "kB", &kib) != 1 || kib == 0)
			continue;
		pool->page_bytes = kib << 10;
		pages->numa |= read_pool(pool, root) > 1;
		pages->pools_count++;
	}
	closedir(dir);
	qsort(pages->pools, pages->pools_count, sizeof(pages->pools[0]), larger_first);
}

/* Returns the count of one NUMA node, or the sum of all nodes for RP_NUMA_ANY. */
static uint64_t on_node(const uint64_t counts[RP_NUMA_NODES_MAX], int node)
{
	uint64_t sum = 0;

	for (int i = 0; i < RP_NUMA_NODES_MAX; i++)
		if (node == RP_NUMA_ANY || node == i)
			sum += counts[i];
	return sum;
}

uint64_t rp_hugepages_free_bytes(const struct rp_hugepages *pages, int node)
{
	uint64_t bytes = 0;

	for (unsigned i = 0; i < pages->pools_count; i++)
		bytes += on_node(pages->pools[i].free, node) * pages->pools[i].page_bytes;
	return bytes;
}

bool rp_hugepages_choose(const struct rp_hugepages *pages, int node, uint64_t bytes,
	uint64_t counts[RP_HUGEPAGE_SIZES_MAX])
{
	uint64_t smaller_bytes = rp_hugepages_free_bytes(pages, node);

	for (unsigned i = 0; i < pages->pools_count; i++) {
		uint64_t page_bytes = pages->pools[i].page_bytes;
		uint64_t free = on_node(pages->pools[i].free, node);

		smaller_bytes -= free * page_bytes;
		counts[i] = RP_MIN(bytes / page_bytes, free);
		if (counts[i] < free && bytes - counts[i] * page_bytes > smaller_bytes)
			counts[i]++;
		bytes -= RP_MIN(bytes, counts[i] * page_bytes);
	}
	return bytes == 0;
}

/* Returns the pool with the most memory, preferring the default page size on a tie. */
static const struct rp_hugepage_pool *pool_to_grow(const struct rp_hugepages *pages)
{
	const struct rp_hugepage_pool *best = NULL;
	uint64_t best_bytes = 0;

	for (unsigned i = 0; i < pages->pools_count; i++) {
		const struct rp_hugepage_pool *pool = &pages->pools[i];
		uint64_t bytes = on_node(pool->total, RP_NUMA_ANY) * pool->page_bytes;

		if (!best || bytes > best_bytes ||
			(bytes == best_bytes && pool->page_bytes == pages->default_page_bytes)) {
			best = pool;
			best_bytes = bytes;
		}
	}
	return best;
}

void rp_hugepages_shortage(
	const struct rp_hugepages *pages, int node, uint64_t bytes, char *text, size_t text_size)
{
	const struct rp_hugepage_pool *pool = pool_to_grow(pages);
	uint64_t free_bytes = rp_hugepages_free_bytes(pages, node), missing;
	char where[32] = "", folder[64] = GLOBAL_POOLS;

	if (!pool) {
		snprintf(text, text_size,
			"%" PRIu64
			" MiB wanted, but the kernel has no hugepages; use a kernel with "
			"CONFIG_HUGETLBFS",
			bytes >> 20);
		return;
	}
	if (node != RP_NUMA_ANY && pages->numa) {
		snprintf(where, sizeof(where), " on NUMA node %d", node);
		snprintf(folder, sizeof(folder), NODE_POOLS, node);
	}
	missing = (bytes - RP_MIN(bytes, free_bytes) + pool->page_bytes - 1) / pool->page_bytes;
	snprintf(text, text_size,
		"%" PRIu64 " MiB wanted, %" PRIu64 " MiB free%s; reserve more as root with "
		"'echo %" PRIu64 " > %s/hugepages-%" PRIu64 "kB/nr_hugepages'%s",
		bytes >> 20, free_bytes >> 20, where, on_node(pool->total, node) + missing, folder,
		pool->page_bytes >> 10,
		pool->page_bytes >= 1u << 30
			? " (pages of this size may have to be reserved at boot)"
			: "");
}

int rp_cpus_permitted(cpu_set_t *cpus)
{
	cpu_set_t before;
	int rc = 0;

	/* The kernel reduces a requested mask to the online CPUs of the cpuset. */
	memset(cpus, 0xff, sizeof(*cpus));
	if (sched_getaffinity(0, sizeof(before), &before) < 0 ||
		sched_setaffinity(0, sizeof(*cpus), cpus) < 0)
		return -errno;
	if (sched_getaffinity(0, sizeof(*cpus), cpus) < 0)
		rc = -errno;
	if (sched_setaffinity(0, sizeof(before), &before) < 0)
		rc = -errno;
	return rc;
}

void rp_cpus_format(const cpu_set_t *cpus, char *text, size_t text_size)
{
	size_t length = 0;

	text[0] = '\0';
	for (int cpu = 0; cpu < CPU_SETSIZE && length < text_size; cpu++) {
		int last = cpu;

		if (!CPU_ISSET(cpu, cpus))
			continue;
		while (last + 1 < CPU_SETSIZE && CPU_ISSET(last + 1, cpus))
			last++;
		length += (size_t)snprintf(text + length, text_size - length,
			last > cpu ? "%s%d-%d" : "%s%d", length > 0 ? "," : "", cpu, last);
		cpu = last;
	}
}
