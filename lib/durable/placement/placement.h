/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The placement of durable queues. docs/internals/durable-queues.md describes the design.
 *
 * Every node keeps a *report* in a hidden key of the Raft store: the node's rack, zone and space,
 * and the state of the node's disk. Every node passes all reports to the local shards, which choose
 * replacements for lost copies. On the Raft leader, the *controller* also asks the planner (plan.h)
 * for moves, and writes a few at a time into the records of the queues.
 *
 * The module is sans-I/O, runs on the thread of the Raft member, and exists only in a build with
 * libraft. The caller runs the member after each call that may propose.
 *
 * Terms of this folder, besides those of lib/durable/durable.h:
 * - finding: a count of queues, with one example. *Blocking* queues forbid the stop, and so do
 *   *cramped* queues, whose missing copies fit on no node. *Fragile* queues could not keep working
 *   during any stop, and cause only a warning. *Immovable* queues are fragile queues with a single
 *   copy, which a drain could not move for lack of space.
 * - intent: a node's announcement in Raft that it drains or exits. Of two nodes that want to stop,
 *   the one with the earlier intent goes first.
 * - load: a node's number of dispatchers in a pass for dispatchers, and otherwise of copies.
 * - mask: a set of nodes, with one bit for each index of rp_plan.nodes.
 * - model: a snapshot of the nodes and the records, on which the planner (plan.h) searches
 *   for moves.
 * - move: passes a queue's copy, its dispatcher or both from one node to another.
 * - pass: one visit of all queues in search of moves for one reason.
 * - place: a node's rack and RP_PLACE_* flags, as the shards get them.
 * - report: a node's rack, zone, space and disk state, which the node keeps in a hidden key of the
 *   Raft store.
 * - run: a period in which the controller on the Raft leader starts moves, until none is left.
 * - vitals: a shard's measurements of the disk.
 */

#include <durable/placement/plan.h>
#include <durable/placement/registry.h>

/** The controller starts no move while this many are in progress. */
#define RP_PLACEMENT_MOVES_MAX 8

/** The callbacks through which the module queries the node. */
struct rp_placement_ops {
	/** Returns true if this node is connected to another node. */
	bool (*reaches)(void *ctx, uint64_t node);
	/** Returns true if a node is known not to apply the Raft log. May be NULL. */
	bool (*is_behind)(void *ctx, uint64_t node);
	/** Returns true if a majority contradicts a node's wall clock. May be NULL. */
	bool (*has_wrong_clock)(void *ctx, uint64_t node);
	/** Returns true if the zone rules keep a queue within one zone. */
	bool (*is_zoned)(void *ctx, struct rp_span queue);
};

/** The options of the node. */
struct rp_placement_options {
	const char *rack, *zone; /**< May be empty. */
	uint64_t rebalance_ns; /**< The pause between two runs of the controller; 0 for no runs. */
	uint64_t stop_wait_ns; /**< The time to wait for a node after a planned stop. */
};

/** The value of a node's hidden key. Integers are little-endian. */
struct RP_PACKED rp_placement_report {
	uint32_t rack, zone; /**< The hashes of the names, or 0. */
	uint32_t write_us;   /**< The usual duration of a synced write, roughly; 0 if unknown. */
	uint8_t flags;	     /**< RP_PLACE_SLOW and RP_PLACE_FULL. */
	struct rp_durable_space space;
};

/** One node's part in the placement. Other modules only read the fields up to `moves_started`. */
struct rp_placement {
	struct rp_placement_report report; /**< This node's current report. */
	uint32_t others_write_us; /**< The sync time against which this node's disk is compared. */
	uint64_t moves_started;

	struct rp_durable_registry *registry;
	uint64_t node;
	const struct rp_placement_ops *ops;
	void *ctx;

	/* This node's disk. */
	bool has_report;
	struct rp_durable_vitals vitals; /**< The shards' measurements since the last tick. */
	uint32_t write_us;		 /**< The latest measurement. */
	struct rp_durable_space space;	 /**< The latest measurement. */
	/** The times since which the measurements contradict the parts of the report. */
	uint64_t faster_ns, slow_ns, full_ns;

	/** The nodes that have a stop intent, or have just returned. */
	struct rp_placement_stop {
		uint64_t node, since_ns, seen_ns;
	} stops[RP_DURABLE_NODES_MAX];

	/** The copies of each node, as of a value of rp_durable_registry.changes. */
	struct rp_durable_settings counted;
	uint64_t counted_changes;

	/* The controller. */
	bool is_running;
	uint32_t available;  /**< A bit for each node that was available at the last tick. */
	uint64_t waiting_ns; /**< The start of the pause before the next run. */
	uint32_t first;	     /**< The value for rp_plan.first. */
	/**
	 * The latest moves of this run. If the planner proposes the same move for a later version
	 * of the record, the move has failed.
	 */
	struct rp_placement_attempt {
		uint64_t uid, version;
		struct rp_durable_move move;
	} attempts[8 * RP_PLACEMENT_MOVES_MAX];
};

/** Prepares the module, which needs no cleanup. `registry`, `ops` and `ctx` must outlive `p`. */
void rp_placement_init(struct rp_placement *p, struct rp_durable_registry *registry, uint64_t node,
	const struct rp_placement_ops *ops, void *ctx);

/**
 * Takes the result of rp_durable_vitals() of one shard, for the next tick.
 *
 * @param file_bytes The size of the files of all shards.
 */
void rp_placement_add_vitals(
	struct rp_placement *p, const struct rp_durable_vitals *vitals, uint64_t file_bytes);

/**
 * Updates this node's report, and runs the controller. Call this function about once a second.
 *
 * @param settings Receives the nodes with their places, loads and spaces, and `has_leader`.
 * @param now_ns The monotonic time.
 */
void rp_placement_tick(struct rp_placement *p, const struct rp_placement_options *options,
	struct rp_durable_settings *settings, uint64_t now_ns);

/** A move of a plan. */
struct rp_placement_move {
	struct rp_span queue; /**< Valid until the store changes. */
	struct rp_durable_move move;
	bool moves_dispatcher, moves_copy;
	enum rp_plan_reason reason;
};

/** Calls `fn` for each move that a run of the controller would start from now on, in order. */
void rp_placement_plan(
	struct rp_placement *p, void (*fn)(void *ctx, const struct rp_placement_move *), void *ctx);

/** Starts a run of the controller at once. This node must be the Raft leader. */
void rp_placement_rebalance(struct rp_placement *p);

/**
 * Counts the queues of this dispatcher that have two copies in one rack, which no move can change.
 *
 * @param example Receives the name of one such queue, which is valid until the store changes.
 */
uint32_t rp_placement_count_shared_racks(struct rp_placement *p, struct rp_span *example);
