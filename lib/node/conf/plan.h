/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The host plan: which CPUs and how much memory a node takes, and on which NUMA nodes.
 * rp_conf_host_read() collects the facts, and rp_conf_resolve() decides without any I/O.
 * resolve.c has the rules.
 */

#include <base/util/host.h>
#include <node/conf/conf.h>

#define RP_CONF_PORTS_MAX 16
/** Each port may be a bond of four NICs. */
#define RP_CONF_NICS_MAX (RP_CONF_PORTS_MAX * 4)

/** The warning for rp_conf_plan.lacks_disk_cpu. */
#define RP_CONF_TEXT_DISK_CPU \
	"polling shards occupy every CPU on which the threads for data_dir may run, so each sync waits for the scheduler; leave a CPU out of shards.cpus for those threads and shards.control_cpu, or set shards.idle to adaptive"

struct rp_conf_cpu {
	uint16_t id;
	uint16_t core; /**< the lowest CPU id among the SMT siblings */
	uint16_t numa_node;
	bool isolated; /**< the scheduler does not balance load onto the CPU (isolcpus) */
};

/** A hardware device that a port names, as its device or as a bond member. */
struct rp_conf_nic {
	unsigned port;		 /**< index in ports[] */
	char name[32];		 /**< full PCI address, or the MAC address if sysfs has no match */
	int numa_node;		 /**< RP_NUMA_ANY if the host does not report it */
	bool physical_addresses; /**< the device does DMA without an IOMMU */
};

/** The facts about the host that `auto` depends on. */
struct rp_conf_host {
	struct rp_conf_cpu cpus[CPU_SETSIZE]; /**< the CPUs that the node may use, ascending */
	unsigned cpus_count;
	struct rp_conf_nic nics[RP_CONF_NICS_MAX];
	unsigned nics_count;
	struct rp_hugepages hugepages;
	uint64_t memory_free_bytes; /**< ordinary memory that is available to processes */
	uint64_t memory_total_bytes;
	uint64_t memory_limit_bytes;  /**< the cgroup's limit, or 0 if there is none */
	uint64_t process_limit_bytes; /**< the lower of `ulimit -d` and `-v`, or 0 without either */
	/** the node is running and will release its memory, so a shortage proves nothing */
	bool is_node_running;
};

/** The DPDK memory that a node needs whatever the size of its message pool. */
struct rp_conf_need {
	uint64_t node_bytes;	    /**< rings, tables and the pools that all ports share */
	uint64_t send_buffer_bytes; /**< the part of node_bytes for NATS clients on ports */
	uint64_t optional_bytes;    /**< further memory that makes those clients faster */
	uint64_t message_bytes_min; /**< the smallest message pool that works */
	uint64_t port_bytes[RP_CONF_PORTS_MAX];
};

/** Computes the need for `shards` shards. `conf` has ports[].rings resolved. */
typedef void rp_conf_need_fn(
	const struct rp_conf *conf, unsigned shards, struct rp_conf_need *need);

struct rp_conf_plan {
	unsigned shard_cpus[RP_SHARDS_MAX];
	unsigned shards_count;
	cpu_set_t floating_cpus; /**< if not empty, shards are not pinned but share these CPUs */
	cpu_set_t control_cpus;	 /**< where the control thread may run */
	bool poll;		 /**< shards never sleep */
	bool lacks_disk_cpu; /**< the node has data_dir, and shards poll on all `control_cpus` */
	bool per_peer_auto;  /**< links.per_peer was auto, so a peer may choose another value */
	bool over_tcp;	     /**< links use our TCP stack, and otherwise kernel sockets */

	bool hugepages;
	bool hugepages_optional; /**< the node starts without them if another process takes them */
	uint32_t memory_mib;
	/** The NUMA node of the shards, rings and shared pools; RP_NUMA_ANY without a NIC. */
	int home_node;
	struct rp_conf_nic nics[RP_CONF_NICS_MAX];
	unsigned nics_count;
	int port_node[RP_CONF_PORTS_MAX];
	uint32_t numa_mib[RP_NUMA_NODES_MAX]; /**< shares of memory_mib; all 0 without a NIC */
};

/** Reads the CPUs, the memory and the NICs that `conf` names. Missing facts get defaults. */
void rp_conf_host_read(struct rp_conf_host *host, const struct rp_conf *conf);

/**
 * Does the work of rp_conf_host_read() on the sys/ and proc/ folders below `root`.
 *
 * @param affinity The affinity mask of the process.
 * @param permitted The CPUs that the cpuset of the process permits.
 */
void rp_conf_host_read_tree(struct rp_conf_host *host, const struct rp_conf *conf, const char *root,
	const cpu_set_t *affinity, const cpu_set_t *permitted);

/**
 * Replaces each `auto` in `conf` with a value, and fills `plan`. Warnings and errors are added to
 * `report`; an error sets the exit code RP_EXIT_HOST. The plan is filled even after an error.
 *
 * @return 0, or -EINVAL if the host cannot run the configuration.
 */
int rp_conf_resolve(struct rp_conf *conf, const struct rp_conf_host *host, rp_conf_need_fn *need,
	struct rp_conf_plan *plan, struct rp_conf_report *report);
