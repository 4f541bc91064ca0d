/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests the host plan on made-up sysfs trees, with the real memory needs of the node and its ports.
 */
#include <ftw.h>
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include <node/conf/budget.h>
#include <node/startup/node.h>
#include <node/startup/node_priv.h>

#define SMALL_KIB 2048u
#define LARGE_KIB 1048576u
#define NIC_A "0000:03:00.0"
#define NIC_B "0000:83:00.0"
#define PORT_A "ports: [{device: '" NIC_A "', ipv4: 10.0.0.1/24}]\n"
#define PORT_B "ports: [{device: '83:00.0,x=1', ipv4: 10.0.0.1/24}]\n"
#define MEMIF "ports: [{device: net_memif0, ipv4: 10.0.0.1/24}]\n"

static char root[64];
static cpu_set_t affinity, permitted;
static struct rp_conf conf;
static struct rp_conf_host host;
static struct rp_conf_plan plan;
static struct rp_conf_report report;

/* Formats a path below the root, and creates its parent folders. */
static const char *path_of(const char *format, va_list args)
{
	static char path[PATH_MAX];
	int length = snprintf(path, sizeof(path), "%s/", root);

	vsnprintf(path + length, sizeof(path) - (size_t)length, format, args);
	for (char *slash = path + length; (slash = strchr(slash, '/')) != NULL; slash++) {
		*slash = '\0';
		mkdir(path, 0700);
		*slash = '/';
	}
	return path;
}

__attribute__((format(printf, 2, 3))) static void put(const char *text, const char *format, ...)
{
	va_list args;
	FILE *f;

	va_start(args, format);
	f = fopen(path_of(format, args), "w");
	va_end(args);
	assert_non_null(f);
	fprintf(f, "%s\n", text);
	fclose(f);
}

__attribute__((format(printf, 2, 3))) static void put_link(const char *to, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	assert_int_equal(symlink(to, path_of(format, args)), 0);
	va_end(args);
}

static const char *number(int value)
{
	static char text[16];

	snprintf(text, sizeof(text), "%d", value);
	return text;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
	return remove(path);
}

static int clean(void **state)
{
	rp_conf_free(&conf);
	rp_conf_report_free(&report);
	return root[0] ? nftw(root, remove_entry, 16, FTW_DEPTH | FTW_PHYS) : 0;
}

static void hugepages(unsigned node, unsigned kib, int total, int free)
{
	put("0", "sys/kernel/mm/hugepages/hugepages-%ukB/nr_hugepages", kib);
	put(number(total), "sys/devices/system/node/node%u/hugepages/hugepages-%ukB/nr_hugepages",
		node, kib);
	put(number(free), "sys/devices/system/node/node%u/hugepages/hugepages-%ukB/free_hugepages",
		node, kib);
}

static void set_cpus(cpu_set_t *set, const char *list)
{
	unsigned cpus[CPU_SETSIZE];

	CPU_ZERO(set);
	for (int i = rp_conf_cpus_parse(list, cpus, CPU_SETSIZE); i-- > 0;)
		CPU_SET(cpus[i], set);
}

/*
 * Makes a host whose CPUs are numbered as Linux does on x86: the first threads of all cores come
 * before the second threads. NIC_A is on the first NUMA node, and NIC_B on the last.
 */
