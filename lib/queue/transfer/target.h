/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Chooses the target of a memory queue's transfer by the memory that the peers have.
 *
 * The target alone decides whether a queue fits, and reserves the memory when it accepts, so two
 * transfers never count on the same memory. What the source knows of its peers only orders them.
 *
 * A *search* offers one queue to one peer after the other. A peer that lacks the memory is not
 * asked again for that queue, but still for all other queues. The first round asks for the space
 * that new messages would get. Only a drain has a second round, the *last resort*, which ignores
 * the quota and counts as MEMORY_PROGRESS. An empty peer thus takes what a node of its size has
 * admitted.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** Returns true if a peer is a permanent member that is online and reachable. */
static inline bool peer_is_available(const struct peer *p)
{
	return p->state == RP_NODE_ONLINE && p->reachable && !p->is_edge;
}

/** Returns the memory that a state needs on another node. */
uint64_t target_needed_bytes(const struct state *s);

/** Returns the memory that a node would give to a queue of a tenant that has nothing there. */
uint64_t target_free_bytes(struct rp_queue_space space);

/**
 * Asks the peers for their space, unless the shard has done so lately. `q` is any of its queues.
 */
void target_ask_peers(struct rp_queues *qs, const struct queue *q);

/** Returns true if a peer's space is unknown, and the question is less than `wait_ns` old. */
bool target_awaits_peers(const struct rp_queues *qs, uint64_t wait_ns);

/** Handles FRAME_SPACE. */
void target_on_space(struct rp_queues *qs, const struct frame *f);

/** Ends a state's search if the node's mode has changed, or if a serving node may try again. */
void target_review_search(struct state *s);

/** Returns true if a local queue may be offered to `node` now. */
bool target_may_receive(const struct rp_queues *qs, const struct queue *q, uint64_t node);

/** Returns the peer that would be the least full with a draining node's queue, or 0. */
uint64_t target_choose(const struct rp_queues *qs, const struct queue *q);

/**
 * Counts an offer of `bytes` against a peer's space, until the peer's next answer includes the
 * offer.
 */
void target_on_offer(struct peer *p, uint64_t bytes);

/** Notes that a peer has refused an offer of `bytes` for a state, for lack of memory. */
void target_on_shortage(struct state *s, struct peer *p, uint64_t bytes, uint64_t free_bytes);

/**
 * Begins the next round of a draining node's search, which has no peer left.
 *
 * @return True if the queue fits nowhere, so that the next round should wait.
 */
bool target_next_round(struct state *s);

/**
 * Adds a local queue to the misfits. `node` has `free_bytes` for the queue, and no peer has more.
 */
void target_note_misfit(
	struct rp_queue_misfit *misfit, const struct queue *q, uint64_t node, uint64_t free_bytes);
