/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Adds durable queues to the simulated cluster of the queue engine: a disk for each shard, and a
 * model of Raft. The model agrees on one order of swaps, loses and delays proposals, and lets a
 * node propose and learn only while the node reaches a majority.
 */

#include <durable/durable.h>

#include "cluster.h"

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
	struct world_file files[WORLD_FILES_MAX]; /**< By number. File 0 is the head. */
	const struct rp_durable_write *write;
	uint64_t write_ns, read_ns, read_file, read_offset;
	uint8_t *read_out;
	uint32_t read_bytes;
	uint64_t versions[WORLD_RECORDS_MAX]; /**< The records that the shard has been told. */
	uint64_t learn_ns;
	bool ready, fail_next_write;
	enum rp_durable_recovery recovery;
};

struct world {
	struct cluster cluster;
	struct world_disk disks[CLUSTER_NODES_MAX][CLUSTER_SHARDS];
	uint64_t owners[CLUSTER_NODES_MAX];
	uint64_t capacity_bytes, disk_latency_ns[CLUSTER_NODES_MAX];
	uint32_t file_bytes, queues_max;
	bool no_quorum;
	bool removed[CLUSTER_NODES_MAX];
	struct world_record {
		char name[32];
		struct rp_durable_record record;
	} records[WORLD_RECORDS_MAX];
};

extern struct world world;

/** Prepares a world whose nodes are down, and whose disks are empty. */
void world_init(uint64_t seed, unsigned node_count);

/** Crashes all nodes, and frees the disks. */
void world_fini(void);

/** Removes a node from the membership or adds the node again, and tells the running nodes. */
void world_set_removed(unsigned node, bool removed);

/** Empties the disks of a node that is down. */
void world_wipe(unsigned node);

/** Flips a random bit on a node's disks. */
void world_flip_bit(unsigned node);

/** Overwrites the end of each log of a node with zeros. */
void world_zero_tails(unsigned node, size_t bytes);

/** Returns the size of a node's files. */
uint64_t world_disk_bytes(unsigned node);

/** Returns the agreed record of a queue, whose version is 0 if none exists. */
const struct rp_durable_record *world_record(const char *queue);

/** Returns the module that has a queue on a node, which must be up. */
struct rp_durable *world_durable(unsigned node, const char *queue);

/** Describes a queue as a running node sees the queue. The result is zero for an unknown queue. */
struct rp_durable_info world_info(unsigned node, const char *queue);

/** Returns true if a queue is served, and has all its copies. */
bool world_is_healthy(const char *queue);