static void machine(unsigned nodes, unsigned cores_per_node, unsigned threads)
{
	unsigned cores = nodes * cores_per_node;
	char text[256];
	cpu_set_t set;

	clean(NULL);
	snprintf(root, sizeof(root), "/tmp/plan-test-XXXXXX");
	assert_non_null(mkdtemp(root));
	CPU_ZERO(&affinity);
	for (unsigned node = 0; node < nodes; node++) {
		CPU_ZERO(&set);
		for (unsigned cpu = 0; cpu < cores * threads; cpu++) {
			if (cpu % cores / cores_per_node != node)
				continue;
			CPU_SET(cpu, &set);
			snprintf(text, sizeof(text), threads > 1 ? "%u,%u" : "%u", cpu % cores,
				cpu % cores + cores);
			put(text, "sys/devices/system/cpu/cpu%u/topology/thread_siblings_list",
				cpu);
		}
		CPU_OR(&affinity, &affinity, &set);
		rp_cpus_format(&set, text, sizeof(text));
		put(text, "sys/devices/system/node/node%u/cpulist", node);
		hugepages(node, SMALL_KIB, 8192, 8192);
		hugepages(node, LARGE_KIB, 0, 0);
	}
	permitted = affinity;
	put("", "sys/devices/system/cpu/isolated");
	put("MemTotal:       67108864 kB\nMemAvailable:   67108864 kB\nHugepagesize:       2048 kB",
		"proc/meminfo");
	put(nodes > 1 ? "0" : "-1", "sys/bus/pci/devices/" NIC_A "/numa_node");
	put(number((int)nodes - 1), "sys/bus/pci/devices/" NIC_B "/numa_node");
}

static void isolate(const char *list)
{
	cpu_set_t set;

	put(list, "sys/devices/system/cpu/isolated");
	set_cpus(&set, list);
	CPU_XOR(&affinity, &permitted, &set);
}

static int resolve(const char *text)
{
	char *argv[] = {(char *)"ringpostd"};

	rp_conf_free(&conf);
	rp_conf_report_free(&report);
	rp_conf_load_text("t", text, strlen(text), 1, argv, &conf, &report);
	if (report.errors)
		rp_conf_report_print(&report, stderr);
	assert_int_equal(report.errors, 0);
	rp_conf_host_read_tree(&host, &conf, root, &affinity, &permitted);
	return rp_conf_resolve(&conf, &host, node_need, &plan, &report);
}

static bool reported(const char *path, const char *part)
{
	for (unsigned i = 0; i < report.count; i++)
		if (strcmp(report.messages[i].path, path) == 0 &&
			strstr(report.messages[i].text, part))
			return true;
	return false;
}

static const char *list_of(const cpu_set_t *set)
{
	static char text[256];

	rp_cpus_format(set, text, sizeof(text));
	return text;
}

#define assert_cpus(text, shard_list, control_list)                             \
	do {                                                                    \
		assert_int_equal(resolve(text), 0);                             \
		assert_string_equal(conf.shards.cpus, shard_list);              \
		assert_string_equal(list_of(&plan.control_cpus), control_list); \
	} while (0)

/* DPDK's pools are larger on arm64, which has longer cache lines and more lcores. */
#ifdef __aarch64__
#define BY_ARCH(amd64, arm64) arm64
#else
#define BY_ARCH(amd64, arm64) amd64
#endif

static void default_node_is_small_on_any_host(void **state)
{
	for (unsigned cpus = 1; cpus <= 64; cpus *= 4) {
		machine(1, cpus, 1);
		assert_int_equal(resolve(""), 0);
		assert_int_equal(plan.shards_count, 1);
		assert_true(CPU_EQUAL(&plan.control_cpus, &affinity));
		assert_true(CPU_EQUAL(&plan.floating_cpus, &affinity));
		assert_false(plan.poll || plan.hugepages || plan.over_tcp);
		assert_int_equal(conf.links.transport, RP_CONF_TRANSPORT_KTCP);
		assert_int_equal(conf.shards.idle, RP_CONF_IDLE_ADAPTIVE);
		assert_int_equal(plan.memory_mib, conf.dpdk.memory_mib);
		assert_int_equal(plan.memory_mib, BY_ARCH(128, 144));
	}
}

static void virtual_port_takes_hugepages_if_free(void **state)
{
	machine(2, 2, 1);
	assert_int_equal(resolve(MEMIF), 0);
	assert_int_equal(plan.shards_count, 1);
	assert_false(plan.poll);
	assert_true(plan.hugepages && plan.hugepages_optional && plan.over_tcp);
	assert_int_equal(conf.ports[0].rings, 1);
	assert_int_equal(plan.home_node, RP_NUMA_ANY);
	hugepages(0, SMALL_KIB, 10, 10);
	hugepages(1, SMALL_KIB, 10, 10);
	assert_int_equal(resolve(MEMIF), 0);
	assert_false(plan.hugepages);
	assert_false(reported("dpdk.hugepages", ""));
}

