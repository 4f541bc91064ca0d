/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the facts for the host plan from sysfs. */
#include <glob.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include <node/conf/plan.h>

#define CPU_FOLDER "%s/sys/devices/system/cpu"
#define NODE_FOLDER "%s/sys/devices/system/node/node%d"
#define PCI_FOLDER "%s/sys/bus/pci/devices/%s"
#define CPU_LIST_SIZE 8192

/* Parses a CPU list of sysfs. An empty or invalid list yields the empty set. */
static void parse_cpus(const char *text, cpu_set_t *set)
{
	unsigned cpus[CPU_SETSIZE];
	int count = rp_conf_cpus_parse(text, cpus, CPU_SETSIZE);

	CPU_ZERO(set);
	for (int i = 0; i < count; i++)
		CPU_SET(cpus[i], set);
}

static void read_node_cpus(const char *root, int node, cpu_set_t *set)
{
	char text[CPU_LIST_SIZE];

	rp_host_read_line(text, sizeof(text), NODE_FOLDER "/cpulist", root, node);
	parse_cpus(text, set);
}

static void read_cpus(struct rp_conf_host *host, const char *root, const cpu_set_t *affinity,
	const cpu_set_t *permitted)
{
	cpu_set_t isolated, usable, set;
	char text[CPU_LIST_SIZE];

	rp_host_read_line(text, sizeof(text), CPU_FOLDER "/isolated", root);
	parse_cpus(text, &isolated);
	/*
	 * The default affinity mask lacks the isolated CPUs, so they are added. A mask that has an
	 * isolated CPU was set on purpose, and is not widened.
	 */
	CPU_ZERO(&usable);
	CPU_AND(&set, &isolated, affinity);
	if (CPU_COUNT(&set) == 0)
		CPU_AND(&usable, &isolated, permitted);
	CPU_OR(&usable, &usable, affinity);
	for (unsigned id = 0; id < CPU_SETSIZE; id++) {
		bool has_siblings;

		if (!CPU_ISSET(id, &usable))
			continue;
		has_siblings = rp_host_read_line(text, sizeof(text),
			CPU_FOLDER "/cpu%u/topology/thread_siblings_list", root, id);
		host->cpus[host->cpus_count++] = (struct rp_conf_cpu){
			.id = (uint16_t)id,
			.core = (uint16_t)(has_siblings ? strtoul(text, NULL, 10) : id),
			.isolated = CPU_ISSET(id, &isolated),
		};
	}
	for (int node = 0; node < RP_NUMA_NODES_MAX; node++) {
		read_node_cpus(root, node, &set);
		for (unsigned i = 0; i < host->cpus_count; i++)
			if (CPU_ISSET(host->cpus[i].id, &set))
				host->cpus[i].numa_node = (uint16_t)node;
	}
}

/* Copies the last component of a symbolic link's target. Returns false if there is no link. */
static bool read_link_name(const char *path, char *name, size_t name_size)
{
	char target[PATH_MAX];
	ssize_t length = readlink(path, target, sizeof(target) - 1);

	if (length < 0)
		return false;
	target[length] = '\0';
	snprintf(name, name_size, "%.*s", (int)name_size - 1, basename(target));
	return true;
}

/* Replaces a short PCI address, or the MAC address of a kernel interface, with the full address. */
static void find_pci_address(struct rp_conf_nic *nic, const char *root)
{
	unsigned domain = 0, bus, slot, function;
	char path[PATH_MAX], mac[32];
	glob_t interfaces;

	if (sscanf(nic->name, "%x:%x.%x", &bus, &slot, &function) == 3 ||
		sscanf(nic->name, "%x:%x:%x.%x", &domain, &bus, &slot, &function) == 4) {
		snprintf(nic->name, sizeof(nic->name), "%04x:%02x:%02x.%x", domain, bus & 0xff,
			slot & 0xff, function & 0xf);
		return;
	}
	snprintf(path, sizeof(path), "%s/sys/class/net/*", root);
	if (glob(path, 0, NULL, &interfaces) != 0)
		return;
	for (size_t i = 0; i < interfaces.gl_pathc; i++) {
		rp_host_read_line(mac, sizeof(mac), "%s/address", interfaces.gl_pathv[i]);
		snprintf(path, sizeof(path), "%s/device", interfaces.gl_pathv[i]);
		if (strcasecmp(mac, nic->name) == 0 &&
			read_link_name(path, nic->name, sizeof(nic->name)))
			break;
	}
	globfree(&interfaces);
}

