/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The cluster of a scenario. Each node has the real queue proxy, shards and links (sim.h). With
 * Raft, each node also has a real Raft member and real durable queues (persist.h). One clock drives
 * both parts, and the parts of a node start, freeze and crash together.
 *
 * The world also plays the operator, who restarts nodes and changes the list of members.
 */

#include "scenario.h"

/** The events that the world reports. */
struct world_hooks {
	/** A node has started, and has recovered its logs. */
	void (*started)(unsigned node);
	/** The process of a node is about to end, and its state can still be inspected. */
	void (*exiting)(unsigned node);
	/** See persist_ops.record_changed. */
	void (*record_changed)(const char *queue, const struct rp_durable_record *old);
	/** The operator accepts a loss for an offline queue. */
	void (*recovery)(const struct queue *q);
	/** The stop guard of a node has approved a drain, which now begins. */
	void (*drain_approved)(unsigned node);
};

/** Creates the simulator of `scenario`, and starts the founders. */
void world_create(const struct sim_hooks *clients, const struct world_hooks *hooks);

/** Frees the world. Returns NULL, or the description of a leak. */
const char *world_destroy(void);

/** Returns true if a node's process runs, even if the node is frozen. */
bool world_is_up(unsigned node);

/** Returns a random node that exists, but may be down. */
unsigned world_random_node(void);

/** Returns `preferred` if that node serves clients, otherwise another such node, or -1. */
int world_serving_node(unsigned preferred);

/**
 * Works as world_serving_node() for a new connection. The clients of short jobs mostly share one
 * node, where a job can start and end with direct calls (queue/direct.h).
 */
int world_client_node(unsigned preferred);

/** Makes the clients choose other nodes, as they do if a node has no Raft leader; or ends that. */
void world_set_avoided(unsigned node, bool is_avoided);

/** Returns the node that dispatches a queue, or a random node if none does. */
unsigned world_dispatcher(const struct queue *q);

/** Returns the engine that has a queue on a running node. */
struct rp_queues *world_engine(unsigned node, const struct queue *q);

/** Returns the totals of one shard of a running node. */
struct rp_queues_totals world_totals(unsigned node, unsigned shard);

/** Returns the epoch in the record of a durable queue, or 0. */
uint32_t world_epoch(const struct queue *q);

/** Returns the durability that a record provides. A conversion starts with one copy in memory. */
enum rp_queue_durability world_durability(const struct rp_durable_record *r);

/** Starts a node if the node exists, is down and is able to start. A little time passes. */
void world_start(unsigned node);

/** Ends the process of a node at once, if the node is up. */
void world_crash(unsigned node);

/**
 * Asks a serving node to drain. The drain begins when the node's stop guard has approved the drain.
 *
 * @param is_forced The drain also begins after a refusal.
 */
void world_drain(unsigned node, bool is_forced);

/** Cancels the drain of a running node, if there is one. */
void world_cancel_drain(unsigned node);

/** Returns true if the drain of a node has begun. */
bool world_is_draining(unsigned node);

/** Stops a running node as SIGTERM does. The node awaits a safe stop, and exits by itself. */
void world_stop(unsigned node);

/** Suspends a running node with its Raft member, as SIGSTOP does. */
void world_freeze(unsigned node, uint64_t for_ns);

/** Makes a random request to the keys in Raft, as an etcd client does. */
void world_use_keys(void);

/** Returns true if the operator has added a node to Raft, and has no plan to remove the node. */
bool world_is_member(unsigned node);

/** Returns true if the operator is adding a member. */
bool world_is_growing(void);

/** Makes the operator add a member. Returns false if the cluster has its largest size. */
bool world_grow(void);

/** Makes the operator remove a member, and add a new member if `replace` or if too few remain. */
void world_remove(unsigned node, bool replace);

/**
 * Starts a member whose disks have been emptied. The operator replaces the member after a while.
 */
void world_start_emptied(unsigned node);

/**
 * Accepts the loss of each offline queue that waits for a member that has been removed, or that was
 * not on disk yet.
 */
void world_recover_queues(void);

/**
 * Asks for the move of a random copy of a queue to a node, whether or not the move makes sense.
 * Returns false if the queue's record takes no move now.
 */
bool world_move(const struct queue *q, unsigned node);

/** Returns NULL if all nodes, Raft and all durable queues are healthy, or else the problem. */
const char *world_problem(void);

/** Prints the state of the queues on all nodes. */
void world_describe(void);
