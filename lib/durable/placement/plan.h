/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The planner, which finds the moves that spread durable queues over racks and nodes.
 *
 * The planner works on a model of the cluster, and has no other input or output. Every move lowers
 * one of four figures, and raises no earlier one: the pairs of copies that share a rack, the weight
 * of the overweight nodes, the unevenness of the dispatchers, and the unevenness of the copies. A
 * plan therefore ends, and no later plan undoes it.
 *
 * A node's *allowance* is its fair part of the sizes of all copies, plus a tolerance. The node's
 * *weight* is the size of its copies divided by that allowance, and a node above 1 is *overweight*.
 * Weights depend only on the records, so they follow a move at once. The free space follows only
 * when the old copy has been deleted, and therefore limits the moves without causing any.
 */

#include <durable/durable.h>

/** A node of the model. */
struct rp_plan_node {
	uint32_t rack, zone; /**< The hashes of the names, or 0 for a node without that option. */
	bool is_available;   /**< The node may give up and receive queues. */
	struct rp_durable_space space; /**< Each move to the node reduces the free space. */

	/* The planner maintains the other fields. */
	uint32_t dispatchers, copies;
	struct rp_durable_size size; /**< The sum over the node's copies. */
	struct rp_durable_size allowance;
};

/** A queue of the model. Nodes are indexes of rp_plan.nodes. */
struct rp_plan_queue {
	uint32_t members; /**< A bit for each node of the copy set, including the dispatcher. */
	uint8_t dispatcher;
	bool is_zoned;	   /**< The copies must stay in the dispatcher's zone. */
	bool lacks_copies; /**< Only the dispatcher may move. */
	bool is_fixed;	   /**< Nothing may move. */
	struct rp_durable_size size;
};

/** The purposes of a move. */
enum rp_plan_reason { RP_PLAN_RACKS, RP_PLAN_SIZES, RP_PLAN_COPIES, RP_PLAN_DISPATCHERS };

/**
 * A move, with the meaning of struct rp_durable_move. If `from` is the dispatcher, `to` becomes the
 * dispatcher. If `to` has no copy, `to` replaces `from` in the copy set.
 */
struct rp_plan_move {
	uint32_t queue;
	uint8_t from, to;
	enum rp_plan_reason reason;
};

/** The model. The caller zeroes the struct, and fills the fields up to `first`. */
struct rp_plan {
	uint32_t node_count, queue_count;
	struct rp_plan_node nodes[RP_DURABLE_NODES_MAX];
	struct rp_plan_queue *queues; /**< Borrowed. */
	uint32_t first; /**< Any number. Selects the queue that is considered first. */

	/* The state of the search. */
	uint32_t pass, visited;
	bool has_moved;
	/** The mean size of the copies on the available nodes. */
	struct rp_durable_size mean_size;
	/** The move of a copy for which the dispatcher has just made way, if `has_follow_up`. */
	struct rp_plan_move follow_up;
	bool has_follow_up;
};

/**
 * Computes the counts, the sizes and the allowances of the nodes. Call this function before
 * a search.
 */
void rp_plan_start(struct rp_plan *p);

/**
 * Finds the next move. The caller then applies the move, or sets `is_fixed` of its queue.
 *
 * @return False if no move improves the placement.
 */
bool rp_plan_next(struct rp_plan *p, struct rp_plan_move *move);

/** Changes the model as if a move had happened. `move->reason` is ignored. */
void rp_plan_apply(struct rp_plan *p, const struct rp_plan_move *move);

/** Returns the number of pairs of a queue's copies that are in one rack. */
unsigned rp_plan_shared_racks(const struct rp_plan *p, const struct rp_plan_queue *q);