static void small_hosts_share_what_they_must(void **state)
{
	machine(1, 1, 1);
	assert_cpus(PORT_A, "0", "0");
	machine(1, 1, 2);
	assert_cpus(PORT_A, "1", "0");
	machine(1, 2, 2);
	assert_cpus(PORT_A, "1", "0,2");
	machine(1, 2, 1);
	hugepages(0, SMALL_KIB, 256, 256);
	assert_cpus(PORT_A, "1", "0");
	assert_true(plan.poll && plan.hugepages);
	assert_cpus(PORT_A "links: {per_peer: 2}", "1,0", "0-1");
	machine(1, 4, 1);
	assert_cpus(PORT_A, "1,2,3", "0");
	assert_int_equal(conf.ports[0].rings, 3);
	assert_cpus(PORT_A "shards: {control_cpu: 2}", "0,1,3", "2");
	assert_cpus("links: {per_peer: 2}", "0,1", "0-3");
}

static void default_links_cover_the_shards_and_the_bond(void **state)
{
#define BOND \
	"ports: [{device: net_bonding0, ipv4: 10.0.0.1/24, bond_mode: lacp, members: [net_null0, net_null1, net_null2, net_null3]}]\n"
	static const struct {
		const char *text;
		unsigned links;
	} cases[] = {{PORT_A, 3}, {"shards: {cpus: '0,1'}", 1},
		{MEMIF "\nshards: {cpus: '0,1'}", 1},
		{"ports: [{device: 'net_vhost0,iface=/run/x', ipv4: 10.0.0.1/24}]\nshards: {cpus: '0,1'}",
			1},
		{BOND "shards: {cpus: '0'}", 1}, {BOND "shards: {cpus: '0,1'}", 4}};

	machine(1, 4, 1);
	hugepages(0, SMALL_KIB, 1024, 1024);
	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		assert_int_equal(resolve(cases[i].text), 0);
		assert_int_equal(conf.links.per_peer, cases[i].links);
		assert_true(plan.per_peer_auto);
	}
}

static void shards_take_whole_cores_next_to_the_nic(void **state)
{
	machine(2, 16, 2);
	assert_cpus(PORT_A, "1,2,3,4", "0,5-15,32,37-47");
	assert_cpus(PORT_B, "17,18,19,20", "16,21-31,48,53-63");
	assert_int_equal(plan.home_node, 1);
	assert_int_equal(plan.numa_mib[0], 0);
	assert_int_equal(plan.numa_mib[1], plan.memory_mib);
	assert_cpus(PORT_B "links: {per_peer: 6}", "17,18,19,20,21,22", "16,23-31,48,55-63");
	assert_int_equal(resolve(PORT_B "shards: {idle: adaptive}"), 0);
	assert_string_equal(list_of(&plan.floating_cpus), "16-31,48-63");
	assert_cpus(PORT_B "shards: {cpus: 2}", "2", "16-31,48-63");
	assert_true(reported("shards.cpus", "CPU 2 is on NUMA node 0"));
	/* The only core next to the NIC goes to the shard. */
	machine(2, 1, 1);
	assert_cpus(PORT_B, "1", "0");
	assert_cpus(PORT_A, "0", "1");
}

static void isolated_cores_go_to_polling_shards(void **state)
{
	machine(2, 8, 2);
	isolate("6-7,14-15,22-23,30-31");
	assert_cpus(PORT_B, "14,15", "8-13,24-29");
	assert_cpus(PORT_B "shards: {cpus: 15}", "15", "8-13,24-29");
	assert_cpus(PORT_B "links: {per_peer: 3}", "14,15,9", "8,10-13,24,26-29");
	assert_int_equal(resolve(""), 0);
	assert_true(CPU_EQUAL(&plan.floating_cpus, &affinity));
	/* An affinity mask that includes isolated CPUs is taken as it is. */
	set_cpus(&affinity, "8,15");
	assert_cpus(PORT_B, "15", "8");
	/* A cpuset can forbid the isolated CPUs. */
	set_cpus(&affinity, "8-10");
	permitted = affinity;
	assert_cpus(PORT_B, "9,10", "8");
	assert_true(resolve(PORT_B "shards: {cpus: 15}") < 0);
	assert_true(reported("shards.cpus", "CPU 15 is not one that this process may use (8-10)"));
}

