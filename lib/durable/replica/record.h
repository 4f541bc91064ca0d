/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Evaluates and proposes the record of a durable queue, which is struct rp_durable_record. */

#include <durable/replica/durable_queue.h>

/** Returns true if a record's copy set has a copy on a node. */
bool record_has_node(const struct rp_durable_record *record, uint64_t node);

/**
 * Returns true if a record's copy set has this very copy. An incarnation of 0 stands for a copy
 * that is not known yet, and matches any copy on the node.
 */
bool record_has(const struct rp_durable_record *record, uint64_t node, uint64_t incarnation);

/** Returns true if this node's copy has every committed change. */
bool record_has_own_copy(const struct durable_queue *dq);

/**
 * Returns true if this node's copy has messages, and an operator has accepted a loss without that
 * copy. Nothing may change or delete such a copy until loss_step() sets the copy aside.
 */
bool record_has_passed_over_copy(const struct durable_queue *dq);

/** Returns the condition of a copy whose change_copy.origin is `origin`. */
enum rp_durable_condition record_condition(
	const struct rp_durable_record *record, struct rp_durable_copy_id copy, uint8_t origin);

/** Returns true if the record says that the queue's messages are on disk. */
static inline bool record_is_on_disk(const struct durable_queue *dq)
{
	return dq->record.storage.durability == RP_QUEUE_DISK;
}

/** Returns true if the queue's settings ask for a single copy only in a cluster of one. */
bool record_may_await_growth(const struct durable_queue *dq);

/** Returns the storage that the queue's settings ask for, without zero fields. */
struct rp_queue_storage record_wanted(const struct durable_queue *dq);

/**
 * Proposes a successor of the present record, and gives `next` a version. NULL deletes. A proposal
 * can be lost, as it always is once a shutdown has ended Raft's majority.
 */
void record_propose(struct durable_queue *dq, struct rp_durable_record *next);

/** Works as record_propose(), unless the last proposal is recent. The queue is then woken later. */
void record_propose_paced(struct durable_queue *dq, struct rp_durable_record *next);
