/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Creates and frees durable queues, makes each queue follow its record, and runs the steps.
 *
 * A record takes precedence over the policies. A node that learns of another node's record merges
 * its memory queue of that name into the durable queue. A queue without a record and without a copy
 * becomes a memory queue again, and a node deletes a copy whose uid has no record.
 */

#include <durable/replica/durable_queue.h>

/** Prepares a queue for its record. Until that record exists, a memory queue keeps working. */
struct durable_queue *lifecycle_adopt(struct rp_durable *d, struct queue *q);

/**
 * Frees a queue with its leader and its copy, without a frame, because the shard is
 * being destroyed.
 */
void lifecycle_destroy(struct durable_queue *dq);

/** Gives each recovered copy that has a name to the queue of that name. */
void lifecycle_attach_named_copies(struct rp_durable *d);

/**
 * Gives each copy whose name was in a damaged part of the log to the record with the copy's uid.
 */
void lifecycle_attach_unnamed_copies(struct rp_durable *d);

/**
 * Makes the copies without a record foreign, so that an operator decides about them. The records
 * may have been lost with a majority of the cluster.
 */
void lifecycle_keep_unrecorded_copies(struct rp_durable *d);

/** Keeps the only copy of a queue that is being converted to disk. Call before store_fail(). */
void lifecycle_on_disk_failure(struct durable_queue *dq);

/** Implements rp_durable_set_record(). */
void lifecycle_set_record(struct rp_durable *d, struct rp_span name, struct rp_span record);

/* These functions implement the journal_ops of the same names. */
void lifecycle_remove(struct queue *q);
void lifecycle_step(struct queue *q);
