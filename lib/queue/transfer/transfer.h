/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Moves a queue's state to another node, and resolves a split brain.
 *
 * The source of a transfer offers the queue, copies the state while still serving, then stops and
 * grants the next epoch to the target. The grant is final: the source repeats the grant until the
 * target confirms, and never serves that state again. A state that cannot be served any more, after
 * a failed grant or a lost split brain, is merged: its plain messages are published to the present
 * dispatcher, and its jobs fail. test/model/transfer.pml is a model of these rules.
 *
 * `q` must have roles. Only the shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - all: as a parameter, makes a function ignore the work budget of the loop iteration.
 * - delivery state: everything but the log and the deduplication window. It is sent last.
 * - follower: the copy of a state that the target of a transfer builds up.
 * - grant: the source's final permission for the target to dispatch the queue in the next epoch.
 * - merge: publishing the plain messages of a state that can no longer be served to the queue's
 *   present dispatcher, the *winner*. The jobs of that state fail.
 * - pin: keeps a queue at its dispatcher. state.pin_node is a node that has asked for the pin.
 * - pressure: how full a peer would be with a queue, in coarse steps.
 * - regrant: the offer that a source repeats because its grant may have been lost.
 * - space: the limit and the usage of a node's message memory.
 */

#include <queue/state.h>

/** Handles the frames from FRAME_ACCEPT on. Returns false for a malformed frame. */
bool transfer_on_frame(struct rp_queues *qs, const struct frame *f);

/** Restarts the transfers to `node`, some of whose frames may have been lost. */
void transfer_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node);

/** Returns true if a local queue is certain to stay on this node, and therefore needs no step. */
static inline bool transfer_is_settled(const struct rp_queues *qs, const struct queue *q)
{
	const struct state *s = queue_state_unpromoted(q);

	if (q->durable)
		return true;
	/* The node drains, or has lost a split brain. */
	if (qs->mode != RP_QUEUES_SERVING || q->owner != qs->config.node)
		return false;
	if (!s)
		return true;
	if (s->escape.node)
		return false;
	/* A queue moves to a node that has asked for it, or to its consumers if none is here. */
	return !s->pin_node && (s->consumers.local > 0 || s->consumers.attracting == 0);
}

/** Returns true if a transfer of the queue's served state is in progress. */
bool transfer_is_copying(const struct queue *q);

/**
 * Returns true if the shard dispatches a queue that the zone policy allows on a reachable peer.
 * With very many queues, the result is partly that of the drain's last pass.
 *
 * @param willing Ignores the peers that have been refusing every transfer for a second.
 */
bool transfer_has_movable(const struct rp_queues *qs, bool willing);

/** Returns true if a queue could move to some reachable peer. */
bool transfer_is_movable(const struct rp_queues *qs, const struct queue *q);

/** Returns true if some peer is online and reachable. */
bool transfer_has_peer(const struct rp_queues *qs);

/** Looks up the policy again for the states that are being transferred or merged. */
void transfer_set_policy(struct queue *q);

/** Yields, starts and advances transfers and merges, as the queue's situation requires. */
void transfer_step(struct rp_queues *qs, struct queue *q);

/** Stops serving a queue from memory, because the queue has become durable, and starts a merge. */
void transfer_give_up(struct rp_queues *qs, struct queue *q);

/** Frees the transfers and the follower of a queue. */
void transfer_free_all(struct rp_queues *qs, struct queue *q);

/** Returns true if a transfer or a merge of a queue with roles has messages to pass on. */
bool transfer_has_messages(const struct queue *q);

/**
 * Gives the log of a durable queue's state back at once, and frees the state within the work
 * budget. The state must have no journal, and must not be in its queue's roles.
 */
void transfer_dismantle(struct state *s);

/**
 * Frees a served state within the work budget. The state must be empty, but can still have a ready
 * list for each group of its former messages. The caller removes the state from the queue's roles.
 */
void transfer_discard_empty(struct state *s);