static void each_nic_has_memory_on_its_node(void **state)
{
	static const char two_ports[] = "ports: [{device: '" NIC_B "', ipv4: 10.0.0.1/24},"
					" {device: '" NIC_A "', ipv4: 10.0.1.1/24, mtu: 9000}]\n";
	char *text;
	size_t size;
	FILE *out;

	machine(2, 8, 1);
	assert_int_equal(resolve(two_ports), 0);
	assert_int_equal(plan.home_node, 1);
	assert_true(
		(uint64_t)plan.numa_mib[0] << 20 > node_port_bytes(&conf, 1, plan.shards_count));
	assert_int_equal(plan.numa_mib[0] + plan.numa_mib[1], plan.memory_mib);
	assert_true(node_sizes(&conf, &plan).queue_mbufs > 20000);
	out = open_memstream(&text, &size);
	rp_node_plan_print(&conf, &plan, out);
	fclose(out);
	assert_non_null(strstr(text, " MiB for ports[1]\nNUMA node 1 "));
	assert_non_null(strstr(text, NIC_A " of ports[1], on NUMA node 0\n"));
	free(text);

	assert_int_equal(resolve("ports: [{device: net_bonding0, members: ['" NIC_B "', '" NIC_A
				 "'], ipv4: 10.0.0.1/24}]"),
		0);
	assert_true(plan.poll && plan.home_node == 1 && plan.numa_mib[0] > 0);

	put("0c:42:a1:00:00:01", "sys/class/net/eth1/address");
	put_link("../../../" NIC_B, "sys/class/net/eth1/device");
	assert_int_equal(resolve("ports: [{device: '0C:42:A1:00:00:01', ipv4: 10.0.0.1/24}]"), 0);
	assert_int_equal(plan.home_node, 1);
}

static void messages_always_get_buffers(void **state)
{
	static const char *const devices[] = {NIC_A, "net_af_xdp0", "net_virtio_user0"};
	static const unsigned shards[] = {1, 2, 12, 32};
	char text[256];

	machine(1, 40, 1);
	for (unsigned d = 0; d < RP_ARRAY_SIZE(devices); d++) {
		for (unsigned s = 0; s < RP_ARRAY_SIZE(shards); s++) {
			snprintf(text, sizeof(text),
				"ports: [{device: '%s', ipv4: 10.0.0.1/24, mtu: %u}]\nlinks: {per_peer: %u}",
				devices[d], d == 0 ? 9000 : 1500, shards[s]);
			assert_int_equal(resolve(text), 0);
			assert_true(node_sizes(&conf, &plan).queue_mbufs > 20000);
		}
	}
	assert_int_equal(resolve("links: {per_peer: 32}"), 0);
	assert_true(node_sizes(&conf, &plan).queue_mbufs > 20000);
	assert_true(resolve(PORT_A "dpdk: {memory_mib: 100}") < 0);
	assert_true(reported("dpdk.memory_mib", "raise it to at least"));
}

#define NATS_ON_PORT "nats: {listen: '10.0.0.1:4222'}\n"

static void nats_on_a_port_starts_with_tight_memory(void **state)
{
	machine(1, 4, 1);
	assert_int_equal(resolve(MEMIF NATS_ON_PORT "dpdk: {memory_mib: 144}"), 0);
	assert_true(reported("dpdk.memory_mib", "so the node takes " BY_ARCH("176", "192") " MiB"));
	assert_int_equal(plan.memory_mib, BY_ARCH(176, 192));
	assert_int_equal(conf.dpdk.memory_mib, 144);
	assert_true(node_sizes(&conf, &plan).queue_mbufs >= 4096);
	assert_true(resolve(MEMIF NATS_ON_PORT "dpdk: {memory_mib: 64}") < 0);

	hugepages(0, SMALL_KIB, 112, 112);
	assert_int_equal(resolve(MEMIF NATS_ON_PORT "dpdk: {hugepages: on}"), 0);
	assert_true(reported("dpdk.hugepages", BY_ARCH("320", "336") " MiB wanted, 224 MiB free"));
	assert_int_equal(plan.memory_mib, 224);
	assert_true(node_sizes(&conf, &plan).queue_mbufs >= 4096);
	hugepages(0, SMALL_KIB, 64, 64);
	assert_true(resolve(MEMIF NATS_ON_PORT "dpdk: {hugepages: on}") < 0);
}

