/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Adds durable queues to the queue engines of a simulated cluster. Each node gets a Raft member
 * (harness.h), and each shard gets lib/durable and a disk (sim_disk.h). The daemon's Raft adapter
 * (node/raft_adapter/raft_adapter.h) connects the two.
 *
 * Node i is Raft member i. Raft has its own network, which `harness.cut` partitions. The owner
 * supplies the engines, the rings and the clock. The owners are world.c and
 * test/sim/guarantees/world.c.
 */

#include <node/raft_adapter/raft_adapter.h>
#include <node/raft_adapter/shard_end.h>

#include "harness.h"
#include "sim_disk.h"

#define PERSIST_NODES_MAX 5
#define PERSIST_SHARDS_MAX 4
#define PERSIST_RECORDS_MAX 2048
/** The longest time that a healthy disk needs for a read or a write. */
#define PERSIST_DISK_LATENCY_NS (4 * MS)

/** The background work of a shard, which a crash can interrupt. */
enum persist_step {
	PERSIST_STORING,    /**< A checkpoint writes the files of the queues. */
	PERSIST_COMMITTING, /**< A checkpoint writes its commit and the head. */
	PERSIST_DELETING,   /**< A checkpoint deletes the obsolete files. */
	PERSIST_COMPACTING, /**< The items of a data file are moving to another file. */
	PERSIST_STEP_COUNT
};

/** The services of the owner. Only the first four functions are required. */
struct persist_ops {
	uint64_t (*now)(void);
	/** Carries a message to rp_raft_adapter_shard_on_message() of a shard. */
	void (*send_to_shard)(unsigned node, unsigned shard, const struct rp_ring_msg *m);
	/** Carries a shard's message to rp_raft_adapter_on_message(). */
	void (*send_to_control)(unsigned node, unsigned shard, const struct rp_ring_msg *m);
	/** Returns true if a node is connected to the node with the id `peer`. */
	bool (*is_connected)(unsigned node, uint64_t peer);
	/** Reports that a node has a new Raft member and an open Raft adapter. */
	void (*member_started)(unsigned node);
	/** Follows each run of a member. Returns the time by which the member must run again. */
	uint64_t (*member_ran)(unsigned node);
	/** Asks for a call of persist_run_members() by `at_ns`. */
	void (*wake_members)(uint64_t at_ns);
	/**
	 * Reports that the cluster has refused the member of a running node, which must now stop.
	 */
	void (*expelled)(unsigned node);
	/** Reports a change of persist_record(). */
	void (*record_changed)(const char *queue, const struct rp_durable_record *old);
};

/** The disk of one shard. */
struct persist_disk {
	unsigned node, shard;
	struct rp_raft_adapter_shard end;
	struct rp_durable *durable; /**< That of `end`; NULL while the node is down. */
	struct sim_disk files;
	/** The open batch of each worker, which takes effect at `done_ns`. */
	struct persist_batch {
		struct rp_durable_io *ios; /**< NULL if the worker is idle. */
		uint32_t count;
		uint64_t done_ns;
	} batches[RP_DURABLE_WORKER_COUNT];
	uint64_t recovery_steps; /**< The operations after which the power fails during a start. */
	bool fail_next_write;
	bool has_failed; /**< A write has failed since the shard started. */
};

struct persist_node {
	unsigned shards;
	struct persist_disk disks[PERSIST_SHARDS_MAX];
	uint64_t disk_latency_ns;
	struct rp_raft_adapter raft_adapter; /**< Open while the node's Raft member runs. */
	/** Follows the records for persist_record(), independently of the Raft adapter. */
	struct rp_durable_registry registry;
	const char *rack; /**< May be NULL. */
	uint64_t refill_clock_ns;
};

extern struct persist {
	const struct persist_ops *ops;
	struct persist_node nodes[PERSIST_NODES_MAX];
	struct sim_disk image[PERSIST_SHARDS_MAX];
	uint64_t capacity_bytes; /**< The size of each node's disk, or 0 for no limit. */
	uint32_t file_bytes, queues_max;
	/** The most memory that message bodies have had during a start. */
	uint64_t recovery_bytes_max;
	uint64_t scrub_ns;
	uint64_t rebalance_ns, stop_wait_ns, refill_bytes_per_s; /**< The options of all nodes. */
	bool interrupts_recovery; /**< The power sometimes fails again during a start. */
	uint64_t applied;	  /**< The highest Raft index that any member has applied. */
	/** The records at that index. */
	struct persist_record {
		char name[32];
		struct rp_durable_record record;
	} records[PERSIST_RECORDS_MAX];
} persist;

/** The counts of events, summed over all simulations of the process. */
extern struct persist_totals {
	uint64_t swaps, swaps_unknown; /**< The second count has the swaps that have timed out. */
	uint64_t copy_moves, dispatcher_moves; /**< The moves that the records have shown. */
	uint64_t lost_writes, torn_writes, failed_writes, damaged_logs;
	uint64_t undone_deletions, interrupted_recoveries, compactions;
	uint64_t interrupted_steps[PERSIST_STEP_COUNT]; /**< Crashes during each step. */
} persist_totals;

