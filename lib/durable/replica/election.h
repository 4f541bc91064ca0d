/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Creates the record of a durable queue, and finds or replaces the queue's dispatcher.
 *
 * The node of any in-sync copy may take over, so safety needs no agreement besides the swap. The
 * nodes still compare their positions first, and the latest copy takes over. That rule keeps
 * nodes from competing, and protects the others from a copy whose disk has silently lost writes.
 * A copy that was read from disk may be an old image, so that copy skips the comparison only if a
 * stop position has vouched for the copy; see rp_durable_vouch().
 */

#include <durable/durable.h>
#include <durable/replica/frames.h>

struct queue;

/** All nodes leave the takeover to a chosen successor for this long. */
#define SUCCESSOR_NS RP_NS_PER_S

/** The answer of a node to DURABLE_PROBE. */
struct answer {
	uint64_t node;
	struct durable_status status;
};

/** What a node that neither leads nor follows knows about the dispatcher. */
struct election {
	bool is_confirmed; /**< The record's dispatcher has said that it leads. */
	/** The result of this node's commands, or RP_Q_OK if they may wait. */
	enum rp_qstatus refusal;
	uint64_t search_ns;	 /**< The start of the search, or RP_NEVER. */
	uint64_t probe_ns;	 /**< The time of the next DURABLE_PROBE. */
	uint64_t claim_after_ns; /**< This node does not take over before this time. */
	uint64_t surplus_ns;	 /**< The time since which the copy is not needed, or RP_NEVER. */
	struct vector answers;	 /**< An array of struct answer, with at most one for each node. */
};

/** Forgets what is known about the dispatcher, so that the next step asks the other nodes. */
void election_restart(struct durable_queue *dq);

/**
 * Returns STATUS_MEMORY_QUEUE if this node has or is receiving the state of a memory queue, or 0.
 */
uint8_t election_memory_flag(const struct queue *q);

/**
 * Makes a node without the memory queue keep that condition, on which the creator of a record
 * relies. The nodes learn of a definition at different times, so this node may take the queue for a
 * memory queue before the record arrives. The record would then displace a running dispatcher.
 */
void election_expect_record(struct rp_queues *qs, struct queue *q);

/** Returns a node's answer in the present search, or NULL. */
struct answer *election_answer(const struct durable_queue *dq, uint64_t node);

/** Returns what this node would answer to a probe for the queue with a uid. */
struct answer election_own_answer(const struct durable_queue *dq, uint64_t uid);

/** Returns true if the node of an in-sync copy is reachable, and is known to have that copy. */
bool election_is_complete(const struct durable_queue *dq, struct rp_durable_copy_id member);

/** Creates the record or looks for the dispatcher, on a node that neither leads nor follows. */
void election_step(struct durable_queue *dq);

/** Handles DURABLE_PROBE. */
void election_on_probe(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame);

/** Handles DURABLE_STATUS. */
void election_on_status(struct durable_queue *dq, uint64_t node, const struct durable_frame *frame);

/** Proposes a takeover, because the dispatcher on `node` has asked this follower for one. */
void election_on_request(
	struct durable_queue *dq, uint64_t node, const struct durable_frame *frame);