static void hugepages_of_any_size_count(void **state)
{
	uint64_t counts[RP_HUGEPAGE_SIZES_MAX];

	machine(1, 4, 1);
	hugepages(0, SMALL_KIB, 0, 0);
	hugepages(0, LARGE_KIB, 1, 1);
	assert_int_equal(resolve(PORT_A), 0);
	assert_true(plan.hugepages);
	assert_true(rp_hugepages_choose(&host.hugepages, 0, 500 << 20, counts));
	assert_true(counts[0] == 1 && counts[1] == 0);

	hugepages(0, SMALL_KIB, 300, 300);
	assert_int_equal(resolve(PORT_A "dpdk: {hugepages: on, memory_mib: 1600}"), 0);
	assert_true(plan.hugepages && !plan.hugepages_optional);
	assert_true(rp_hugepages_choose(&host.hugepages, 0, 1600 << 20, counts));
	assert_true(counts[0] == 1 && counts[1] == 288);
	assert_true(rp_hugepages_choose(&host.hugepages, RP_NUMA_ANY, 500 << 20, counts));
	assert_true(counts[0] == 0 && counts[1] == 250);
	assert_false(rp_hugepages_choose(&host.hugepages, 0, 1700 << 20, counts));
}

static void advice_names_page_size_and_node(void **state)
{
	static const char required[] = PORT_B "dpdk: {hugepages: on, memory_mib: 1500}";

	machine(2, 4, 1);
	hugepages(1, SMALL_KIB, 100, 50);
	assert_true(resolve(required) < 0);
	assert_int_equal(report.exit_code, RP_EXIT_HOST);
	assert_true(reported("dpdk.hugepages", "1500 MiB wanted, 100 MiB free on NUMA node 1"));
	assert_true(reported("dpdk.hugepages",
		"echo 800 > /sys/devices/system/node/node1/hugepages/hugepages-2048kB/nr_hugepages"));
	hugepages(0, SMALL_KIB, 0, 0);
	hugepages(1, SMALL_KIB, 0, 0);
	put("MemAvailable: 67108864 kB\nHugepagesize: 1048576 kB", "proc/meminfo");
	assert_true(resolve(required) < 0);
	assert_true(reported("dpdk.hugepages",
		"echo 2 > /sys/devices/system/node/node1/hugepages/hugepages-1048576kB/nr_hugepages"));
	assert_true(resolve("dpdk: {hugepages: on}") < 0);
	assert_true(reported("dpdk.hugepages",
		"echo 1 > /sys/kernel/mm/hugepages/hugepages-1048576kB/nr_hugepages"));
}

static void nic_without_iommu_requires_hugepages(void **state)
{
	machine(1, 4, 1);
	hugepages(0, SMALL_KIB, 0, 0);
	assert_int_equal(resolve(PORT_A), 0);
	assert_false(plan.hugepages);
	assert_true(reported("dpdk.hugepages", "ordinary pages"));
	put("vfio-noiommu", "sys/bus/pci/devices/" NIC_A "/iommu_group/name");
	assert_true(resolve(PORT_A) < 0);
	assert_true(reported("dpdk.hugepages", "nr_hugepages"));
	put_link("../../drivers/uio_pci_generic", "sys/bus/pci/devices/" NIC_B "/driver");
	assert_true(resolve(PORT_B "dpdk: {hugepages: off}") < 0);
	assert_true(reported("dpdk.hugepages", NIC_B " is used without an IOMMU"));
}

