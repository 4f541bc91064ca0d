/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Joins the simulated cluster of the queue engine (cluster.h) and the simulated Raft cluster
 * (sim.h) under one seed and one clock. Engine node i is Raft member i, and both
 * crash and freeze together. Each shard gets durable queues and a disk for its message log. The
 * records of the queues go through the daemon's registry and through libraft.
 *
 * As in the daemon, the links and Raft use separate connections: `cluster.cut` stops the links,
 * and `sim.cut` stops Raft.
 */

#include <durable/registry.h>

#include "cluster.h"
#include "sim.h"

#define WORLD_FILES_MAX 4096
#define WORLD_RECORDS_MAX 8

struct world_file {
	uint8_t *data;
	size_t length;
};

/** The disk of one shard. */
struct world_disk {
	struct shard *shard;
	struct rp_durable *durable;
	struct world_file
		files[WORLD_FILES_MAX]; /**< Indexed by file number. File 0 is the head. */
	const struct rp_durable_write *write;
	uint64_t write_ns, read_ns, read_file, read_offset;
	uint8_t *read_out;
	uint32_t read_bytes;
	struct rp_list inbox; /**< The mail from the control thread. */
	bool fail_next_write;
};

/** The control thread of one node. */
struct world_control {
	struct rp_durable_registry registry; /**< Valid while the node's Raft member runs. */
	uint64_t tick_ns;		     /**< The next update of the settings. */
	bool ready; /**< The shards have been told that the records are current. */
	uint64_t thaw_ns, exit_ns;
};

struct world {
	struct cluster cluster;
	struct world_disk disks[CLUSTER_NODES_MAX][CLUSTER_SHARDS];
	struct world_control controls[CLUSTER_NODES_MAX];
	uint64_t capacity_bytes, disk_latency_ns[CLUSTER_NODES_MAX];
	uint32_t file_bytes, queues_max;
	uint64_t applied; /**< The highest Raft index that any member has applied. */
	/** The records at that index. */
	struct world_record {
		char name[32];
		struct rp_durable_record record;
	} records[WORLD_RECORDS_MAX];
	/** Reports a change of `records`. May be NULL. */
	void (*on_record)(const char *queue, const struct rp_durable_record *old);
};

extern struct world world;

/** The counts of events, summed over all simulations of the process. */
extern struct world_totals {
	uint64_t swaps, swaps_unknown; /**< The second count has the swaps that have timed out. */
	uint64_t lost_writes, torn_writes, failed_writes, damaged_logs;
} world_totals;

/** Prepares a world whose nodes are down, and whose disks are empty. */
void world_init(uint64_t seed, unsigned node_count);

/** Crashes all nodes, and frees the disks. */
void world_fini(void);

/** Gives the nodes, which must be down, a new Raft cluster without records. The logs stay. */
void world_refound(void);

/** Stops the shards and the Raft member of a running node for some time, as SIGSTOP does. */
void world_freeze(unsigned node, uint64_t for_ns);

/** Deletes the message logs of a node that is down. */
void world_wipe(unsigned node);

/**
 * Flips a random bit in a node's message logs.
 *
 * @param detectable Spares the writes after the head, whose damage looks like a torn write.
 * @return False if no bit has been flipped.
 */
bool world_flip_bit(unsigned node, bool detectable);

/** Overwrites the end of each log of a node with zeros. */
void world_zero_tails(unsigned node, size_t bytes);

/** Takes an image of a node's message logs, as an atomic snapshot of its file system does. */
void world_save_image(unsigned node);

/** Replaces the message logs of a node that is down by the image, which is used up. */
void world_restore_image(unsigned node);

/** Returns the size of a node's files. */
uint64_t world_disk_bytes(unsigned node);

/** Returns the agreed record of a queue, whose version is 0 if none exists. */
const struct rp_durable_record *world_record(const char *queue);

/** Returns the node that the agreed record of a queue names as the dispatcher. */
unsigned world_dispatcher(const char *queue);

/** Returns true if the agreed record of a queue names a copy on a node. */
bool world_is_member(const char *queue, unsigned node);

/**
 * Looks for a message in the copies that the agreed record of a queue names. Only the running nodes
 * that still have those copies take part.
 *
 * @return A mask with a bit for each node whose copy contradicts `expected`.
 */
unsigned world_copies_differ(const char *queue, uint64_t id, bool expected);

/** Returns the module that has a queue on a node, which must be up. */
struct rp_durable *world_durable(unsigned node, const char *queue);

/** Describes a queue as a running node sees the queue. The result is zero for an unknown queue. */
struct rp_durable_info world_info(unsigned node, const char *queue);

/** Returns true if a queue is served and has the configured number of copies. */
bool world_is_healthy(const char *queue);