static bool needs_physical_addresses(const struct rp_conf_nic *nic, const char *root)
{
	char path[PATH_MAX], text[64];

	snprintf(path, sizeof(path), PCI_FOLDER "/driver", root, nic->name);
	if (read_link_name(path, text, sizeof(text)) && strstr(text, "uio"))
		return true;
	rp_host_read_line(text, sizeof(text), PCI_FOLDER "/iommu_group/name", root, nic->name);
	return strcmp(text, "vfio-noiommu") == 0;
}

static int read_nic_node(const struct rp_conf_nic *nic, const char *root)
{
	cpu_set_t cpus;
	char text[32];
	long node;

	if (!rp_host_read_line(text, sizeof(text), PCI_FOLDER "/numa_node", root, nic->name))
		return RP_NUMA_ANY;
	node = strtol(text, NULL, 10);
	if (node < 0 || node >= RP_NUMA_NODES_MAX)
		return RP_NUMA_ANY;
	/* DPDK knows only the NUMA nodes that have CPUs. */
	read_node_cpus(root, (int)node, &cpus);
	return CPU_COUNT(&cpus) > 0 ? (int)node : RP_NUMA_ANY;
}

/* Adds the device to the host's NICs, unless it is a virtual device. */
static void read_nic(struct rp_conf_host *host, const char *root, unsigned port, const char *device)
{
	struct rp_conf_nic *nic = &host->nics[host->nics_count];

	if (strncmp(device, "net_", 4) == 0 || strncmp(device, "eth_", 4) == 0 ||
		host->nics_count == RP_CONF_NICS_MAX)
		return;
	host->nics_count++;
	nic->port = port;
	snprintf(nic->name, sizeof(nic->name), "%.*s", (int)strcspn(device, ","), device);
	find_pci_address(nic, root);
	nic->numa_node = read_nic_node(nic, root);
	nic->physical_addresses = needs_physical_addresses(nic, root);
}

void rp_conf_host_read_tree(struct rp_conf_host *host, const struct rp_conf *conf, const char *root,
	const cpu_set_t *affinity, const cpu_set_t *permitted)
{
	memset(host, 0, sizeof(*host));
	read_cpus(host, root, affinity, permitted);
	for (unsigned i = 0; i < conf->ports_count; i++) {
		read_nic(host, root, i, conf->ports[i].device);
		for (unsigned m = 0; m < conf->ports[i].members.count; m++)
			read_nic(host, root, i, conf->ports[i].members.items[m]);
	}
	rp_hugepages_read(&host->hugepages, root);
	host->memory_free_bytes = rp_host_meminfo_bytes(root, "MemAvailable");
	host->memory_total_bytes = rp_host_meminfo_bytes(root, "MemTotal");
	host->memory_limit_bytes = rp_host_cgroup_memory_bytes(root);
}

static uint64_t read_process_limit_bytes(void)
{
	struct rlimit data, space;
	rlim_t lower;

	if (getrlimit(RLIMIT_DATA, &data) < 0 || getrlimit(RLIMIT_AS, &space) < 0)
		return 0;
	lower = RP_MIN(data.rlim_cur, space.rlim_cur);
	return lower == RLIM_INFINITY ? 0 : lower;
}

void rp_conf_host_read(struct rp_conf_host *host, const struct rp_conf *conf)
{
	cpu_set_t affinity, permitted;

	if (sched_getaffinity(0, sizeof(affinity), &affinity) < 0)
		CPU_ZERO(&affinity);
	if (rp_cpus_permitted(&permitted) < 0)
		permitted = affinity;
	rp_conf_host_read_tree(host, conf, "", &affinity, &permitted);
	host->process_limit_bytes = read_process_limit_bytes();
}
