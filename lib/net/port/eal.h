/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Starts and stops DPDK's environment abstraction layer (EAL), and creates mbuf pools. The EAL
 * arguments are chosen so that the host needs no preparation: no mounted hugetlbfs and no reserved
 * cores. DPDK can start only once in a process.
 *
 * 1. Call rp_eal_start() on the thread that becomes the control thread (EAL's main lcore).
 * 2. Create pools with rp_pool_create() and ports with rp_port_create().
 * 3. Run each shard with rte_eal_remote_launch() on rp_eal_shard_lcore().
 * 4. Call rp_eal_stop() after the shards have returned and all ports are closed.
 *
 * Only the control thread calls these functions.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/buffer.h>
#include <base/util/host.h>
#include <base/util/units.h>

struct rte_mempool;

/**
 * Recommended size of the `error` buffers in this folder, which receive the cause and the remedy.
 */
#define RP_PORT_ERROR_SIZE 512

/** The shard is not pinned, and runs on rp_eal_config.floating_cpus. */
#define RP_EAL_CPU_ANY UINT32_MAX

/** The largest number of NICs in one process. */
#define RP_EAL_NICS_MAX 64

enum rp_eal_hugepages {
	RP_EAL_HUGEPAGES_AUTO, /**< use hugepages if enough are free */
	RP_EAL_HUGEPAGES_ON,   /**< fail to start without hugepages */
	RP_EAL_HUGEPAGES_OFF,
};

struct rp_eal_config {
	const char *program;	 /**< argv[0] for EAL; NULL = "ringpost" */
	const char *file_prefix; /**< names the runtime directory; must not contain '/' */
	enum rp_eal_hugepages hugepages;
	uint32_t memory_mib; /**< 0 = 128 */
	/** The shares of memory_mib on each NUMA node. If all are 0, EAL chooses the nodes. */
	uint32_t numa_mib[RP_NUMA_NODES_MAX];
	uint32_t shards;		   /**< number of worker lcores, 0..RP_SHARDS_MAX */
	uint32_t shard_cpu[RP_SHARDS_MAX]; /**< CPU of each shard, or RP_EAL_CPU_ANY */
	cpu_set_t floating_cpus; /**< CPUs of unpinned shards; empty = the affinity mask */
	cpu_set_t main_cpus;	 /**< CPUs of the control thread; empty = the affinity mask */
	/**
	 * The device strings of the NICs that EAL probes; rp_port_allow_devices() adds them. EAL
	 * leaves other PCI devices alone, unless a string names a NIC by its MAC address.
	 */
	const char *nics[RP_EAL_NICS_MAX];
	unsigned nic_count;
	bool telemetry;		/**< serve DPDK's telemetry socket */
	const char *extra_args; /**< extra EAL arguments, separated by spaces; may be NULL */
};

/** The settings with which EAL was started. */
struct rp_eal_info {
	bool hugepages;	       /**< hugepages are in use */
	uint32_t memory_mib;   /**< memory given to EAL */
	char runtime_dir[256]; /**< removed at stop, or at once if telemetry is off */
	char arguments[1024];  /**< EAL's command line, for the log */
};

/** Fills a configuration with the defaults: no shards, no PCI devices and no telemetry. */
void rp_eal_config_init(struct rp_eal_config *config);

/**
 * Starts EAL. From then on the process ignores SIGPIPE, unless the signal already has a handler.
 *
 * @param info Receives the settings that were used; may be NULL.
 * @param error Receives a description of a failure, including DPDK's log lines.
 * @return 0, -EALREADY on a second start, -ENOMEM if memory or hugepages are short, -EINVAL for an
 *   invalid value, or another -errno from EAL.
 */
int rp_eal_start(const struct rp_eal_config *config, struct rp_eal_info *info, char *error,
	size_t error_size);

/**
 * Stops EAL and removes its runtime directory. Every shard must have returned, and every port must
 * be destroyed. EAL keeps running if a port was abandoned; see rp_port_any_abandoned().
 */
void rp_eal_stop(void);

/** Makes rp_eal_stop() leave EAL running, so that its memory stays until the process exits. */
void rp_eal_keep_memory(void);

/** Returns the lcore id on which a shard runs, for rte_eal_remote_launch(). */
static inline unsigned rp_eal_shard_lcore(uint32_t shard)
{
	return shard;
}

/**
 * Creates an mbuf pool. The pool uses the lock-free stack handler, because the default ring handler
 * is unsafe for preemptible threads such as the control thread. The caches of the lcores can keep
 * up to a quarter of the mbufs from an lcore that needs them.
 *
 * @param name A unique name of at most 24 bytes.
 * @param count Number of mbufs.
 * @param data_room Bytes of each mbuf after the headroom.
 * @param priv_size Private bytes of each mbuf, a multiple of 8.
 * @param socket NUMA node, or -1 for any.
 * @return The pool, which the caller frees with rte_mempool_free(), or NULL with errno and `error`
 *   set.
 */
struct rte_mempool *rp_pool_create(const char *name, uint32_t count, uint16_t data_room,
	uint16_t priv_size, int socket, char *error, size_t error_size);

/**
 * Returns the bytes of EAL memory that rp_pool_create() needs with these arguments, for sizing
 * rp_eal_config.memory_mib.
 */
uint64_t rp_pool_bytes(uint32_t count, uint16_t data_room, uint16_t priv_size);

/**
 * Reserves DPDK memory that every port's device can read, for the buffers of large messages. The
 * memory stays reserved until rp_region_free().
 *
 * @param socket NUMA node, or -1 for any.
 * @return 0, or -ENOMEM after zeroing `region`.
 */
int rp_region_reserve(struct rp_buffer_region *region, size_t bytes, int socket);

/** Frees a region from rp_region_reserve(). A zeroed region is ignored. */
void rp_region_free(const struct rp_buffer_region *region);