static void refuses_what_the_host_lacks(void **state)
{
	machine(1, 2, 1);
	assert_true(resolve("shards: {cpus: 5}") < 0);
	assert_int_equal(report.exit_code, RP_EXIT_HOST);
	assert_true(reported("shards.cpus", "CPU 5"));
	assert_true(resolve("shards: {control_cpu: 9}") < 0);
	assert_true(reported("shards.control_cpu", "CPU 9"));
	assert_true(resolve("links: {per_peer: 3}") < 0);
	assert_true(reported("links.per_peer", "3 links of a bundle on 2 shards"));
	assert_true(resolve("shards: {cpus: [0, 0], idle: poll}") < 0);
	assert_true(reported("shards.cpus", "two shards that poll"));
	assert_int_equal(resolve("shards: {cpus: [0, 0]}"), 0);
	assert_int_equal(plan.shards_count, 2);
	put("MemAvailable: 65536 kB", "proc/meminfo");
	assert_true(resolve("") < 0);
	assert_true(reported("dpdk.memory_mib", "64 MiB available"));
}

static void reload_keeps_resolved_values(void **state)
{
	static struct rp_conf again;
	struct rp_conf_report r;
	char *argv[] = {(char *)"ringpostd"};

	machine(1, 4, 1);
	assert_int_equal(resolve(""), 0);
	rp_conf_load_text("t", "", 0, 1, argv, &again, &r);
	rp_conf_budgets_refit(&conf, &again, &r);
	assert_int_equal(rp_conf_keep_fixed(&conf, &again, NULL), 0);
	assert_int_equal(again.dpdk.memory_mib, conf.dpdk.memory_mib);
	assert_string_equal(again.shards.cpus, conf.shards.cpus);
	rp_conf_free(&again);
	rp_conf_report_free(&r);
}

/* Puts the process into the cgroup /pods/node of version 2, whose parent has the limit. */
static void limit_memory(const char *bytes)
{
	put("0::/pods/node", "proc/self/cgroup");
	put("max", "sys/fs/cgroup/pods/node/memory.max");
	put(bytes, "sys/fs/cgroup/pods/memory.max");
}

static void finds_the_lowest_limit_of_the_cgroups(void **state)
{
	machine(1, 4, 1);
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 0);
	limit_memory("max");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 0);
	/* A limit at or above the host's 64 GiB is still a limit. */
	limit_memory("68719476736");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 64ull << 30);
	limit_memory("99999999999");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 64ull << 30);
	limit_memory("3000");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 3000);
	put("2000", "sys/fs/cgroup/pods/node/memory.high");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 2000);

	/* With version 1, a container finds its own cgroup at the top of the mount. */
	put("5:cpu:/docker/a\n4:memory:/docker/a\n0::/", "proc/self/cgroup");
	put("9223372036854771712", "sys/fs/cgroup/memory/memory.limit_in_bytes");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 0);
	put("1000", "sys/fs/cgroup/memory/memory.limit_in_bytes");
	assert_int_equal(rp_host_cgroup_memory_bytes(root), 1000);
}

static void default_budgets_fill_the_limit(void **state)
{
	const char *const configurations[] = {"", "data_dir: /d\nshm: {socket: /s}",
		"nats: {memory_bytes: 64MiB}",
		"max_request_bytes: 8MiB\nlimits: {message_bytes: 8MiB}"};
	const uint64_t mib = 1 << 20, rounding_bytes = 32 * mib;
	char text[32];

	machine(1, 4, 1);
	for (uint64_t limit = 1024 * mib; limit <= 32768 * mib; limit *= 2) {
		snprintf(text, sizeof(text), "%llu", (unsigned long long)limit);
		limit_memory(text);
		for (size_t i = 0; i < RP_ARRAY_SIZE(configurations); i++) {
			assert_int_equal(resolve(configurations[i]), 0);
			assert_in_range(
				rp_conf_memory_bound_bytes(&conf), limit - rounding_bytes, limit);
			assert_true(conf.limits.queue_memory_bytes >= limit / 8);
			assert_true(conf.limits.client_memory_bytes <= 512 * mib);
		}
	}
}

