/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides which node dispatches a queue.
 *
 * Each node keeps a view: the highest (epoch, node) that the node has learned from ownership
 * records and from frames. A node that needs a dispatcher and knows no usable dispatcher claims the
 * queue at a higher epoch. Records spread too slowly to keep two nodes from claiming at once, so a
 * claimant first asks the queue's arbiter, which rendezvous hashing picks among the reachable
 * nodes. Nodes that agree on which nodes are reachable therefore agree on one dispatcher. Nodes
 * that disagree may produce a split brain, which merge.c resolves.
 *
 * A node that is cut off claims the queues of its clients, and would outrank their healthy
 * dispatchers when it returns. While a member is missing, the dispatchers on the side of Raft's
 * majority therefore *defend* their queues: they raise their epochs beyond any such claim. That
 * happens in advance, so that no other node follows the returning one even for a moment.
 *
 * An edge node is no arbiter and does not claim. It asks a permanent member, its *sponsor*, which
 * finds or claims the queue in the usual way.
 *
 * Unless stated otherwise, `q` must have roles. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

/** How far a command justifies making this node the dispatcher, from the weakest reason up. */
enum claim {
	CLAIM_NEVER,
	CLAIM_IF_LOST,	  /**< A serving node replaces a failed dispatcher, but creates no queue. */
	CLAIM_IF_SERVING, /**< A serving node also creates the queue. */
	CLAIM_ALWAYS, /**< Even a draining node claims, because messages would be lost otherwise. */
};

enum route {
	ROUTE_FOUND, /**< The dispatcher is known, but may be unreachable for now. */
	ROUTE_WAIT,  /**< An election or a transfer is in progress. */
	/** The queue has no dispatcher, and this node will not claim the queue. */
	ROUTE_VACANT,
	ROUTE_UNAVAILABLE, /**< The dispatcher is unreachable, and this node will not take over. */
	ROUTE_MEMORY,	   /**< From journal_ops.route() only: the queue is not durable. */
};

/**
 * Finds the dispatcher for a command, and starts an election if necessary.
 *
 * @param need Says whether the command justifies creating the queue on this node.
 * @param node Receives the dispatcher if the result is ROUTE_FOUND.
 */
enum route ownership_route(struct rp_queues *qs, struct queue *q, enum claim need, uint64_t *node);

/**
 * Asks a permanent member to give the queue a dispatcher. Each call asks the next member.
 *
 * @return That member, or 0 if none is reachable.
 */
uint64_t ownership_ask_sponsor(struct rp_queues *qs, struct queue *q);

/** Answers an edge node's FRAME_SPONSOR with the view if `is_open`, and otherwise with no node. */
void ownership_answer_edge(
	struct rp_queues *qs, const struct queue *q, uint64_t node, bool is_open);

/** Merges (epoch, node) into the view, and wakes the queue if that is news. */
void ownership_learn(struct rp_queues *qs, struct queue *q, uint32_t epoch, uint64_t node);

/** Notes that `node` has denied being the dispatcher at `epoch` or any earlier epoch. */
void ownership_vacate(struct rp_queues *qs, struct queue *q, uint32_t epoch, uint64_t node);

/** Notes that `node` has refused a command because that node is not the dispatcher. */
void ownership_on_denial(struct queue *q, uint64_t node);

/** Applies an ownership record. `record` is NULL if the record was deleted. */
void ownership_on_record(
	struct rp_queues *qs, struct queue *q, const struct rp_dispatcher_record *record);

/**
 * Returns the epoch for the dispatcher that succeeds the dispatcher of `epoch`, or 0 if none is
 * left.
 */
uint32_t epoch_after(const struct rp_queues *qs, uint32_t epoch);

/** Makes this node the dispatcher at `epoch`, and writes the record. */
void ownership_take(struct rp_queues *qs, struct queue *q, uint32_t epoch, bool pinned);

/** Stops dispatching in favour of the node in the view. */
void ownership_yield(struct rp_queues *qs, struct queue *q);

/** Ends a local queue that has no state, and deletes its record. `q` needs no roles. */
void ownership_release(struct rp_queues *qs, struct queue *q);

/**
 * Keeps this node from starting a memory queue for half of `dead_after_ns`, because a node is about
 * to create the queue's durable record. This node gives up its claim, or its ownership without a
 * state. Its commands wait for that record or for another dispatcher. `q` must have no state of a
 * memory queue.
 */
void ownership_abstain(struct rp_queues *qs, struct queue *q);

/** Tells every peer about a dispatcher, which is faster than the spread of the record. */
void ownership_announce(struct rp_queues *qs, const struct queue *q, struct frame_owner owner);

/** Handles the frames from FRAME_ELECT to FRAME_ANNOUNCE. `q` is NULL if the shard is full. */
void ownership_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *f);

/** Abandons an election whose arbiter is unreachable or slow, so that the caller starts another. */
void ownership_step(struct rp_queues *qs, struct queue *q);

/**
 * Decides whether this shard defends its queues, and plans the sweep for the next decision.
 *
 * @return True if a round begins or continues, so that every queue in use needs a step.
 */
bool ownership_review_defence(struct rp_queues *qs);

/** Raises the epoch of a local memory queue, once in each round of an active defence. */
void ownership_defend(struct rp_queues *qs, struct queue *q);