/* ---- The owner's calls ---- */

/** Founds a Raft cluster whose members have consecutive ids, are down, and have empty disks. */
void persist_init(
	uint64_t seed, unsigned node_count, uint64_t first_id, const struct persist_ops *ops);

/** Frees the disks and the Raft cluster. All nodes must be down. */
void persist_fini(void);

/** Gives the nodes, which must be down, a new Raft cluster without records. The logs stay. */
void persist_refound(void);

/** Recovers the log of a new engine. The node's first shard also starts the Raft member. */
void persist_shard_start(unsigned node, unsigned shard, unsigned shards, struct rp_queues *qs);

/** Follows each poll of an engine. Returns the time by which the shard must run again. */
uint64_t persist_shard_poll(unsigned node, unsigned shard);

/** Crashes a shard and its node's Raft member. The owner then destroys the engine. */
void persist_shard_crash(unsigned node, unsigned shard);

/** Runs the Raft members, and returns the time of their next event. */
uint64_t persist_run_members(void);

/** Makes a node's Raft member run soon. */
void persist_wake_member(unsigned node);

/* ---- Damage ---- */

/** Deletes the message logs of a node that is down. */
void persist_wipe(unsigned node);

/**
 * Flips a random bit in a node's files.
 *
 * @param detectable Spares the writes after the head, whose damage looks like a torn write.
 * @return False if no bit has been flipped.
 */
bool persist_flip_bit(unsigned node, bool detectable);

/**
 * Flips a random bit in a data file or an index of a node. Returns false if no such file exists.
 */
bool persist_flip_queue_bit(unsigned node);

/**
 * Flips a bit of a message in a running node's data file. Returns false if no file has the message.
 */
bool persist_damage_message(unsigned node, const char *queue, uint64_t id);

/** Deletes a random data file or index of a node. Returns false if no such file exists. */
bool persist_delete_queue_file(unsigned node);

/** Overwrites the end of each log of a node with zeros. */
void persist_zero_tails(unsigned node, size_t bytes);

/** Takes an image of a node's message logs, as an atomic snapshot of its file system does. */
void persist_save_image(unsigned node);

/** Replaces the message logs of a node that is down by the image, which is used up. */
void persist_restore_image(unsigned node);

/* ---- Inspection ---- */

/** Returns true if a running node has an open batch of `worker`. */
bool persist_is_busy(unsigned node, enum rp_durable_worker worker);

/** Returns true if a shard of a running node is in a step. */
bool persist_is_in_step(unsigned node, enum persist_step step);

/** Returns the files of the shard that has a queue on a node. */
struct sim_disk *persist_files(unsigned node, const char *queue);

/** Returns the size of a node's files. */
uint64_t persist_disk_bytes(unsigned node);

/** Returns the agreed record of a queue, whose version is 0 if none exists. */
const struct rp_durable_record *persist_record(const char *queue);

/**
 * Returns the node that the agreed record of a queue names as the dispatcher, or PERSIST_NODES_MAX
 * if the cluster has no such node.
 */
unsigned persist_dispatcher(const char *queue);

/** Returns true if the agreed record of a queue names a copy on a node. */
bool persist_is_member(const char *queue, unsigned node);

/**
 * Looks for a message in the copies that the agreed record of a queue names. Only the running nodes
 * that still have those copies take part. If the record says that the queue is on disk, a copy on
 * a disk that has failed a write contradicts every expectation, because its node must have given
 * the copy up.
 *
 * @return A mask with a bit for each node whose copy contradicts `expected`.
 */
unsigned persist_copies_differ(const char *queue, uint64_t id, bool expected);

/** Returns a bit for each node whose copy is in the record of a queue, and has the message `id`. */
unsigned persist_copies_having(const char *queue, uint64_t id);

/**
 * Passes the key of each message in a node's copy of a queue to `visit`. A key that only the files
 * have is empty.
 *
 * @return False if the node is down, or if the agreed record does not name the node's copy.
 */
bool persist_visit_keys(
	unsigned node, const char *queue, void (*visit)(void *ctx, struct rp_span key), void *ctx);

/** Returns true if a running node's files have every item and index that the node has stored. */
bool persist_is_intact(unsigned node);

/** Returns the module that has a queue on a node, or NULL if the node is down. */
struct rp_durable *persist_durable(unsigned node, const char *queue);

/** Describes a queue as a running node sees the queue. The result is zero for an unknown queue. */
struct rp_durable_info persist_info(unsigned node, const char *queue);

/** Returns the memory that a shard of a running node counts for the index of its queues on disk. */
uint64_t persist_index_bytes(unsigned node, unsigned shard);

/** Returns true if a queue is served and has the configured number of copies. */
bool persist_is_healthy(const char *queue);