static void message_memory_follows_the_host(void **state)
{
	static const struct {
		const char *meminfo;
		uint64_t mib;
	} hosts[] = {
		{"MemTotal: 1048576 kB\nMemAvailable: 1048576 kB", 512},
		{"MemTotal: 8388608 kB\nMemAvailable: 1048576 kB", 2048},
		{"MemTotal: 67108864 kB\nMemAvailable: 1048576 kB", 4096},
	};

	machine(1, 4, 1);
	for (size_t i = 0; i < RP_ARRAY_SIZE(hosts); i++) {
		put(hosts[i].meminfo, "proc/meminfo");
		assert_int_equal(resolve(""), 0);
		assert_int_equal(conf.limits.queue_memory_bytes, hosts[i].mib << 20);
	}
	assert_int_equal(resolve("limits: {queue_memory_bytes: 512MiB}"), 0);
	assert_int_equal(conf.limits.queue_memory_bytes, 512 << 20);
}

static void refuses_budgets_beyond_the_limit(void **state)
{
	machine(1, 4, 1);
	limit_memory("1073741824");
	assert_int_equal(resolve("limits: {queue_memory_bytes: 384MiB}"), 0);
	assert_int_equal(conf.limits.queue_memory_bytes, 384 << 20);
	assert_int_not_equal(resolve("limits: {queue_memory_bytes: 1GiB}"), 0);
	assert_true(reported("limits.queue_memory_bytes", "its cgroup is 1024 MiB"));
	assert_int_equal(report.exit_code, RP_EXIT_HOST);
	assert_int_not_equal(resolve("quota_backend_bytes: 0"), 0);
	assert_true(reported("quota_backend_bytes", "remove the option"));
	limit_memory("134217728");
	assert_int_not_equal(resolve(""), 0);
	assert_true(reported("", "even with its smallest budgets"));

	limit_memory("max");
	assert_int_equal(resolve("limits: {queue_memory_bytes: 100GiB}"), 0);
	assert_true(reported("limits.queue_memory_bytes", "the host has 65536 MiB"));
}

static void reading_the_real_host_keeps_the_affinity(void **state)
{
	cpu_set_t before, one, after;

	assert_int_equal(sched_getaffinity(0, sizeof(before), &before), 0);
	CPU_ZERO(&one);
	CPU_SET(sched_getcpu(), &one);
	assert_int_equal(sched_setaffinity(0, sizeof(one), &one), 0);
	rp_conf_host_read(&host, &conf);
	assert_int_equal(sched_getaffinity(0, sizeof(after), &after), 0);
	assert_int_equal(sched_setaffinity(0, sizeof(before), &before), 0);
	assert_true(CPU_EQUAL(&one, &after));
	assert_true(host.cpus_count >= 1 && host.memory_free_bytes > 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(default_node_is_small_on_any_host),
		cmocka_unit_test(virtual_port_takes_hugepages_if_free),
		cmocka_unit_test(small_hosts_share_what_they_must),
		cmocka_unit_test(default_links_cover_the_shards_and_the_bond),
		cmocka_unit_test(shards_take_whole_cores_next_to_the_nic),
		cmocka_unit_test(isolated_cores_go_to_polling_shards),
		cmocka_unit_test(each_nic_has_memory_on_its_node),
		cmocka_unit_test(messages_always_get_buffers),
		cmocka_unit_test(nats_on_a_port_starts_with_tight_memory),
		cmocka_unit_test(hugepages_of_any_size_count),
		cmocka_unit_test(advice_names_page_size_and_node),
		cmocka_unit_test(nic_without_iommu_requires_hugepages),
		cmocka_unit_test(refuses_what_the_host_lacks),
		cmocka_unit_test(reload_keeps_resolved_values),
		cmocka_unit_test(finds_the_lowest_limit_of_the_cgroups),
		cmocka_unit_test(default_budgets_fill_the_limit),
		cmocka_unit_test(message_memory_follows_the_host),
		cmocka_unit_test(refuses_budgets_beyond_the_limit),
		cmocka_unit_test(reading_the_real_host_keeps_the_affinity),
	};

	return cmocka_run_group_tests(tests, NULL, clean);
}
